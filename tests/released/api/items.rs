//! Every public item of the releases, with its signature. Compiling this is the test.
#![allow(
    dead_code,
    deprecated,
    non_snake_case,
    unused_imports,
    unused_parens,
    clippy::all
)]

/// Compiles only if `$type` implements each of the traits.
macro_rules! implements {
    ($type:ty: $($bound:path),*) => {
        const _: fn() = || {
            fn check<T: $($bound +)*>() {}
            check::<$type>();
        };
    };
}

mod v0_1_0 {
    include!("24c49e4.rs");
}

/// What this release added.
mod v0_1_1 {
    include!("cc75394.rs");
}

/// What this release added.
mod v0_1_2 {
    include!("011e7c9.rs");
}

/// What this release added.
mod v0_1_3 {
    include!("ad8f649.rs");
}

/// What this release added.
mod v0_1_4 {
    include!("4d60406.rs");
}

/// What this release added.
mod v0_1_5 {
    include!("2ac959c.rs");
}

/// What this release added.
mod v0_1_6 {
    include!("2d4f44d.rs");
}
