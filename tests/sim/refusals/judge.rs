//! Judges each call of a program by what the callers saw, without a look at the nodes.
//!
//! Every margin and excuse here is a statement of the manual, in the sections on waiting of `docs/settings.md` and
//! `docs/internals/protocol.md`, unless a comment names another place.

use std::ptr;

use quorumlock::AcquireError;

use super::program::{Kind, Millis, Program, Record};
use super::settings::Limits;

/// The first and the last moment of a period.
pub type Period = (Millis, Millis);

/// A node is down or hangs, and then returns with its data.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Outage {
    pub from: Millis,
    pub until: Millis,
    pub hangs: bool,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Violation {
    /// A guard lost its lock before `max_hold`.
    Lost,
    /// A call failed with another error than `Contended`, although a majority was healthy.
    Unavailable,
    FreeButRefused,
    /// Several clients contended for a free lock, and none got it.
    NoWinner,
    /// A call was refused or delayed only because a reader and a writer kept each other from a free lock.
    Stalemate,
    /// A call for a free lock did not begin with a try.
    NoFirstTry,
    FreeButWaiting,
    /// A call outlasted its `wait`.
    Late,
    /// A call gave up with time and attempts left.
    Early,
    TooManyAttempts,
    /// A call did not keep the configured pauses.
    TooManyRounds,
}

#[derive(Clone)]
pub struct Judge<'a> {
    records: Vec<&'a Record>,
    limits: Limits,
    round_trip: Millis,
    outages: &'a [Outage],
    /// Whether a stalemate counts as an obstacle.
    excuses_stalemates: bool,
}

impl<'a> Judge<'a> {
    pub fn new(
        program: &Program,
        records: impl IntoIterator<Item = &'a Record>,
        outages: &'a [Outage],
    ) -> Self {
        Judge {
            records: Vec::from_iter(records),
            limits: program.settings.limits(),
            round_trip: program.round_trip,
            outages,
            excuses_stalemates: false,
        }
    }

    /// The first rule that the call `me` breaks. It must be one of the judge's records.
    pub fn violation(&self, me: &Record) -> Option<Violation> {
        self.broken_rule(me)?;
        let lenient = Judge {
            excuses_stalemates: true,
            ..self.clone()
        };
        lenient.broken_rule(me).or(Some(Violation::Stalemate))
    }

    fn broken_rule(&self, me: &Record) -> Option<Violation> {
        let (at, took, margin) = (me.call.at, me.end - me.call.at, self.margin(me));
        let is_refused = me.error.is_some();
        let (least, most) = self.limits.pauses;
        let attempts = self.limits.attempts;
        let least_duration = attempts.map_or(me.call.wait, |_| least.min(me.call.wait));
        let is_needless = me.error.as_ref().is_some_and(AcquireError::is_contended)
            && self.is_free(me, (me.last_try() - margin, me.end + margin));
        let one_try = margin + self.contest_time(me);
        let rules = [
            (Violation::Lost, self.is_lost_early(me)),
            (Violation::Unavailable, self.has_wrong_error(me)),
            (
                Violation::FreeButRefused,
                is_needless && !self.is_contest(me),
            ),
            (
                Violation::NoFirstTry,
                took > 2 * margin
                    && self.must_try_at_once(me)
                    && self.is_free(me, (at - margin, at + 2 * margin)),
            ),
            (Violation::FreeButWaiting, self.misses_a_chance(me)),
            (Violation::Late, took > me.call.wait + self.overtime(me)),
            (Violation::Early, is_refused && took < least_duration - 1),
            (
                Violation::TooManyAttempts,
                attempts
                    .is_some_and(|attempts| took > most + attempts * one_try + self.overtime(me)),
            ),
            (Violation::TooManyRounds, self.has_too_many_rounds(me)),
            (Violation::NoWinner, is_needless && !self.has_winner(me)),
        ];
        rules
            .into_iter()
            .find_map(|(violation, applies)| applies.then_some(violation))
    }

    fn meets_a_hang(&self, me: &Record) -> bool {
        let mut hangs = self.outages.iter().filter(|outage| outage.hangs);
        hangs.any(|hang| overlap((hang.from, hang.until), me.period()))
    }

    /// A round can fail as unavailable if a node fails between its grant and the agreement on the fencing token (P9).
    fn has_wrong_error(&self, me: &Record) -> bool {
        let last_round = me.end - self.margin(me)..=me.end;
        let is_excused = self
            .outages
            .iter()
            .any(|outage| last_round.contains(&outage.from));
        !is_excused && me.error.as_ref().is_some_and(|error| !error.is_contended())
    }

