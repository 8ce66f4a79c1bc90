//! The thread of a client, with its I/O.
//!
//! ```text
//!   callers ── commands ──►┐                          ┌──► logs, metrics: threads that
//!                          ├─ Driver::poll ─ Hub::turn┤    nobody waits for
//!   sockets, alarm ───────►┘   one future, no tasks   └──► sockets
//!      ▲
//!      └── made by short-lived threads that may block
//! ```
//!
//! Everything that belongs to a client lives in one future on one thread, which never waits for
//! anything but the operating system. What others wrote and what may block runs elsewhere: name
//! lookups, files, the user's hooks, log subscribers and metric recorders.

use std::cell::Cell;
use std::future::{Future, poll_fn};
use std::io;
use std::pin::pin;
use std::sync::{Mutex, mpsc as blocking};
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use tokio::runtime::{Builder, Runtime};
use tokio::sync::mpsc;
use tokio::task::{unconstrained, yield_now};

use self::alarm::Alarm;
use self::link::Link;
use self::logs::Logs;
use self::lookout::Lookout;
use crate::clock::{Clock, Instant};
use crate::connection::Settings;
use crate::engine::{Command, EngineConfig, Handle, Random};
use crate::hub::Hub;

mod alarm;
mod link;
mod logs;
mod lookout;
#[cfg(feature = "metrics")]
mod metrics;

#[cfg(feature = "test-util")]
pub(crate) use crate::net::socket::Socket;
pub(crate) use link::Peer;

/// What a client is made of.
pub(crate) struct Setup {
    pub(crate) clock: Clock,
    pub(crate) rules: EngineConfig,
    pub(crate) nodes: Vec<(Peer, Settings)>,
    pub(crate) random: Random,
}

/// Starts the thread of a client. It ends when the client is closed, or when the last handle is
/// gone.
///
/// # Errors
/// The operating system gives no thread, or no event queue.
pub(crate) fn start(setup: Setup) -> io::Result<Handle> {
    let (sender, commands) = mpsc::unbounded_channel();
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let (parting, sent) = blocking::channel();
    let (give, given) = blocking::channel::<Runtime>();
    let run = move || {
        let Ok(runtime) = given.recv() else {
            return;
        };
        IS_DRIVER.set(true);
        runtime.block_on(async {
            let mut driver = Driver::new(setup, commands, parting);
            // tokio would interrupt a task that reads much: the turns are short by themselves.
            unconstrained(poll_fn(|context| driver.poll(context))).await;
        });
    };
    let thread = std::thread::Builder::new();
    if let Err(error) = thread.name("quorumlock".into()).spawn(run) {
        // In the caller's runtime, to drop another one would be a panic.
        runtime.shutdown_background();
        return Err(error);
    }
    let _ = give.send(runtime);
    let parting = Parting {
        sent: Mutex::new(sent),
        process: std::process::id(),
    };
    Ok(Handle::new(sender, Some(Box::new(parting))))
}

/// The end of a client: whoever drops it last waits until the releases are sent. A program may end right after it
/// has dropped its last guard, and the client's thread ends with it.
struct Parting {
    /// Ends when all releases are sent.
    sent: Mutex<blocking::Receiver<()>>,
    process: u32,
}

/// It takes microseconds, or a round trip after many releases, unless a node hangs or the machine is busy.
const LIMIT: Duration = Duration::from_millis(500);

thread_local! {
    /// Whether this is the thread of a client.
    static IS_DRIVER: Cell<bool> = const { Cell::new(false) };
}

impl Drop for Parting {
    fn drop(&mut self) {
        // A forked child has no such thread. A client's thread waits neither for itself nor for another client.
        let ours = self.process == std::process::id() && !IS_DRIVER.get();
        if let Ok(sent) = self.sent.get_mut()
            && ours
        {
            let _ = sent.recv_timeout(LIMIT);
        }
    }
}

