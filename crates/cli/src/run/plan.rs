//! The plan of a run: all arguments and settings, validated before anything is sent.

use std::collections::HashSet;
use std::os::unix::ffi::OsStrExt;
use std::time::Duration;

use quorumlock::{Client, Config, Lock, Origin};

use super::super::args::{Common, Run};
use super::super::exit::{self, Failure};
use super::super::grace::Grace;
use super::super::holder::program_name;
use super::super::out::Out;
use super::super::settings::{cite, effective, find};
use super::super::{permits, table};
use super::job::Call;
use super::waits::Waits;

/// The settings that determine how much time a lease has for the grace.
const NOTICE_SETTINGS: [&str; 6] = [
    "ttl",
    "max_ttl",
    "extend_every",
    "node_timeout",
    "drift.factor",
    "drift.margin",
];

/// The validated inputs of a run.
pub(super) struct Plan<'a> {
    pub(super) args: &'a Run,
    config: Config,
    pub(super) client: Client,
    /// The lock, set of locks or semaphore to acquire.
    pub(super) lock: Lock,
    /// The name under which operators see the job, or `None` if `client_name` is "off".
    pub(super) program: Option<String>,
    /// Set if the command is a scheduled job.
    pub(super) call: Option<Call>,
    pub(super) waits: Waits,
    /// The `max_hold` setting, or `None` for "forever".
    pub(super) max_hold: Option<Duration>,
    /// How long an extension may take.
    pub(super) extension_timeout: Duration,
    /// The time from SIGTERM to SIGKILL.
    grace: Duration,
    /// SIGKILL is sent this long before the lock's validity ends.
    pub(super) kill_margin: Duration,
}

impl<'a> Plan<'a> {
    /// # Errors
    /// A setting or an argument is invalid.
    pub(super) fn of(common: &Common, args: &'a Run, out: Out) -> Result<Self, Failure> {
        let mut config = find(common, &args.overrides(), out.warner())?.config;
        let program = config.name_after(&program_name(&args.command()));
        let client = Client::with_config(config.clone())?;
        for name in &args.also {
            let checked = client.lock(name.as_bytes()).notice();
            checked.map_err(|error| Failure::of_argument("--also", &error))?;
        }
        let lock = lock(&client, args);
        let max_hold = effective(&config, "max_hold");
        let Grace {
            kill_margin,
            default,
        } = Grace::new(lock.notice()?, max_hold);
        let grace = args.grace.unwrap_or(default);
        let lock = lock.with_grace(grace.saturating_add(kill_margin));
        let notice = lock.notice()?;
        if grace > notice.saturating_sub(kill_margin) {
            let whole = |span: Duration| Duration::from_millis(span.as_millis() as u64);
            let text = format!(
                "--grace = {grace:?}: does not fit: a failed extension is noticed {:?} before the lock ends, \
                 and KILL needs {:?} of that, given {}; lower --grace, or raise ttl (above max_ttl with --long-leases)",
                whole(notice),
                whole(kill_margin),
                cite(&config, &NOTICE_SETTINGS)?
            );
            return Err(Failure::new(exit::USAGE, text));
        }
        let minimum = args.at_least.unwrap_or_default();
        if let Err(error) = client.lock("any").at_least(minimum).notice() {
            let remedy = error.remedy().replace("long_leases", "--long-leases");
            let text = format!("--at-least = {minimum:?}: {}; {remedy}", error.problem());
            return Err(Failure::new(exit::USAGE, text));
        }
        if max_hold.is_some_and(|most| most <= grace + kill_margin) {
            let origin = args.grace.map_or(" (default)", |_| "");
            let text = format!(
                "{}: leaves a command no time, since it gets TERM {:?} before that limit, \
                 given --grace = {grace:?}{origin}; raise max_hold, or lower --grace",
                cite(&config, &["max_hold"])?,
                grace + kill_margin
            );
            return Err(Failure::new(exit::USAGE, text));
        }
        let waits = Waits::of(args, &config, client.takeover_time()?);
        let lock = waits.apply(lock);
        Ok(Plan {
            args,
            call: Call::of(&client, &lock, args, out)?,
            extension_timeout: lock.extension_timeout()?,
            config,
            client,
            lock,
            program,
            waits,
            max_hold,
            grace,
            kill_margin,
        })
    }

    /// The time from SIGTERM to SIGKILL once the lock is held. ZooKeeper may have granted a shorter lease than planned.
    pub(super) fn grace(&self) -> Duration {
        let notice = self.lock.notice().unwrap_or_default();
        self.grace.min(notice.saturating_sub(self.kill_margin))
    }

    /// Says how long an outage the job survives, and which settings make that longer.
    pub(super) fn outage_advice(&self) -> String {
        let notice = |lock: &Lock| lock.notice().unwrap_or_default();
        let grace = self.grace();
        let outage = notice(&self.lock).saturating_sub(grace + self.kill_margin);
        let ttl = effective(&self.config, "ttl").unwrap_or_default();
        let is_capped = |ttl| {
            let lock = self.lock.clone().ttl(ttl);
            notice(&lock) < notice(&lock.long_leases(true))
        };
        let remedy = if is_capped(ttl) {
            "add --long-leases, since --ttl exceeds max_ttl".to_owned()
        } else if is_capped(ttl * 2) {
            format!("raise --ttl ({ttl:?}), above max_ttl with --long-leases")
        } else {
            format!("raise --ttl ({ttl:?})")
        };
        let mut text = format!(
            "these settings let a job survive an outage of about {:.1}s, or less in a failover; for more, {remedy}",
            outage.as_secs_f64()
        );
        if !grace.is_zero() {
            text.push_str(&format!(", or lower --grace ({grace:.1?})"));
        }
        let mut rows = self.config.effective().into_iter().flatten();
        if rows.any(|row| row.name() == "extend_every" && *row.origin() != Origin::Default) {
            text.push_str(", or lower extend_every");
        }
        text
    }

    /// The names of all locks whose holders can block this run.
    pub(super) fn parts(&self) -> Vec<Vec<u8>> {
        let name = self.args.resource.as_bytes();
        match self.args.permits {
            Some(count) => (0..count)
                .map(|number| permits::resource(name, number))
                .collect(),
            None => names(self.args).map(<[u8]>::to_vec).collect(),
        }
    }

    /// The resource names, for messages.
    pub(super) fn name(&self) -> String {
        let quoted = names(self.args).map(table::name);
        quoted.collect::<Vec<_>>().join(", ")
    }
}

/// The names of the locks to acquire: the resource, followed by each `--also` that is new.
fn names(args: &Run) -> impl Iterator<Item = &[u8]> {
    let also = args.also.iter().map(|name| name.as_bytes());
    let mut seen = HashSet::new();
    std::iter::once(args.resource.as_bytes())
        .chain(also)
        .filter(move |name| seen.insert(*name))
}

fn lock(client: &Client, args: &Run) -> Lock {
    let name = args.resource.as_bytes();
    let lock = match args.permits {
        Some(permits) => client.semaphore(name, permits),
        None if args.also.is_empty() => client.lock(name),
        None => client.lock_all(names(args)),
    };
    if args.shared { lock.shared() } else { lock }
}
