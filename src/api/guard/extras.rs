//! What only some guards have: a label, and a minimum time for which the lock stays taken.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use super::label::{Await, Label, LabelWriter};
use super::{Guard, whole_millis};
use crate::clock::Instant;
use crate::engine::Command;
use crate::error::{ExtendError, Loss, ReleaseError};
use crate::proto::OwnerToken;
use crate::quorum::Quorum;

/// The label of a lock that `at_least` keeps, if its holder had none.
const KEPT: &str = "kept by at_least";

pub(super) struct Extras {
    writer: Arc<LabelWriter>,
    /// Until when the lock must stay taken. It is cleared by whatever ends the hold.
    keep_until: Mutex<Option<Instant>>,
}

impl Extras {
    /// Clears the minimum, and returns what was left of it, if anything.
    pub(super) fn take_minimum(&self) -> Option<Duration> {
        let until = self.keep_until.lock();
        let until = until.unwrap_or_else(PoisonError::into_inner).take()?;
        Some(until.since(self.writer.nodes().now())).filter(|left| !left.is_zero())
    }

    fn text(&self) -> String {
        self.writer.text().unwrap_or_else(|| KEPT.to_owned())
    }
}

impl Drop for Extras {
    /// Runs before the guard's claims are dropped, and detaches them so that they release nothing.
    fn drop(&mut self) {
        let held = self.writer.held();
        let Some(left) = self.take_minimum().filter(|_| held.is_held()) else {
            return;
        };
        for claim in held.claims() {
            claim.hold.end(Loss::Detached);
            claim.handle.send(Command::Detach(claim.id));
        }
        drop(
            self.writer
                .expire_after(whole_millis(left), &self.text(), Await::Quorum),
        );
    }
}

impl Guard {
    async fn extras(&self) -> Result<&Extras, Loss> {
        if let Some(extras) = self.extras.get() {
            return self.loss().map_or(Ok(extras), Err);
        }
        let extras = Extras {
            writer: LabelWriter::new(self).await?,
            keep_until: Mutex::new(None),
        };
        Ok(self.extras.get_or_init(|| Box::new(extras)))
    }

    /// Returns the guard's label, without writing it.
    pub(crate) async fn label(&self) -> Result<Label, Loss> {
        Ok(Label {
            writer: Arc::clone(&self.extras().await?.writer),
            _core: Arc::clone(&self.first.core),
        })
    }

    /// Returns the key and the owner token of the guard's first lock.
    pub(crate) async fn ownership(&self) -> Result<(Arc<[u8]>, OwnerToken), Loss> {
        Ok(self.extras().await?.writer.first_lock())
    }

    /// Makes the lock stay taken for `minimum` from now, even if it is released earlier.
    pub(crate) async fn keep_at_least(&self, minimum: Duration) -> Result<(), ExtendError> {
        let extras = self.extras().await.map_err(ExtendError::Lost)?;
        let until = extras.writer.nodes().now().after(minimum);
        // Extend first, so that the minimum also holds if this process dies.
        self.cover(minimum).await?;
        let keep_until = extras.keep_until.lock();
        *keep_until.unwrap_or_else(PoisonError::into_inner) = Some(until);
        Ok(())
    }

    /// Extends the lock if it would expire within `span`. Returns whether it will last that long.
    async fn cover(&self, span: Duration) -> Result<bool, ExtendError> {
        if self.remaining() >= span {
            return Ok(true);
        }
        // A TTL below the configured one may not fit the other settings.
        let ttl = span.max(self.first.core.settings().ttl);
        match self.extend_to(ttl).await {
            Ok(()) => Ok(true),
            Err(ExtendError::Unconfirmed) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Gives up the guard, and lets the keys expire after `left` with `text` as their label. Returns
    /// the number of nodes that have set that expiry.
    pub(crate) async fn keep_for(
        self,
        left: Duration,
        text: &str,
        wait: Await,
    ) -> Result<usize, ExtendError> {
        let until = self.first.core.source().clock.now().after(left);
        let label = self.label().await.map_err(ExtendError::Lost)?;
        let is_covered = self.cover(left).await?;
        self.leave().await.map_err(ExtendError::Lost)?;
        let nodes = label.writer.nodes();
        let left = whole_millis(until.since(nodes.now()));
        let confirmed = label.writer.expire_after(left, text, wait).await;
        match is_covered || confirmed >= nodes.quorum().needed() {
            true => Ok(confirmed),
            false => Err(ExtendError::Unconfirmed),
        }
    }

    /// Ends a hold whose minimum has `left` to run.
    pub(super) async fn release_after(self, left: Duration) -> Result<(), ReleaseError> {
        let text = self.extras.get().map(Extras::text).unwrap_or_default();
        let nodes = self.first.core.source().names.len();
        match self.keep_for(left, &text, Await::Quorum).await {
            Ok(_) => Ok(()),
            Err(ExtendError::Lost(loss)) => Err(ReleaseError::Lost(loss)),
            Err(ExtendError::Unconfirmed | ExtendError::Invalid(_)) => {
                Err(ReleaseError::Unconfirmed {
                    confirmed: 0,
                    needed: Quorum::of(nodes).needed(),
                    nodes,
                })
            }
        }
    }
}
