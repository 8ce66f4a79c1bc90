//! A simulated node's host name: how long a lookup takes, whether it fails, and to which machine it leads.
//!
//! A connection stays with the machine that it reached. Faults of the node's process affect only the current machine.

use std::collections::BTreeMap;
use std::mem;
use std::time::Duration;

use super::data::Data;
use super::redis::Redis;
use super::server::Server;
use crate::clock::Instant;

/// Numbers the machines that have had a node's name, in order.
pub(super) type MachineId = usize;

/// How new connections to a node fare. Existing connections are not affected.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Dial {
    /// They reach the current machine.
    #[default]
    Works,
    /// They reach it after a lookup that takes this long.
    SlowLookup(Duration),
    /// The lookup fails after this long.
    FailedLookup(Duration),
    /// They get no answer, as behind a full connection table.
    Dropped,
    /// They are accepted, and then get no answer, as behind a proxy that cannot reach its server.
    Unanswered,
    /// They reach the current machine and the former ones in turn, as behind a load balancer.
    RoundRobin,
}

#[derive(Debug, Default)]
pub(super) struct Name {
    pub(super) dial: Dial,
    pub(super) current: MachineId,
    /// The servers that still run on machines which have lost the name.
    pub(super) former: BTreeMap<MachineId, Redis>,
    lookups: usize,
}

impl Name {
    /// The machine that the next connection reaches.
    pub(super) fn resolve(&mut self) -> MachineId {
        self.lookups += 1;
        if self.dial != Dial::RoundRobin {
            return self.current;
        }
        let turn = self.lookups % (self.former.len() + 1);
        *self.former.keys().nth(turn).unwrap_or(&self.current)
    }

    /// How many connections clients have tried to open.
    pub(super) fn lookups(&self) -> usize {
        self.lookups
    }
}

impl Server {
    /// Points the name at a new machine with an empty server. The old server keeps running, with its connections.
    pub(super) fn move_name(&mut self, now: Instant) {
        self.run(now);
        let old = self.redis.clone();
        self.name.former.insert(self.name.current, old);
        self.name.current += 1;
        self.redis.channels.clear();
        self.saved = Data::default();
        self.restart(super::faults::Restart::Empty, now);
    }

    /// Stops the servers that have lost the name.
    pub(super) fn stop_former(&mut self, now: Instant) {
        self.run(now);
        for machine in mem::take(&mut self.name.former).into_keys() {
            self.end_all(machine, now);
        }
    }

    /// Runs `act` with the server of `machine` in the place of the current one.
    pub(super) fn on_machine<T>(
        &mut self,
        machine: MachineId,
        act: impl FnOnce(&mut Self) -> T,
    ) -> T {
        let Some(former) = self.name.former.remove(&machine) else {
            return act(self);
        };
        let current = mem::replace(&mut self.redis, former);
        let result = act(self);
        let former = mem::replace(&mut self.redis, current);
        self.name.former.insert(machine, former);
        result
    }
}
