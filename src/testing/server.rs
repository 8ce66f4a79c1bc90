//! An in-memory server together with the simulated network that connects its clients to it.
//!
//! ```text
//!   connect, send ─► on its way ─(latency)─► run(now) ─► Redis
//!                         ▲ cut, swallowed       │
//!   receive       ◄─ on its way ◄──(latency)─────┘
//! ```
//!
//! Commands are executed in order of arrival, and see their arrival time as the current time, no matter when
//! [`Server::run`] is called.

use std::collections::BTreeMap;
use std::mem;
use std::task::Waker;
use std::time::Duration;

use super::audit::Audit;
use super::data::Data;
use super::journal::Journal;
use super::name::{Dial, MachineId, Name};
use super::network::{Direction, Item, Latency, Path, PeakRate, Sender, Silence};
use super::redis::{ConnId, Redis, Session};
use super::resp::{self, Reply};
use super::rng::Rng;
use crate::clock::Instant;
use crate::proto::FaultKind;

/// Identifies a client. All connections of one client share one network path.
pub(crate) type ClientId = usize;

/// One connection.
#[derive(Debug)]
pub(super) struct Conn {
    pub(super) client: ClientId,
    pub(super) machine: MachineId,
    session: Session,
    /// The service time that the connection's first packet still costs, even if the client has left by then.
    handshake: Duration,
    sender: Sender,
    rate: PeakRate,
    silence: Silence,
    pub(super) to_server: Direction,
    pub(super) to_client: Direction,
    /// Whether a packet was lost. The connection then delivers nothing more, and neither side is notified.
    pub(super) silent: bool,
    /// Whether each side has closed the connection.
    pub(super) server_left: bool,
    pub(super) client_left: bool,
    /// The task that waits for the server's bytes.
    waker: Option<Waker>,
}

#[derive(Debug)]
pub(crate) struct Server {
    pub(super) index: usize,
    pub(super) name: Name,
    pub(super) redis: Redis,
    /// The server's last snapshot on disk.
    pub(super) saved: Data,
    /// Whether the server has ever lost data.
    pub(super) lost_data: bool,
    pub(super) rng: Rng,
    pub(super) conns: BTreeMap<ConnId, Conn>,
    /// An index of the packets on their way here, by whether they need the process and by their sequence number.
    /// It may still list packets that a fault has dropped.
    inbound: BTreeMap<(bool, u64), ConnId>,
    /// The process is paused: connections are still accepted, but no command is executed.
    pub(super) hung: bool,
    pub(super) refusing: bool,
    /// The next reply is truncated, after which its connection goes silent.
    pub(super) cut: bool,
    pub(super) latency: Latency,
    /// The bits a second that each connection carries to the server. `None` means no limit, and no slow start.
    pub(super) bandwidth: Option<u64>,
    /// The service time of each command.
    pub(super) service: Duration,
    /// The service time of each word of a command. A batch then costs more than a single request, as it does on Redis.
    pub(super) word_service: Duration,
    /// The service time of each new connection.
    pub(super) handshake: Duration,
    /// The sum of all service times so far.
    pub(super) cpu_time: Duration,
    pub(super) busy_until: Instant,
    pub(super) paths: BTreeMap<ClientId, Path>,
    /// Per-client overrides of `latency`.
    pub(super) latencies: BTreeMap<ClientId, Latency>,
    pub(super) journal: Journal,
    pub(super) audit: Audit,
    /// The number of commands executed so far.
    pub(crate) served: u64,
    /// The number of words in those commands.
    pub(super) words: u64,
    /// The number of events so far: commands, packets, connections opened and closed, and faults.
    pub(crate) events: u64,
    order: u64,
}

impl Server {
    /// A server that has been up for a day at `now`.
    pub(crate) fn new(index: usize, seed: u64, now: Instant, journal: Journal) -> Self {
        let mut rng = Rng::new(seed);
        Server {
            index,
            name: Name::default(),
            redis: Redis::new(format!("{:016x}", rng.draw()), now),
            saved: Data::default(),
            lost_data: false,
            rng,
            conns: BTreeMap::new(),
            inbound: BTreeMap::new(),
            hung: false,
            refusing: false,
            cut: false,
            latency: Latency::default(),
            bandwidth: None,
            service: Duration::ZERO,
            word_service: Duration::ZERO,
            handshake: Duration::ZERO,
            cpu_time: Duration::ZERO,
            busy_until: Instant::from_nanos(0),
            paths: BTreeMap::new(),
            latencies: BTreeMap::new(),
            journal,
            audit: Audit::default(),
            served: 0,
            words: 0,
            events: 0,
            order: 0,
        }
    }

