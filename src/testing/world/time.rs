//! The event loop of a world, which does one thing at a time.

use std::time::Duration;

use super::{Clock, ProcessId, Step, Task, World};
use crate::clock::Instant;

/// More steps than this without the clock advancing count as an endless loop.
const MAX_STEPS: u32 = 100_000;

impl World {
    /// Takes the next step, unless it is scheduled after `limit`, which is counted from the start of the world.
    ///
    /// # Errors
    ///
    /// If an invariant is violated, or time has stopped advancing.
    pub fn step(&self, limit: Duration) -> Result<Step, String> {
        let before = self.now();
        let step = self.act(limit);
        let stands = step != Step::Idle && self.now() == before;
        let steps = if stands { self.0.steps.get() + 1 } else { 0 };
        self.0.steps.set(steps);
        if steps > MAX_STEPS {
            let moment = self.elapsed();
            return Err(format!("no end of things to do at {moment:?}: {step:?}"));
        }
        let checks = self.0.checks.borrow().clone();
        checks.iter().try_for_each(|check| check(self))?;
        Ok(step)
    }

    fn act(&self, limit: Duration) -> Step {
        if self.0.executor.poll_one(|process| self.is_frozen(process)) {
            return Step::Polled;
        }
        let now = self.now();
        for node in self.0.cluster.nodes.iter() {
            let mut server = node.server();
            if server.due().is_some_and(|due| due <= now) {
                server.run(now);
                return Step::Served;
            }
        }
        while let Some((_, id)) = self.next_process(now).filter(|(due, _)| *due == now) {
            self.0.woken.push(id as u64);
            if self.0.processes.borrow_mut()[id].step(now) {
                return Step::Turned;
            }
        }
        let limit = Clock::START.after(limit);
        let wake_up = self.next_wake_up(now);
        let nodes = self.0.cluster.nodes.iter();
        let servers = nodes.filter_map(|node| node.server().due());
        match servers.chain(wake_up).min() {
            Some(next) if next <= limit => {
                self.0.clock.wall_clock.set(next);
                if wake_up == Some(next) {
                    self.0.executor.wake_sleepers(next);
                }
                Step::Advanced
            }
            _ => Step::Idle,
        }
    }

    /// The process that has work first, and when. Of those that have work at `now`, it is the one with the lowest id.
    fn next_process(&self, now: Instant) -> Option<(Instant, ProcessId)> {
        let (mut processes, mut agenda) =
            (self.0.processes.borrow_mut(), self.0.agenda.borrow_mut());
        while let Some(id) = self.0.woken.pop(|_| true) {
            if let Some(process) = processes.get_mut(id as ProcessId) {
                process.wait(&self.0.woken.clone().waker(id));
                agenda.insert((now, id as ProcessId));
            }
        }
        loop {
            let (noted, id) = *agenda.first()?;
            let due = processes
                .get(id)
                .and_then(|process| Some(process.due(now)?.max(now)));
            if due == Some(noted) {
                return Some((noted, id));
            }
            agenda.pop_first();
            agenda.extend(due.map(|due| (due, id)));
        }
    }

    /// When the tasks whose sleeps are over wake up: with the next step of a hub, or when the slack is used up.
    fn next_wake_up(&self, now: Instant) -> Option<Instant> {
        let hub = self.next_process(now).map(|(due, _)| due);
        let sleeper = self.0.executor.next_sleeper();
        let latest = sleeper.map(|until| until.after(self.slack()));
        hub.into_iter().chain(latest).min()
    }

    /// Runs for exactly `span`.
    ///
    /// # Errors
    ///
    /// If an invariant is violated.
    pub fn run_for(&self, span: Duration) -> Result<(), String> {
        let limit = self.elapsed() + span;
        while self.step(limit)? != Step::Idle {}
        self.0.clock.wall_clock.set(Clock::START.after(limit));
        self.0.executor.wake_sleepers(self.now());
        Ok(())
    }

    /// Runs until `task` has ended, for at most `limit`.
    ///
    /// # Errors
    ///
    /// If the task has not ended by then, or an invariant is violated.
    pub fn run_until<T>(&self, task: &Task<T>, limit: Duration) -> Result<T, String> {
        let end = self.elapsed() + limit;
        loop {
            if let Some(output) = task.take() {
                return Ok(output);
            }
            if self.step(end)? == Step::Idle {
                return Err(format!("the task has not ended within {limit:?}"));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::task::Poll;

    use super::*;

    #[test]
    fn slack_lets_sleeps_end_together() {
        let ms = Duration::from_millis;
        for (slack, expected) in [(0, [10, 11, 13]), (2, [12, 12, 15])] {
            let world = World::new(1, 1, false);
            world.set_slack(ms(slack));
            let tasks = [10, 11, 13].map(|length| {
                let clock = world.clone();
                world.spawn_outside(async move {
                    clock.sleep(ms(length)).await;
                    clock.elapsed()
                })
            });
            world.run_for(ms(20)).unwrap();
            assert_eq!(tasks.map(|task| task.take().unwrap()), expected.map(ms));
        }
    }

    #[test]
    fn livelock_is_reported_as_an_error() {
        let world = World::new(1, 1, false);
        let task = world.spawn_outside(std::future::poll_fn(|context| {
            context.waker().wake_by_ref();
            Poll::<()>::Pending
        }));
        let error = world.run_until(&task, Duration::from_secs(1));
        assert!(error.unwrap_err().contains("no end"));
    }
}
