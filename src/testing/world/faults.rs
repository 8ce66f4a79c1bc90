//! The faults that only the simulation injects, beyond those of the public test API.

use std::ops::Deref;
use std::time::Duration;

use super::super::faults::{Reset, Restart};
use super::super::network::Path;
use super::super::{Node, server};
use super::{Dial, ProcessId, World};
use crate::clock::Instant;
use crate::proto::key;
use crate::proto::side_keys::queue_key;
use crate::testing::data::Value;
use crate::testing::redis::{Cache, Redis};

impl World {
    /// A handle for injecting faults into a server.
    #[must_use]
    pub fn server(&self, index: usize) -> Server {
        Server(self.0.cluster.node(index))
    }

    /// The network between a process and a server.
    #[must_use]
    pub fn link(&self, process: ProcessId, node: usize) -> Link {
        let server = self.server(node);
        Link { server, process }
    }
}

/// One server of a world: a [`Node`] with additional faults.
#[derive(Clone)]
pub struct Server(Node);

impl Deref for Server {
    type Target = Node;

    fn deref(&self) -> &Node {
        &self.0
    }
}

impl Server {
    /// Ends the server's faults, but keeps the network latency.
    pub fn heal(&self) {
        self.act("", server::Server::heal);
    }

    /// Kills the server and restarts it at once.
    pub fn restart(&self, how: Restart) {
        self.0.restart(how);
    }

    /// Saves a snapshot of the server's data, for a later restart with old data.
    pub fn save(&self) {
        self.act("", server::Server::save);
    }

    /// Replaces the server's data with that of `other`, as if it had replicated `other` and then been promoted.
    pub fn copy_data_of(&self, other: &Server) {
        let data = other.act("", |server, _| server.redis.data.clone());
        self.act("has another's data", |server, now| server.copy(data, now));
    }

    /// Makes the server an application's cache with the policy `allkeys-lru`, which has not evicted anything yet.
    pub fn make_cache(&self) {
        self.act("is a cache", |server, _| {
            server.redis.cache = Some(Cache::default())
        });
    }

    /// Fills the cache until it has evicted an entry of the application, and every key without an expiry whose name
    /// ends with `ending`. Held locks have an expiry, and stay.
    pub fn turn_over(&self, ending: &str) {
        self.act("evicts keys", |server, now| {
            server.run(now);
            let now = server.redis.look_at_clock(now);
            let Redis { data, cache, .. } = &mut server.redis;
            let keys = data
                .unexpired(now)
                .filter(|(key, entry)| entry.expires.is_none() && key.ends_with(ending.as_bytes()));
            let victims = Vec::from_iter(keys.map(|(key, _)| key.clone()));
            victims.iter().for_each(|key| data.put(key, None));
            let cache = cache.get_or_insert_default();
            cache.is_full = true;
            cache.evicted_keys += 1 + victims.len() as u64;
        });
    }

    /// Sets how new connections fare from now on.
    pub fn dial(&self, dial: Dial) {
        self.act(&format!("is dialled: {dial:?}"), |server, _| {
            server.name.dial = dial
        });
    }

    /// How many connections clients have tried to open.
    #[must_use]
    pub fn dials(&self) -> usize {
        self.act("", |server, _| server.name.lookups())
    }

    /// Points the node's name at a new, empty server. The old one keeps its connections until [`Server::stop_former`].
    pub fn move_name(&self) {
        self.act("is replaced under its name", server::Server::move_name);
    }

    /// Stops the servers that have lost the node's name.
    pub fn stop_former(&self) {
        self.act(
            "has its former servers stopped",
            server::Server::stop_former,
        );
    }

    /// The value of the key of `resource`.
    #[must_use]
    pub fn owner_of(&self, resource: &str) -> Option<Vec<u8>> {
        self.owner(resource.as_bytes())
    }

    /// Empties the script cache, like `SCRIPT FLUSH`.
    pub fn forget_scripts(&self) {
        self.act("forgets its scripts", |server, _| {
            server.redis.scripts.clear()
        });
    }

    /// Makes the server send only half of its next reply, and then nothing more over that connection.
    pub fn cut_reply(&self) {
        self.act("cuts its next reply", |server, _| server.cut = true);
    }

    /// Sets the range of the one-way latency.
    pub fn latency(&self, least: Duration, most: Duration) {
        self.act("", |server, _| server.latency = (least, most.max(least)));
    }

    /// Gives each connection to the server this bandwidth, and TCP's slow start.
    pub fn bandwidth(&self, bits_a_second: u64) {
        self.act("", |server, _| server.bandwidth = Some(bits_a_second));
    }

    /// Sets the service time of each command.
    pub fn slow(&self, busy: Duration) {
        self.act("is slow", |server, _| server.service = busy);
    }

    /// Sets the service time of each word of a command, so that a batch costs more than a single request.
    pub fn slow_words(&self, busy: Duration) {
        self.act("is slow", |server, _| server.word_service = busy);
    }

    /// The number of words in the commands that the server has executed.
    #[must_use]
    pub fn words(&self) -> u64 {
        self.act("", |server, _| server.words)
    }

    /// Sets the service time of each new connection, as for TLS. An abandoned connection costs it too.
    pub fn slow_handshakes(&self, busy: Duration) {
        self.act("", |server, _| server.handshake = busy);
    }

    /// The service time that the server has spent on commands and handshakes.
    #[must_use]
    pub fn cpu_time(&self) -> Duration {
        self.act("", |server, _| server.cpu_time)
    }

