//! Random programs: which task calls for which lock when, and what it then sees. They run on any clock and store.

use std::fmt;
use std::pin::pin;
use std::time::Duration;

use futures::future::{Either, select};
use quorumlock::testing::world::World;
use quorumlock::{AcquireError, Client, Guard, Lock, Loss};

use super::settings::Settings;

/// A duration, or a time since the program's start. It is signed, so that a margin may reach back before the start.
pub type Millis = i64;

/// A call that has not returned after this long is dropped, and judged as late.
const STUCK: Millis = 60_000;

pub fn duration(time: Millis) -> Duration {
    Duration::from_millis(time.try_into().unwrap())
}

pub fn pick<T: Copy>(dice: &World, choices: &[T]) -> T {
    choices[dice.chance(choices.len() as u64) as usize]
}

pub fn one_in(dice: &World, odds: u64) -> bool {
    dice.chance(odds) == 0
}

pub fn up_to(dice: &World, most: Millis) -> Millis {
    dice.chance(most as u64 + 1) as Millis
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Kind {
    /// The exclusive lock `a`.
    Writer,
    /// The shared lock `a`.
    Reader,
    /// The exclusive lock `b`.
    Other,
    /// The set of `a` and `b`.
    Set,
    /// One of two permits.
    Permit,
}

impl Kind {
    pub fn names(self) -> &'static [&'static str] {
        match self {
            Kind::Writer | Kind::Reader => &["a"],
            Kind::Other => &["b"],
            Kind::Set => &["a", "b"],
            Kind::Permit => &["p/0", "p/1"],
        }
    }

    pub fn lock(self, client: &Client) -> Lock {
        match self {
            Kind::Writer | Kind::Other => client.lock(self.names()[0]),
            Kind::Reader => client.lock("a").shared(),
            Kind::Set => client.lock_all(self.names()),
            Kind::Permit => client.semaphore("p", 2),
        }
    }
}

/// A task that calls `acquire` at `at`, and keeps a grant for `hold`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Call {
    pub client: usize,
    pub kind: Kind,
    pub at: Millis,
    pub wait: Millis,
    pub hold: Millis,
    /// Whether the task waits without a limit, and drops the call after `wait`.
    pub cancels: bool,
}

/// What the task of one call saw.
pub struct Record {
    /// The call, with the time at which it really began.
    pub call: Call,
    /// When the call returned or was dropped.
    pub end: Millis,
    /// The locks that the task held from `end` to `until`.
    pub held: Vec<String>,
    pub until: Millis,
    pub error: Option<AcquireError>,
    pub loss: Option<Loss>,
}

impl Call {
    pub async fn perform<S: Future>(
        self,
        client: Client,
        now: impl Fn() -> Millis,
        sleep: impl Fn(Duration) -> S,
    ) -> Record {
        sleep(duration(self.at)).await;
        let (call, lock) = (Call { at: now(), ..self }, self.kind.lock(&client));
        let (lock, drop_after) = if self.cancels {
            (lock.wait_forever(), self.wait)
        } else {
            (lock.wait(duration(self.wait)), STUCK)
        };
        let result = match select(pin!(lock.acquire()), pin!(sleep(duration(drop_after)))).await {
            Either::Left((result, _)) => Some(result),
            Either::Right(_) => None,
        };
        let mut record = Record::new(call, now());
        match result {
            Some(Ok(guard)) => {
                record.grant(&guard);
                select(guard.lost(), pin!(sleep(duration(self.hold)))).await;
                (record.until, record.loss) = (now(), guard.loss());
            }
            Some(Err(error)) => record.error = Some(error),
            None => {}
        }
        record
    }
}

impl Record {
    /// The record of a call that has ended at `end`, so far without a lock or an error.
    pub fn new(call: Call, end: Millis) -> Record {
        Record {
            call,
            end,
            held: Vec::new(),
            until: end,
            error: None,
            loss: None,
        }
    }

    pub fn grant(&mut self, guard: &Guard) {
        for name in guard.resources() {
            self.held.push(String::from_utf8_lossy(name).into());
        }
    }

    /// From the call's start to its end.
    pub fn period(&self) -> (Millis, Millis) {
        (self.call.at, self.end)
    }

    /// When the wait ended, or the call if that was earlier.
    pub fn last_try(&self) -> Millis {
        self.end.min(self.call.at + self.call.wait)
    }

