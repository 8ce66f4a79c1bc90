//! The failure of a call that never got its turn at healthy nodes.

/// The client's own load that kept a call from being sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Overload {
    /// The extensions of this many held locks took all capacity.
    #[error(
        "it can barely extend the {held} locks that it holds; hold fewer, or raise `ttl` \
         so that they are extended less often"
    )]
    Extensions { held: usize },
    /// Too many earlier calls were waiting.
    #[error(
        "more calls are waiting than can be served in time; make fewer at once, or raise \
         `wait`, or `node_timeout` if the servers are far away"
    )]
    Calls,
}
