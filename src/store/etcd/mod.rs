//! Locks in etcd: each is a key with a lease of its own (P24, P25).
//!
//! | file | job |
//! |---|---|
//! | `locks` | grant, extension and release |
//! | `admin` | `status`, `list`, forced release, labels and `check` |
//! | `queue` | the entries of waiting clients |
//! | `watch` | notifications of releases and turns |
//! | `format` | how locks are stored |
//! | `connect` | the connection to one member |
//! | `api`, `txn`, `messages` | etcd's calls, transactions and messages |
//! | `grpc` | the wire protocol, over HTTP/2 |
//!
//! The client connects to the member that answers first, which forwards requests to the leader. When
//! that member fails or loses its majority, the next connection leads to another one.

use std::sync::Arc;
use std::time::Duration;

use futures::future::try_join_all;

use super::members::{Account, Logins, Members, UrlSyntax};
use super::queue::watched::Queues;
use super::{Notifier, Store};
use crate::proto::{BatchReply, Credentials, Fault, NodeIdentity, Op, Reply};

mod admin;
mod api;
mod connect;
mod format;
mod grpc;
mod locks;
mod messages;
mod queue;
mod records;
mod txn;
mod watch;

use api::Api;
use grpc::Status;
use watch::WatchStream;

pub(super) const URL_SYNTAX: UrlSyntax = UrlSyntax {
    default_port: 2379,
    tls_scheme: "etcds",
    has_chroot: false,
    remedy: "write etcd://host:2379, or with TLS etcds://host:2379; give user names and passwords \
             before the host, encoded as in %40 for @",
};

/// One connection to an etcd cluster.
pub(crate) struct EtcdStore {
    api: Api,
    watches: WatchStream,
    queues: Arc<Queues>,
    entry_lease: queue::EntryLease,
    /// Whether the connection leads to a gRPC proxy instead of a member.
    is_proxy: bool,
    notifier: Notifier,
}

impl Store for EtcdStore {
    type Address = Members;

    async fn connect(
        mut members: Members,
        credentials: Credentials,
        notifier: Notifier,
        _default_ttl: Duration,
    ) -> Result<(Self, NodeIdentity), Fault> {
        let account = Account::from_credentials(credentials)?;
        if let Some(files) = &mut members.tls {
            connect::default_tls_files(files, |name| std::env::var_os(name));
        }
        let several = members.all.len() > 1;
        let connect = async |endpoint| connect::connect(endpoint, account.as_ref(), several).await;
        let logins = account.as_ref().map_or(Logins::Quick, |_| Logins::Slow);
        let ((channel, is_proxy), identity) = members.connect_any(logins, connect).await?;
        let is_proxy = match is_proxy {
            Some(is_proxy) => is_proxy,
            None => connect::inspect(&channel, several).await?.0,
        };
        let queues = Arc::new(Queues::new(notifier.clone()));
        let watches = WatchStream::open(&channel, notifier.clone(), Arc::clone(&queues)).await;
        let store = EtcdStore {
            watches: watches.map_err(Status::fault)?,
            api: Api::new(channel),
            queues,
            entry_lease: Arc::default(),
            is_proxy,
            notifier,
        };
        Ok((store, identity))
    }

    async fn serve(&mut self, batch: &[Op]) -> Result<BatchReply, Fault> {
        let this = &*self;
        let replies = batch.iter().map(async |op| match this.execute(op).await {
            Ok(reply) => Ok(reply),
            Err(status) if status.ends_connection() => Err(status.fault()),
            Err(status) => Ok(Reply::Failed(status.fault())),
        });
        let replies = try_join_all(replies).await?;
        // etcd does not report its time.
        let time = None;
        Ok(BatchReply { time, replies })
    }
}