    pub fn holds(&self, name: &str) -> bool {
        self.held.iter().any(|held| held == name)
    }
}

impl fmt::Display for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Call {
            client,
            kind,
            at,
            wait,
            ..
        } = self.call;
        let Record {
            end, held, until, ..
        } = self;
        write!(f, "c{client} {kind:?} at {at}, wait {wait}: ")?;
        match (&self.error, self.loss) {
            (Some(error), _) => write!(f, "refused at {end}: {error}"),
            _ if held.is_empty() => write!(f, "dropped at {end}"),
            (_, Some(loss)) => write!(f, "granted at {end}, lost at {until}: {loss:?}"),
            _ => write!(f, "held {} from {end} to {until}", held.join(" and ")),
        }
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct Program {
    pub settings: Settings,
    /// The longest round trip to a node.
    pub round_trip: Millis,
    pub calls: Vec<Call>,
}

impl Program {
    /// Draws short scenes with pauses between them, because a lock that is always busy would excuse every refusal.
    pub fn draw(dice: &World) -> Program {
        use Kind::*;
        let settings = Settings::draw(dice);
        // The guide asks for a longer `node_timeout` if round trips exceed a quarter of it.
        let round_trip = pick(dice, &[1, 1, 4, 10, 40]).min(settings.limits().node_timeout / 5);
        let mixes: [&[Kind]; 5] = [
            &[Writer],
            &[Writer, Reader],
            &[Writer, Other, Set],
            &[Permit],
            &[Writer, Other, Set, Reader],
        ];
        let (kinds, clients) = (pick(dice, &mixes), pick(dice, &[2, 2, 3, 4]));
        let up_to = |most| up_to(dice, most);
        let (mut calls, mut start) = (Vec::new(), 0);
        for _ in 0..8 {
            // A scene is either a race for a free lock, or calls that begin and end around one holder's release.
            let is_race = one_in(dice, 3);
            let length = pick(dice, &[100, 400, 400, 1_000, 2_500]);
            let short = pick(dice, &[0, 0, round_trip, 2 * round_trip]);
            for index in 0..2 + dice.chance(4) {
                let kind = pick(dice, kinds);
                let (delay, wait, hold) = match index {
                    _ if is_race => (
                        up_to(round_trip / 4),
                        pick(dice, &[short, short, short, 5_000]),
                        up_to(length),
                    ),
                    0 => (0, 5_000, length),
                    1 if kind == Permit => (0, 5_000, length + up_to(length)),
                    _ => (
                        pick(dice, &[up_to(length), length - 100 + up_to(200)]),
                        pick(dice, &[0, 50, up_to(length), length, 5_000]),
                        pick(dice, &[0, 5, 20, up_to(length)]),
                    ),
                };
                calls.push(Call {
                    client: dice.chance(clients) as usize,
                    kind,
                    at: start + delay,
                    wait,
                    hold,
                    cancels: one_in(dice, 12),
                });
            }
            start += 2 * length + 200;
            if !dice.slack().is_zero() && one_in(dice, 3) {
                calls.extend(burst(dice, kinds, clients, start, round_trip));
                start += 200 + 30 * round_trip;
            }
        }
        calls.sort_by_key(|call| call.at);
        Program {
            settings,
            round_trip,
            calls,
        }
    }

    pub fn clients(&self) -> usize {
        self.calls
            .iter()
            .map(|call| call.client + 1)
            .max()
            .unwrap_or(0)
    }
}

/// A scene for a busy world. The tasks of one client call within a few milliseconds of each other's drops.
fn burst(
    dice: &World,
    kinds: &[Kind],
    clients: u64,
    start: Millis,
    round_trip: Millis,
) -> Vec<Call> {
    let (client, usual) = (dice.chance(clients) as usize, pick(dice, kinds));
    let call = |index| Call {
        client,
        kind: pick(dice, &[usual, usual, pick(dice, kinds)]),
        at: start
            + if index < 2 {
                0
            } else {
                up_to(dice, round_trip + 12)
            },
        wait: pick(dice, &[0, 15, 5_000, 5_000]),
        hold: 1 + up_to(dice, 5),
        cancels: one_in(dice, 12),
    };
    (0..5 + dice.chance(4)).map(call).collect()
}
