//! Detects sentinels and cluster members that were configured as `redis://` nodes. The fault suggests the correct URL.

use std::sync::Arc;

use redis::Value;

use crate::proto::{Fault, FaultKind, printable};

/// The configured nodes, in the form needed to suggest a Sentinel or cluster URL for them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Listed {
    /// Their hosts and ports, separated by commas.
    pub(crate) hosts: Arc<str>,
    pub(crate) tls: bool,
}

/// A longer list of hosts is abbreviated, because a fault's detail is limited in length.
const MAX_HOSTS_LEN: usize = 110;

impl Listed {
    fn url(&self, kind: &str) -> String {
        let scheme = if self.tls { "rediss" } else { "redis" };
        match self.hosts.split_once(',') {
            Some((first, _)) if self.hosts.len() > MAX_HOSTS_LEN => {
                format!("{scheme}+{kind}://{first},…")
            }
            None if self.hosts.is_empty() => format!("{scheme}+{kind}://HOST:PORT"),
            _ => format!("{scheme}+{kind}://{}", self.hosts),
        }
    }

    /// The fault for a node that turned out to be a sentinel. `services` is its reply to `SENTINEL MASTERS`.
    pub(super) fn sentinel(&self, services: &Value) -> Fault {
        let name = match services {
            Value::Array(services) if services.len() == 1 => field(&services[0], "name"),
            _ => None,
        };
        let (url, name) = (
            self.url("sentinel"),
            name.unwrap_or_else(|| "SERVICE".into()),
        );
        let detail = format!("a Sentinel, not a server for locks: write {url}/{name}");
        Fault::new(FaultKind::NotSetUp, detail)
    }

    /// Adds the URL of the cluster to the fault of a member that does not own a key's slot.
    pub(super) fn explain(&self, fault: Fault) -> Fault {
        if fault.kind() != FaultKind::WrongSlot {
            return fault;
        }
        let url = self.url("cluster");
        let detail = format!("a member of a sharded cluster: write {url}");
        Fault::new(FaultKind::WrongSlot, detail)
    }
}

/// Whether this reply to `HELLO` comes from a sentinel.
pub(super) fn is_sentinel(hello: &Value) -> bool {
    field(hello, "mode").is_some_and(|mode| mode == "sentinel")
}

fn field(map: &Value, name: &str) -> Option<String> {
    let text = |value: &Value| redis::from_redis_value_ref::<String>(value).ok();
    let (_, value) = (map.as_map_iter()?).find(|(key, _)| text(key).as_deref() == Some(name))?;
    text(value).map(|text| printable(&text))
}
