//! Three replicas of a service go through a rolling deployment, kills of the runner and the leader, and an outage across
//! a tick. No work overlaps, SIGTERM cuts none, and each tick succeeds once.

mod journal;
mod service;

use std::thread::sleep;
use std::time::{Duration, UNIX_EPOCH};

use quorumlock::Config;
use support::eventually;
use support::helpers::{Worker, block_on, open, told, told_urls};

use self::journal::{Journal, tick};
use crate::contract::fixture::Fixture;

const DEFAULT_TTL: Duration = Duration::from_secs(10);

/// The time limit for an expected event.
const PATIENCE: Duration = Duration::from_secs(60);

/// Waits for `condition`, which reads the whole journal and is therefore not asked often.
fn happens(condition: impl Fn() -> bool) -> bool {
    eventually(PATIENCE, || {
        sleep(Duration::from_millis(25));
        condition()
    })
}

/// Long enough for a killed runner's lock to expire, and for another run after that, also on a busy machine.
fn period(ttl: Duration) -> Duration {
    2 * ttl + Duration::from_secs(2)
}

#[test]
fn replicas_keep_their_promises() {
    trial(&Fixture::redis(5), Duration::from_secs(2), 1);
}

#[support::tier(full, "takes minutes")]
#[test]
fn replicas_with_defaults_on_redis() {
    trial(&Fixture::redis(5), DEFAULT_TTL, 2);
}

#[cfg(feature = "postgres")]
#[support::tier(full, "takes minutes")]
#[test]
fn replicas_with_defaults_on_postgres() {
    trial(&Fixture::postgres(), DEFAULT_TTL, 2);
}

fn trial(store: &Fixture, ttl: Duration, rounds: usize) {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("journal");
    let (journal, period) = (Journal::at(&path), period(ttl));
    let mut fleet = Fleet {
        vars: [
            ("WORKER_URLS", store.urls().join(" ")),
            ("WORKER_JOURNAL", path.display().to_string()),
            ("WORKER_TTL", ttl.as_secs().to_string()),
        ],
        journal,
        replicas: Vec::new(),
    };
    (0..3).for_each(|_| fleet.add());
    let await_tick = |tick| {
        assert!(
            happens(|| journal.done_ticks().contains(&tick)),
            "tick {tick} was missed:\n{}",
            journal.story()
        )
    };
    for _ in 0..rounds {
        // The deployment begins with the runner, in the middle of its run.
        let runner = fleet.next_to("begin digest");
        let deployed = tick(period);
        let mut old = Vec::from_iter(fleet.replicas.iter().map(Worker::pid));
        old.sort_by_key(|process| *process != runner);
        for process in old {
            fleet.terminate(process);
            fleet.add();
        }
        await_tick(deployed);

        let leader = fleet.next_to("begin step");
        let runner = fleet.next_to("begin digest");
        let killed = tick(period);
        fleet.kill(runner);
        if leader != runner {
            fleet.kill(leader);
        }
        await_tick(killed);
        fleet.next_to("begin step");

        // The outage begins shortly before a tick, and ends early enough for a run in that period.
        let start = period * u32::try_from(killed + 1).unwrap() - period / 16;
        sleep(start.saturating_sub(UNIX_EPOCH.elapsed().unwrap()));
        store.pause();
        sleep(period / 4);
        store.resume();
        await_tick(killed + 1);
    }
    fleet.next_to("begin step");
    fleet.next_to("begin report");
    while let Some(process) = fleet.replicas.last().map(Worker::pid) {
        fleet.terminate(process);
    }

    let (work, ticks) = (journal.judge_work(), journal.done_ticks());
    println!("finished work: {work:?}");
    assert_eq!(
        ticks,
        Vec::from_iter(ticks[0]..=ticks[ticks.len() - 1]),
        "{}",
        journal.story()
    );
    let observer = open(Config::new(store.urls()).ttl(ttl));
    for name in ["digest", "scheduler", "report"] {
        let status = block_on(observer.status(name)).unwrap();
        assert!(!status.state.is_held(), "{status:?}");
    }
}

struct Fleet {
    vars: [(&'static str, String); 3],
    journal: Journal,
    replicas: Vec<Worker>,
}

impl Fleet {
    /// Starts a replica, and waits until it handles SIGTERM.
    fn add(&mut self) {
        let vars = self.vars.each_ref().map(|(name, value)| (*name, &**value));
        let replica = Worker::start("process::replicas::child_process_is_a_replica", &vars);
        let up = (replica.pid(), "up".to_owned());
        assert!(happens(|| self.journal.events().contains(&up)));
        self.replicas.push(replica);
    }

    fn remove(&mut self, process: u32) -> Worker {
        let index = self
            .replicas
            .iter()
            .position(|replica| replica.pid() == process);
        self.replicas.remove(index.unwrap())
    }

    fn terminate(&mut self, process: u32) {
        let replica = self.remove(process);
        replica.signal(libc::SIGTERM);
        let (status, said) = replica.finish(PATIENCE);
        assert!(status.success(), "{said:#?}");
    }

    /// Kills a replica, and starts another.
    fn kill(&mut self, process: u32) {
        self.remove(process).kill();
        self.journal.note_for(process, "killed");
        self.add();
    }

    /// Waits until a replica notes `event`, and returns its process.
    fn next_to(&self, event: &str) -> u32 {
        let earlier = self.journal.events().len();
        let next = || {
            let mut recent = self.journal.events().into_iter().skip(earlier);
            recent.find_map(|(process, noted)| (noted == event).then_some(process))
        };
        assert!(happens(|| next().is_some()), "no {event}");
        next().unwrap()
    }
}

#[test]
#[ignore = "runs as a child process of other tests"]
fn child_process_is_a_replica() {
    let ttl = Duration::from_secs(told("WORKER_TTL").parse().unwrap());
    let client = open(Config::new(told_urls()).ttl(ttl));
    let journal = Journal::at(told("WORKER_JOURNAL").as_ref());
    block_on(service::run(client, period(ttl), journal)).unwrap();
}
