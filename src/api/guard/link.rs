//! Links the locks of a set, so that the loss of one ends them all (P17).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Wake, Waker};

use crate::engine::{Command, WeakClaim};
use crate::error::Loss;

/// A waker that is registered with every lock of a set. When one lock is lost, the thread that notices the loss calls
/// this waker, which releases all other locks of the set, even those of other clients. This needs no task, and works
/// even if the guard is never polled.
pub(super) struct LossLink {
    holds: Vec<WeakClaim>,
    broken: AtomicBool,
}

impl LossLink {
    pub(super) fn register(holds: Vec<WeakClaim>) {
        let link = Arc::new(LossLink {
            holds,
            broken: AtomicBool::new(false),
        });
        let waker = Waker::from(Arc::clone(&link));
        for claim in &link.holds {
            let (mut slot, context) = (None, Context::from_waker(&waker));
            if claim.hold.poll_loss(&mut slot, &context).is_ready() {
                waker.wake_by_ref();
            }
        }
    }
}

impl Wake for LossLink {
    fn wake(self: Arc<Self>) {
        let loss = self.holds.iter().find_map(|claim| claim.hold.loss());
        // On a release or detach there is nothing to do here, because the guard itself ends each of its locks.
        let Some(loss) = loss.filter(|loss| *loss != Loss::Released && *loss != Loss::Detached)
        else {
            return;
        };
        if self.broken.swap(true, Ordering::SeqCst) {
            return;
        }
        for claim in &self.holds {
            claim.hold.end(loss);
            claim.handle.send(Command::Release {
                hold: claim.id,
                reply: None,
            });
        }
    }
}
