//! The failure of a call that never got its turn at healthy nodes.

use std::time::Duration;

/// Why flow control has kept a call from being sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Overload {
    /// The extensions of this many held locks took all capacity.
    #[error(
        "the client is overloaded: it can barely extend the {held} locks that it holds; hold fewer, or raise `ttl` \
         so that they are extended less often"
    )]
    Extensions { held: usize },
    /// Too many earlier calls were waiting.
    #[error(
        "the client is overloaded: more calls are waiting than can be served in time; make fewer at once, or raise \
         `wait`, or `node_timeout` if the servers are far away"
    )]
    Calls,
    /// The servers' latency is so close to the node timeout that few requests may be in flight.
    #[error(
        "the servers take {:.0} ms to answer, which is too close to `node_timeout` for this many calls; \
         unless they are saturated, {}",
        .0.as_secs_f64() * 1e3,
        timeout_advice(*.0)
    )]
    Latency(Duration),
}

/// Advises a round node timeout at which this latency does not limit the requests in flight, and a TTL that leaves time
/// for such a timeout, an extension and the command's grace.
pub(super) fn timeout_advice(latency: Duration) -> String {
    let timeout = (3 * latency.as_millis()).max(1).next_multiple_of(100);
    let ttl = (2 * timeout).div_ceil(1_000);
    format!("set node_timeout = \"{timeout}ms\", with a ttl of at least \"{ttl}s\"")
}
