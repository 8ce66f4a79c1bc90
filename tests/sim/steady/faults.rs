//! Faults that stay, and the nodes that have them.

use std::ops::Range;
use std::time::Duration;

use quorumlock::FaultKind;
use quorumlock::testing::world::{Server, World};

use crate::common::ms;

/// The one-way latency of a healthy node.
pub const NEAR: (Duration, Duration) = (Duration::from_micros(300), Duration::from_micros(600));

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Fault {
    Down,
    /// The node can serve this share of the load.
    Slow(f64),
    /// The node can serve this multiple of the load, and hangs once until its keys have expired.
    HangsOnce(f64),
    /// The round trip takes this many milliseconds.
    Distant(u64),
    Hung,
    Flapping,
    Errors(FaultKind),
}

impl Fault {
    pub const ALL: [Fault; 11] = [
        Fault::Slow(0.9),
        Fault::Slow(0.5),
        Fault::Slow(0.25),
        Fault::HangsOnce(3.0),
        Fault::Distant(400),
        Fault::Distant(2_400),
        Fault::Distant(5_000),
        Fault::Hung,
        Fault::Flapping,
        Fault::Errors(FaultKind::OutOfMemory),
        Fault::Errors(FaultKind::Busy),
    ];

    pub fn round_trip(self) -> Duration {
        match self {
            Fault::Distant(millis) => ms(millis),
            _ => Duration::ZERO,
        }
    }

    /// Applies the fault's step for this second. The load sends a healthy node `demand` words a second.
    pub fn apply(self, server: &Server, second: u64, demand: f64) {
        match (self, second) {
            (Fault::Down, 0) => server.kill(),
            (Fault::Slow(share) | Fault::HangsOnce(share), 0) => limit(server, share * demand),
            (Fault::HangsOnce(_), 2) | (Fault::Hung, 0) => server.hang(),
            (Fault::HangsOnce(_), 14) => server.resume(),
            (Fault::Distant(millis), 0) => server.latency(ms(millis) / 2, ms(millis) / 2),
            (Fault::Errors(kind), 0) => server.fail_with(kind),
            (Fault::Flapping, _) if second.is_multiple_of(5) => server.kill(),
            (Fault::Flapping, _) if second % 5 == 2 => server.heal(),
            _ => {}
        }
    }

    /// Ends the fault. A slow node can then serve twice the load, so its backlog and its missing keys take time. So can
    /// the dead node with which it is compared.
    pub fn end(self, server: &Server, demand: f64) {
        server.heal();
        server.latency(NEAR.0, NEAR.1);
        if let Fault::Slow(_) | Fault::HangsOnce(_) | Fault::Down = self {
            limit(server, 2.0 * demand);
        }
    }
}

fn limit(server: &Server, words_a_second: f64) {
    server.slow_words(Duration::from_secs_f64(1.0 / words_a_second));
}

/// Which nodes have the fault. They are the first ones, and the dead node follows them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    OneOfFive,
    TwoOfFive,
    OneOfThree,
    BesideADeadNode,
}

impl Place {
    pub fn world(self, seed: u64) -> World {
        let nodes = if self == Place::OneOfThree { 3 } else { 5 };
        let world = World::new(seed, nodes, false);
        (0..nodes).for_each(|node| world.server(node).latency(NEAR.0, NEAR.1));
        world
    }

    pub fn faulty(self) -> Range<usize> {
        0..1 + usize::from(self == Place::TwoOfFive)
    }

    pub fn dead(self) -> Range<usize> {
        1..1 + usize::from(self == Place::BesideADeadNode)
    }

    /// The healthy nodes without which a quorum needs all the faulty ones.
    pub fn others(self) -> Range<usize> {
        match self {
            Place::OneOfFive | Place::TwoOfFive => 3..5,
            Place::OneOfThree => 2..3,
            Place::BesideADeadNode => 4..5,
        }
    }
}
