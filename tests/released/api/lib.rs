//! The released API as a program sees it that turns on one feature, or none.
//!
//! Tests cannot check this, because their dependencies turn features on. `scripts/features` checks this crate without
//! features, and with each.

macro_rules! needs {
    ($feature:literal: $item:item) => {
        #[cfg(feature = $feature)]
        $item
    };
}

mod items;
