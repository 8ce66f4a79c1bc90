//! The libraries that take part, and the commands that start their workers.

use std::{
    env,
    path::{Path, PathBuf},
    process::Command,
};

use harness::library::Library;

pub const TODAY: &str = Library::Today.name();
pub const RELEASED: &str = Library::Released.name();
pub const RSLOCK: &str = Library::Rslock.name();
/// quorumlock with fencing tokens turned off, since the other libraries have none.
pub const PLAIN: &str = "quorumlock without tokens";
pub const BARE: &str = "bare client";

/// A library that takes part.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Contender {
    pub name: &'static str,
    pub language: Language,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Language {
    Rust,
    Python,
}

/// All contenders. The first is this checkout.
pub const ALL: [Contender; 7] = [
    Contender::new(TODAY, Language::Rust),
    Contender::new(PLAIN, Language::Rust),
    Contender::new(RELEASED, Language::Rust),
    Contender::new(RSLOCK, Language::Rust),
    Contender::new("distributed-lock-redis", Language::Rust),
    Contender::new("pottery", Language::Python),
    Contender::new(BARE, Language::Rust),
];

impl Contender {
    const fn new(name: &'static str, language: Language) -> Self {
        Contender { name, language }
    }

    /// Whether this is another project's library.
    pub fn is_peer(&self) -> bool {
        ![TODAY, PLAIN, RELEASED, BARE].contains(&self.name)
    }

    /// The command that starts this contender's worker.
    pub fn command(&self) -> Command {
        match self.language {
            Language::Rust => {
                let own = env::current_exe().unwrap_or_else(|_| PathBuf::from("peers"));
                let mut command = Command::new(own);
                command.args(["worker", self.name]);
                command
            }
            Language::Python => {
                let mut command = Command::new("python3");
                command.env("PYTHONPATH", tools().join("python"));
                command.env("PYTHONDONTWRITEBYTECODE", "1");
                command.arg(home().join("peers/python/worker.py"));
                command
            }
        }
    }
}

/// The folder of this crate.
fn home() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// The directory in which the `setup` script installs the Python libraries.
fn tools() -> PathBuf {
    home().join("../target/peers")
}
