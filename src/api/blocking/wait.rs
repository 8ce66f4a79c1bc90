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
/// It is meant for the futures of this crate, which need no runtime. One that needs the timers or
/// sockets of a runtime does not get them from this.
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

/// As [`wait`], for `limit` at most; [`Duration::MAX`] is no limit. By the boot-time clock, and so no
/// longer after a suspend; a thread that sleeps may notice that late.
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

/// A thread that waits.
///
/// The flag is authoritative, because the future itself may consume the thread's unpark token.
///
/// Futures are polled `unconstrained`: inside a task of tokio its budget for one poll would be used
/// up by many calls in a row, and never be filled again, since the task does not come to an await.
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
    fn a_waker_of_another_thread_ends_the_wait() {
        let (tell, told) = tokio::sync::oneshot::channel();
        let teller = thread::spawn(move || tell.send(7));
        assert_eq!(wait(told), Ok(7));
        assert_eq!(teller.join().unwrap(), Ok(()));
    }

    #[test]
    fn a_future_that_wakes_itself_and_uses_the_permit_up_is_polled_again() {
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
    fn a_limit_ends_the_wait_and_a_limit_without_end_does_not() {
        let never = std::future::pending::<()>;
        assert_eq!(wait_for(never(), Duration::ZERO), None);
        assert_eq!(wait_for(never(), Duration::from_millis(5)), None);
        let (tell, told) = tokio::sync::oneshot::channel();
        let teller = thread::spawn(move || tell.send(7));
        assert_eq!(wait_for(told, Duration::MAX), Some(Ok(7)));
        assert_eq!(teller.join().unwrap(), Ok(()));
    }
}
