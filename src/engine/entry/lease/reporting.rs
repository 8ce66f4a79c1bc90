//! The reporter's state in each lease. It ends with the lease, so the reporter needs no table of its own.

use crate::clock::Instant;

pub(crate) struct Reporting {
    /// Whether the client keeps up its report as a holder for the sake of this lease.
    pub(crate) is_reported: bool,
    /// From when an extension is followed by a default label, if the lease needs one.
    pub(crate) label_due: Instant,
}

impl Reporting {
    pub(super) fn new(started: Instant) -> Self {
        Reporting {
            is_reported: false,
            label_due: started,
        }
    }
}
