//! The sizes of samples and searches, which are larger in the full tier.

/// Whether the tests were built for the full tier.
pub fn full() -> bool {
    cfg!(feature = "full")
}

/// Returns `long` in the full tier, and `short` otherwise.
pub fn pick<T>(short: T, long: T) -> T {
    if full() { long } else { short }
}
