//! Checks the repository's conventions, such as the allowed imports between modules and the references in the docs.

mod docs;
mod imports;
#[cfg(target_os = "linux")]
mod scripts;
mod tidy;