struct Driver {
    hub: Hub,
    clock: Clock,
    commands: mpsc::UnboundedReceiver<Command>,
    /// There are callers left.
    called: bool,
    lookout: Lookout,
    /// The client is closed, or nobody is left.
    ended: bool,
    /// Dropped when they have gone and all releases are sent.
    parting: Option<blocking::Sender<()>>,
    links: Vec<Link>,
    alarm: Alarm,
    /// When the next turn is due, and by which time it is judged if that was before.
    due: Option<Instant>,
    late: Option<Instant>,
    logs: Logs,
    #[cfg(feature = "metrics")]
    counting: metrics::Counting,
}

/// The most commands at one look.
const COMMANDS: usize = 1024;

/// After so long the sockets are read again, however many calls come that need no node.
const LONGEST_WORK: Duration = Duration::from_micros(250);

impl Driver {
    fn new(
        setup: Setup,
        commands: mpsc::UnboundedReceiver<Command>,
        parting: blocking::Sender<()>,
    ) -> Self {
        let Setup {
            clock,
            rules,
            nodes,
            random,
        } = setup;
        #[cfg(feature = "metrics")]
        let counting = metrics::Counting::start(rules.names.clone());
        let logs = Logs::new(rules.names.clone());
        let (peers, nodes): (Vec<_>, _) = nodes.into_iter().unzip();
        #[cfg_attr(not(feature = "metrics"), allow(unused_mut))]
        let mut hub = Hub::new(rules, nodes, clock.clone(), random);
        // From here on the engine keeps what it counts: also what the first command does.
        #[cfg(feature = "metrics")]
        counting.take(hub.meters());
        Driver {
            hub,
            commands,
            called: true,
            lookout: Lookout::new(std::thread::available_parallelism().map_or(1, usize::from)),
            ended: false,
            parting: Some(parting),
            links: peers.into_iter().map(Link::new).collect(),
            alarm: Alarm::new(clock.clone()),
            clock,
            due: None,
            late: None,
            logs,
            #[cfg(feature = "metrics")]
            counting,
        }
    }

    /// One turn: takes in what has arrived, lets the hub work, sends what came of it. Ready when
    /// the client has ended.
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<()> {
        if self.ended {
            return self.turn_away(context);
        }
        let Some(now) = self.begin_turn() else {
            return soon(context);
        };
        let mut more = false;
        for (index, link) in self.links.iter_mut().enumerate() {
            more |= link.receive(self.hub.node(index), now, context);
            // A caller whose quorum is complete wakes up while the other nodes are read.
            self.hub.hear(index, now);
        }
        let now = self.work(now);
        for (index, link) in self.links.iter_mut().enumerate() {
            #[cfg(feature = "metrics")]
            self.hub.count_sent(index);
            more |= link.send(self.hub.node(index), now, context);
        }
        if !self.called && self.hub.releases_sent() {
            self.parting = None;
        }
        while let Some(notice) = self.hub.poll_notice() {
            self.logs.write(notice);
        }
        #[cfg(feature = "metrics")]
        self.counting.take(self.hub.meters());
        if self.ended {
            return self.turn_away(context);
        }
        let links = self.links.iter().filter_map(Link::next_timeout);
        self.due = links.chain(self.hub.next_timeout()).min();
        if self.alarm.poll(self.due, context).is_ready() || more {
            return soon(context);
        }
        // Whoever calls after this look wakes the thread.
        self.take_commands(context);
        match self.hub.is_called() {
            true => soon(context),
            false => Poll::Pending,
        }
    }

