//! The reporter's state in each lease. It ends with the lease, so the reporter needs no table of its own.

use crate::clock::Instant;

pub(crate) struct Reporting {
    label_due: Instant,
}

impl Reporting {
    pub(super) fn new(started: Instant) -> Self {
        Reporting { label_due: started }
    }

    /// Returns `true` once when the lease's default label is due.
    pub(crate) fn take_label(&mut self, now: Instant) -> bool {
        let is_due = self.label_due <= now;
        if is_due {
            self.label_due = Instant::FAR;
        }
        is_due
    }

    pub(crate) fn label_again(&mut self, from: Instant) {
        self.label_due = from;
    }
}
