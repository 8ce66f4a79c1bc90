//! Labels: what a holder says of itself, for people, beside its lock.
//!
//! A label costs the lock nothing: it is written after the grant, and nothing waits for it or decides
//! by it.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use crate::api::client::Client;
use crate::api::guard::{Guard, whole_millis};
use crate::error::{ExtendError, Loss};
use crate::proto::{AdminOp, AdminReply, OwnerToken};

/// The longest text, in bytes; of a longer one this much is written.
const MAX_LABEL_BYTES: usize = 256;

/// The label of one hold. Comes from [`Client::label`](crate::Client::label).
///
/// It is shown only while this very hold has the lock, and written only where the key is still the
/// holder's. A holder that dies leaves it for 2 × `max_ttl`, unseen. A holder that hands the lock on
/// inside its client hands the label on with it. A lock that is [shared](crate::Lock::shared) has no
/// label: it is written on no node.
#[derive(Clone)]
#[must_use = "nothing is written before `write`"]
pub struct Label {
    client: Client,
    /// The key of each lock, and its holder.
    locks: Arc<[(Arc<[u8]>, OwnerToken)]>,
}

impl Label {
    /// Writes `text`, or the first 256 bytes of it, on every node that has the lock's key, and says
    /// on how many. It stays for 2 × `max_ttl`: whoever holds for longer writes again.
    ///
    /// # Cancel safety
    /// Dropping the future leaves it written on some nodes, all or none.
    pub async fn write(&self, text: &str) -> usize {
        let lasts = self.client.core().settings().max_ttl.saturating_mul(2);
        self.send(not_empty(text), lasts, false).await
    }

    /// Takes the label away, whoever has the lock by now, and says on how many nodes it was.
    ///
    /// # Cancel safety
    /// As for [`Label::write`].
    pub async fn remove(&self) -> usize {
        self.send("", Duration::ZERO, false).await
    }

    /// On how many nodes it was done for every lock.
    async fn send(&self, text: &str, lasts: Duration, leave: bool) -> usize {
        let admin_op = AdminOp::Label {
            locks: Arc::clone(&self.locks),
            text: truncate(text).to_owned(),
            lasts,
            leave,
        };
        let ask = |node| self.client.ask(node, admin_op.clone());
        let answers = self.client.all(ask).await;
        let done = |answer: &&Result<_, _>| **answer == Ok(AdminReply::Done(true));
        answers.iter().filter(done).count()
    }
}

impl fmt::Debug for Label {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Label").finish_non_exhaustive()
    }
}

/// For operators.
impl Client {
    /// The label beside the lock that `guard` holds: a few words for people on who holds it and why, which
    /// [`Client::status`] and [`Client::list`] show. Writes nothing by itself.
    ///
    /// The user needs no more permissions than for a lock. Everybody who may read the keys can read the
    /// label: keep secrets out of it.
    ///
    /// # Errors
    /// The lock is already lost.
    ///
    /// # Cancel safety
    /// Dropping the future has no effect.
    ///
    /// ```
    /// # #[cfg(feature = "test-util")] {
    /// # futures::executor::block_on(async {
    /// use quorumlock::Client;
    ///
    /// let client = Client::in_memory(5);
    /// let guard = client.lock("nightly").acquire().await?;
    /// let label = client.label(&guard).await.unwrap();
    /// assert!(label.write("web-3, since noon").await >= 3);
    /// assert_eq!(client.status("nightly").await?.label.as_deref(), Some("web-3, since noon"));
    /// label.remove().await;
    /// assert_eq!(client.status("nightly").await?.label, None);
    /// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
    /// # }
    /// ```
    pub async fn label(&self, guard: &Guard) -> Result<Label, Loss> {
        let secrets = guard.secrets().await?.into_iter();
        Ok(Label {
            locks: secrets.map(|(key, secret)| (key, secret.owner)).collect(),
            client: self.clone(),
        })
    }

    /// Keeps a lock for another `left` without a holder: its keys expire after that time, with `text` as
    /// their label. This process may end.
    ///
    /// Use it for short jobs that all hosts start at about the same time, and one should do. The result is
    /// the number of nodes whose keys expire at that moment. On the others, or if an extension was still
    /// under way there, they expire after a TTL.
    ///
    /// # Errors
    /// [`ExtendError::Invalid`] `left` is longer than `max_ttl`; [`ExtendError::Lost`] the lock is not held
    /// any more; [`ExtendError::Unconfirmed`] no quorum has confirmed that the keys stay: they expire with
    /// the TTL at the latest.
    ///
    /// # Cancel safety
    /// Dropping the future lets the lock be released, or expire with its TTL or after `left`.
    ///
    /// # Round trips
    /// One, and an extension where `left` is longer than what is left.
    ///
    /// # Guarantee
    /// Nobody gets the lock for `left`, by the nodes' clocks and less the drift allowance.
    ///
    /// ```
    /// # #[cfg(feature = "test-util")] {
    /// # futures::executor::block_on(async {
    /// use std::time::Duration;
    /// use quorumlock::Client;
    ///
    /// let client = Client::in_memory(5);
    /// let guard = client.lock("hourly").acquire().await?;
    /// client.leave(guard, Duration::from_secs(2), "done").await?;
    /// assert_eq!(client.status("hourly").await?.label.as_deref(), Some("done"));
    /// assert!(client.lock("hourly").try_acquire().await.is_err());
    /// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
    /// # }
    /// ```
    pub async fn leave(
        &self,
        guard: Guard,
        left: Duration,
        text: &str,
    ) -> Result<usize, ExtendError> {
        let until = self.now().after(left);
        let label = self.label(&guard).await.map_err(ExtendError::Lost)?;
        // An extension sets missing keys again, too, and a quorum confirms it.
        let stays = match guard.remaining() < left {
            false => true,
            // For a whole TTL, since a shorter one may not fit the settings. It is cut below.
            true => match guard.extend_to(left.max(self.core().settings().ttl)).await {
                Ok(()) => true,
                Err(ExtendError::Unconfirmed) => false,
                Err(error) => return Err(error),
            },
        };
        guard.leave().await.map_err(ExtendError::Lost)?;
        let left = whole_millis(until.since(self.now()));
        let nodes = label.send(not_empty(text), left, true).await;
        match stays || nodes >= self.quorum().needed() {
            true => Ok(nodes),
            false => Err(ExtendError::Unconfirmed),
        }
    }
}

/// An empty text would take the label away.
fn not_empty(text: &str) -> &str {
    if text.is_empty() { " " } else { text }
}

/// As much of a text as is written: whole characters.
fn truncate(text: &str) -> &str {
    let ends = text.char_indices().map(|(at, c)| at + c.len_utf8());
    let end = ends.take_while(|end| *end <= MAX_LABEL_BYTES).last();
    &text[..end.unwrap_or(0)]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_text_is_cut_between_two_characters() {
        assert_eq!(truncate("short"), "short");
        assert_eq!(truncate(""), "");
        assert_eq!(truncate(&"x".repeat(300)).len(), 256);
        assert_eq!(truncate(&format!("x{}", "é".repeat(200))).len(), 255);
    }
}
