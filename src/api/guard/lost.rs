//! The future that resolves when a hold ends.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use crate::engine::Hold;
use crate::error::Loss;

/// The future of [`Guard::lost`](crate::Guard::lost).
///
/// ```
/// # #[cfg(feature = "test-util")] {
/// # futures::executor::block_on(async {
/// use quorumlock::{Client, Loss};
///
/// let guard = Client::in_memory(5).lock("job").acquire().await?;
/// let (lost, again) = (guard.lost(), guard.lost());
/// drop(guard);
/// assert_eq!((lost.await, again.await), (Loss::Released, Loss::Released));
/// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
/// # }
/// ```
#[must_use = "a future does nothing unless it is polled"]
pub struct Lost {
    hold: Arc<Hold>,
    /// The other locks of a set. Each poll checks them too, because the set is lost as soon as any of its locks is.
    others: Vec<Arc<Hold>>,
    /// The index of this future's waker in the hold's list of wakers, set by the first poll.
    waiter: Option<usize>,
}

impl Lost {
    pub(super) fn new(hold: &Arc<Hold>, others: Vec<Arc<Hold>>) -> Self {
        Lost {
            hold: Arc::clone(hold),
            others,
            waiter: None,
        }
    }
}

impl Future for Lost {
    type Output = Loss;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Loss> {
        let this = self.get_mut();
        let of_others = this.others.iter().find_map(|other| other.loss());
        match this.hold.poll_loss(&mut this.waiter, context) {
            Poll::Pending => of_others.map_or(Poll::Pending, Poll::Ready),
            lost => lost,
        }
    }
}

impl Clone for Lost {
    fn clone(&self) -> Self {
        Lost::new(&self.hold, self.others.clone())
    }
}

impl Drop for Lost {
    fn drop(&mut self) {
        self.hold.forget(self.waiter);
    }
}

impl fmt::Debug for Lost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Lost").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    /// Only the second lock of a set has ended, as when the thread that ends the locks is paused halfway. The future
    /// must already report the set as lost.
    #[test]
    fn lock_set_is_lost_as_soon_as_one_lock_is_lost() {
        let (first, second) = (Hold::endless(), Hold::endless());
        let lost = Lost::new(&first, vec![Arc::clone(&second)]);
        assert_eq!(lost.clone().now_or_never(), None);
        second.end(Loss::Expired);
        assert_eq!(lost.now_or_never(), Some(Loss::Expired));
    }
}