    /// Starts to connect. The outcome arrives through [`Server::receive`].
    pub(crate) fn connect(&mut self, client: ClientId, now: Instant) -> ConnId {
        self.order += 1;
        let id = self.order;
        let conn = Conn {
            client,
            machine: self.name.resolve(),
            session: Session::new(id),
            handshake: self.handshake,
            sender: Sender::default(),
            rate: PeakRate::default(),
            silence: Silence::default(),
            to_server: Direction::default(),
            to_client: Direction::default(),
            silent: self.name.dial == Dial::Dropped,
            server_left: false,
            client_left: false,
            waker: None,
        };
        self.conns.insert(id, conn);
        match self.name.dial {
            Dial::SlowLookup(span) => self.put(id, Item::Open, now.after(span), true),
            Dial::FailedLookup(span) => {
                self.put(id, Item::End(FaultKind::Unresolved), now.after(span), false);
            }
            Dial::Unanswered => {
                self.put(id, Item::Open, now, false);
                self.conns.entry(id).and_modify(|conn| conn.silent = true);
            }
            _ => self.put(id, Item::Open, now, true),
        }
        id
    }

    /// Sends bytes to the server.
    pub(crate) fn send(&mut self, id: ConnId, bytes: Vec<u8>, now: Instant) {
        let Some(bandwidth) = self.bandwidth else {
            return self.put(id, Item::Bytes(bytes), now, true);
        };
        let mut rest = &bytes[..];
        while !rest.is_empty()
            && let Some(conn) = self.conns.get_mut(&id)
        {
            // A segment ends with a whole command.
            let from = rest;
            while !rest.is_empty() && from.len() - rest.len() < Sender::SEGMENT {
                if resp::command(&mut rest).is_none() {
                    rest = &[];
                }
            }
            let segment = from[..from.len() - rest.len()].to_vec();
            let (least, most) = *self.latencies.get(&conn.client).unwrap_or(&self.latency);
            let sent = conn
                .sender
                .transmit(segment.len(), bandwidth, least + most, now);
            self.put(id, Item::Bytes(segment), sent, true);
        }
    }

    /// Closes the client's side of a connection. Commands that it has already sent may still be executed.
    pub(crate) fn close(&mut self, id: ConnId, now: Instant) {
        self.put(id, Item::End(FaultKind::ConnectionLost), now, true);
        if let Some(conn) = self.conns.get_mut(&id) {
            conn.client_left = true;
        }
        self.sweep(id);
    }

    /// Sends an item into the network, towards the server or the client.
    pub(super) fn put(&mut self, id: ConnId, item: Item, now: Instant, to_server: bool) {
        self.order += 1;
        let Some(conn) = self.conns.get_mut(&id) else {
            return;
        };
        let (least, most) = *self.latencies.get(&conn.client).unwrap_or(&self.latency);
        let latency = match least == most {
            true => least,
            false => self.rng.between(least, most),
        };
        conn.silent |= self.paths.get(&conn.client) == Some(&Path::Blackhole);
        if conn.silent {
            return;
        }
        let arrives = now.after(latency);
        if to_server && !conn.server_left {
            self.inbound.insert((item != Item::Open, self.order), id);
            let (size, is_first) = (item.len(), conn.to_server.is_empty());
            conn.to_server.push(arrives, self.order, item);
            if self.audit.enabled {
                conn.rate.add(size, now);
                let silence = conn.silence.on_sent(is_first, now);
                self.audit
                    .on_in_flight(&conn.to_server, &conn.rate, silence);
            }
        } else if !to_server && !conn.client_left {
            conn.to_client.push(arrives, self.order, item);
            conn.waker.take().into_iter().for_each(Waker::wake);
        }
    }

    /// The next item that has arrived at the client by `now`.
    pub(crate) fn receive(&mut self, id: ConnId, now: Instant) -> Option<Item> {
        if self.next_arrival(id)? > now {
            return None;
        }
        self.events += 1;
        let conn = self.conns.get_mut(&id)?;
        let item = conn.to_client.pop()?.item;
        if let Item::End(_) = item {
            conn.client_left = true;
            self.sweep(id);
        }
        Some(item)
    }

    /// When the next item arrives at the client.
    pub(crate) fn next_arrival(&self, id: ConnId) -> Option<Instant> {
        let conn = self.conns.get(&id)?;
        Some(conn.to_client.first(self.path(conn.client))?.arrives)
    }

    /// Registers the task to wake when something is sent to the client.
    pub(crate) fn wait(&mut self, id: ConnId, waker: &Waker) {
        if let Some(conn) = self.conns.get_mut(&id) {
            conn.waker = Some(waker.clone());
        }
    }

    fn path(&self, client: ClientId) -> Path {
        self.paths.get(&client).copied().unwrap_or_default()
    }

    /// The time, sequence number and connection of the next packet to process.
    fn next(&self) -> Option<(Instant, u64, ConnId)> {
        let mut next = None;
        for (&(needs_process, order), &id) in &self.inbound {
            if needs_process && self.hung && self.name.former.is_empty() {
                break;
            }
            let Some(conn) = self.conns.get(&id) else {
                continue;
            };
            let first = conn.to_server.first(self.path(conn.client));
            let due = match first.filter(|first| first.order == order) {
                // The kernel accepts connections even if the process is paused or busy.
                Some(first) if !needs_process => first.arrives,
                Some(first) if !self.hung || conn.machine != self.name.current => {
                    first.arrives.max(self.busy_until)
                }
                _ => continue,
            };
            next = next.into_iter().chain([(due, order, id)]).min();
            // No packet that was sent later can be due earlier.
            if needs_process && due == self.busy_until {
                break;
            }
        }
        next
    }