    /// Lets the hub work, and again for callers who have called meanwhile: one write then carries all of it.
    /// While no node has anything to answer, it may spin for the next call. Returns the time of the last turn.
    fn work(&mut self, mut now: Instant) -> Instant {
        // A test's clock may stand still.
        let real = || Clock::Boot.now();
        let begin = real();
        if self.hub.is_called() {
            self.lookout.called(begin);
        }
        self.ended = !self.hub.turn(now);
        self.lookout.worked(real());
        while !self.ended {
            self.take_commands(&mut unheard());
            if self.hub.is_called() {
                let later = self.clock.now();
                // Where something has fallen due, the operating system is asked first what has arrived.
                if self.hub.next_timeout().is_some_and(|due| due <= later) {
                    break;
                }
                self.lookout.called(real());
                (self.ended, now) = (!self.hub.turn(later), later);
                self.lookout.worked(real());
            }
            let time = real();
            if !self.hub.is_idle() || time.since(begin) >= LONGEST_WORK || !self.lookout.spins(time)
            {
                break;
            }
            std::hint::spin_loop();
        }
        now
    }

    /// Takes in the callers' commands, and then reads the clock. The turn is judged by that time, which is
    /// never before a call.
    ///
    /// `None` if something has fallen due. After a stall of the process, answers may have been here before
    /// that: so the operating system is asked first what has arrived, and the next call gives the time.
    fn begin_turn(&mut self) -> Option<Instant> {
        if let Some(now) = self.late.take() {
            return Some(now);
        }
        self.take_commands(&mut unheard());
        let now = self.clock.now();
        if self.due.is_some_and(|due| due <= now) {
            self.late = Some(now);
            return None;
        }
        Some(now)
    }

    /// The client has ended. A command may still be on its way into the queue: were that dropped before it
    /// is there, its caller would wait for ever.
    fn turn_away(&mut self, context: &mut Context<'_>) -> Poll<()> {
        self.commands.close();
        while ready!(self.commands.poll_recv(context)).is_some() {}
        Poll::Ready(())
    }

    /// As many as there are, up to a limit: [`Hub::is_called`] says whether there were any.
    fn take_commands(&mut self, context: &mut Context<'_>) {
        for _ in 0..COMMANDS {
            if !self.called {
                return;
            }
            match self.commands.poll_recv(context) {
                Poll::Ready(Some(command)) => self.hub.command(command),
                Poll::Ready(None) => {
                    self.called = false;
                    self.hub.abandoned();
                }
                Poll::Pending => return,
            }
        }
    }
}

/// For a look at the queue after which nobody need wake the thread.
fn unheard() -> Context<'static> {
    Context::from_waker(Waker::noop())
}

/// The next turn follows as soon as the operating system was asked what has arrived.
fn soon(context: &mut Context<'_>) -> Poll<()> {
    let _ = pin!(yield_now()).poll(context);
    Poll::Pending
}

#[cfg(all(test, feature = "test-util"))]
mod tests {
    use std::sync::Arc;
    use std::task::Wake;

    use futures::executor::block_on;

    use super::*;

    /// Drops the end of a client when it is woken, and tells how long that took.
    struct Last(Mutex<Option<Parting>>, blocking::Sender<Duration>);

    impl Wake for Last {
        fn wake(self: Arc<Self>) {
            let begin = std::time::Instant::now();
            *self.0.lock().unwrap() = None;
            self.1.send(begin.elapsed()).unwrap();
        }
    }

    /// As where a set of two clients is lost: the thread of one releases the other's part, and may be its last caller.
    #[test]
    fn the_thread_of_one_client_does_not_wait_for_the_end_of_another() {
        let (_never, sent) = blocking::channel();
        let other = Parting {
            sent: Mutex::new(sent),
            process: std::process::id(),
        };
        let (tell, took) = blocking::channel();
        let waker = Waker::from(Arc::new(Last(Mutex::new(Some(other)), tell)));
        let lock = crate::Client::in_memory(1).lock("job");
        let guard = block_on(lock.acquire()).unwrap();
        let lost = pin!(guard.lost());
        assert!(lost.poll(&mut Context::from_waker(&waker)).is_pending());
        block_on(guard.release()).unwrap();
        assert!(took.try_recv().unwrap() < LIMIT);
    }
}
