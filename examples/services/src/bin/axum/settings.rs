//! The service's settings, which include the lock settings as one section.

use std::net::SocketAddr;

use figment::Figment;
use figment::providers::{Env, Format, Toml};
use serde::Deserialize;

#[derive(Deserialize)]
pub struct Settings {
    pub listen: SocketAddr,
    pub locks: quorumlock::Config,
}

impl Settings {
    /// Reads `service.toml`, and then the variables that begin with `SERVICE_`.
    pub fn load() -> Result<Self, String> {
        Figment::from(Toml::file("service.toml"))
            .merge(Env::prefixed("SERVICE_").split("__"))
            .extract()
            .map_err(|error| error.to_string())
    }
}
