//! A minimal executor that blocks the calling thread.

use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};
use std::time::Duration;

use tokio::task::unconstrained;

use crate::clock::Clock;

/// Blocks the calling thread until `future` completes. Use it for calls that have no blocking
/// version.
///
/// It is meant for the futures of this crate, which need no runtime. It provides no timers or I/O driver for other
/// futures.
///
/// ```
/// # #[cfg(feature = "test-util")] {
/// use quorumlock::blocking::{Client, wait};
///
/// let report = wait(Client::in_memory(5).as_async().check());
/// assert!(report.good, "{report}");
/// # }
/// ```
pub fn wait<F: Future>(future: F) -> F::Output {
    let mut future = pin!(unconstrained(future));
    let (sleeper, waker) = Sleeper::new();
    loop {
        if let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(&waker)) {
            return output;
        }
        sleeper.sleep(Duration::MAX);
    }
}

/// Like [`wait`], but returns `None` after `limit`. [`Duration::MAX`] means no limit. The limit is on the boot-time
/// clock, so a system suspend counts towards it, although a parked thread may notice that late.
///
/// ```
/// # #[cfg(feature = "test-util")] {
/// use std::time::Duration;
/// use quorumlock::Loss;
/// use quorumlock::blocking::{Client, wait_for};
///
/// let guard = Client::in_memory(5).lock("job").acquire().unwrap();
/// let held = guard.held();
/// // A thread that stops the work when the lock is lost: here it is released.
/// let watch = std::thread::spawn(move || wait_for(held.lost(), Duration::MAX));
/// guard.release().unwrap();
/// assert_eq!(watch.join().unwrap(), Some(Loss::Released));
/// # }
/// ```
pub fn wait_for<F: Future>(future: F, limit: Duration) -> Option<F::Output> {
    let begin = Clock::Boot.now();
    let mut future = pin!(unconstrained(future));
    let (sleeper, waker) = Sleeper::new();
    loop {
        if let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(&waker)) {
            return Some(output);
        }
        let left = limit.saturating_sub(Clock::Boot.now().since(begin));
        if left.is_zero() {
            return None;
        }
        sleeper.sleep(left);
    }
}

/// The waker of a blocked thread.
///
/// The `woken` flag records each wake-up. `unpark` alone is not enough, because the future may itself park the thread
/// while it is polled, and so consume the unpark token.
///
/// Futures are polled `unconstrained`. Inside a tokio task, repeated blocking calls would otherwise exhaust the task's
/// cooperative budget, which is refilled only when the task yields.
struct Sleeper {
    thread: Thread,
    woken: AtomicBool,
}

impl Sleeper {
    fn new() -> (Arc<Self>, Waker) {
        let sleeper = Arc::new(Sleeper {
            thread: thread::current(),
            woken: AtomicBool::new(false),
        });
        let waker = Waker::from(Arc::clone(&sleeper));
        (sleeper, waker)
    }

    /// Parks the thread. It may return spuriously.
    fn sleep(&self, limit: Duration) {
        if !self.woken.swap(false, Ordering::Acquire) {
            thread::park_timeout(limit);
            self.woken.swap(false, Ordering::Acquire);
        }
    }
}

impl Wake for Sleeper {
    fn wake(self: Arc<Self>) {
        self.woken.store(true, Ordering::Release);
        self.thread.unpark();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wake_from_another_thread_ends_the_wait() {
        let (tell, told) = tokio::sync::oneshot::channel();
        let teller = thread::spawn(move || tell.send(7));
        assert_eq!(wait(told), Ok(7));
        assert_eq!(teller.join().unwrap(), Ok(()));
    }

    #[test]
    fn wait_wakes_even_if_future_consumes_unpark_token() {
        let mut polls = 0;
        let future = std::future::poll_fn(|context| {
            polls += 1;
            context.waker().wake_by_ref();
            thread::park();
            if polls < 3 {
                Poll::Pending
            } else {
                Poll::Ready(polls)
            }
        });
        assert_eq!(wait(future), 3);
    }

    #[test]
    fn wait_for_times_out_only_with_a_finite_limit() {
        let never = std::future::pending::<()>;
        assert_eq!(wait_for(never(), Duration::ZERO), None);
        assert_eq!(wait_for(never(), Duration::from_millis(5)), None);
        let (tell, told) = tokio::sync::oneshot::channel();
        let teller = thread::spawn(move || tell.send(7));
        assert_eq!(wait_for(told, Duration::MAX), Some(Ok(7)));
        assert_eq!(teller.join().unwrap(), Ok(()));
    }
}
