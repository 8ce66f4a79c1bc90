//! Backward compatibility: programs, scripts, configuration files and stored data of earlier releases keep working.
//!
//! A failure here means that a change breaks users. Change the code, not the expectation. This test program belongs to
//! the command's package, since it needs both the library and the command.

mod command;
mod dependencies;
mod first_release;
mod long_leases;
mod settings;
mod side_by_side;
mod stored;
mod stored_011e7c9;
mod stored_2ac959c;
mod stored_2d4f44d;
mod stored_4d60406;
mod stored_ad8f649;
mod stored_cc75394;
mod stores;

/// Declares an item that needs a feature. Every feature is on in this program, so the item is always compiled. The
/// crate in `api/` compiles the same items with one feature at a time.
macro_rules! needs {
    ($feature:literal: $item:item) => {
        $item
    };
}

#[path = "api/items.rs"]
mod api;
