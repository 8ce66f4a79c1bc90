//! Collects what a recipe prints with `eprintln!`, so that a test can read it.

use std::cell::RefCell;

thread_local! {
    /// Each test has its own thread, on which its runtime polls all tasks.
    pub static LINES: RefCell<Vec<String>> = const { RefCell::new(Vec::new()) };
}

macro_rules! collect_line {
    ($($format:tt)*) => {
        $crate::recipes::stderr::LINES.with_borrow_mut(|lines| lines.push(format!($($format)*)))
    };
}
pub(super) use collect_line as eprintln;
