//! One interface to the libraries, and its implementation for both versions of quorumlock.

use std::collections::BTreeMap;
use std::error::Error;
use std::path::PathBuf;
use std::time::Duration;

use crate::history::Outcome;
use crate::site::{CERTIFICATE, KEY};

/// quorumlock's default.
pub const TTL: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Library {
    Today,
    Released,
    Rslock,
}

impl Library {
    pub const ALL: [Self; 3] = [Self::Today, Self::Released, Self::Rslock];

    pub fn name(self) -> &'static str {
        match self {
            Self::Today => "quorumlock",
            Self::Released => harness::library::Library::Released.name(),
            Self::Rslock => "rslock",
        }
    }

    /// The address for holders that will be cut off.
    pub fn holders_host(self) -> String {
        format!("127.0.2.{}", 2 + self as u8)
    }

    /// Each library reaches the same servers by its own address, so that the packet filter can count its connections.
    pub fn host(self) -> String {
        format!("127.0.0.{}", 2 + self as u8)
    }
}

pub struct Endpoints {
    pub urls: Vec<String>,
    /// The directory with the certificate and its key.
    pub tls_files: Option<PathBuf>,
    /// The names and values of quorumlock's settings that differ from the defaults.
    pub settings: BTreeMap<String, String>,
}

impl Endpoints {
    /// The whole configuration of quorumlock, as environment variables.
    pub fn variables(&self) -> Vec<(String, String)> {
        let query = self.tls_files.as_ref().map_or_else(String::new, |path| {
            let path = path.display();
            format!(
                "?ca_file={path}/{CERTIFICATE}&cert_file={path}/{CERTIFICATE}&key_file={path}/{KEY}"
            )
        });
        let nodes = Vec::from_iter(self.urls.iter().map(|url| format!("{url}{query}"))).join(" ");
        let settings = self
            .settings
            .iter()
            .map(|(name, value)| variable(name, value));
        settings.chain([variable("nodes", &nodes)]).collect()
    }
}

fn variable(name: &str, value: &str) -> (String, String) {
    let name = name.to_uppercase().replace('.', "_");
    (format!("QUORUMLOCK_{name}"), value.to_owned())
}

/// Parses `NAME=VALUE`. A misspelt variable would only cause a warning, and the run would prove nothing.
pub fn parse_setting(text: &str) -> Result<(String, String), Box<dyn Error + Send + Sync>> {
    let (name, value) = text.split_once('=').ok_or("write NAME=VALUE")?;
    let config =
        quorumlock::Config::new(["redis://127.0.0.1"]).with_vars([variable(name, value)])?;
    if name == "nodes" || config.effective()?.iter().all(|row| row.name() != name) {
        return Err(format!("{name} is not a setting that can be changed").into());
    }
    Ok((name.to_owned(), value.to_owned()))
}

pub trait Client {
    const LIBRARY: Library;
    type Guard;

    fn open(endpoints: &Endpoints) -> Self;
    async fn try_acquire(&self, lock: &str) -> Result<Self::Guard, Outcome>;
    async fn acquire(&self, lock: &str) -> Result<Self::Guard, Outcome>;
    /// The validity that is left, or zero if the lock is lost.
    fn remaining(guard: &Self::Guard) -> Duration;
    /// Extends the lock if that is due and the library does not do it. The error says why the lock is lost.
    async fn maintain(guard: &mut Self::Guard) -> Result<(), String>;
    async fn release(guard: Self::Guard) -> Result<(), Outcome>;
}

fn refusal(is_contended: bool, error: &dyn Error) -> Outcome {
    if is_contended {
        Outcome::Contended(error.to_string())
    } else {
        Outcome::Failed(error.to_string())
    }
}

macro_rules! version {
    ($name:ident, $library:ident) => {
        pub struct $name($library::Client);

        impl Client for $name {
            const LIBRARY: Library = Library::$name;
            type Guard = $library::Guard;

            fn open(endpoints: &Endpoints) -> Self {
                // With a common prefix, one version could profit from the markers that the other writes.
                let config = $library::Config::default().prefix(concat!(stringify!($library), ":"));
                let config = config
                    .with_vars(endpoints.variables())
                    .expect("valid settings");
                Self($library::Client::with_config(config).expect("valid settings"))
            }

            async fn try_acquire(&self, lock: &str) -> Result<Self::Guard, Outcome> {
                let result = self.0.lock(lock).try_acquire().await;
                result.map_err(|error| refusal(error.is_contended(), &error))
            }

            async fn acquire(&self, lock: &str) -> Result<Self::Guard, Outcome> {
                let result = self.0.lock(lock).acquire().await;
                result.map_err(|error| refusal(error.is_contended(), &error))
            }

            fn remaining(guard: &Self::Guard) -> Duration {
                guard.remaining()
            }

            async fn maintain(guard: &mut Self::Guard) -> Result<(), String> {
                guard.loss().map_or(Ok(()), |loss| Err(loss.to_string()))
            }

            async fn release(guard: Self::Guard) -> Result<(), Outcome> {
                let result = guard.release().await;
                result.map_err(|error| Outcome::Failed(error.to_string()))
            }
        }
    };
}

version!(Today, quorumlock);
version!(Released, release);
