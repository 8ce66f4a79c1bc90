//! Opens connections for every store: name lookup, TCP, TLS, credentials and the user's hooks.

pub(crate) mod dial;
pub(crate) mod discovery;
pub(crate) mod hook;
pub(crate) mod socket;
pub(crate) mod tls;
