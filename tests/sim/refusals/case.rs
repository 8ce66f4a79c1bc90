//! Runs a program on simulated nodes, of which a minority fails.

use std::time::Duration;

use quorumlock::testing::world::World;

use super::judge::{Judge, Outage, Violation};
use super::program::{Millis, Program, Record, duration, one_in, pick, up_to};
use crate::common::{finish, ms, run};

/// The time between connecting and the program's start, in which nodes can already fail.
pub const LEAD: Millis = 1_000;

/// A time after the end of every program.
pub const NEVER: Millis = 1_000_000;

/// The clocks of all nodes step forward.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct ClockStep {
    at: Millis,
    gain: Millis,
}

/// Whether the protocol lists the violation as a rare outcome of a contest (P34).
pub fn is_listed(violation: Violation) -> bool {
    matches!(violation, Violation::NoWinner | Violation::Stalemate)
}

#[derive(Clone, Debug, PartialEq)]
pub struct Case {
    pub program: Program,
    /// The seed of the latencies, the owner tokens and the jitter.
    pub seed: u64,
    pub nodes: usize,
    /// One outage for each of the first nodes.
    pub outages: Vec<Outage>,
    pub step: Option<ClockStep>,
    /// How late a sleep may end.
    pub slack: Duration,
}

impl Case {
    pub fn draw(dice: &World) -> Case {
        let program = Program::draw(dice);
        let nodes = pick(dice, &[1, 2, 3, 3, 4, 5, 5]);
        // A moment in the first rounds of some call, or later in its wait.
        let during_a_call = || {
            let call = pick(dice, &program.calls);
            call.at
                + up_to(
                    dice,
                    pick(dice, &[2 * program.round_trip, call.wait.min(500)]),
                )
        };
        let outage = |_| {
            let from = pick(dice, &[-LEAD, during_a_call()]);
            let until = pick(dice, &[NEVER, NEVER, from + up_to(dice, 5_000)]);
            Outage {
                from,
                until,
                hangs: one_in(dice, 3),
            }
        };
        let failing = pick(dice, &[0, 1, 2]).min((nodes - 1) / 2);
        let outages = (0..failing).map(outage).collect();
        // Under all drawn settings, a lease has more than this left when it is extended.
        let step = one_in(dice, 10).then(|| ClockStep {
            at: during_a_call(),
            gain: 1 + up_to(dice, 40),
        });
        Case {
            program,
            seed: dice.chance(u64::MAX),
            nodes,
            outages,
            step,
            slack: dice.slack(),
        }
    }

    /// Runs the case, and returns its first violation with the call that shows it. A listed one hides no other.
    pub fn verdict(&self) -> Option<(Violation, String)> {
        let records = self.run(false);
        let judge = Judge::new(&self.program, &records, &self.outages);
        let found = records
            .iter()
            .filter_map(|me| Some((judge.violation(me)?, me.to_string())));
        found.min_by_key(|(violation, _)| is_listed(*violation))
    }

    /// Runs the case. With `logged`, it prints the world's timeline.
    pub fn run(&self, logged: bool) -> Vec<Record> {
        let world = World::new(self.seed, self.nodes, logged);
        world.set_slack(self.slack);
        let config = self.program.settings.apply(world.cluster().config());
        let round_trip = duration(self.program.round_trip);
        let mut clients = Vec::new();
        for _ in 0..self.program.clients() {
            let (process, client) = world.client(config.clone()).unwrap();
            // Each client has near and far nodes, so that races split the vote.
            for node in 0..self.nodes {
                let latency = world.span(round_trip / 8, round_trip / 2);
                world.link(process, node).latency(latency * 9 / 10, latency);
            }
            let connect = world.spawn(process, client.lock(format!("connect/{process}")).acquire());
            drop(finish(&world, &connect, ms(1_000)).unwrap());
            clients.push(client);
        }
        run(&world, ms(2_000) - world.elapsed());
        self.schedule_faults(&world);
        run(&world, duration(LEAD));
        let start = world.elapsed();
        let mut tasks = Vec::new();
        for call in &self.program.calls {
            let (clock, timer) = (world.clone(), world.clone());
            let now = move || (clock.elapsed() - start).as_millis() as Millis;
            let task = call.perform(clients[call.client].clone(), now, move |span| {
                timer.sleep(span)
            });
            tasks.push(world.spawn(call.client, task));
        }
        let records = tasks
            .iter()
            .map(|task| finish(&world, task, duration(NEVER)))
            .collect();
        print!("{}", world.log());
        world.end();
        records
    }

    fn schedule_faults(&self, world: &World) {
        let at = |time| world.sleep(duration(LEAD + time));
        for (node, &outage) in self.outages.iter().enumerate() {
            let (server, start, end) = (world.server(node), at(outage.from), at(outage.until));
            world.spawn_outside(async move {
                start.await;
                if outage.hangs {
                    server.hang();
                    end.await;
                    server.resume();
                } else {
                    server.kill();
                    end.await;
                    server.restart_with_data();
                }
            });
        }
        if let Some(step) = self.step {
            let (world, start) = (world.clone(), at(step.at));
            world.clone().spawn_outside(async move {
                start.await;
                for node in 0..world.nodes() {
                    world.server(node).step_forward(duration(step.gain));
                }
            });
        }
    }

    /// Removes the calls, settings and faults that `violation` does not need.
    pub fn shrink(mut self, violation: Violation) -> Case {
        let original = self.clone();
        let mut simplify = |change: &dyn Fn(&mut Case)| {
            let mut simpler = self.clone();
            change(&mut simpler);
            if simpler
                .verdict()
                .is_some_and(|(found, _)| found == violation)
            {
                self = simpler;
            }
        };
        for call in original.program.calls.iter().rev() {
            simplify(&|case| case.program.calls.retain(|other| other != call));
        }
        for setting in &original.program.settings.0 {
            simplify(&|case| case.program.settings.0.retain(|other| other != setting));
        }
        simplify(&|case| case.outages.clear());
        simplify(&|case| case.step = None);
        self
    }
}
