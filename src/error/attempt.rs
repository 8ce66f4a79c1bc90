//! The last round of an acquisition, with every node's vote.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use super::{AcquireError, Failures, Overload, WaitLimit};
use crate::proto::{Cause, Fault, FaultKind};

/// Details of a failed acquisition, including each node's answer in the last round.
///
/// Its message groups the nodes by cause. [`Attempt::votes`] has the details of each node.
///
/// ```
/// # #[cfg(feature = "test-util")] {
/// # futures::executor::block_on(async {
/// use quorumlock::{Client, Vote};
///
/// let lock = Client::in_memory(3).lock("job");
/// let guard = lock.acquire().await?;
/// let error = lock.try_acquire().await.unwrap_err();
/// let attempt = error.attempt().unwrap();
/// assert_eq!((attempt.resource(), attempt.needed()), (&b"job"[..], 2));
/// assert!(attempt.is_held_here(), "by a guard of this very client");
/// assert!(attempt.rounds() <= 1 && attempt.waited().as_secs() < 30);
/// assert!(attempt.votes().iter().all(|vote| !matches!(vote.vote, Vote::Granted)));
/// # drop(guard);
/// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
/// # }
/// ```
#[derive(Clone)]
pub struct Attempt {
    pub(crate) headline: Headline,
    pub(crate) resource: Arc<[u8]>,
    pub(crate) votes: Vec<NodeVote>,
    pub(crate) needed: usize,
    pub(crate) rounds: u32,
    pub(crate) waited: Duration,
    pub(crate) held_here: bool,
    pub(crate) limit: Option<WaitLimit>,
}

/// The kind of failure, which selects the beginning of the error message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Headline {
    Contended,
    Unavailable,
    Rejected,
    TooSlow,
    Overloaded(Overload),
    /// One lock of a set was lost before the whole set was acquired.
    NotJoined,
    /// Another fail-open caller of this client has kept the turn to work.
    Occupied,
    Over,
}

impl Attempt {
    /// The name of the resource.
    #[must_use]
    pub fn resource(&self) -> &[u8] {
        &self.resource
    }

    /// Every configured node's vote, in the order of the configuration.
    #[must_use]
    pub fn votes(&self) -> &[NodeVote] {
        &self.votes
    }

    /// How many grants a lock needs.
    #[must_use]
    pub fn needed(&self) -> usize {
        self.needed
    }

    /// The total number of rounds. An attempt behind another caller of the same client needs none, and neither
    /// does one while too few nodes are connected. For a set or a semaphore, this counts only the last request.
    #[must_use]
    pub fn rounds(&self) -> u32 {
        self.rounds
    }

    /// How long the acquisition took.
    #[must_use]
    pub fn waited(&self) -> Duration {
        self.waited
    }

    /// Whether a guard of this client holds the lock, as when a task waits for itself.
    #[must_use]
    pub fn is_held_here(&self) -> bool {
        self.held_here
    }

    /// The limit that ended the call. It is `None` if the call reached none, or had no time to wait at all.
    #[must_use]
    pub fn limit(&self) -> Option<WaitLimit> {
        self.limit
    }

    /// How long there will be no quorum, counted from the failure, if nodes only have to wait for their votes, as after a
    /// restart. It is `None` for all other failures. A node that recovers or fails meanwhile can change that time.
    #[must_use]
    pub fn retry_after(&self) -> Option<Duration> {
        let left = self.failures().retry_after();
        left.filter(|_| self.headline == Headline::Unavailable)
    }