    /// The few round trips by which a client's knowledge may lag. Beside a node that hangs, a split vote is known only
    /// after `node_timeout` (P34).
    fn margin(&self, me: &Record) -> Millis {
        let timeouts = if self.meets_a_hang(me) { 2 } else { 0 };
        6 * self.round_trip + 4 + timeouts * self.limits.node_timeout
    }

    /// How long after the end of its wait a call may return.
    fn overtime(&self, me: &Record) -> Millis {
        // Beside failed or distant nodes, a try or a very short wait may need several rounds against a rival (P34).
        let is_hindered = self.outages.iter().any(|outage| outage.from <= me.end)
            || self.margin(me) > self.limits.node_timeout / 3;
        let is_short = me.call.wait < self.limits.node_timeout;
        let last_try = if self.meets_a_hang(me) || is_hindered && is_short {
            2_000
        } else {
            self.limits.node_timeout
        };
        // A set or a semaphore makes several requests in turn.
        let further_locks = me.call.kind.names().len() as i64 - 1;
        last_try + further_locks * self.margin(me) + 1
    }

    fn others(&self, me: &Record) -> impl Iterator<Item = &Record> {
        self.records
            .iter()
            .copied()
            .filter(move |other| !ptr::eq(*other, me))
    }

    fn is_race(&self, me: &Record) -> bool {
        self.others(me)
            .any(|other| (other.call.at - me.call.at).abs() <= self.margin(me))
    }

    /// Whether another client asked at the same time as `me`, in their first rounds or in their last tries.
    fn is_contest(&self, me: &Record) -> bool {
        let margin = self.margin(me);
        let mut rivals = self
            .others(me)
            .filter(|other| other.call.client != me.call.client);
        rivals.any(|rival| {
            (rival.call.at - me.call.at).abs() <= margin
                || rival.error.is_some()
                    && overlap(
                        (rival.last_try(), rival.end),
                        (me.last_try() - margin, me.end),
                    )
        })
    }

    /// The time that contenders may need to find a winner: a round that stays split, and another one (P34).
    fn contest_time(&self, me: &Record) -> Millis {
        if self.is_contest(me) {
            2 * self.limits.node_timeout
        } else {
            0
        }
    }

    /// Whether a call that was under way when `me` was refused has got the lock soon afterwards.
    fn has_winner(&self, me: &Record) -> bool {
        let soon = me.end..=me.end + self.contest_time(me);
        let mut rivals = self
            .others(me)
            .filter(|rival| rival.call.at <= me.end && soon.contains(&rival.end));
        rivals.any(|rival| me.call.kind.names().iter().any(|name| rival.holds(name)))
    }

    /// The calls of the same client that were waiting when `me` began.
    fn ahead_of(&self, me: &Record) -> impl Iterator<Item = &Record> {
        self.others(me).filter(|other| {
            other.call.client == me.call.client && (other.call.at..=other.end).contains(&me.call.at)
        })
    }

    fn must_try_at_once(&self, me: &Record) -> bool {
        // A caller of a semaphore lines up behind the waiting callers of its client, instead of trying every permit.
        let lines_up =
            me.call.kind == Kind::Permit && self.limits.polls && self.ahead_of(me).count() > 0;
        // A client that has just released a lock leaves it to the waiters outside the queue for a moment (P33).
        let lately = me.call.at - 250..=me.call.at;
        let has_released = |other: &Record| {
            other.call.client == me.call.client
                && !other.held.is_empty()
                && lately.contains(&other.until)
        };
        let yields = !self.limits.queues && self.others(me).any(has_released);
        !self.is_race(me) && !lines_up && !yields
    }

    fn is_lost_early(&self, me: &Record) -> bool {
        // `max_hold` counts from the start of the round.
        let round = self.limits.node_timeout.max(self.margin(me));
        let is_early = |limit| me.until - me.end < limit - round;
        me.loss.is_some() && self.limits.max_hold.is_none_or(is_early)
    }

    /// Whether the lock stayed free during the call for longer than a waiter needs to notice.
    fn misses_a_chance(&self, me: &Record) -> bool {
        // A waiter that does not poll may still leave the lock to another client for one turn (P32).
        let pause = if self.limits.polls {
            self.limits.max_delay
        } else {
            100
        };
        let idle = pause + self.contest_time(me) + 2 * self.margin(me);
        // The duration of the last try is judged by `overtime`.
        let last_try = me.last_try();
        if last_try - me.call.at <= idle {
            return false;
        }
        let obstacles = me
            .call
            .kind
            .names()
            .iter()
            .flat_map(|name| self.obstacles(me, name));
        let mut chances = obstacles.map(|(_, end)| end + 1).chain([me.call.at]);
        chances
            .any(|at| me.call.at <= at && at + idle < last_try && self.is_free(me, (at, at + idle)))
    }

