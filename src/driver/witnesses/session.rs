//! One connection to a sentinel or a cluster member, and the questions that are asked over it.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;

use super::not_connected;
use crate::driver::side_connection::SideConnection;
use crate::net::attempts::DialAttempts;
use crate::net::discovery::Discovery;
use crate::proto::topology::SentinelReport;
use crate::proto::{Fault, HostPort, Locator};
use crate::store::redis::Keyspace;
use crate::store::redis::witness::{self, SlotOwner};

/// The timeout for checking that another address leads to the same cluster member. It is short because the member has
/// just answered, and an address that it no longer has often drops packets silently.
const VERIFY_WITHIN: Duration = Duration::from_secs(1);

/// A sentinel or cluster member, at the address that the URL lists.
pub(super) struct Server {
    discovery: Discovery,
    address: HostPort,
    attempts: Arc<DialAttempts>,
    /// The connection attempts to addresses other than the one in the URL. They are kept apart from `attempts`, because
    /// attempts in one group share the results of slow name lookups.
    verification_attempts: Arc<DialAttempts>,
}

impl Server {
    pub(super) fn new(discovery: Discovery, address: HostPort) -> Self {
        Server {
            discovery,
            address,
            attempts: Arc::default(),
            verification_attempts: Arc::default(),
        }
    }

    /// Finds the address to report when this cluster member is itself the primary. `entry` is the member's entry in its
    /// own slot map.
    ///
    /// That entry usually has the address that the other members use, even if the URL has a host name or a load
    /// balancer. But a member that restarts under a new IP address keeps the old address in its own map, while the
    /// other members learn the new one. So an address is used only if it leads to this member. The candidates are, in
    /// order, the entry's address, the `peer` that the session has reached, and the URL's address. Only one address is
    /// reported, so that no witness counts towards two different majorities.
    async fn find_own_address(
        &self,
        entry: &SlotOwner,
        peer: Option<SocketAddr>,
        keyspace: &Keyspace,
        slot: u16,
    ) -> HostPort {
        let listed = &self.address;
        let reached = peer.map(|peer| HostPort {
            host: peer.ip().to_string().into(),
            port: peer.port(),
        });
        if reached.as_ref() == Some(&entry.address) {
            return entry.address.clone();
        }
        for candidate in [Some(&entry.address), reached.as_ref()]
            .into_iter()
            .flatten()
        {
            if candidate == listed {
                break;
            }
            let owner = timeout(VERIFY_WITHIN, self.owner_at(candidate, keyspace, slot)).await;
            if owner.ok().flatten().is_some_and(|it| it.id == entry.id) {
                return candidate.clone();
            }
        }
        listed.clone()
    }

    /// The slot map entry of the member at `address`, if that member answers and owns `slot`.
    async fn owner_at(
        &self,
        address: &HostPort,
        keyspace: &Keyspace,
        slot: u16,
    ) -> Option<SlotOwner> {
        let target = self.discovery.witness(address);
        let attempts = &self.verification_attempts;
        let mut connection = SideConnection::open(target, attempts, Duration::ZERO)
            .await
            .ok()?;
        let reply = connection.call(&witness::ask_member(keyspace)).await.ok()?;
        if witness::read_member(&reply, &address.host) != Ok(None) {
            return None;
        }
        let map = connection.call(&witness::ask_slots()).await.ok()?;
        witness::read_slots(&map, slot, &address.host).ok()
    }
}

pub(super) struct Session {
    server: Arc<Server>,
    pub(super) connection: SideConnection,
    /// The address to report when this cluster member is itself the primary, once it is known.
    own_address: Option<HostPort>,
    /// Whether this sentinel has refused `SENTINEL MASTER`. If so, the command is not sent again, because each refusal
    /// adds an entry to the sentinel's ACL log.
    refuses_reports: bool,
}

/// The primary that a witness names, or why it names none for this node.
type Named = Result<HostPort, Fault>;

impl Session {
    /// # Errors
    /// Why there is no connection.
    pub(super) async fn open(server: Arc<Server>, patience: Duration) -> Result<Self, Fault> {
        let target = server.discovery.witness(&server.address);
        Ok(Session {
            connection: SideConnection::open(target, &server.attempts, patience).await?,
            server,
            own_address: None,
            refuses_reports: false,
        })
    }

    /// Asks for the primary of one node.
    ///
    /// # Errors
    /// The connection should be replaced: it is broken, or its next login may fare better.
    pub(super) async fn ask(&mut self, keyspace: &Keyspace) -> Result<Named, Fault> {
        let named = match keyspace.locator() {
            Some(Locator::Service(service)) => {
                let question = witness::ask_sentinel(service);
                witness::read_sentinel(&self.connection.call(&question).await?, service)
            }
            Some(Locator::Slot(slot)) => self.ask_member(keyspace, *slot).await?,
            None => return Err(not_connected()),
        };
        match named {
            Err(fault) if fault.is_permanent() => Err(fault),
            named => Ok(named),
        }
    }

    /// Asks a sentinel for its history of `primary`. Returns `None` for a cluster member, which keeps no such history,
    /// and for a sentinel that refuses the command.
    ///
    /// # Errors
    /// The connection is broken.
    pub(super) async fn ask_report(
        &mut self,
        keyspace: &Keyspace,
        primary: &HostPort,
    ) -> Result<Option<SentinelReport>, Fault> {
        let (Some(Locator::Service(service)), false) = (keyspace.locator(), self.refuses_reports)
        else {
            return Ok(None);
        };
        let reply = self.connection.call(&witness::ask_report(service)).await?;
        self.refuses_reports = witness::is_forbidden(&reply);
        Ok(witness::read_report(&reply, primary))
    }

    async fn ask_member(&mut self, keyspace: &Keyspace, slot: u16) -> Result<Named, Fault> {
        let question = witness::ask_member(keyspace);
        // A member that owns the slot replies without an address, so its address is taken from the slot map. The
        // map's entry describes this member only if the member owned the slot both before and after the map was read.
        let mut entry = None;
        loop {
            let reply = self.connection.call(&question).await?;
            match witness::read_member(&reply, &self.server.address.host) {
                Ok(Some(other)) => return Ok(Ok(other)),
                Ok(None) => {}
                Err(fault) => return Ok(Err(fault)),
            }
            if let Some(entry) = &entry {
                let (server, peer) = (&self.server, self.connection.peer);
                self.own_address = Some(server.find_own_address(entry, peer, keyspace, slot).await);
            }
            if let Some(own) = &self.own_address {
                return Ok(Ok(own.clone()));
            }
            let map = self.connection.call(&witness::ask_slots()).await?;
            match witness::read_slots(&map, slot, &self.server.address.host) {
                Ok(owner) => entry = Some(owner),
                Err(fault) => return Ok(Err(fault)),
            }
        }
    }
}