    fn failures(&self) -> Failures<'_> {
        let failed = self.votes.iter().filter_map(|node| match &node.vote {
            Vote::Failed(fault) => Some((&*node.node, fault)),
            _ => None,
        });
        Failures::new(failed, self.votes.len(), self.needed)
    }

    /// Wraps the attempt in the error that its headline stands for.
    pub(crate) fn into_error(self) -> AcquireError {
        let error = match self.headline {
            Headline::Contended | Headline::Over | Headline::Occupied => AcquireError::Contended,
            Headline::Unavailable | Headline::Overloaded(_) => AcquireError::Unavailable,
            Headline::Rejected => AcquireError::Rejected,
            Headline::TooSlow | Headline::NotJoined => AcquireError::TooSlow,
        };
        error(Box::new(self))
    }

    /// How many nodes granted.
    pub(crate) fn granted(&self) -> usize {
        self.count(|vote| matches!(vote, Vote::Granted))
    }

    fn count(&self, wanted: impl Fn(&Vote) -> bool) -> usize {
        self.votes.iter().filter(|vote| wanted(&vote.vote)).count()
    }

    fn write_limit(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.limit {
            Some(limit) => write!(f, " (limit: {limit})"),
            None => Ok(()),
        }
    }

    fn write_only_vote(&self, only: &NodeVote, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let said = match &only.vote {
            Vote::Held { .. } if !self.held_here => "held by another owner".to_owned(),
            Vote::Shared { .. } if !self.held_here => "held by shared holders".to_owned(),
            Vote::Reserved { .. } => {
                "held by shared holders, and reserved for a waiting writer".to_owned()
            }
            Vote::Promised { .. } => "reserved for the next waiting client".to_owned(),
            Vote::Granted if self.headline == Headline::Unavailable => {
                "granted, but without a fencing token".to_owned()
            }
            _ => return Ok(()),
        };
        write!(f, ": {}: {said}", only.node)
    }

    fn write_votes(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all = self.votes.len();
        let needed = self.needed;
        let granted = self.granted();
        let shared = self.count(|vote| matches!(vote, Vote::Shared { .. }));
        let reserved = self.count(|vote| matches!(vote, Vote::Reserved { .. }));
        let held = self.count(|vote| matches!(vote, Vote::Held { .. })) + shared + reserved;
        write!(f, ": of {all} nodes (quorum {needed}) {granted} granted, ")?;
        let by = match self.held_here {
            true => "",
            false if reserved > 0 => " by shared holders, and reserved for a waiting writer",
            false if shared > 0 => " by shared holders",
            false => " by another owner",
        };
        let promised = self.count(|vote| matches!(vote, Vote::Promised { .. }));
        if held > 0 || promised == 0 {
            write!(f, "{held} held{by}, ")?;
        }
        if promised > 0 {
            write!(f, "{promised} reserved for the next waiting client, ")?;
        }
        if let absent @ 1.. = self.count(|vote| matches!(vote, Vote::Absent)) {
            write!(f, "{absent} without the key, ")?;
        }
        self.failures().write_groups("", f)?;
        if self.headline == Headline::Unavailable && granted >= needed {
            f.write_str("; ")?;
            if self.count(|vote| vote.fault() == Some(FaultKind::Timeout)) > 0 {
                f.write_str("a node hung before a quorum had stored the token, or ")?;
            }
            f.write_str("the nodes' clocks are too far apart for a fencing token, or were at an earlier request")?;
        }
        Ok(())
    }
}

