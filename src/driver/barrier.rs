//! Keeps a program from exiting before its releases are sent.
//!
//! Dropping a guard only queues its release, and the client's thread dies with the process. So the program waits for
//! that thread, for a bounded time, at two points:
//!
//! - the drop of the client's last handle;
//! - the exit of the main thread, if it has dropped a guard. This covers a client in a `static`, which is
//!   never dropped. It uses a thread-local destructor, which not every platform runs for the main thread.

use std::cell::{Cell, RefCell};
use std::sync::{Arc, Mutex, Weak, mpsc as blocking};
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::sync::mpsc;

/// The longest wait for releases to be sent. Sending normally takes microseconds, or one round trip if there are many
/// releases. It takes longer only if a node hangs or the machine is busy.
const RELEASE_WAIT: Duration = Duration::from_millis(500);

/// The sender of a channel on which a thread blocks. Dropping the sender unblocks that thread.
type Waiter = blocking::Sender<()>;

thread_local! {
    /// Whether the current thread is the driver thread of a client.
    pub(super) static IS_DRIVER: Cell<bool> = const { Cell::new(false) };

    /// The destructor of this value waits for releases when the main thread exits. It is `None` on other threads,
    /// because they may exit often and the client's thread outlives them. It is also `None` on Windows, which
    /// terminates the client's thread before it runs the destructor.
    static AT_EXIT: Option<AtExit> =
        (cfg!(unix) && std::thread::current().name() == Some("main")).then(AtExit::default);
}

/// Creates the callers' side and the driver's side of one client's barrier.
pub(super) fn new() -> (ReleaseBarrier, Waiters) {
    let (last_handle, sent) = blocking::channel();
    let (sender, requests) = mpsc::unbounded_channel();
    let process = crate::process::id();
    let barrier = ReleaseBarrier {
        sent: Mutex::new(sent),
        requests: Arc::new(Requests { sender, process }),
    };
    let waiters = Waiters {
        last_handle: Some(last_handle),
        requests,
        exiting: Vec::new(),
    };
    (barrier, waiters)
}

/// The callers' side of the barrier. It is dropped with the client's last handle.
pub(super) struct ReleaseBarrier {
    /// This channel disconnects once no handle is left and all releases have been sent.
    sent: Mutex<blocking::Receiver<()>>,
    requests: Arc<Requests>,
}

impl ReleaseBarrier {
    /// If the current thread is the main thread, makes it wait for this client's releases when it exits.
    pub(super) fn on_guard_dropped(&self) {
        let _ = AT_EXIT.try_with(|at_exit| at_exit.iter().for_each(|it| it.add(&self.requests)));
    }
}

impl Drop for ReleaseBarrier {
    fn drop(&mut self) {
        // A client's thread must wait neither for itself nor for another client.
        if let Ok(sent) = self.sent.get_mut()
            && self.requests.is_of_this_process()
            && !IS_DRIVER.get()
        {
            let _ = sent.recv_timeout(RELEASE_WAIT);
        }
    }
}

/// The channel on which the exiting main thread asks the driver to unblock it once the releases have been sent.
struct Requests {
    sender: mpsc::UnboundedSender<Waiter>,
    process: u32,
}

impl Requests {
    /// Returns `false` in a forked child, which inherits the channel but not the thread that reads it.
    fn is_of_this_process(&self) -> bool {
        self.process == crate::process::id()
    }
}

impl Drop for Requests {
    /// In a forked child, leaks the sender instead of dropping it. Closing the channel would wake the driver through a
    /// file descriptor that the child may have reused.
    fn drop(&mut self) {
        if !self.is_of_this_process() {
            let (unused, _) = mpsc::unbounded_channel();
            std::mem::forget(std::mem::replace(&mut self.sender, unused));
        }
    }
}

/// The clients whose guards this thread has dropped. Dropping the list waits for their releases to be sent.
#[derive(Default)]
struct AtExit(RefCell<Vec<Weak<Requests>>>);

impl AtExit {
    fn add(&self, client: &Arc<Requests>) {
        let mut clients = self.0.borrow_mut();
        if !clients.iter().any(|it| it.as_ptr() == Arc::as_ptr(client)) {
            clients.retain(|it| it.strong_count() > 0);
            clients.push(Arc::downgrade(client));
        }
    }
}

impl Drop for AtExit {
    fn drop(&mut self) {
        let (waiter, sent) = blocking::channel();
        let clients = self.0.get_mut().iter().filter_map(Weak::upgrade);
        for client in clients.filter(|client| client.is_of_this_process()) {
            let _ = client.sender.send(waiter.clone());
        }
        drop(waiter);
        let _ = sent.recv_timeout(RELEASE_WAIT);
    }
}

/// The driver's side of the barrier.
pub(super) struct Waiters {
    last_handle: Option<Waiter>,
    requests: mpsc::UnboundedReceiver<Waiter>,
    exiting: Vec<Waiter>,
}

impl Waiters {
    /// Creates the driver's side for a client that has no barrier, so that no thread ever waits on it.
    #[cfg(feature = "test-util")]
    pub(super) fn none() -> Self {
        Waiters {
            last_handle: None,
            requests: mpsc::unbounded_channel().1,
            exiting: Vec::new(),
        }
    }

    /// Unblocks the waiting threads if their releases have been sent. `all_sent` returns whether every release that
    /// callers have queued so far has been sent.
    pub(super) fn poll(
        &mut self,
        has_handles: bool,
        all_sent: impl FnOnce() -> bool,
        context: &mut Context<'_>,
    ) {
        while let Poll::Ready(Some(waiter)) = self.requests.poll_recv(context) {
            self.exiting.push(waiter);
        }
        if (!has_handles || !self.exiting.is_empty()) && all_sent() {
            self.exiting.clear();
            self.last_handle.take_if(|_| !has_handles);
        }
    }
}

#[cfg(all(test, feature = "test-util"))]
mod tests {
    use std::pin::pin;
    use std::task::{Wake, Waker};

    use futures::executor::block_on;

    use super::*;

    /// A waker that drops a barrier, and reports how long that took.
    struct DropOnWake(Mutex<Option<ReleaseBarrier>>, blocking::Sender<Duration>);

    impl Wake for DropOnWake {
        fn wake(self: Arc<Self>) {
            let begin = std::time::Instant::now();
            *self.0.lock().unwrap() = None;
            self.1.send(begin.elapsed()).unwrap();
        }
    }

    /// A waker drops another client's barrier on a driver thread, and the drop must not block. This happens when a lock
    /// set that spans two clients is lost: one client's thread releases the other client's lock, and may drop that
    /// client's last handle.
    #[test]
    fn driver_thread_never_waits_for_another_client() {
        let (other, _never_polled) = new();
        let (tell, took) = blocking::channel();
        let waker = Waker::from(Arc::new(DropOnWake(Mutex::new(Some(other)), tell)));
        let lock = crate::Client::in_memory(1).lock("job");
        let guard = block_on(lock.acquire()).unwrap();
        let lost = pin!(guard.lost());
        assert!(lost.poll(&mut Context::from_waker(&waker)).is_pending());
        block_on(guard.release()).unwrap();
        assert!(took.try_recv().unwrap() < RELEASE_WAIT);
    }
}
