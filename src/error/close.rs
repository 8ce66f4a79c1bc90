//! The error of a close or a drain.

use std::fmt;

use super::Printable;

/// Some releases were not confirmed before the client ended, or work outlasted a [drain](crate::Client::drain).
///
/// ```
/// # #[cfg(feature = "test-util")] {
/// # futures::executor::block_on(async {
/// use quorumlock::testing::Cluster;
///
/// let cluster = Cluster::new(3);
/// let client = cluster.client();
/// let guard = client.lock("job").acquire().await?;
/// cluster.nodes().iter().for_each(|node| node.kill());
/// assert_eq!(client.close().await.unwrap_err().unconfirmed(), 1);
/// # drop(guard);
/// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
/// # }
/// ```
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
pub struct CloseError {
    unconfirmed: usize,
    unfinished: Vec<Vec<u8>>,
}

impl fmt::Debug for CloseError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let unfinished = self
            .unfinished
            .iter()
            .map(|name| String::from_utf8_lossy(name));
        f.debug_struct("CloseError")
            .field("unconfirmed", &self.unconfirmed)
            .field("unfinished", &Vec::from_iter(unfinished))
            .finish()
    }
}

impl fmt::Display for CloseError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const MAX_SHOWN: usize = 10;
        let mut before = "the client closed during the work under ";
        for name in self.unfinished.iter().take(MAX_SHOWN) {
            write!(f, "{before}{}", Printable(name))?;
            before = ", ";
        }
        if let more @ 1.. = self.unfinished.len().saturating_sub(MAX_SHOWN) {
            write!(f, " and {more} more")?;
        }
        if self.unconfirmed == 0 {
            return Ok(());
        }
        let before = if self.unfinished.is_empty() { "" } else { "; " };
        let count = self.unconfirmed;
        write!(
            f,
            "{before}{count} releases were not confirmed; their keys expire with their TTL"
        )
    }
}

impl CloseError {
    pub(crate) fn check(unconfirmed: usize, unfinished: Vec<Vec<u8>>) -> Result<(), Self> {
        (unconfirmed == 0 && unfinished.is_empty()).ok_or(CloseError {
            unconfirmed,
            unfinished,
        })
    }

    /// The resources whose work or guard outlasted [`Client::drain`](crate::Client::drain), in sorted order. Empty after
    /// [`Client::close`](crate::Client::close).
    #[must_use]
    pub fn unfinished(&self) -> Vec<&[u8]> {
        self.unfinished.iter().map(Vec::as_slice).collect()
    }

    /// The number of unconfirmed releases.
    #[must_use]
    pub fn unconfirmed(&self) -> usize {
        self.unconfirmed
    }
}
