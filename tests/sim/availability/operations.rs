//! What administrators, other tenants and networks do to a set of nodes.

use std::time::Duration;

use futures::future::join_all;
use quorumlock::testing::world::{Dial, ProcessId, Reset, World};

use super::history::{Comeback, Effect, Fault, NEVER};
use super::{Site, pick, secs};
use crate::common::ms;

/// How long busy servers take to answer, at most.
pub const STALLS: [Duration; 3] = [ms(700), secs(2), secs(5)];

/// Each operation affects all nodes, or a random part of them.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Operation {
    InTurn(Comeback),
    AtOnce(Comeback),
    /// All nodes fail. A majority soon comes back empty, and the others return later with their data.
    EmptyMajority,
    Busy,
    BadLookups,
    Partition,
    /// A proxy resets all connections, or drops them without notice.
    DropConnections,
    Freeze,
}

impl Operation {
    pub const WITH_DATA: &[Operation] = &[
        Operation::InTurn(Comeback::WithData),
        Operation::AtOnce(Comeback::WithData),
    ];
    pub const WITHOUT_DATA: &[Operation] = &[
        Operation::InTurn(Comeback::Empty),
        Operation::AtOnce(Comeback::Empty),
        Operation::InTurn(Comeback::Replaced),
        // A restart with data must not shorten the wait that an earlier loss began.
        Operation::InTurn(Comeback::WithData),
    ];
    pub const TRANSIENT: &[Operation] = &[
        Operation::Busy,
        Operation::Busy,
        Operation::BadLookups,
        Operation::Partition,
        Operation::DropConnections,
        Operation::Freeze,
    ];

    pub fn restarts(self) -> bool {
        matches!(
            self,
            Operation::InTurn(_) | Operation::AtOnce(_) | Operation::EmptyMajority
        )
    }

    pub async fn run(self, site: &Site) {
        let world = &site.world;
        let all = world.nodes() as u64;
        let count = pick(world, &[all, 1 + world.chance(all)]);
        let first = world.chance(all);
        let nodes = (first..first + count).map(|node| (node % all) as usize);
        let span = world.span(ms(100), secs(pick(world, &[3, 40, 40])));
        // The services are the first processes after the initial job.
        let process = (1 + world.chance(2) as usize).min(world.processes() - 1);
        world.note(|| format!("operation: {self:?} on {count} nodes"));
        match self {
            Operation::InTurn(comeback) => {
                let apart = secs(pick(world, &[5, 10, 30, 70]));
                for node in nodes {
                    restart(site, node, comeback).await;
                    world.sleep(apart).await;
                }
            }
            Operation::AtOnce(comeback) => {
                drop(join_all(nodes.map(|node| restart(site, node, comeback))).await)
            }
            Operation::EmptyMajority => {
                let fail = async |node| {
                    if (first + node as u64) % all <= all / 2 {
                        restart(site, node, Comeback::Empty).await;
                    } else {
                        stop_for(site, node, span * 2, Comeback::WithData).await;
                    }
                };
                join_all((0..world.nodes()).map(fail)).await;
            }
            Operation::Busy => {
                let stall = pick(world, &STALLS);
                join_all(nodes.map(|node| busy(site, node, stall, span))).await;
            }
            Operation::BadLookups => {
                drop(join_all(nodes.map(|node| bad_lookups(site, node, span * 3))).await)
            }
            Operation::Partition => {
                drop(join_all(nodes.map(|node| partition(site, process, node, span))).await)
            }
            Operation::DropConnections => nodes.for_each(|node| drop_connections(site, node)),
            Operation::Freeze => freeze(site, process, span * 2),
        }
    }
}

fn record(site: &Site, node: usize, span: Duration, effect: Effect) {
    let now = site.world.elapsed();
    let period = now..now + span;
    site.history.borrow_mut().faults.push(Fault {
        node,
        period,
        effect,
    });
}