impl fmt::Display for Attempt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = Printable(&self.resource);
        // A single node may be a database, so its messages do not mention a quorum.
        let only = self.votes.first().filter(|_| self.votes.len() == 1);
        let failures = self.failures();
        if let (Headline::Unavailable, Some(countdown)) = (self.headline, failures.countdown()) {
            write!(f, "{countdown}: {failures}; lock {name}")?;
            return self.write_limit(f);
        }
        match self.headline {
            Headline::Unavailable if only.is_some() => write!(f, "lock {name} is unavailable")?,
            Headline::Rejected if only.is_some() => write!(f, "the server rejects lock {name}")?,
            Headline::Contended | Headline::Over if self.held_here => {
                write!(f, "lock {name} is already held by this client")?;
            }
            Headline::Contended => write!(f, "lock {name} is held or contended")?,
            Headline::Unavailable => write!(f, "no quorum for lock {name}")?,
            Headline::Rejected => write!(f, "the nodes reject lock {name}")?,
            Headline::Over => write!(f, "the lease on {name} has ended")?,
            Headline::TooSlow => write!(f, "lock {name} was granted too late to be of use")?,
            Headline::Overloaded(why) => {
                write!(f, "lock {name} was not acquired in {:.1?}", self.waited)?;
                return write!(f, ", because {why}");
            }
            Headline::Occupied => {
                write!(
                    f,
                    "lock {name} is in use by another fail-open caller of this client"
                )?;
                return self.write_limit(f);
            }
            Headline::NotJoined => {
                write!(f, "lock {name} was lost before its set was complete")?;
                return f.write_str(": it expired, or the set's fencing token was not confirmed");
            }
        }
        if self.votes.is_empty() {
            return f.write_str(": it expired before the caller was woken");
        }
        match only {
            _ if failures.missing() > 0 => write!(f, ": {failures}")?,
            Some(vote) => self.write_only_vote(vote, f)?,
            None => self.write_votes(f)?,
        }
        let plural = if self.rounds == 1 { "" } else { "s" };
        write!(f, "; {} round{plural}", self.rounds)?;
        // The duration is zero if no request could be sent, and is then omitted.
        if !self.waited.is_zero() {
            write!(f, " in {:.1?}", self.waited)?;
        }
        self.write_limit(f)
    }
}

/// The same text as `Display`, so that an error returned from `main` can be read.
impl fmt::Debug for Attempt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// One node's name, and its answer in a round.
///
/// ```
/// # #[cfg(feature = "test-util")] {
/// # futures::executor::block_on(async {
/// use quorumlock::testing::Cluster;
/// use quorumlock::{FaultKind, NodeVote};
///
/// let cluster = Cluster::new(3);
/// cluster.nodes().iter().for_each(|node| node.fail_with(FaultKind::Loading));
/// let error = cluster.client().lock("job").try_acquire().await.unwrap_err();
/// let votes = error.attempt().unwrap().votes();
/// votes.iter().for_each(|vote| println!("{} says {:?}", vote.node, vote.vote));
/// let loading = |vote: &&NodeVote| vote.vote.fault() == Some(FaultKind::Loading);
/// assert!(votes.iter().filter(loading).count() >= 2);
/// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
/// # }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeVote {
    /// The node's host and port, or its socket path. It never contains credentials.
    pub node: Arc<str>,
    /// The node's answer.
    pub vote: Vote,
}

/// One node's answer in a round.
///
/// ```
/// use quorumlock::Vote;
///
/// assert_eq!(Vote::Granted.fault(), None);
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Vote {
    /// The node set the key. If the round had no quorum, the grant has been rolled back.
    Granted,
    /// The node has another owner's key.
    Held {
        /// The remaining time by the node's clock, if the node reported it.
        left: Option<Duration>,
    },
    /// The lock has shared holders, and the request was exclusive.
    Shared {
        /// The remaining time by the node's clock.
        left: Option<Duration>,
    },
    /// The lock has shared holders, and a waiting writer blocks new ones.
    Reserved {
        /// How long new shared holders stay blocked, by the node's clock, unless the writer renews its intent to write.
        left: Option<Duration>,
    },
    /// The node has no key for the lock, for example because the lease of an attached ticket has ended.
    Absent,
    /// The node did not answer, or answered with an error.
    Failed(Fault),
    /// The round was decided before this node answered.
    NotWaitedFor,
    /// The lock has no holder, but is reserved for the waiting client whose turn it is.
    Promised {
        /// How long that client still has to take the lock, by the node's clock, if the node reported it.
        left: Option<Duration>,
    },
}

impl Vote {
    /// Whether the client's first attempt to connect to the node was still running.
    pub(crate) fn is_unconnected(&self) -> bool {
        matches!(self, Vote::Failed(fault) if fault.known_cause() == Some(&Cause::Unconnected))
    }

