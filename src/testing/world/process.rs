//! One simulated process. The world runs its client's hub (the engine and its connections), which otherwise has a
//! thread of its own.

use std::sync::Arc;
use std::task::{Context, Waker};

use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

use super::super::network::Item;
use super::super::node::Node;
use super::super::pipe::read;
use super::super::redis::ConnId;
use super::super::rng::Rng;
use super::super::server::ClientId;
use crate::api::core::Start;
use crate::clock::Instant;
use crate::connection::SocketId;
use crate::driver::Setup;
use crate::engine::{Command, Handle, Random};
use crate::hub::Hub;
use crate::proto::{Credentials, DialStep, OwnerToken};

type StartRequest = (Setup, UnboundedReceiver<Command>);

pub(super) struct Process {
    id: ClientId,
    nodes: Arc<[Node]>,
    /// The client's pending requests to start a hub.
    start_requests: UnboundedReceiver<StartRequest>,
    running: Vec<Running>,
    rng: Rng,
    pub(super) frozen_until: Instant,
}

/// A hub, and its connections to each server.
struct Running {
    hub: Hub,
    commands: UnboundedReceiver<Command>,
    /// Whether the command channel still has senders.
    called: bool,
    conns: Vec<Vec<(SocketId, ConnId)>>,
}

impl Process {
    /// A process, and the function with which its client starts a hub in it.
    pub(super) fn new(id: ClientId, nodes: Arc<[Node]>, seed: u64) -> (Self, Arc<Start>) {
        let (starts, start_requests) = unbounded_channel();
        let process = Process {
            id,
            nodes,
            start_requests,
            running: Vec::new(),
            rng: Rng::new(seed),
            frozen_until: Instant::from_nanos(0),
        };
        let start = move |setup| {
            let (sender, commands) = unbounded_channel();
            // If the world has ended, the client sees a closed command channel.
            let _ = starts.send((setup, commands));
            Ok(Handle::new(sender, None))
        };
        (process, Arc::new(start))
    }

    /// Runs one iteration of a hub that has work at `now`. Returns `false` if no hub has any.
    pub(super) fn step(&mut self, now: Instant) -> bool {
        if self.frozen_until > now {
            return false;
        }
        while let Ok((mut setup, commands)) = self.start_requests.try_recv() {
            let settings = setup.nodes.into_iter().map(|(_, mut settings)| {
                settings.seed = self.rng.draw();
                settings
            });
            let conns = vec![Vec::new(); self.nodes.len()];
            let settings: Vec<_> = settings.collect();
            // A run must depend on nothing but its seed.
            if let Some(reporter) = &mut setup.rules.reporter {
                reporter.client = settings[0].seed;
                reporter.identity.host = "host".to_owned();
                let program = &mut reporter.identity.program;
                if std::env::current_exe().is_ok_and(|path| path.ends_with(program.as_str())) {
                    *program = "simulated-executable".to_owned();
                }
                reporter.identity.process = 1;
            }
            setup.rules.wall_clock = crate::testing::wall_clock::true_time;
            let hub = Hub::new(setup.rules, settings, setup.clock, random(&mut self.rng));
            self.running.push(Running {
                hub,
                commands,
                called: true,
                conns,
            });
        }
        let nodes = &self.nodes;
        let due = |running: &Running| running.due(nodes, now).is_some_and(|due| due <= now);
        let Some(index) = self.running.iter().position(due) else {
            return false;
        };
        if !self.running[index].step(self.id, nodes, now) {
            let ended = self.running.remove(index);
            ended.leave(nodes, now);
        }
        true
    }

    pub(super) fn retained(&self) -> usize {
        let hubs = self.running.iter().map(|running| &running.hub);
        hubs.map(Hub::retained).sum()
    }

