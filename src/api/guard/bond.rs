//! What ties the locks of one guard together: the loss of one is the loss of all (P17).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Wake, Waker};

use crate::engine::{Command, WeakClaim};
use crate::error::Loss;

/// Waits for the end of each hold, as a task would. So it needs none, and nobody has to look at the
/// guard: whoever ends one hold ends them all, also those of other clients.
pub(super) struct Bond {
    holds: Vec<WeakClaim>,
    broken: AtomicBool,
}

impl Bond {
    pub(super) fn tie(holds: Vec<WeakClaim>) {
        let bond = Arc::new(Bond {
            holds,
            broken: AtomicBool::new(false),
        });
        let waker = Waker::from(Arc::clone(&bond));
        for look in &bond.holds {
            let (mut slot, context) = (None, Context::from_waker(&waker));
            if look.hold.poll_loss(&mut slot, &context).is_ready() {
                waker.wake_by_ref();
            }
        }
    }
}

impl Wake for Bond {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        let loss = self.holds.iter().find_map(|look| look.hold.loss());
        // A guard that lets go releases all its locks by itself.
        let Some(loss) = loss.filter(|loss| *loss != Loss::Released && *loss != Loss::Detached)
        else {
            return;
        };
        if self.broken.swap(true, Ordering::SeqCst) {
            return;
        }
        for look in &self.holds {
            look.hold.end(loss);
            look.handle.send(Command::Release {
                hold: look.id,
                reply: None,
            });
        }
    }
}