    /// The pauses double up to `retry.max_delay`. This allows twice the mean rate of full jitter, and a few rounds for
    /// each other call, which may race with this one or share its rounds.
    fn has_too_many_rounds(&self, me: &Record) -> bool {
        let Some(attempt) = me.error.as_ref().and_then(|error| error.attempt()) else {
            return false;
        };
        let meets = |other: &&Record| overlap((other.call.at, other.until), me.period());
        let rivals = self.others(me).filter(meets).count() as i64;
        let polls = 4 * (me.end - me.call.at) / self.limits.max_delay;
        i64::from(attempt.rounds()) > 13 + 3 * rivals + polls
    }

    /// Whether nothing kept `me` from its lock at any moment of `period`.
    fn is_free(&self, me: &Record, period: Period) -> bool {
        let is_free = |name: &&str| {
            !self
                .obstacles(me, name)
                .into_iter()
                .any(|obstacle| overlap(obstacle, period))
        };
        let mut names = me.call.kind.names().iter();
        if me.call.kind == Kind::Permit {
            names.any(is_free)
        } else {
            names.all(is_free)
        }
    }

    /// The periods in which other calls may keep `me` from the lock `name`.
    fn obstacles(&self, me: &Record, name: &str) -> Vec<Period> {
        let mut periods = Vec::new();
        let i_read = me.call.kind == Kind::Reader;
        // The callers of a client wait in order, so whatever blocks a reader also blocks the callers behind it.
        let waits_as_reader = i_read
            || name == "a"
                && self
                    .ahead_of(me)
                    .any(|other| other.call.kind == Kind::Reader);
        for rival in self.others(me) {
            let (call, end) = (rival.call, rival.end);
            if !call.kind.names().contains(&name) || i_read && call.kind == Kind::Reader {
                continue;
            }
            if rival.holds(name) {
                // The winner of a split vote may need up to `node_timeout` to complete its last round (P34).
                let last_round = (call.at + call.wait).clamp(end - self.limits.node_timeout, end);
                periods.push((last_round, rival.until));
            }
            // A waiting set holds the locks whose names sort earlier (P15), and a waiting writer blocks new readers (P20).
            let is_set = call.kind == Kind::Set;
            if is_set && name == "a" && self.meets_holder(rival, "b")
                || waits_as_reader && call.kind != Kind::Reader && self.meets_holder(rival, "a")
            {
                periods.push((call.at, end));
            }
            // A set briefly takes its later locks too, and a call that is dropped may just have won.
            if call.cancels || is_set && self.meets_holder(rival, "a") {
                periods.extend([(call.at, call.at), (end, end)]);
            }
        }
        if self.excuses_stalemates && name == "a" {
            periods.extend(self.stalemates(me));
        }
        periods
    }

    /// The periods in which a reader and a writer of different clients may keep each other, and `me`, from the lock `a`.
    ///
    /// The reader's try meets the writer while a restarted node has no vote. The reader has its keys on a majority that
    /// includes this node, so it neither wins nor yields, and the writer's intent blocks it on the other nodes. That ends
    /// with the call of either, or with the time that a contest may take (P34).
    fn stalemates(&self, me: &Record) -> Vec<Period> {
        let (readers, writers): (Vec<_>, Vec<_>) = self
            .others(me)
            .filter(|other| other.call.kind.names().contains(&"a"))
            .partition(|other| other.call.kind == Kind::Reader);
        let mut periods = Vec::new();
        for reader in readers {
            // Under `retry.attempts`, the first round is already a try.
            let start = match self.limits.attempts {
                Some(_) => reader.call.at,
                None => reader.last_try(),
            };
            let has_restarted = |outage: &Outage| !outage.hangs && outage.until <= start;
            if !self.outages.iter().any(has_restarted) {
                continue;
            }
            let race = (start, start + self.margin(reader));
            let end = reader.end.min(start + 2 * self.limits.node_timeout);
            for writer in &writers {
                if writer.call.client != reader.call.client && overlap(writer.period(), race) {
                    periods.push((start, end.min(writer.end)));
                }
            }
        }
        periods
    }

    fn meets_holder(&self, me: &Record, name: &str) -> bool {
        let call = (me.call.at - self.margin(me), me.end + self.margin(me));
        self.records
            .iter()
            .any(|holder| overlap((holder.end, holder.until), call) && holder.holds(name))
    }
}

fn overlap(one: Period, other: Period) -> bool {
    one.0 <= other.1 && other.0 <= one.1
}