async fn restart(site: &Site, node: usize, comeback: Comeback) {
    let (world, effect) = (&site.world, Effect::Restart(comeback));
    let server = world.server(node);
    if comeback == Comeback::Replaced {
        record(site, node, ms(0), effect);
        return server.move_name();
    }
    let down = world.span(ms(50), secs(pick(world, &[1, 1, 4])));
    stop_for(site, node, down, comeback).await;
}

async fn stop_for(site: &Site, node: usize, down: Duration, comeback: Comeback) {
    let (world, server) = (&site.world, site.world.server(node));
    record(site, node, down, Effect::Restart(comeback));
    server.kill();
    world.sleep(down).await;
    if comeback == Comeback::WithData {
        server.restart_with_data();
    } else {
        server.restart_empty();
    }
}

/// Another tenant runs slow commands, between which the server answers all that has arrived.
async fn busy(site: &Site, node: usize, stall: Duration, span: Duration) {
    let (world, server) = (&site.world, site.world.server(node));
    record(site, node, span, Effect::Busy(stall));
    let end = world.elapsed() + span;
    while world.elapsed() < end {
        server.hang();
        let now = world.elapsed();
        let span = world.span(stall / 2, stall).min(end - now);
        site.history
            .borrow_mut()
            .stalls
            .push((node, now..now + span));
        world.sleep(span).await;
        server.resume();
    }
}

async fn bad_lookups(site: &Site, node: usize, span: Duration) {
    let (world, server) = (&site.world, site.world.server(node));
    let lookup = secs(5);
    // A lookup that begins at the last moment still takes its time.
    record(site, node, span + lookup, Effect::NoDial);
    server.dial(pick(
        world,
        &[
            Dial::SlowLookup(lookup),
            Dial::FailedLookup(ms(1)),
            Dial::FailedLookup(lookup),
            Dial::Dropped,
            Dial::Unanswered,
        ],
    ));
    world.sleep(span).await;
    server.dial(Dial::Works);
}

async fn partition(site: &Site, process: ProcessId, node: usize, span: Duration) {
    let link = site.world.link(process, node);
    record(site, node, span, Effect::Cut(process));
    if site.world.chance(2) == 0 {
        link.hold();
    } else {
        link.swallow();
    }
    site.world.sleep(span).await;
    link.mend();
}

fn drop_connections(site: &Site, node: usize) {
    let silently = site.world.chance(3) > 0;
    for process in 0..site.world.processes() {
        record(site, node, ms(0), Effect::Cut(process));
        let link = site.world.link(process, node);
        if silently {
            link.silence();
        } else {
            link.reset(Reset::After);
        }
    }
}

/// A time daemon changes the rate of a node's clock by up to `error`, and keeps the clock within seconds of the others.
pub async fn slew(world: World, node: usize, error: f64) {
    let most = (error * 1e6) as u64;
    let mut millionths = world.chance(2 * most + 1) as i64 - most as i64;
    loop {
        world.server(node).run_fast(millionths);
        world.sleep(secs(100)).await;
        millionths = -millionths;
    }
}

pub fn freeze(site: &Site, process: ProcessId, span: Duration) {
    let now = site.world.elapsed();
    site.history
        .borrow_mut()
        .freezes
        .push((process, now..now + span));
    site.world.freeze(process, span);
}

/// Ends a process without running its destructors. Its kernel closes the connections, unless the whole machine died.
pub fn kill(site: &Site, process: ProcessId) {
    let world = &site.world;
    freeze(site, process, NEVER);
    if world.chance(2) == 0 {
        for node in 0..world.nodes() {
            record(site, node, ms(0), Effect::Cut(process));
            world.link(process, node).reset(Reset::After);
        }
    }
    let history = &mut *site.history.borrow_mut();
    let calls = history
        .calls
        .iter_mut()
        .map(|call| (call.process, &mut call.period));
    let holds = history
        .holds
        .iter_mut()
        .map(|hold| (hold.process, &mut hold.period));
    for (_, period) in calls.chain(holds).filter(|(owner, _)| *owner == process) {
        period.end = period.end.min(world.elapsed());
    }
}
