//! Runs one load beside one fault, and judges it against the same load with those nodes down.

use std::time::Duration;

use super::faults::{Fault, Place};
use super::loads::{Calls, Load, Service};
use crate::common::{ms, run};

/// The first look at a case, in seconds. The second is at four times that, so steady growth shows as a multiple.
const T: u64 = 15;

/// The default `node_timeout` of both TTLs is at most this.
const NODE_TIMEOUT: Duration = ms(500);

/// How long a faulty node may keep requests waiting in the end. An extension has two thirds of the default TTL, so a
/// reserve must answer within that time.
pub const MOST_LAG: Duration = ms(6_600);

/// How much later than a restarted node a faulty one may be of use, once its fault has ended. Restoring hundreds of
/// expired keys takes the slowest nodes about a TTL.
const MOST_RECOVERY: Duration = ms(15_000);

#[derive(Clone, Copy, Debug)]
pub struct Case {
    pub load: Load,
    pub fault: Fault,
    pub place: Place,
}

#[derive(Clone, Debug, Default)]
pub struct Outcome {
    /// The most locks and requests in the clients' memory, in the five seconds before T and before 4 T.
    retained: [usize; 2],
    /// The longest wait of a request at a faulty node, in the five seconds before 4 T.
    lag: Duration,
    /// The calls, and the words of commands a second at a healthy node, from T to 4 T.
    calls: Calls,
    demand: f64,
    lost: Vec<String>,
    /// The time from the end of the fault, when the other nodes die, to the next grant.
    recovery: Duration,
}

impl Case {
    /// The same load with the faulty nodes down.
    pub fn control(self, seed: u64) -> Outcome {
        let fault = Fault::Down;
        Case { fault, ..self }.run(seed, 0.0)
    }

    /// # Errors
    /// The rules that the case breaks.
    pub fn judge(self, seed: u64, dead: &Outcome) -> Result<(), String> {
        let outcome = self.run(seed, dead.demand);
        match &self.broken_rules(&outcome, dead)[..] {
            [] => Ok(()),
            rules => Err(format!(
                "{self:?}: {rules:?}\n  {outcome:?}\n  beside dead nodes: {dead:?}"
            )),
        }
    }

    fn is_severe(self) -> bool {
        matches!(self.fault, Fault::Slow(share) if share < 0.5)
    }

    fn run(self, seed: u64, demand: f64) -> Outcome {
        // The backlog from before the window closes grows with the overload, and so does the time to work it off.
        let t = if self.is_severe() { 3 * T } else { T };
        let world = self.place.world(seed);
        let service = Service::start(&world, self.load);
        run(&world, ms(3_000));
        self.place.dead().for_each(|node| world.server(node).kill());
        let faulty = Vec::from_iter(self.place.faulty().map(|node| world.server(node)));
        let healthy = world.server(world.nodes() - 1);
        let (mut outcome, mut words_at_t) = (Outcome::default(), 0);
        for second in 0..4 * t {
            for server in &faulty {
                self.fault.apply(server, second, demand);
            }
            // Only lost locks count during the onset.
            if second == t {
                service.calls.take();
                words_at_t = healthy.words();
            }
            run(&world, ms(1_000));
            if (t - 5..t).contains(&second) {
                outcome.retained[0] = outcome.retained[0].max(world.retained());
            } else if second >= 4 * t - 5 {
                outcome.retained[1] = outcome.retained[1].max(world.retained());
                let lags = faulty.iter().map(|server| server.lag());
                outcome.lag = lags.fold(outcome.lag, Duration::max);
            }
        }
        outcome.calls = service.calls.take();
        outcome.demand = (healthy.words() - words_at_t) as f64 / (3 * t) as f64;
        outcome.lost = service.lost.take();

        for server in &faulty {
            self.fault.end(server, outcome.demand);
        }
        for node in self.place.others() {
            world.server(node).kill();
        }
        let ended = world.elapsed();
        while !service.grants() && world.elapsed() < ended + ms(60_000) {
            run(&world, ms(250));
        }
        outcome.recovery = world.elapsed() - ended;
        world.end();
        outcome
    }

    fn broken_rules(self, outcome: &Outcome, dead: &Outcome) -> Vec<&'static str> {
        let (calls, distance) = (&outcome.calls, self.fault.round_trip());
        // The requests that fit into the distance and the allowed lag are no growth. One of nine words may take three entries.
        let rate = self.place.faulty().len() as f64 * dead.demand / 3.0;
        let under_way = rate * (distance + MOST_LAG).as_secs_f64();
        let [early, late] = outcome.retained;
        let grows = late > early + early / 2 && late > dead.retained[1] + under_way as usize;
        // The smallest windows of three clients are several seconds of work for a node that serves four calls a second.
        let most_lag = if self.is_severe() {
            ms(10_000)
        } else {
            MOST_LAG
        };
        let lags = outcome.lag > most_lag && self.fault != Fault::Hung;
        // A call may give a faulty node one timeout for each of its steps, and a contended call its whole wait.
        let longest = dead.calls.longest.max(ms(2_000)) + 3 * NODE_TIMEOUT;
        let rules = [
            ("the clients' memory grows", grows),
            ("the node lags", lags),
            (
                "the healthy nodes get more load",
                outcome.demand > self.load_factor() * dead.demand,
            ),
            ("more calls fail", calls.failed > dead.calls.failed),
            (
                "more calls are refused",
                calls.refused > dead.calls.refused + dead.calls.done / 100,
            ),
            ("calls take long", calls.longest > longest),
            ("a lock is lost", !outcome.lost.is_empty()),
            (
                "the node is of no use for long",
                outcome.recovery > dead.recovery + distance + MOST_RECOVERY,
            ),
        ];
        let broken = rules.into_iter().filter(|(_, is_broken)| *is_broken);
        broken.map(|(rule, _)| rule).collect()
    }

    /// How many times the load beside dead nodes a healthy node may get.
    fn load_factor(self) -> f64 {
        match self.fault {
            // A holder that leaves its lock taken first tries to repair the key on a node that answers.
            Fault::Errors(_) | Fault::Flapping => 3.0,
            // A job waits for the last nodes for one timeout, so more callers find it running and ask again.
            _ if self.load == Load::Jobs => 1.5,
            _ => 1.25,
        }
    }
}
