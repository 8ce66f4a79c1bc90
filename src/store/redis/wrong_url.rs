//! Sentinels and cluster members that were given as `redis://` nodes. The fault names the URL that was meant.

use std::sync::Arc;

use redis::Value;

use crate::proto::{Fault, FaultKind, printable};

/// The configured nodes, as they would stand in a URL of another kind.
#[derive(Clone, Debug, Default)]
pub(crate) struct Listed {
    /// Their hosts and ports, separated by commas.
    pub(crate) hosts: Arc<str>,
    pub(crate) tls: bool,
}

/// A fault's detail is short, so a longer list is cut.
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

    /// The fault of a sentinel, from its reply to `SENTINEL MASTERS`.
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
