//! Opens connections for every store: name lookup, TCP, TLS, credentials and the user's hooks.

pub(crate) mod attempts;
pub(crate) mod dial;
pub(crate) mod discovery;
pub(crate) mod first_reply;
pub(crate) mod hook;
#[cfg(any(
    unix,
    feature = "tls-no-provider",
    feature = "postgres",
    feature = "etcd",
    feature = "zookeeper"
))]
pub(crate) mod no_signal;
pub(crate) mod pairs;
pub(crate) mod socket;
pub(crate) mod tls;
pub(crate) mod url;
