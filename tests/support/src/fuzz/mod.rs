//! Runs fuzz targets on their corpora without cargo-fuzz, and the targets that both ways share.

mod corpus;
mod mutate;
pub mod settings;

pub use corpus::{once, run};
pub use mutate::Mutator;