    /// The fault of a node that failed.
    #[must_use]
    pub fn fault(&self) -> Option<FaultKind> {
        match self {
            Vote::Failed(fault) => Some(fault.kind()),
            _ => None,
        }
    }
}

/// Displays a resource's name: quoted if it is UTF-8, and escaped otherwise.
pub(crate) struct Printable<'a>(pub(crate) &'a [u8]);

impl fmt::Display for Printable<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let bytes = self.0;
        match std::str::from_utf8(bytes) {
            Ok(text) if text.len() <= 200 => write!(f, "{text:?}"),
            Ok(text) => {
                let start: String = text.chars().take(60).collect();
                write!(f, "{start:?}… ({} bytes)", text.len())
            }
            Err(_) if bytes.len() <= 200 => write!(f, "\"{}\"", bytes.escape_ascii()),
            Err(_) => {
                let start = bytes[..60].escape_ascii();
                write!(f, "\"{start}\"… ({} bytes)", bytes.len())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn attempt(headline: Headline, votes: Vec<Vote>) -> Attempt {
        let vote = |(index, vote)| NodeVote {
            node: format!("n{}:6379", index + 1).into(),
            vote,
        };
        Attempt {
            headline,
            resource: Arc::from(&b"nightly"[..]),
            votes: votes.into_iter().enumerate().map(vote).collect(),
            needed: 3,
            rounds: 4,
            waited: Duration::from_millis(2012),
            held_here: false,
            limit: None,
        }
    }

    /// If all nodes grant the lock and the attempt still fails, their clocks disagreed on the fencing token. No single
    /// vote shows that cause, so the message must name it. The message must not mention clocks if too few nodes
    /// granted.
    #[test]
    fn acquire_error_names_clock_skew_as_the_cause() {
        let text = |votes| attempt(Headline::Unavailable, votes).to_string();
        assert!(text(vec![Vote::Granted; 5]).contains("clocks are too far apart"));
        let failed = Vote::Failed(FaultKind::Timeout.into());
        // A node that hangs during the raise of its register has the same effect.
        let most = [vec![Vote::Granted; 4], vec![failed.clone()]].concat();
        assert!(text(most).contains("a node hung"));
        assert!(!text(vec![Vote::Granted; 5]).contains("a node hung"));
        let some = [vec![Vote::Granted; 2], vec![failed; 3]].concat();
        assert!(!text(some).contains("clocks"));
    }

    #[test]
    fn acquire_error_lists_vote_counts_and_node_faults() {
        let held = Vote::Held { left: None };
        let refused = Fault::from(FaultKind::ConnectionRefused);
        let votes = vec![
            held.clone(),
            held,
            Vote::Failed(refused),
            Vote::Granted,
            Vote::Granted,
        ];
        let text = attempt(Headline::Contended, votes).to_string();
        assert_eq!(
            text,
            "lock \"nightly\" is held or contended: of 5 nodes (quorum 3) 2 granted, 2 held by \
             another owner, 1 failed (n3:6379: connection refused); 4 rounds in 2.0s"
        );
    }

    #[test]
    fn single_node_error_does_not_mention_a_quorum() {
        let refused = Vote::Failed(FaultKind::ConnectionRefused.into());
        assert_eq!(
            attempt(Headline::Unavailable, vec![refused]).to_string(),
            "lock \"nightly\" is unavailable: n1:6379: connection refused; start what is down; 4 rounds in 2.0s"
        );
    }

    #[test]
    fn non_utf8_name_is_escaped() {
        assert_eq!(Printable(b"a\0\xff").to_string(), r#""a\x00\xff""#);
        assert_eq!(Printable("é\"".as_bytes()).to_string(), r#""é\"""#);
        let long = "x".repeat(10_000);
        assert!(Printable(long.as_bytes()).to_string().len() < 100);
        assert!(Printable(&[0xff; 65_536]).to_string().len() < 300);
    }
}
