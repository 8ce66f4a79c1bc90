//! ZooKeeper's error codes, and what they mean to a user.

use crate::proto::{Fault, FaultKind};

// The codes of `KeeperException.Code` that the store acts on.
pub(super) const UNIMPLEMENTED: i32 = -6;
pub(super) const NO_NODE: i32 = -101;
pub(super) const NO_AUTH: i32 = -102;
pub(super) const BAD_VERSION: i32 = -103;
pub(super) const NODE_EXISTS: i32 = -110;

/// Why a request failed.
#[derive(Clone, Debug, PartialEq)]
pub(in crate::store) enum Error {
    /// The server answered with this error code.
    Code(i32),
    /// The reply exceeds the client's limit, which only the list of the root's children can.
    Oversized,
    /// No reply arrived, or the reply was unusable.
    Fault(Fault),
}

impl From<Fault> for Error {
    fn from(fault: Fault) -> Self {
        Error::Fault(fault)
    }
}

impl Error {
    /// Whether another client changed a node between a read and the write that relied on it.
    pub(super) fn is_conflict(&self) -> bool {
        matches!(self, Error::Code(NO_NODE | NODE_EXISTS | BAD_VERSION))
    }

    /// Describes the failure of a request for nodes below `root`.
    pub(super) fn fault(self, root: &str) -> Fault {
        use FaultKind::*;
        let code = match self {
            Error::Fault(fault) => return fault,
            Error::Oversized => {
                let detail = format!(
                    "the names in {root} exceed 64 MiB, the most that a search can read: forget marks by \
                     name, or spread the jobs over several chroots"
                );
                return Fault::new(ServerError, detail);
            }
            Error::Code(code) => code,
        };
        let (kind, text) = match code {
            NO_AUTH => {
                let detail = format!(
                    "the ACL of {root} or of a node in it keeps this account out: use the account \
                     that made them, or a path of your own as in zookeeper://host:2181/team"
                );
                return Fault::new(Permission, detail);
            }
            -1 => (ServerError, "the server had an internal error"),
            -2 | -3 => (ServerError, "the server found its data inconsistent"),
            -4 => (ConnectionLost, "the server lost its connection"),
            -5 => (Protocol, "the server could not decode the request"),
            UNIMPLEMENTED => (NotSetUp, "locks need ZooKeeper 3.6 or later"),
            -7 => (Timeout, "the operation timed out on the server"),
            -8 => (ServerError, "the server rejects a path or an argument"),
            -12 => (ConnectionLost, "the server does not know the session"),
            NO_NODE => (Busy, "a node was deleted meanwhile"),
            BAD_VERSION => (Busy, "a node was changed meanwhile"),
            -108 => (NotSetUp, "the path in the URL is an ephemeral node"),
            NODE_EXISTS => (Busy, "a node was created meanwhile"),
            -111 => (NotALock, "the lock's node has children"),
            -112 => (ConnectionLost, "the session has expired"),
            -114 => (NotSetUp, "the server rejects the ACL of a new node"),
            -115 => (Auth, "the server rejects the user name and password"),
            -118 => (ConnectionLost, "the session has moved to another server"),
            -119 => (NotServing, "the server is read-only: it has no quorum"),
            -120 => (NotSetUp, "locks need localSessionsUpgradingEnabled=true"),
            -122 => (Timeout, "the request timed out on the server"),
            -124 => (
                Auth,
                "the server demands a login (enforce.auth.schemes): digest and x509 are supported, \
                 SASL is not",
            ),
            -125 => (OutOfMemory, "the quota of the locks' path is used up"),
            -127 => (Overloaded, "the server has throttled the request"),
            _ => return Fault::new(ServerError, format!("ZooKeeper's unknown error {code}")),
        };
        Fault::new(kind, text)
    }
}

/// Turns the error for a missing node into `None`.
pub(super) fn if_exists<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Err(Error::Code(NO_NODE)) => Ok(None),
        result => result.map(Some),
    }
}
