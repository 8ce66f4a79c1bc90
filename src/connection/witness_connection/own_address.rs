//! Finds the address to report when a cluster member is itself the primary.
//!
//! The member's entry in its own slot map usually has the address that the other members use, even if the URL has a
//! host name or a load balancer. But a member that restarts under a new IP address keeps the old address in its own
//! map, while the other members learn the new one. So an address is used only if it leads to this member. The choices
//! are, in order, the entry's address, the address that the connection has reached, and the URL's address. Only one
//! address is reported, so that no witness counts towards two different majorities.

use core::net::SocketAddr;
use std::time::Duration;

use crate::clock::Instant;
use crate::connection::SocketId;
use crate::proto::HostPort;
use crate::store::redis::WitnessChannel;
use crate::store::redis::witness::SlotOwner;

/// The timeout for checking that another address leads to the same cluster member. It is short because the member has
/// just answered, and an address that it no longer has often drops packets silently.
const VERIFY_WITHIN: Duration = Duration::from_secs(1);

/// A connection that finds out which member listens at an address.
pub(super) struct Verification {
    pub(super) socket: SocketId,
    pub(super) address: HostPort,
    pub(super) channel: WitnessChannel,
    pub(super) due: Instant,
}

pub(super) struct OwnAddress {
    /// The connection to the member. The search is repeated for each.
    socket: SocketId,
    member: SlotOwner,
    /// During a search, this is the result of the previous search for the same member.
    pub(super) found: Option<HostPort>,
    /// The addresses that are left to verify, last first.
    untried: Vec<HostPort>,
    /// The result if none of them leads to the member.
    fallback: HostPort,
}

impl OwnAddress {
    fn new(
        socket: SocketId,
        member: SlotOwner,
        peer: Option<SocketAddr>,
        listed: &HostPort,
    ) -> Self {
        let reached = peer.map(|peer| HostPort {
            host: peer.ip().to_string().into(),
            port: peer.port(),
        });
        let is_reached = reached.as_ref() == Some(&member.address);
        let fallback = if is_reached { &member.address } else { listed }.clone();
        let choices = [member.address.clone()].into_iter().chain(reached);
        let mut untried: Vec<_> = choices.take_while(|choice| *choice != fallback).collect();
        untried.reverse();
        OwnAddress {
            socket,
            member,
            found: None,
            untried,
            fallback,
        }
    }
}

impl super::WitnessConnection {
    /// Starts the search when a member first names itself on the present connection.
    pub(super) fn find_own_address(&mut self, now: Instant) {
        if let Some(current) = &self.current
            && let Some(member) = &current.channel.member
            && self
                .own
                .as_ref()
                .is_none_or(|own| own.socket != current.socket)
        {
            let mut own = OwnAddress::new(
                current.socket,
                member.clone(),
                current.channel.peer,
                &self.address,
            );
            own.found = self
                .own
                .take()
                .filter(|old| old.member == *member)
                .and_then(|old| old.found);
            self.own = Some(own);
            self.verify_next(now);
        }
    }

    /// Ends the verification, which has been answered, has failed, or is overdue.
    pub(super) fn end_verification(&mut self, now: Instant) {
        if let (Some(done), Some(own)) = (self.verification.take(), &mut self.own) {
            if done
                .channel
                .member
                .is_some_and(|member| member.id == own.member.id)
            {
                own.found = Some(done.address);
            } else {
                self.verify_next(now);
            }
            self.publish(now);
        }
    }

    fn verify_next(&mut self, now: Instant) {
        let Some(own) = &mut self.own else {
            return;
        };
        self.verification = own.untried.pop().map(|address| Verification {
            socket: self.dialler.next_socket(),
            channel: WitnessChannel::new(&address, &self.keyspaces),
            address,
            due: now.after(VERIFY_WITHIN),
        });
        if self.verification.is_none() {
            own.found = Some(own.fallback.clone());
        }
    }
}
