//! Runs small futures without an executor.
//!
//! Callers may use any runtime or none, so the library cannot spawn tasks. A background future is
//! instead polled by the thread that wakes it, which is usually the client's own. It must therefore
//! never block, and must not keep the engine alive: it holds weak handles only.

use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Wake, Waker};

use tokio::task::unconstrained;

/// Polls `future` now, and again whenever it is woken, until it completes.
pub(crate) fn spawn(future: impl Future<Output = ()> + Send + 'static) {
    // The thread that polls the future may be running a tokio task. `unconstrained` keeps that task's cooperative
    // budget from suspending the future.
    let task = Task {
        future: Mutex::new(Some(Box::pin(unconstrained(future)))),
        wakeups: AtomicUsize::new(0),
    };
    Arc::new(task).wake();
}

struct Task {
    /// Only the thread that incremented `wakeups` from zero locks this mutex, so it is never contended.
    future: Mutex<Option<Pin<Box<dyn Future<Output = ()> + Send>>>>,
    /// The number of wake-ups that have not yet been followed by a complete poll.
    wakeups: AtomicUsize,
}

impl Wake for Task {
    fn wake(self: Arc<Self>) {
        if self.wakeups.fetch_add(1, SeqCst) > 0 {
            // A poll is in progress, on this or another thread. The polling thread will see the higher count and poll
            // again.
            return;
        }
        let waker = Waker::from(Arc::clone(&self));
        let mut context = Context::from_waker(&waker);
        loop {
            let covered = self.wakeups.load(SeqCst);
            let mut future = self.future.lock().unwrap_or_else(PoisonError::into_inner);
            future.take_if(|future| future.as_mut().poll(&mut context).is_ready());
            drop(future);
            if self.wakeups.fetch_sub(covered, SeqCst) == covered {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::mpsc;

    use super::*;

    #[test]
    fn no_wakeup_from_concurrent_threads_is_lost() {
        let (sender, mut receiver) = mpsc::unbounded_channel();
        let (report, total) = std::sync::mpsc::channel();
        spawn(async move {
            let mut sum = 0;
            while let Some(number) = receiver.recv().await {
                sum += number;
            }
            report.send(sum).unwrap();
        });
        std::thread::scope(|scope| {
            for sender in [sender.clone(), sender.clone(), sender] {
                scope.spawn(move || (0..5_000).for_each(|_| sender.send(1).unwrap()));
            }
        });
        assert_eq!(total.try_recv(), Ok(15_000));
    }
}
