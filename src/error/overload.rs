//! The failure of a call that never got its turn at healthy nodes.

use std::fmt;

/// The client's own load that kept a call from being sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Overload {
    /// The extensions of this many held locks took all capacity.
    Extensions { held: usize },
    /// Too many earlier calls were waiting.
    Calls,
}

impl fmt::Display for Overload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Overload::Extensions { held } => write!(
                f,
                "it can barely extend the {held} locks that it holds; hold fewer, or raise `ttl` \
                 so that they are extended less often"
            ),
            Overload::Calls => f.write_str(
                "more calls are waiting than can be served in time; make fewer at once, or raise \
                 `wait`, or `node_timeout` if the servers are far away",
            ),
        }
    }
}
