//! Deprecated forwarding items that keep programs written for the first released version compiling.
//!
//! Nothing else in the crate uses them, and they are hidden from the documentation. `CHANGELOG.md` lists
//! the APIs that could not be kept.
#![allow(deprecated, missing_docs)]

mod accessors;
mod memory;

use std::panic::{RefUnwindSafe, UnwindSafe};
use std::time::Duration;

pub use memory::Memory;

use crate::{Config, FaultKind, Held, Loss, Origin};

#[doc(hidden)]
impl Config {
    #[deprecated(note = "it has no effect, since fencing registers never expire: remove the call")]
    pub fn fence_retention(mut self, _retention: Duration) -> Self {
        self.ignore_retired("fence_retention", &Origin::Code);
        self
    }
}

#[doc(hidden)]
impl FaultKind {
    #[deprecated(note = "use `FaultKind::Register`")]
    #[allow(non_upper_case_globals)]
    pub const Counter: FaultKind = FaultKind::Register;
}

#[doc(hidden)]
impl Held {
    #[deprecated(note = "use `blocking::wait_for(held.lost(), limit)`")]
    #[must_use]
    pub fn wait_lost(&self, limit: Duration) -> Option<Loss> {
        crate::blocking::wait_for(self.lost(), limit)
    }
}

// A `Held` only reads the state of a hold, so a panic cannot leave it half changed.
impl UnwindSafe for Held {}
impl RefUnwindSafe for Held {}
