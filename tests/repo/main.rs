//! The house rules of the repository: the imports between modules, and what the documents refer to.

mod docs;
mod imports;
mod tidy;