    /// The next time at which [`Server::run`] has a packet to process.
    pub(crate) fn due(&self) -> Option<Instant> {
        self.next().map(|(due, ..)| due)
    }

    /// Processes all packets that have arrived by `now`.
    pub(crate) fn run(&mut self, now: Instant) {
        while let Some((due, _, id)) = self.next().filter(|(due, ..)| *due <= now) {
            self.take(id, due, usize::MAX);
        }
        while let Some(entry) = self.inbound.first_entry()
            && self
                .conns
                .get(entry.get())
                .is_none_or(|conn| conn.to_server.is_empty())
        {
            entry.remove();
        }
    }

    /// Processes the next item of a connection. Executes at most `most` commands, and returns how many it did.
    pub(super) fn take(&mut self, id: ConnId, at: Instant, most: usize) -> usize {
        let Some(conn) = self.conns.get_mut(&id) else {
            return 0;
        };
        let Some(packet) = conn.to_server.pop() else {
            return 0;
        };
        conn.silence.on_served(at);
        self.events += 1;
        self.inbound
            .remove(&(packet.item != Item::Open, packet.order));
        let mut count = 0;
        match packet.item {
            Item::Open if self.refusing => {
                conn.server_left = true;
                self.put(id, Item::End(FaultKind::ConnectionRefused), at, false);
            }
            Item::Open => self.put(id, Item::Open, at, false),
            Item::Bytes(bytes) => {
                let (machine, handshake) = (conn.machine, mem::take(&mut conn.handshake));
                self.spend(handshake, at);
                count = self.on_machine(machine, |server| {
                    server.serve(id, &bytes, packet.order, at, most)
                });
            }
            Item::End(_) => self.end(id, at),
        }
        self.sweep(id);
        count
    }

    /// Executes the commands of a packet. Clients never split a command across packets.
    fn serve(
        &mut self,
        id: ConnId,
        mut bytes: &[u8],
        order: u64,
        at: Instant,
        most: usize,
    ) -> usize {
        let Some(conn) = self.conns.get_mut(&id) else {
            return 0;
        };
        let (client, mut session) = (conn.client, conn.session.clone());
        let (mut count, mut out, mut ends) = (0, Vec::new(), false);
        while count < most
            && !ends
            && let Some(words) = resp::command(&mut bytes)
        {
            let said = out.len();
            let reply = self.redis.answer(&mut session, &words, at, &mut out);
            self.journal.write(at, || {
                super::audit::tell(client, self.index, &words, &reply)
            });
            self.audit.look(client, order, &words, &self.redis, at);
            if reply == Reply::Error("".into()) {
                out.truncate(said);
                ends = true;
            }
            count += 1;
            self.words += words.len() as u64;
            self.spend(self.service + self.word_service * words.len() as u32, at);
        }
        self.served += count as u64;
        self.events += count as u64;
        if let Some(conn) = self.conns.get_mut(&id) {
            conn.session = session;
        }
        self.respond(id, out);
        for (id, note) in mem::take(&mut self.redis.pushed) {
            let Some(conn) = self.conns.get(&id) else {
                continue;
            };
            let mut out = Vec::new();
            note.write(conn.session.resp3, &mut out);
            self.audit.told(conn.client, at);
            self.respond(id, out);
        }
        if ends {
            self.end(id, at);
        }
        count
    }

    fn spend(&mut self, time: Duration, at: Instant) {
        self.busy_until = self.busy_until.max(at).after(time);
        self.cpu_time += time;
    }

    /// Wakes every client, because a packet may now be ready earlier than the client last computed.
    pub(super) fn wake(&mut self) {
        let wakers = self.conns.values_mut().filter_map(|conn| conn.waker.take());
        wakers.for_each(Waker::wake);
    }

    fn respond(&mut self, id: ConnId, mut bytes: Vec<u8>) {
        if bytes.is_empty() {
            return;
        }
        let cut = mem::take(&mut self.cut);
        if cut {
            bytes.truncate(bytes.len() / 2);
        }
        self.put(id, Item::Bytes(bytes), self.busy_until, false);
        if let Some(conn) = self.conns.get_mut(&id).filter(|_| cut) {
            conn.silent = true;
        }
    }

    /// Closes the server's side of a connection.
    pub(super) fn end(&mut self, id: ConnId, now: Instant) {
        self.redis.forget(id);
        self.put(id, Item::End(FaultKind::ConnectionLost), now, false);
        if let Some(conn) = self.conns.get_mut(&id) {
            self.events += 1;
            conn.server_left = true;
        }
        self.sweep(id);
    }

    /// Removes a connection that the client has closed, once the server has closed it too or nothing is in flight.
    fn sweep(&mut self, id: ConnId) {
        let over =
            |conn: &Conn| conn.client_left && (conn.server_left || conn.to_server.is_empty());
        if self.conns.get(&id).is_some_and(over) {
            self.conns.remove(&id);
            for former in self.name.former.values_mut() {
                former.forget(id);
            }
            self.redis.forget(id);
        }
    }
}