    /// Registers `waker` for the next command or packet. Only empty channels are polled, so nothing is consumed.
    pub(super) fn wait(&mut self, waker: &Waker) {
        let context = &mut Context::from_waker(waker);
        if self.start_requests.is_empty() {
            let _ = self.start_requests.poll_recv(context);
        }
        for running in &mut self.running {
            if running.commands.is_empty() {
                let _ = running.commands.poll_recv(context);
            }
            for (node, conn) in running.open(&self.nodes) {
                node.server().wait(conn, waker);
            }
        }
    }

    /// The next time at which this process has work, as far as is known at `now`.
    pub(super) fn due(&self, now: Instant) -> Option<Instant> {
        if self.frozen_until > now {
            return Some(self.frozen_until);
        }
        if !self.start_requests.is_empty() {
            return Some(now);
        }
        self.running
            .iter()
            .filter_map(|running| running.due(&self.nodes, now))
            .min()
    }
}

impl Running {
    fn open<'a>(&self, nodes: &'a [Node]) -> impl Iterator<Item = (&'a Node, ConnId)> {
        let sockets = nodes.iter().zip(&self.conns);
        sockets.flat_map(|(node, sockets)| sockets.iter().map(move |(_, conn)| (node, *conn)))
    }

    fn due(&self, nodes: &[Node], now: Instant) -> Option<Instant> {
        if self.called && (!self.commands.is_empty() || self.commands.is_closed()) {
            return Some(now);
        }
        let arrivals = self
            .open(nodes)
            .filter_map(|(node, conn)| node.server().next_arrival(conn));
        arrivals.chain(self.hub.next_timeout()).min()
    }

    /// One iteration of the event loop, as in the driver. Returns `false` when the client has ended.
    fn step(&mut self, id: ClientId, nodes: &[Node], now: Instant) -> bool {
        for (index, mut server) in nodes.iter().map(Node::server).enumerate() {
            let node = self.hub.node(index);
            self.conns[index].retain(|&(socket, conn)| {
                while let Some(item) = server.receive(conn, now) {
                    match item {
                        Item::Open => {
                            if !server.handshake.is_zero() {
                                node.on_step(socket, DialStep::Tls, now);
                            }
                            node.connected(socket, Credentials::default(), now);
                        }
                        Item::Bytes(bytes) => read(node, socket, &bytes, now),
                        Item::End(why) => {
                            node.disconnected(socket, why.into(), now);
                            return false;
                        }
                    }
                }
                true
            });
        }
        while let Ok(command) = self.commands.try_recv() {
            self.hub.command(command);
        }
        if self.called && self.commands.is_closed() {
            self.called = false;
            self.hub.abandoned();
        }
        let goes_on = self.hub.step(now);
        for (index, mut server) in nodes.iter().map(Node::server).enumerate() {
            let node = self.hub.node(index);
            let conns = &mut self.conns[index];
            for (_, conn) in
                conns.extract_if(.., |(open, _)| node.sockets().all(|socket| socket != *open))
            {
                server.close(conn, now);
            }
            for socket in node.sockets() {
                if conns.iter().all(|(open, _)| *open != socket) {
                    conns.push((socket, server.connect(id, now)));
                }
            }
            for &mut (socket, conn) in conns {
                let bytes = node.outgoing(socket).to_vec();
                if !bytes.is_empty() {
                    node.sent(socket, bytes.len());
                    server.send(conn, bytes, now);
                }
            }
        }
        self.hub.on_sent();
        while self.hub.poll_log_event().is_some() {}
        goes_on
    }

    fn leave(self, nodes: &[Node], now: Instant) {
        for (node, conn) in self.open(nodes) {
            node.server().close(conn, now);
        }
    }
}

fn random(rng: &mut Rng) -> Random {
    let (mut owners, mut draws) = (Rng::new(rng.draw()), Rng::new(rng.draw()));
    let owner = move || {
        let mut bytes = [0; 20];
        for chunk in bytes.chunks_mut(8) {
            chunk.copy_from_slice(&owners.draw().to_be_bytes()[..chunk.len()]);
        }
        Some(OwnerToken::new(bytes))
    };
    Random {
        owner: Box::new(owner),
        jitter: Box::new(move || draws.draw()),
    }
}
