//! What a lock is, and the terms on which it is asked for and held.

use std::sync::Arc;
use std::time::Duration;

use thin_vec::ThinVec;

use crate::proto::key::lock_key;
use crate::proto::{slot_of, tag};
use crate::quorum::{Cohort, Drift, RestartGuard, Retry, Timing};

/// A lock: under which key, on which terms. Small, and cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Spec {
    pub(crate) key: Arc<[u8]>,
    /// The resource as it was given, where the key has it escaped; else empty.
    unescaped: ThinVec<u8>,
    pub(crate) terms: Arc<Terms>,
    /// The number of the key's fencing register.
    pub(crate) register: u16,
    /// Others may hold it at the same time, if they share it, too.
    pub(crate) shared: bool,
}

impl Spec {
    pub(crate) fn new(prefix: &str, resource: &[u8], shared: bool, terms: Arc<Terms>) -> Self {
        let key = lock_key(prefix, resource);
        let unescaped = match tag(&key) == resource {
            true => ThinVec::new(),
            false => resource.into(),
        };
        Spec {
            register: slot_of(&key),
            key: key.into(),
            unescaped,
            terms,
            shared,
        }
    }

    /// What is locked.
    pub(crate) fn resource(&self) -> &[u8] {
        match self.unescaped.is_empty() {
            true => tag(&self.key),
            false => &self.unescaped,
        }
    }
}

/// The terms of a lock. Locks without settings of their own share those of their client.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Terms {
    pub(crate) timing: Timing,
    pub(crate) retry: Retry,
    /// From one extension to the next; `None` where the holder extends by hand.
    pub(crate) extend_every: Option<Duration>,
    /// The longest time that one holder may have it.
    pub(crate) max_hold: Option<Duration>,
    /// How far a lease is handed on inside the client.
    pub(crate) cohort: Cohort,
}

/// What holds for all locks of a client.
#[derive(Clone, Debug)]
pub(crate) struct EngineConfig {
    /// How the nodes are called, in their order.
    pub(crate) names: Arc<[Arc<str>]>,
    pub(crate) guard: RestartGuard,
    pub(crate) restart_delay: Duration,
    pub(crate) drift: Drift,
    pub(crate) fencing: bool,
    pub(crate) max_ttl: Duration,
    /// A request without an answer for so long makes a node a silent one.
    pub(crate) node_timeout: Duration,
    /// The time that a connection may take before a caller who does not wait is told so.
    pub(crate) patience: Duration,
}