    /// For how long the oldest request of an open connection has been waiting at the server.
    #[must_use]
    pub fn lag(&self) -> Duration {
        self.act("", |server, now| {
            let open = server.conns.values().filter(|conn| !conn.client_left);
            let oldest = open.filter_map(|conn| conn.to_server.first(Path::Open));
            let waits = oldest.map(|packet| now.since(packet.arrives));
            waits.max().unwrap_or_default()
        })
    }

    /// Sets whether the server reports a replica that is in sync.
    pub fn replicated(&self, has_replica: bool) {
        self.act("", |server, _| server.redis.has_replica = has_replica);
    }

    /// Steps the server's clock forward.
    pub fn step_forward(&self, by: Duration) {
        self.act("has its clock set forward", |server, _| {
            server.redis.wall_clock.step(by, true)
        });
    }

    /// Steps the server's clock back.
    pub fn step_back(&self, by: Duration) {
        self.act("has its clock set back", |server, _| {
            server.redis.wall_clock.step(by, false)
        });
    }

    /// Deletes the key of `resource`, as an operator or an eviction does.
    pub fn delete(&self, resource: &str) {
        self.act("has a key deleted", |server, now| {
            server.replace(resource, None, now)
        });
    }

    /// Overwrites the key of `resource` with another owner's value, if the key exists.
    pub fn overwrite(&self, resource: &str, value: &str, ttl: Duration) {
        self.act("has a key overwritten", |server, now| {
            server.replace(resource, Some((value, ttl)), now)
        });
    }

    /// Refuses subscriptions from now on.
    pub fn mute(&self) {
        self.act("refuses subscriptions", |server, _| {
            server.redis.mute = true
        });
    }

    /// How many connections subscribe to the notifications of `resource`.
    #[must_use]
    pub fn listeners(&self, resource: &str) -> usize {
        let ending = key::lock_key("", resource.as_bytes());
        self.act("", |server, _| {
            let mut channels = server.redis.channels.iter();
            let channel = channels.find(|(channel, _)| channel.ends_with(&ending));
            channel.map_or(0, |(_, listeners)| listeners.len())
        })
    }

    /// How many clients are in the queue of `resource`.
    #[must_use]
    pub fn queued(&self, resource: &str) -> usize {
        let ending = queue_key(&key::lock_key("", resource.as_bytes()));
        self.act("", |server, now| {
            let now = server.redis.look_at_clock(now);
            let mut entries = server.redis.data.unexpired(now);
            match entries
                .find(|(key, _)| key.ends_with(&ending))
                .map(|(_, it)| &it.value)
            {
                Some(Value::Scores(members)) => members.len(),
                _ => 0,
            }
        })
    }

    /// The number of events at this server so far: connections opened and closed, packets, commands and faults.
    #[must_use]
    pub fn events(&self) -> u64 {
        self.act("", |server, _| server.events)
    }

    /// The number of commands that the server has executed.
    #[must_use]
    pub fn served(&self) -> u64 {
        self.act("", |server, _| server.served)
    }

    /// The number of `SET` commands that the server's process has executed, also inside scripts.
    #[must_use]
    pub fn sets(&self) -> u64 {
        self.act("", |server, _| server.redis.sets)
    }

    /// The remaining TTL of the key of `resource`, by the server's clock.
    #[must_use]
    pub fn time_left(&self, resource: &str) -> Option<Duration> {
        self.act("", |server, now| server.time_left(resource, now))
    }
}

/// The network between one process and one server.
#[derive(Clone)]
pub struct Link {
    server: Server,
    process: ProcessId,
}

impl Link {
    fn act(&self, what: &str, act: impl FnOnce(&mut server::Server, ProcessId, Instant)) {
        let process = self.process;
        self.server.act("", |server, now| {
            let line = || format!("c{process} ↔ n{} {what}", server.index);
            server.journal.write(now, line);
            act(server, process, now);
        });
    }

    /// Sets the range of the one-way latency for this link only.
    pub fn latency(&self, least: Duration, most: Duration) {
        let latency = (least, most.max(least));
        self.act("has a latency of its own", |server, process, _| {
            server.latencies.insert(process, latency);
        });
    }

    /// Restores the server's default latency.
    pub fn clear(&self) {
        self.act("is clear", |server, process, _| {
            server.latencies.remove(&process);
        });
    }

    /// Holds back all traffic, which is delivered in order after [`Link::mend`].
    pub fn hold(&self) {
        self.act("is cut, for a time", |server, process, now| {
            server.part(process, false, now)
        });
    }

    /// Drops all traffic until the link is healed. A connection that has lost a packet never delivers anything again.
    pub fn swallow(&self) {
        self.act("swallows", |server, process, now| {
            server.part(process, true, now)
        });
    }

    /// Heals the link.
    pub fn mend(&self) {
        self.act("is whole", server::Server::mend);
    }

    /// Makes the link's existing connections silently drop all traffic in both directions. New connections work.
    pub fn silence(&self) {
        self.act("falls silent", server::Server::silence);
    }

    /// Silences the link's connections, but delivers the oldest packet of each after `delay`, even if the client has
    /// closed it. A kernel or a proxy retransmits like that, and the server's reply then resets the connection.
    pub fn retransmit_late(&self, delay: Duration) {
        self.act("retransmits late", |server, process, now| {
            server.retransmit_late(process, delay, now)
        });
    }

    /// Resets the link's connections. `how` decides what happens to the commands in flight.
    pub fn reset(&self, how: Reset) {
        let what = format!("is reset: {how:?}");
        self.act(&what, |server, process, now| {
            server.reset(process, how, now)
        });
    }
}
