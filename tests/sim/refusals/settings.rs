//! The settings that random programs run under.

use quorumlock::Config;
use quorumlock::testing::world::World;

use super::program::{Millis, one_in, pick};

/// The settings that are drawn, each with the values that it takes besides its default.
pub const DRAWN: &[(&str, &[&str])] = &[
    ("retry.attempts", &["1", "2", "3", "6"]),
    ("retry.delay", &["5ms", "100ms", "200ms", "200ms"]),
    ("retry.max_delay", &["200ms", "1500ms"]),
    ("retry.jitter", &["equal", "none"]),
    ("queue", &["false"]),
    ("plain_keys", &["true"]),
    ("fencing", &["false"]),
    ("cohort.max_handoffs", &["0", "1"]),
    ("cohort.max_time", &["0ms", "5s"]),
    ("ttl", &["2s", "4s", "30s"]),
    ("node_timeout", &["200ms"]),
    ("min_validity", &["500ms"]),
    ("extend_every", &["300ms", "1s", "1500ms"]),
    ("max_hold", &["1s", "2500ms"]),
    ("drift.factor", &["0.001", "0.1"]),
    ("drift.margin", &["50ms"]),
    ("restart_guard", &["off", "trust-aof"]),
];

/// The names and values of the settings that differ from their defaults.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Settings(pub Vec<(&'static str, &'static str)>);

/// What the settings promise to a caller.
#[derive(Clone, Copy)]
pub struct Limits {
    pub node_timeout: Millis,
    pub max_hold: Option<Millis>,
    pub attempts: Option<i64>,
    pub max_delay: Millis,
    /// The least and the most that the pauses between `attempts` add up to.
    pub pauses: (Millis, Millis),
    /// Whether waiters poll, instead of being woken by a release.
    pub polls: bool,
    /// Whether waiters take turns in the nodes' queue.
    pub queues: bool,
}

impl Settings {
    pub fn draw(dice: &World) -> Settings {
        let drawn = DRAWN.iter().filter_map(|&(name, values)| {
            let odds = if name.starts_with("retry") { 3 } else { 4 };
            one_in(dice, odds).then(|| (name, pick(dice, values)))
        });
        Settings(drawn.collect())
    }

    pub fn apply(&self, config: Config) -> Config {
        self.0.iter().fold(config, |config, (name, value)| {
            config.with_flag(name, name, value).unwrap()
        })
    }

    pub fn limits(&self) -> Limits {
        let rows = self.apply(Config::new(["redis://a"])).effective().unwrap();
        let text = |name: &str| {
            let row = rows.iter().find(|row| row.name() == name).unwrap();
            row.value().trim_matches('"')
        };
        let millis = |name| Some(Config::parse_duration(text(name)).ok()?.as_millis() as Millis);
        let attempts = text("retry.attempts").parse().ok();
        let [delay, max_delay] =
            ["retry.delay", "retry.max_delay"].map(|name| millis(name).unwrap());
        let pauses = (1..attempts.unwrap_or(0)).map(|nth| (delay << (nth - 1)).min(max_delay));
        let most = pauses.sum();
        let least = match text("retry.jitter") {
            "none" => most,
            "equal" => most / 2,
            _ => 0,
        };
        let polls = attempts.is_some() || text("plain_keys") == "true";
        Limits {
            // Unless it is set, no TTL may make a call slower than the default TTL does.
            node_timeout: millis("node_timeout")
                .filter(|_| self.0.iter().any(|(name, _)| *name == "node_timeout"))
                .unwrap_or(500),
            max_hold: millis("max_hold"),
            attempts,
            max_delay,
            pauses: (least, most),
            polls,
            queues: !polls && text("queue") == "true",
        }
    }
}
