//! Tickets, which transfer a lease from one holder to the next.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use crate::engine::Secret;
use crate::error::{ConfigError, Origin};
use crate::proto::OwnerToken;
use crate::quorum::FencingToken;

pub(super) mod record;
pub(super) mod release;

/// A lease that was detached from its guard, for example to keep a seat reserved while its buyer pays.
///
/// A ticket converts to and from text ([`LeaseTicket::reveal`], [`FromStr`], and `serde` with that feature), so that it
/// can be stored in a session, a message or a row. **It is a secret**: anyone who has it can hold, extend and release
/// the lock. Its `Debug` output shows none of its contents.
///
/// The ticket proves ownership of the lease, but does not contain its expiry. The expiry depends on the last extension,
/// and [`Client::attach`](crate::Client::attach) checks it with the nodes.
/// [`Client::renew_ticket`](crate::Client::renew_ticket) and [`Client::release_ticket`](crate::Client::release_ticket)
/// need no guard.
///
/// ```
/// # #[cfg(feature = "test-util")] {
/// # futures::executor::block_on(async {
/// use quorumlock::{Client, LeaseTicket};
///
/// let client = Client::in_memory(5);
/// let guard = client.lock("seat/12a").acquire().await?;
/// let ticket = guard.detach().await?;
///
/// // In another request, or another process:
/// let ticket: LeaseTicket = ticket.reveal().parse()?;
/// let guard = client.attach(&ticket).await?;
/// assert!(guard.is_held());
/// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
/// # }
/// ```
#[derive(Clone, PartialEq, Eq)]
pub struct LeaseTicket {
    pub(crate) resource: Vec<u8>,
    pub(crate) secret: Secret,
    pub(crate) ttl: Duration,
}

/// The format version that starts the text, for an exclusive and for a shared lock.
const VERSIONS: [&str; 2] = ["ql1", "ql1s"];

impl LeaseTicket {
    /// The locked resource.
    ///
    /// ```
    /// let text = format!("ql1.10000.{}.0.6a6f62", "a".repeat(40));
    /// let ticket: quorumlock::LeaseTicket = text.parse()?;
    /// assert_eq!(ticket.resource(), b"job");
    /// # Ok::<(), quorumlock::ConfigError>(())
    /// ```
    #[must_use]
    pub fn resource(&self) -> &[u8] {
        &self.resource
    }

    /// The ticket as text: letters, digits and dots. Keep it as you keep a password.
    #[must_use]
    pub fn reveal(&self) -> String {
        let Secret { owner, token, .. } = self.secret;
        let version = VERSIONS[usize::from(owner.is_shared())];
        let owner = owner.text();
        let mut text = format!("{version}.{}.{owner}.{token}.", self.ttl.as_millis());
        for byte in &self.resource {
            text.push_str(&format!("{byte:02x}"));
        }
        text
    }
}

impl FromStr for LeaseTicket {
    type Err = ConfigError;

    fn from_str(text: &str) -> Result<Self, ConfigError> {
        read(text).ok_or_else(|| {
            let remedy = "pass on exactly what LeaseTicket::reveal returned";
            let length = format!("{} characters", text.chars().count());
            ConfigError::new("is not a lease ticket of this version", remedy).of(
                "ticket",
                &length,
                &Origin::Code,
            )
        })
    }
}

fn read(text: &str) -> Option<LeaseTicket> {
    let mut parts = text.split('.');
    let (version, ttl, owner) = (parts.next()?, parts.next()?, parts.next()?);
    let (fence, resource) = (parts.next()?, parts.next()?);
    let shared = VERSIONS.iter().position(|known| *known == version)? == 1;
    if parts.next().is_some() || !resource.len().is_multiple_of(2) {
        return None;
    }
    let byte = |pair: &[u8]| {
        let digits = std::str::from_utf8(pair).ok()?;
        let hex = digits.bytes().all(|digit| digit.is_ascii_hexdigit());
        u8::from_str_radix(digits, 16).ok().filter(|_| hex)
    };
    // Reject the placeholder owner that the key of every shared lock contains. It is public, so it does not prove
    // ownership.
    let owner = OwnerToken::parse(owner.as_bytes()).filter(|it| !it.is(&OwnerToken::SHARED))?;
    // The nodes store only fencing tokens below 2^53, so a larger one cannot have been granted.
    let fence = fence.parse().ok().filter(|fence| *fence < 1 << 53)?;
    Some(LeaseTicket {
        resource: resource
            .as_bytes()
            .chunks(2)
            .map(byte)
            .collect::<Option<_>>()?,
        secret: Secret {
            owner: if shared { owner.sharing() } else { owner },
            token: FencingToken::from_u64(fence),
            is_verified: false,
        },
        ttl: Duration::from_millis(ttl.parse().ok()?),
    })
}

impl fmt::Debug for LeaseTicket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LeaseTicket").finish_non_exhaustive()
    }
}

#[cfg(feature = "serde")]
impl serde::Serialize for LeaseTicket {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.reveal())
    }
}

#[cfg(feature = "serde")]
impl<'de> serde::Deserialize<'de> for LeaseTicket {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        text.parse().map_err(serde::de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn ticket(resource: &[u8]) -> LeaseTicket {
        LeaseTicket {
            resource: resource.to_vec(),
            secret: Secret {
                owner: OwnerToken::new([0xab; 20]),
                token: FencingToken::from_u64(42),
                is_verified: false,
            },
            ttl: Duration::from_millis(1500),
        }
    }

    #[test]
    fn ticket_debug_hides_the_secret() {
        assert_eq!(format!("{:?}", ticket(b"seat")), "LeaseTicket { .. }");
        let error = "ql1.1500.abab".parse::<LeaseTicket>().unwrap_err();
        assert!(!error.to_string().contains("abab"));
    }

    #[test]
    fn damaged_ticket_is_refused() {
        let whole = ticket(b"seat").reveal();
        assert!(whole.parse::<LeaseTicket>().is_ok());
        for damaged in [
            whole.replace("ql1", "ql2"),
            whole.replace("1500", "-1"),
            whole.replacen("ab", "", 1),
            whole.replace(".42.", ".-42."),
            whole.replace(".42.", &format!(".{}.", 1_u64 << 53)),
            whole.replace(".42.", "."),
            format!("{whole}0"),
            format!("{whole}.00"),
            whole.replace("73", "7x"),
            whole.replace("73", "+7"),
            whole.replace(&"ab".repeat(20), &"0".repeat(40)),
        ] {
            assert!(damaged.parse::<LeaseTicket>().is_err(), "{damaged}");
        }
    }

    proptest! {
        #[test]
        fn ticket_round_trips_through_text(
            resource in prop::collection::vec(any::<u8>(), 1..40),
            ttl in 1u64..,
            shared in any::<bool>(),
        ) {
            let mut ticket = ticket(&resource);
            if shared {
                ticket.secret.owner = ticket.secret.owner.sharing();
            }
            ticket.ttl = Duration::from_millis(ttl);
            prop_assert_eq!(&ticket.reveal().parse::<LeaseTicket>().unwrap(), &ticket);
        }

        #[test]
        fn parsing_any_ticket_text_never_panics(text in "(ql1\\.)?.{0,80}") {
            let _ = text.parse::<LeaseTicket>();
        }
    }
}
