//! The node that contains all locks and registers, and the ACL of the nodes in it.

use std::sync::OnceLock;

use futures::future::join;

use super::error::{Error, NO_AUTH, NODE_EXISTS};
use super::format::name_of;
use super::messages::{Acl, CreateMode, Multi, Node};
use super::session::Session;
use crate::proto::{Fault, FaultKind};

/// `<chroot>/quorumlock`.
pub(super) struct Root {
    pub(super) path: String,
    /// The ACL of the nodes that this client creates, once it has read the root, and until then.
    acl: OnceLock<Vec<Acl>>,
    default_acl: Vec<Acl>,
    pub(super) has_account: bool,
}

impl Root {
    pub(super) fn new(chroot: &str, has_account: bool) -> Self {
        Root {
            path: format!("{chroot}/quorumlock"),
            acl: OnceLock::new(),
            default_acl: acl_below(&[], has_account),
            has_account,
        }
    }

    /// The ACL of the nodes that this client creates.
    pub(super) fn acl(&self) -> &[Acl] {
        self.acl.get().unwrap_or(&self.default_acl)
    }

    /// The paths above the root, from the top down.
    pub(super) fn ancestors(&self) -> impl Iterator<Item = &str> {
        let ends = self.path.match_indices('/').skip(1);
        ends.map(|(end, _)| &self.path[..end])
    }

    /// The path of the lock or register with this key.
    pub(super) fn path_of(&self, key: &[u8]) -> String {
        format!("{}/{}", self.path, name_of(key))
    }

    /// A path that cannot belong to a lock or a register, because their names contain no dots.
    pub(super) fn scratch_path(&self) -> String {
        format!("{}/.probe", self.path)
    }

    /// Reads the root's ACL, and returns the ensemble's [id](id_of). Returns `None` if the root is missing.
    pub(super) async fn read(&self, session: &Session) -> Result<Option<String>, Error> {
        let (node, acl) = join(session.get(&self.path), session.acl(&self.path)).await;
        Ok(node?.map(|node| {
            let _ = self
                .acl
                .set(acl_below(&acl.unwrap_or_default(), self.has_account));
            id_of(&node)
        }))
    }

    /// As [`Root::read`], but creates the root first unless it exists by now.
    pub(super) async fn open(&self, session: &Session) -> Result<String, Error> {
        // The reads are queued behind the creation, which saves a round trip.
        let (created, id) = join(self.create(session), self.read(session)).await;
        let deleted = || Fault::new(FaultKind::Busy, format!("{} was deleted", self.path)).into();
        id?.ok_or_else(|| created.err().unwrap_or_else(deleted))
    }

    /// Creates the root, with a random id as its data, and its missing ancestors.
    pub(super) async fn create(&self, session: &Session) -> Result<(), Error> {
        let id = format!("{:016x}", getrandom::u64().unwrap_or(0));
        let create = |path, data| {
            let multi = Multi::new().create(path, data, CreateMode::Persistent, self.acl());
            session.commit(multi)
        };
        // Each ancestor is created by a separate request, whose result is ignored. ZooKeeper checks the parent's ACL
        // before it checks for existence, so even an ancestor that already exists fails with `NO_AUTH` if `/` is not
        // writable.
        for ancestor in self.ancestors() {
            drop(create(ancestor, ""));
        }
        match create(&self.path, &id).await {
            Ok(_) | Err(Error::Code(NODE_EXISTS)) => Ok(()),
            Err(error) if error.is_conflict() || error == Error::Code(NO_AUTH) => {
                Err(self.cannot_create().into())
            }
            Err(error) => Err(error),
        }
    }

    pub(super) fn cannot_create(&self) -> Fault {
        let detail = format!(
            "{} does not exist, and this account may not create it: have it created with \
             the permissions cdrwa, or name a path as in zookeeper://host:2181/team",
            self.path
        );
        Fault::new(FaultKind::Permission, detail)
    }
}

/// Identifies an ensemble by its root.
///
/// The zxid and time of the root's creation are the same on all servers of an ensemble. Two new ensembles can share both,
/// if their roots are created at once, so the root's random id is added. It comes last, since clients of all releases
/// compare the beginning in their shared settings.
pub(super) fn id_of(root: &Node) -> String {
    let ((zxid, time), id) = (root.stat.created, String::from_utf8_lossy(&root.data));
    format!("{zxid:x}-{time:x}{id:.16}")
}

/// The ACL for a node below a root with the ACL `root`. ZooKeeper's ACLs are not inherited.
///
/// Every identity that may create locks below the root gets full access to this client's nodes. The exception is
/// `world:anyone`, which is left out if the client has an account.
fn acl_below(root: &[Acl], has_account: bool) -> Vec<Acl> {
    // The server masks the hash of a digest as `x` unless the reader has the admin permission.
    let is_masked = |entry: &Acl| entry.scheme == "digest" && entry.id.ends_with(":x");
    let creators = root
        .iter()
        .filter(|entry| entry.permissions & Acl::CREATE != 0 && !is_masked(entry))
        .filter(|entry| !(has_account && entry.scheme == "world"));
    let mut acl: Vec<_> = creators.map(|it| Acl::full(&it.scheme, &it.id)).collect();
    if has_account {
        acl.push(Acl::full("auth", ""));
    } else if acl.is_empty() {
        acl.push(Acl::full("world", "anyone"));
    }
    acl
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn acl_admits_identities_that_may_create_locks() {
        let (anyone, own) = (Acl::full("world", "anyone"), Acl::full("auth", ""));
        let (host, masked) = (Acl::full("x509", "CN=app"), Acl::full("digest", "bob:x"));
        let reader = Acl {
            permissions: 1,
            ..anyone.clone()
        };
        let open = [anyone];
        assert_eq!(acl_below(&open, false), open);
        assert_eq!(acl_below(&open, true), std::slice::from_ref(&own));
        let closed = [reader, host.clone(), masked];
        assert_eq!(acl_below(&closed, false), std::slice::from_ref(&host));
        assert_eq!(acl_below(&closed, true), [host, own]);
    }
}
