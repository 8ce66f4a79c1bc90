//! One interface to the libraries, and its implementation for both versions of quorumlock.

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

    /// Each library reaches the same servers by its own address, so that the packet filter can count its connections.
    pub fn host(self) -> String {
        format!("127.0.0.{}", 2 + self as u8)
    }
}

pub struct Endpoints {
    pub urls: Vec<String>,
    /// The directory with the certificate and its key.
    pub tls_files: Option<PathBuf>,
}

pub trait Client {
    const LIBRARY: Library;
    type Guard;

    fn open(endpoints: &Endpoints) -> Self;
    async fn try_acquire(&self, lock: &str) -> Result<Self::Guard, Outcome>;
    async fn acquire(&self, lock: &str) -> Result<Self::Guard, Outcome>;
    fn is_held(guard: &Self::Guard) -> bool;
    /// Extends the lock if that is due and the library does not do it. The error says why the lock is lost.
    async fn maintain(guard: &mut Self::Guard) -> Result<(), String>;
    async fn release(guard: Self::Guard) -> Result<(), Outcome>;
}

fn refusal(is_contended: bool, error: &dyn std::error::Error) -> Outcome {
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
                let query = endpoints.tls_files.as_ref().map_or_else(String::new, |path| {
                    let path = path.display();
                    format!("?ca_file={path}/{CERTIFICATE}&cert_file={path}/{CERTIFICATE}&key_file={path}/{KEY}")
                });
                let urls = endpoints.urls.iter().map(|url| format!("{url}{query}"));
                // With a common prefix, one version could profit from the markers that the other writes.
                let config = $library::Config::new(urls).prefix(concat!(stringify!($library), ":"));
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

            fn is_held(guard: &Self::Guard) -> bool {
                guard.is_held()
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
