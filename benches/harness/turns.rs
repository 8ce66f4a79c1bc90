//! One lock and several clients, each with its own thread and connections, that hold it for 1 ms at a time.

use std::sync::Barrier;
use std::time::{Duration, Instant};

use futures::executor::block_on;
use quorumlock::{Client, Config, Lock};

use crate::library::PATIENT_TIMEOUT;
use crate::rounds::median;

pub const WORK: Duration = Duration::from_millis(1);

/// A client that repeatedly competes for one lock.
pub trait Contender: Send {
    /// Waits for the lock, calls `work`, and releases the lock.
    fn with_lock(&mut self, work: &mut dyn FnMut());
}

/// How a hold ends. A client that drops its guard asks again before its release is answered.
#[derive(Clone, Copy, PartialEq)]
pub enum Ending {
    Release,
    Drop,
}

/// A client of this checkout.
pub struct Waiter {
    client: Client,
    lock: Lock,
    ending: Ending,
}

impl Waiter {
    pub fn connect(urls: &[String], name: &str, ending: Ending) -> Self {
        let config = Config::new(urls).node_timeout(PATIENT_TIMEOUT);
        let client = Client::with_config(config).expect("valid settings");
        let lock = client.lock(name).wait_forever();
        Waiter {
            client,
            lock,
            ending,
        }
    }
}

impl Contender for Waiter {
    fn with_lock(&mut self, work: &mut dyn FnMut()) {
        let guard = block_on(self.lock.acquire()).expect("a lock on healthy nodes");
        work();
        if self.ending == Ending::Release {
            block_on(guard.release()).expect("a release on healthy nodes");
        }
    }
}

impl Drop for Waiter {
    fn drop(&mut self) {
        drop(block_on(self.client.close()));
    }
}

#[derive(Debug)]
struct Hold {
    client: usize,
    asked: Instant,
    from: Instant,
    until: Instant,
}

pub struct Turns {
    pub handovers: usize,
    pub per_second: f64,
    /// The median time for which the lock is free between two holders.
    pub free_millis: f64,
    /// The most holds that began during one wait, divided by the number of other clients.
    pub longest_wait: f64,
}

/// Gives each client three turns. A client sends the source of the queue's scripts when it first has to wait, and a
/// PostgreSQL connection plans each statement at its first two uses.
pub fn warm_up(contenders: &mut [impl Contender]) {
    for _ in 0..3 {
        contend(contenders, Duration::ZERO);
    }
}

/// Starts all contenders at once, and lets them take turns for `time`.
///
/// # Panics
/// If two of them hold the lock together.
pub fn contend(contenders: &mut [impl Contender], time: Duration) -> Turns {
    let barrier = &Barrier::new(contenders.len());
    let mut holds: Vec<Hold> = std::thread::scope(|scope| {
        let mut threads = Vec::new();
        for (client, contender) in contenders.iter_mut().enumerate() {
            threads.push(scope.spawn(move || {
                barrier.wait();
                take_turns(client, contender, Instant::now() + time)
            }));
        }
        let holds = threads
            .into_iter()
            .map(|thread| thread.join().expect("no panic"));
        holds.flatten().collect()
    });
    holds.sort_unstable_by_key(|hold| hold.from);
    let mut gaps = Vec::new();
    for pair in holds.windows(2) {
        assert!(pair[0].until <= pair[1].from, "two holders: {pair:?}");
        if pair[0].client != pair[1].client {
            gaps.push((pair[1].from - pair[0].until).as_secs_f64() * 1e3);
        }
    }
    let overtaken = |(place, hold): (usize, &Hold)| {
        place - holds.partition_point(|other| other.from < hold.asked)
    };
    let longest = holds.iter().enumerate().map(overtaken).max().unwrap_or(0);
    let start = holds.iter().map(|hold| hold.asked).min().expect("a hold");
    Turns {
        handovers: gaps.len(),
        per_second: gaps.len() as f64 / (holds[holds.len() - 1].until - start).as_secs_f64(),
        free_millis: median(gaps),
        longest_wait: longest as f64 / (contenders.len() - 1) as f64,
    }
}

/// Takes the lock repeatedly until `end`, and at least once.
fn take_turns(client: usize, contender: &mut impl Contender, end: Instant) -> Vec<Hold> {
    let mut holds = Vec::new();
    while holds.is_empty() || Instant::now() < end {
        let asked = Instant::now();
        contender.with_lock(&mut || {
            let from = Instant::now();
            std::thread::sleep(WORK);
            holds.push(Hold {
                client,
                asked,
                from,
                until: Instant::now(),
            });
        });
    }
    holds
}
