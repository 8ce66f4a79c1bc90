//! The progress of an attempt to connect, and what a node's connection has to tell the log.

use std::time::Duration;

use super::{Cause, Fault, FaultKind};

/// The step that an attempt to connect has reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DialStep {
    Credentials,
    Lookup,
    Connect,
    Tls,
    Login,
    /// PostgreSQL has accepted the login. A pooler does that by itself, and then queues the query for its pool.
    FirstQuery,
}

impl DialStep {
    /// Whether the server has accepted the connection. From then on the attempt costs it work.
    pub(crate) fn is_accepted(self) -> bool {
        matches!(self, DialStep::Tls | DialStep::Login | DialStep::FirstQuery)
    }

    /// The fault of an attempt that is still at this step after `limit`.
    pub(crate) fn timed_out(self, limit: Duration) -> Fault {
        let (kind, what) = match self {
            DialStep::Credentials => (FaultKind::Timeout, "no credentials"),
            DialStep::Lookup => return Fault::slow_lookup(),
            DialStep::Connect => (FaultKind::Timeout, "no connection"),
            DialStep::Tls => (FaultKind::Tls, "no answer to the handshake"),
            DialStep::Login => (FaultKind::Timeout, "connected, but no answer"),
            DialStep::FirstQuery => {
                let detail = format!("logged in, but no answer within {} ms", limit.as_millis());
                return Fault::new(FaultKind::Timeout, detail).caused_by(Cause::NoFirstAnswer);
            }
        };
        let observed = format!("{what} within {} ms", limit.as_millis());
        if self == DialStep::Tls {
            // A server without TLS treats the handshake as an incomplete command, and waits for more bytes.
            let detail = Fault::tls_guess(&observed, "has no TLS, write redis://");
            Fault::new(kind, detail).caused_by(Cause::NoHandshake)
        } else if self.is_accepted() {
            Fault::new(kind, observed)
        } else {
            Fault::new(kind, observed).caused_by(Cause::NotReached)
        }
    }
}

/// A change in a working connection that is worth one log line.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Notice {
    /// The node's address leads to several independent servers.
    SeveralServers,
    ProbesFail(Fault),
    ProbesRecovered,
    /// The server hung up on `HELLO`, so the connection uses RESP2.
    FellBack,
    FallbackEnded,
    /// The node's window has closed, after a reply that took this long (P41).
    FellBehind(Duration),
    CaughtUp,
    /// PostgreSQL refuses the deletion of old rows, or takes too long for it.
    #[cfg_attr(not(feature = "postgres"), allow(dead_code))]
    KeepsOldRows(Fault),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pool_is_blamed_only_once_the_pooler_is_reached() {
        use DialStep::{Connect, Credentials, FirstQuery, Login, Lookup};
        let blames_pool = |step: DialStep| {
            let mut fault = step.timed_out(Duration::from_secs(2));
            fault.mark_pooled();
            fault.is_behind_pooler()
        };
        assert_eq!([Credentials, Lookup, Connect].map(blames_pool), [false; 3]);
        assert_eq!([Login, FirstQuery].map(blames_pool), [true; 2]);
    }
}
