//! One resource of one client, and the settings that a lock has of its own.

use std::sync::Arc;
use std::time::Duration;

use crate::api::client::{Core, terms};
use crate::config::{check_resource, check_shared};
use crate::engine::{Spec, Terms};
use crate::error::{ConfigError, Origin};
use crate::quorum::Wait;

/// What was set for a lock itself. The rest is as the client has it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Own {
    pub(super) ttl: Option<Duration>,
    pub(super) wait: Option<Wait>,
    pub(super) auto_extend: Option<bool>,
    pub(super) max_hold: Option<Duration>,
    /// Others may hold it at the same time, if they share it, too.
    pub(super) shared: bool,
}

/// One resource of one client.
#[derive(Clone)]
pub(super) struct Part {
    pub(super) core: Arc<Core>,
    pub(super) resource: Arc<[u8]>,
    /// What was set for it before it came into a set.
    pub(super) own: Option<Box<Own>>,
}

impl Part {
    /// Its own settings, and those of the whole where it has none.
    pub(super) fn own_or(&self, set: &Own) -> Own {
        let Some(own) = &self.own else {
            return *set;
        };
        Own {
            ttl: own.ttl.or(set.ttl),
            wait: own.wait.or(set.wait),
            auto_extend: own.auto_extend.or(set.auto_extend),
            max_hold: own.max_hold.or(set.max_hold),
            shared: own.shared || set.shared,
        }
    }

    /// Whether both belong to one client and have the same settings of their own.
    pub(super) fn has_same_terms(&self, other: &Part) -> bool {
        Arc::ptr_eq(&self.core, &other.core) && self.own == other.own
    }

    /// What the engine is asked for.
    pub(super) fn spec(&self, own: &Own) -> Result<Spec, ConfigError> {
        check_resource(&self.resource)?;
        if own.shared {
            check_shared(self.core.settings())?;
        }
        let prefix = &self.core.settings().prefix;
        Ok(Spec::new(
            prefix,
            &self.resource,
            own.shared,
            self.terms(own)?,
        ))
    }

    /// The client's terms, or the lock's own, checked against each other.
    pub(super) fn terms(&self, own: &Own) -> Result<Arc<Terms>, ConfigError> {
        if own.max_hold == Some(Duration::ZERO) {
            let remedy = "leave it out to hold the lock for any time";
            let error = ConfigError::new("must be longer than zero", remedy);
            return Err(error.of("max_hold", "0s", &Origin::Code));
        }
        if (own.ttl, own.auto_extend, own.max_hold) == (None, None, None) {
            return self.core.terms();
        }
        let settings = self.core.settings();
        terms(settings, own.ttl, own.auto_extend, own.max_hold)
    }
}
