//! The random faults of the swarm.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use quorumlock::testing::world::{Dial, Link, ProcessId, Reset, Restart, World};
use quorumlock::{FaultKind, RestartGuard};

use super::{CROWDED, CROWDED_TIMEOUT, Plan};
use crate::common::{JOB, ms};
use crate::seeds::is_busy;

/// Injects the faults of one seed.
pub struct Nemesis {
    pub world: World,
    pub plan: Plan,
    pub ttl: Duration,
    /// Only the first `losable` nodes may lose data.
    losable: u64,
    /// How many more times a clock may be set back. The number is limited, because each step back makes keys last a
    /// little longer.
    backward: Cell<u8>,
    pub drawn: Cell<u64>,
}

impl Nemesis {
    pub fn new(world: &World, plan: Plan, ttl: Duration, guard: RestartGuard) -> Self {
        // With `RestartGuard::Auto`, a client takes nodes that are all empty for a new set, so a majority must keep its
        // data.
        let losable = match guard {
            RestartGuard::Auto => (world.nodes() - 1) / 2,
            _ => world.nodes(),
        };
        Nemesis {
            world: world.clone(),
            plan,
            ttl,
            losable: losable as u64,
            backward: Cell::new(5),
            drawn: Cell::new(0),
        }
    }

    /// Injects faults until the future is dropped.
    pub async fn inject_faults(self: Rc<Self>) {
        let world = &self.world;
        // A backlog ends with its connection, so a slow node needs calmer storms to fall behind.
        let longest_pause = ms(if self.plan.slow_node { 2_000 } else { 200 });
        let service_time = self.plan.slow_node.then(|| world.span(ms(10), ms(40)));
        loop {
            if let Some(service_time) = service_time {
                world.server(0).slow(service_time);
            }
            world.sleep(world.span(ms(0), longest_pause)).await;
            self.drawn.set(self.drawn.get() + 1);
            let node = world.chance(world.nodes() as u64) as usize;
            let process = world.chance(world.processes() as u64) as usize;
            let span = world.span(ms(1), self.ttl * 2);
            match world.chance(12) {
                _ if is_busy(world) && world.chance(16) == 0 => {
                    drop(world.spawn_outside(slow_spell(world.clone(), span)));
                }
                0 => world.freeze(process, span),
                1 | 2 => self.lose_data(world.chance(self.losable) as usize),
                3 => {
                    let later = world.span(ms(0), self.ttl);
                    let link = world.link(process, node);
                    if world.chance(2) == 0 {
                        link.reset(Reset::Later(later));
                    } else {
                        link.retransmit_late(later);
                    }
                }
                4..=7 => lossless_fault(world, process, node, world.chance(LOSSLESS_FAULTS)),
                8 => world.server(node).heal(),
                9 => self.clock_or_key(node),
                _ => {
                    let passing = Rc::clone(&self).passing(process, node, span);
                    drop(world.spawn_outside(passing));
                }
            }
        }
    }

    /// Injects a random fault for about `span`, and then ends it.
    async fn passing(self: Rc<Self>, process: ProcessId, node: usize, span: Duration) {
        let world = &self.world;
        let (server, link) = (world.server(node), world.link(process, node));
        match world.chance(7) {
            0 => {
                server.hang();
                world.sleep(span).await;
                server.resume();
            }
            1 => {
                link.hold();
                world.sleep(span).await;
                link.mend();
            }
            2 => {
                link.swallow();
                world.sleep(span).await;
                link.mend();
            }
            3 => {
                link.latency(ms(0), ms(60));
                world.sleep(span).await;
                link.clear();
            }
            4 => swizzle(world, process, span / 4).await,
            5 => {
                server.dial(Dial::Unanswered);
                link.reset(Reset::After);
                world.sleep(span).await;
                server.dial(Dial::Works);
            }
            _ => {
                let nodes = (0..world.nodes()).filter(|_| world.chance(2) > 0);
                let links: Vec<_> = nodes.map(|node| world.link(process, node)).collect();
                links.iter().for_each(Link::hold);
                world.sleep(span).await;
                links.iter().for_each(Link::mend);
            }
        }
    }

    fn lose_data(&self, node: usize) {
        let (world, server) = (&self.world, self.world.server(node));
        match world.chance(7) {
            0 => server.wipe(),
            1 => server.restart(Restart::WithoutLastWrite),
            2 => server.save(),
            3 => server.restart(Restart::WithOldData),
            4 => server.copy_data_of(&world.server(world.chance(world.nodes() as u64) as usize)),
            _ => server.restart_empty(),
        }
    }

    /// Changes a clock's drift within the allowance, steps a clock, or evicts a key.
    fn clock_or_key(&self, node: usize) {
        let (world, server) = (&self.world, self.world.server(node));
        match world.chance(3) {
            0 if self.plan.stepped_clocks => server.step_forward(self.ttl),
            0 if self.plan.evictions => server.delete(JOB),
            1 if self.backward.get() > 0 => {
                self.backward.set(self.backward.get() - 1);
                server.step_back(world.span(ms(0), ms(20)));
            }
            _ => server.run_fast(super::rate(world)),
        }
    }
}

/// All nodes answer the crowded process a little too late, so that its rounds time out while it keeps its quorum.
async fn slow_spell(world: World, span: Duration) {
    let links = Vec::from_iter((0..world.nodes()).map(|node| world.link(CROWDED, node)));
    for link in &links {
        link.latency(CROWDED_TIMEOUT / 2, CROWDED_TIMEOUT * 2 / 3);
    }
    world.sleep(span).await;
    links.iter().for_each(Link::clear);
}

/// Cuts the links of `process` one by one in random order, and restores them in another order, so that its messages
/// reach the nodes at very different times.
async fn swizzle(world: &World, process: ProcessId, pause: Duration) {
    for what in [Link::hold, Link::mend] {
        for node in shuffled(world) {
            what(&world.link(process, node));
            world.sleep(world.span(ms(0), pause)).await;
        }
    }
}

/// The nodes, in random order.
fn shuffled(world: &World) -> Vec<usize> {
    let mut nodes: Vec<usize> = (0..world.nodes()).collect();
    for last in (1..nodes.len()).rev() {
        nodes.swap(last, world.chance(last as u64 + 1) as usize);
    }
    nodes
}

/// Server errors that end without any change to the client's settings.
const TRANSIENT_ERRORS: [FaultKind; 6] = [
    FaultKind::Loading,
    FaultKind::Busy,
    FaultKind::OutOfMemory,
    FaultKind::Misconfigured,
    FaultKind::NotServing,
    FaultKind::ServerError,
];

/// The number of kinds of [`lossless_fault`].
pub const LOSSLESS_FAULTS: u64 = 12;

/// Injects the fault number `kind` into a connection or a server. None of these faults loses data.
pub fn lossless_fault(world: &World, process: ProcessId, node: usize, kind: u64) {
    let (server, link) = (world.server(node), world.link(process, node));
    match kind {
        0 => server.slow(world.span(ms(0), ms(20))),
        1 => server.restart_with_data(),
        2 => server.forget_scripts(),
        3 => server.cut_reply(),
        4 => link.silence(),
        5 => link.reset(Reset::Before),
        6 => link.reset(Reset::After),
        7 => link.reset(Reset::Amid(world.chance(3) as usize)),
        _ => {
            let error = TRANSIENT_ERRORS[world.chance(TRANSIENT_ERRORS.len() as u64) as usize];
            world.server(node).fail_next(error, 1 + world.chance(5));
        }
    }
}
