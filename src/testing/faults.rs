//! Faults that can be injected into a server, and into the network paths to it.

use std::mem;
use std::time::Duration;

use super::data::{Data, Entry, Millis, Value};
use super::name::MachineId;
use super::network::{Direction, Item, Path};
use super::redis::Cache;
use super::redis::ConnId;
use super::server::{ClientId, Server};
use crate::clock::Instant;
use crate::proto::{FaultKind, key};

/// What happens to the commands in flight when a connection is reset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reset {
    /// No command in flight is executed.
    Before,
    /// All commands in flight are executed, but their replies are lost.
    After,
    /// This many commands are executed. The remaining commands and all replies are lost.
    Amid(usize),
    /// All commands in flight are executed after this delay, when the client may already be using a new connection.
    Later(Duration),
}

/// The data with which a server restarts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Restart {
    /// Without data.
    Empty,
    /// With all of its data.
    WithData,
    /// Without its last write, which had not reached the disk.
    WithoutLastWrite,
    /// With the data of its last snapshot.
    WithOldData,
}

impl Server {
    /// Pauses the server process. Connections and bytes are still accepted, but no command runs until
    /// [`Server::resume`].
    pub(crate) fn hang(&mut self, now: Instant) {
        self.fault(now);
        self.hung = true;
    }

    pub(crate) fn resume(&mut self, now: Instant) {
        if mem::take(&mut self.hung) {
            self.busy_until = self.busy_until.max(now);
            self.wake();
        }
    }

    /// Ends injected errors, refusals, truncated replies, slowness and a pause.
    pub(crate) fn heal(&mut self, now: Instant) {
        self.redis.injected_fault = None;
        self.refusing = false;
        self.cut = false;
        self.service = Duration::ZERO;
        self.word_service = Duration::ZERO;
        self.resume(now);
    }

    /// Kills the process. All connections close, and new ones are refused.
    pub(crate) fn kill(&mut self, now: Instant) {
        self.fault(now);
        self.refusing = true;
        self.hung = false;
        self.end_all(self.name.current, now);
    }

    /// Closes all connections to a machine.
    pub(super) fn end_all(&mut self, machine: MachineId, now: Instant) {
        let conns = self
            .conns
            .iter()
            .filter(|(_, conn)| conn.machine == machine);
        let ids: Vec<ConnId> = conns.map(|(id, _)| *id).collect();
        ids.into_iter().for_each(|id| self.end_at_once(id, now));
    }

    /// Kills the process and restarts it at once, with a new run id.
    pub(crate) fn restart(&mut self, how: Restart, now: Instant) {
        self.kill(now);
        match how {
            Restart::Empty => self.redis.data = Data::default(),
            Restart::WithData => {}
            Restart::WithoutLastWrite => self.redis.data.undo(),
            Restart::WithOldData => self.redis.data = self.saved.clone(),
        }
        self.lost_data |= how != Restart::WithData;
        self.refusing = false;
        self.redis.run_id = format!("{:016x}", self.rng.draw());
        self.redis.scripts.clear();
        self.redis.has_run.clear();
        self.redis.cache = self.redis.cache.map(|_| Cache::default());
        self.redis.started_at = self.redis.wall_clock.at(now) / 1_000_000_000;
        self.busy_until = now;
    }

    /// Deletes all data, like `FLUSHALL`.
    pub(crate) fn wipe(&mut self, now: Instant) {
        self.replace_data(Data::default(), "flushall", now);
    }

    /// Saves a snapshot of the current data.
    pub(crate) fn save(&mut self, now: Instant) {
        self.run(now);
        self.saved = self.redis.data.clone();
    }

    /// Replaces the data with another server's, like `REPLICAOF` followed by `REPLICAOF NO ONE`.
    pub(crate) fn copy(&mut self, data: Data, now: Instant) {
        self.replace_data(data, "replicaof", now);
    }

    fn replace_data(&mut self, data: Data, command: &'static str, now: Instant) {
        self.fault(now);
        *self.redis.has_run.entry(command).or_default() += 1;
        if let Some(cache) = &mut self.redis.cache {
            cache.is_full = false;
        }
        self.redis.data = data;
        self.lost_data = true;
    }

    /// Ends the connections of `client`.
    pub(crate) fn reset(&mut self, client: ClientId, how: Reset, now: Instant) {
        self.fault(now);
        for id in self.conns_of(client) {
            let mut left = match how {
                Reset::After => usize::MAX,
                Reset::Amid(count) => count,
                Reset::Before | Reset::Later(_) => 0,
            };
            while left > 0 && !self.hung && self.is_awaited(id) {
                left -= self.take(id, now, left);
            }
            if let Reset::Later(span) = how {
                self.lose_answers(id, now);
                self.put(id, Item::End(FaultKind::ConnectionLost), now, true);
                if let Some(conn) = self.conns.get_mut(&id) {
                    conn.to_server.delay(now.after(span));
                }
            } else {
                self.end_at_once(id, now);
            }
        }
    }

    /// Closes a connection, and drops the bytes in flight in both directions.
    fn end_at_once(&mut self, id: ConnId, now: Instant) {
        self.lose_answers(id, now);
        if let Some(conn) = self.conns.get_mut(&id) {
            conn.to_server = Direction::default();
        }
        self.end(id, now);
    }

