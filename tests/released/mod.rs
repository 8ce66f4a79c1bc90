//! What was released keeps working: programs, scripts, configuration files and stored data.
//!
//! A failure here means that a change breaks users. Change the code, not the expectation. The program belongs to
//! the command's package, since it needs both the library and the command.

mod command;
mod dependencies;
mod first_release;
mod settings;
mod side_by_side;
mod stored;
mod stores;

/// Compiles only if `$type` implements each of the traits.
macro_rules! implements {
    ($type:ty: $($bound:path),*) => {
        const _: fn() = || {
            fn check<T: $($bound +)*>() {}
            check::<$type>();
        };
    };
}

/// Every documented item of the release, with its signature. Compiling this is the test.
#[allow(dead_code, deprecated, non_snake_case, unused_parens, clippy::all)]
mod api {
    include!("api_24c49e4.rs");
}
