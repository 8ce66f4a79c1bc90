//! The oldest supported versions of the servers that may grant locks although they are older. An older PostgreSQL or
//! ZooKeeper grants none, and its fault names the version that locks need.

use super::report::Finding;

/// The finding about a server that is too old. A version that cannot be read gets none.
pub(super) fn too_old(product: Option<&str>, version: &str) -> Option<Finding> {
    let parts = version.split(['.', '-']).take(3);
    let numbers: Vec<u32> = parts.map_while(|part| part.parse().ok()).collect();
    let numbers = <[u32; 3]>::try_from(numbers).ok()?;
    match product? {
        "Redis" if numbers < [6, 2, 0] => Some(Finding::note(
            format!(
                "Redis {version} grants locks by a script, which is slower, and is too old to be supported"
            ),
            "use Redis 6.2 or later, or Valkey",
        )),
        "etcd" if numbers < [3, 5, 13] => Some(Finding::warning(
            format!("etcd {version} is too old: it may grant locks, but is not supported"),
            "use etcd 3.5.13 or later",
        )),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_etcd_is_named() {
        for version in ["3.4.37", "3.5.9", "3.5.0-beta.4"] {
            let measured = too_old(Some("etcd"), version).expect(version).measured;
            assert!(measured.starts_with(&format!("etcd {version} is too old")));
        }
        for version in ["3.5.13", "3.10.0", "4.0.0-rc.1", "", "unknown"] {
            assert_eq!(too_old(Some("etcd"), version), None);
        }
    }
}