    /// Drops the replies in flight, so that the client only sees the connection close.
    fn lose_answers(&mut self, id: ConnId, now: Instant) {
        if let Some(conn) = self.conns.get_mut(&id) {
            conn.to_client.lose(now);
        }
        self.put(id, Item::End(FaultKind::ConnectionLost), now, false);
    }

    fn is_awaited(&self, id: ConnId) -> bool {
        let conn = self.conns.get(&id);
        conn.is_some_and(|conn| !conn.to_server.is_empty())
    }

    fn conns_of(&self, client: ClientId) -> Vec<ConnId> {
        let mine = self.conns.iter().filter(|(_, conn)| conn.client == client);
        mine.map(|(id, _)| *id).collect()
    }

    /// Silently drops all traffic on the existing connections of `client`, like a firewall that has lost its connection
    /// table. New connections work.
    pub(crate) fn silence(&mut self, client: ClientId, now: Instant) {
        self.fault(now);
        for id in self.conns_of(client) {
            if let Some(conn) = self.conns.get_mut(&id) {
                conn.to_server.lose(now);
                conn.to_client.lose(now);
                conn.silent = true;
            }
        }
    }

    /// Like [`Server::silence`], but the oldest packet on its way to the server still arrives, after `delay`.
    pub(crate) fn retransmit_late(&mut self, client: ClientId, delay: Duration, now: Instant) {
        self.fault(now);
        for conn in self.conns.values_mut().filter(|conn| conn.client == client) {
            conn.to_server.keep_first();
            conn.to_server.delay(now.after(delay));
            conn.to_client.lose(now);
            conn.silent = true;
        }
    }

    /// Partitions `client` from this server until [`Server::mend`]. The bytes sent meanwhile are then delivered in
    /// order. With `blackhole` they are lost instead.
    pub(crate) fn part(&mut self, client: ClientId, blackhole: bool, now: Instant) {
        self.fault(now);
        if !blackhole {
            self.paths.entry(client).or_insert(Path::Held(now));
            return;
        }
        // Packets that the path has held back are still in flight, although their arrival time has passed.
        let open_until = match self.paths.insert(client, Path::Blackhole) {
            Some(Path::Held(since)) => since.before(Duration::from_nanos(1)),
            _ => now,
        };
        for id in self.conns_of(client) {
            if let Some(conn) = self.conns.get_mut(&id) {
                conn.silent |= conn.to_server.lose(open_until) | conn.to_client.lose(open_until);
            }
        }
    }

    pub(crate) fn mend(&mut self, client: ClientId, now: Instant) {
        self.fault(now);
        if let Some(Path::Held(_)) = self.paths.remove(&client) {
            for id in self.conns_of(client) {
                if let Some(conn) = self.conns.get_mut(&id) {
                    conn.to_server.delay(now);
                    conn.to_client.delay(now);
                }
            }
        }
        self.wake();
    }

    /// Processes all packets that have arrived by `now`, so that the fault affects only later packets.
    fn fault(&mut self, now: Instant) {
        self.run(now);
        self.events += 1;
    }

    /// Writes the marker key, from which clients learn since when a node has had its data, with a time one day ago.
    /// Clients then apply no restart delay. Does nothing if a marker exists or the server has lost data.
    pub(crate) fn age(&mut self, marker_key: &[u8], now: Instant) {
        let millis = self.redis.look_at_clock(now);
        if self.lost_data || self.redis.stored(marker_key).is_some() {
            return;
        }
        let since = millis - 86_400_000;
        let marker = format!("1 {} {since} {since}", self.redis.run_id);
        let value = Value::Text(marker.into_bytes());
        let expires = None;
        let marker = Some(Entry { value, expires });
        self.redis.data.put(marker_key, marker);
    }

    /// Processes all packets that have arrived by `now`, and returns the unexpired keys.
    pub(super) fn keys(&mut self, now: Instant) -> impl Iterator<Item = (&Vec<u8>, &Entry)> {
        self.run(now);
        let millis = self.redis.look_at_clock(now);
        self.redis.data.unexpired(millis)
    }

    /// The key and the entry of the lock on `resource`, under any prefix or as a plain key.
    pub(super) fn find(&mut self, resource: &[u8], now: Instant) -> Option<(Vec<u8>, Entry)> {
        let ending = key::lock_key("", resource);
        let (key, entry) = self
            .keys(now)
            .find(|(key, _)| key.ends_with(&ending) || *key == resource)?;
        Some((key.clone(), entry.clone()))
    }

    /// Overwrites an existing lock key with the value and TTL in `by`. If `by` is `None`, deletes the key, as an
    /// operator or an eviction would.
    pub(super) fn replace(&mut self, resource: &str, by: Option<(&str, Duration)>, now: Instant) {
        if let Some((key, _)) = self.find(resource.as_bytes(), now) {
            let entry = by.map(|(value, ttl)| Entry {
                value: Value::Text(value.into()),
                expires: Some(self.redis.millis() + ttl.as_millis() as Millis),
            });
            self.redis.data.put(&key, entry);
        }
    }

    /// The remaining TTL of a lock's key.
    pub(super) fn time_left(&mut self, resource: &str, now: Instant) -> Option<Duration> {
        let (_, entry) = self.find(resource.as_bytes(), now)?;
        let left = entry.expires? - self.redis.millis();
        Some(Duration::from_millis(left.unsigned_abs()))
    }
}
