//! The invariants that must hold in every state of the model.

use super::client::{Client, Phase};
use super::world::World;
use super::*;
use crate::quorum::search::Part;

impl World {
    /// Checks all invariants after a step.
    pub(super) fn check(&self, scenario: &Scenario) -> Result<(), String> {
        self.one_holder()?;
        self.losses_in_time()?;
        self.expiries(scenario)?;
        if scenario.to_the_end {
            self.nothing_left()?;
        }
        Ok(())
    }

    /// Mutual exclusion: while a writer's lease is valid, no other client has a valid lease.
    fn one_holder(&self) -> Result<(), String> {
        let held = |client: &&Part<Client>| matches!(&client.phase, Phase::Holding(hold) if hold.is_held(self.now));
        let holders = || self.clients.iter().filter(held);
        let alone = holders().find(|client| client.alone);
        let other = |one: &Part<Client>| holders().find(|client| client.number != one.number);
        match alone.and_then(|one| Some((one, other(one)?))) {
            Some((one, other)) => Err(format!(
                "two holders: c{} and c{}",
                one.number, other.number
            )),
            None => Ok(()),
        }
    }

    /// A lease is reported as lost as soon as its deadline has passed.
    fn losses_in_time(&self) -> Result<(), String> {
        for client in &self.clients {
            if let Phase::Holding(hold) = &client.phase
                && !hold.is_held(self.now)
                && !hold.is_over(self.now)
            {
                return Err(format!("c{}: over, and not told", client.number));
            }
        }
        Ok(())
    }

    /// No key expires more than the longest TTL from now.
    fn expiries(&self, scenario: &Scenario) -> Result<(), String> {
        for (n, server) in self.servers.iter().enumerate() {
            let far =
                |key: super::server::Key| key.expires > server.time(self.now) + scenario.ttl_of(0);
            if server.key.is_some_and(far) {
                return Err(format!("n{n}: a key that outlives its TTL"));
            }
        }
        Ok(())
    }

    /// No key remains once all messages have been delivered and all clients are idle.
    fn nothing_left(&self) -> Result<(), String> {
        let quiet = |client: &Part<Client>| {
            matches!(client.phase, Phase::Idle)
                && client.links.iter().all(|link| link.queue.is_empty())
        };
        if !self.strays.is_empty() || !self.clients.iter().all(quiet) {
            return Ok(());
        }
        match self.servers.iter().position(|server| server.key.is_some()) {
            Some(n) => Err(format!("n{n}: a key is left that nobody will delete")),
            None => Ok(()),
        }
    }

    /// Tokens grow from one holder to the next.
    pub(super) fn token_grows(&mut self, token: u64, number: usize) -> Result<(), String> {
        let before = std::mem::replace(&mut self.token, token);
        if token <= before {
            return Err(format!("c{number}: token {token} after {before}"));
        }
        Ok(())
    }
}
