//! A TCP proxy that injects network faults.

use std::io::Write;
use std::os::unix::net::UnixStream;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;
use std::time::Duration;

use super::ports::ReservedPort;
use super::proxy_loop::{Engine, Order, Trap, TrapKind};

/// How long the proxy's thread may take to apply a fault or another request.
const ORDER_LIMIT: Duration = Duration::from_secs(5);

/// Listens on its own port in front of a server. One thread serves all connections.
///
/// Every method returns once its fault is in effect. Delay, blackhole and holding are independent and can be combined;
/// [`heal`](Proxy::heal) ends them all. The TCP handshake is never delayed or dropped: a connect succeeds at once,
/// unless the proxy refuses connections.
pub struct Proxy {
    port: Arc<ReservedPort>,
    orders: mpsc::Sender<(Order, mpsc::SyncSender<()>)>,
    waker: UnixStream,
    counts: Arc<Counts>,
    thread: Option<JoinHandle<()>>,
}

#[derive(Default)]
pub(super) struct Counts {
    pub(super) open: AtomicUsize,
    pub(super) accepted: AtomicUsize,
}

impl Proxy {
    /// Starts a proxy without faults in front of the server on this loopback port.
    pub fn in_front_of(upstream: u16) -> Proxy {
        let port = Arc::new(ReservedPort::any().expect("a port for a proxy"));
        let (orders, queue) = mpsc::channel();
        let (waker, woken) = UnixStream::pair().expect("a socket pair");
        let counts = Arc::new(Counts::default());
        let engine = Engine::new(
            upstream,
            Arc::clone(&port),
            queue,
            woken,
            Arc::clone(&counts),
        );
        let mut engine = engine.expect("a listener for a proxy");
        let thread = std::thread::Builder::new().name(format!("proxy {}", port.number()));
        let thread = thread
            .spawn(move || engine.run())
            .expect("a thread for a proxy");
        Proxy {
            port,
            orders,
            waker,
            counts,
            thread: Some(thread),
        }
    }

    /// Starts one proxy in front of each server.
    pub fn in_front_of_all(upstreams: impl IntoIterator<Item = u16>) -> Vec<Proxy> {
        upstreams.into_iter().map(Proxy::in_front_of).collect()
    }

    pub fn port(&self) -> u16 {
        self.port.number()
    }

    pub fn url(&self) -> String {
        format!("redis://127.0.0.1:{}", self.port())
    }

    /// Connections that are open now.
    pub fn connections(&self) -> usize {
        self.counts.open.load(Ordering::Relaxed)
    }

    /// Connections accepted since the start.
    pub fn accepted(&self) -> usize {
        self.counts.accepted.load(Ordering::Relaxed)
    }

    /// Removes all faults: ends delays, delivers held bytes, reopens the port, and cancels a reset that waits for a
    /// request. Connections that lost bytes to a blackhole stay silent permanently.
    pub fn heal(&self) {
        self.order(Order::Heal);
    }

    /// Delays each later chunk by `each_way` in each direction. This adds latency, and keeps throughput and order.
    pub fn delay(&self, each_way: Duration) {
        self.order(Order::Delay(each_way));
    }

    /// Passes only this many bytes a second to the server, over all connections. The rest waits in the proxy.
    pub fn throttle(&self, bytes_a_second: u32) {
        self.order(Order::Throttle(bytes_a_second));
    }

    /// Drops all bytes in both directions, including those in flight and those of new connections, which are still
    /// accepted. Neither side sees EOF or a reset, even if the server exits.
    ///
    /// A stream that has lost bytes cannot be repaired. After `heal` such a connection stays open and silent, as behind
    /// a firewall that has dropped its state. For a partition that delivers its bytes late, hold both directions
    /// instead.
    pub fn blackhole(&self) {
        self.order(Order::Blackhole);
    }

    /// Silently drops all traffic of the open connections, as a load balancer does after its idle timeout. New
    /// connections are served.
    pub fn forget_connections(&self) {
        self.order(Order::Forget);
    }

    /// Refuses new connections and resets those that are open, as if the server had stopped.
    pub fn refuse(&self) {
        self.turn_away();
        self.order(Order::Reset);
    }

    /// Refuses new connections, and serves those that are open.
    pub fn turn_away(&self) {
        self.order(Order::CloseListener);
    }

    /// Sends new connections to the server on this port. Open connections keep their server.
    pub fn lead_to(&self, upstream: u16) {
        self.order(Order::LeadTo(upstream));
    }

    /// Listens again on the same port.
    pub fn reopen(&self) {
        self.order(Order::OpenListener);
    }

    /// Resets the open connections (RST, not FIN). New ones are served.
    pub fn reset(&self) {
        self.order(Order::Reset);
    }

    /// Forwards the next request that contains `needle`, drops its reply and resets the connection. The server has then
    /// run the command, and the client cannot know that. The match ignores case, and an empty needle matches every
    /// request.
    pub fn reset_after_request(&self, needle: &str) {
        self.trap(TrapKind::AfterRequest, needle);
    }

    /// Resets the connection at the next request that contains `needle`, without forwarding the request.
    pub fn reset_before_request(&self, needle: &str) {
        self.trap(TrapKind::BeforeRequest, needle);
    }

    /// Like `reset_after_request`, but forwards the first half of the reply.
    pub fn reset_mid_reply(&self, needle: &str) {
        self.trap(TrapKind::MidReply, needle);
    }

    /// Buffers replies until [`heal`](Proxy::heal). Requests are still forwarded.
    pub fn hold_replies(&self) {
        self.order(Order::HoldReplies);
    }

    /// Buffers requests until [`heal`](Proxy::heal), and then delivers them even if the client has disconnected, as a
    /// slow network would.
    pub fn hold_requests(&self) {
        self.order(Order::HoldRequests);
    }

    fn trap(&self, kind: TrapKind, needle: &str) {
        self.order(Order::Set(Trap::new(kind, needle)));
    }

    fn order(&self, order: Order) {
        let (done, wait) = mpsc::sync_channel(1);
        self.orders
            .send((order, done))
            .expect("the proxy's thread runs");
        (&self.waker)
            .write_all(&[1])
            .expect("the proxy's thread can be woken");
        wait.recv_timeout(ORDER_LIMIT)
            .expect("the proxy's thread carries out orders");
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        let (done, _wait) = mpsc::sync_channel(1);
        let _ = self.orders.send((Order::Stop, done));
        let _ = (&self.waker).write_all(&[1]);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}
