//! How a client handles its nodes: errors, outages, logins and voting.

#[cfg(feature = "tls")]
mod certificates;
mod credentials;
mod data_loss;
mod emptied;
mod errors;
mod eviction;
mod faults;
mod half_open;
mod hooks;
mod login;
mod membership;
mod moved_name;
mod names;
mod outages;
mod permissions;
mod persistence;
mod restarts;
mod shared_address;
mod silent_dns;
mod slow_node;
mod states;
mod timeouts;
#[cfg(feature = "tls")]
pub mod tls_front;
