//! The server inspection for `check`: whether the server would grant a lock, and whether other users could delete or
//! block locks.

use std::time::Duration;

use futures::future::join_all;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::error::{BAD_VERSION, Error, NO_AUTH, NO_NODE, NODE_EXISTS};
use super::format::key_of;
use super::locks::Locks;
use super::messages::{ANY_VERSION, Acl, CreateMode, Multi};
use super::pool::Pool;
use super::renewal::ASSUMED_MIN_TIMEOUT;
use super::root::Root;
use super::session::MAX_REPLY_BYTES;
use crate::proto::{Finding, NodeReport, printable};

/// Inspects the server for `check`. `key` is a lock key with the configured prefix, and `ttl` is the default TTL.
pub(super) async fn inspect(locks: &Locks, key: &[u8], ttl: Duration) -> Result<NodeReport, Error> {
    let (pool, root) = (&locks.pool, &locks.root);
    let session = &pool.first;
    let (_, acl, names) = tokio::join!(
        session.sync(),
        session.acl(&root.path),
        session.children(&root.path)
    );
    let has_root = acl != Err(Error::Code(NO_NODE));
    let (names, mut findings) = match names {
        Ok(names) => {
            let finding = long_listing(root, &names);
            (Ok(names), Vec::from_iter(finding))
        }
        Err(error @ Error::Oversized) => (Ok(Vec::new()), vec![no_listing(root, error)]),
        Err(error) => (Err(error), Vec::new()),
    };
    let dry_run =
        async { dry_run(locks, key, has_root, names.as_ref().map_err(Error::clone)?).await };
    let (srvr, conf, min_timeout, dry_run) = tokio::join!(
        four_letter_word(pool, b"srvr"),
        four_letter_word(pool, b"conf"),
        pool.min_timeout(),
        dry_run
    );
    let fault = match dry_run {
        Err(error @ Error::Fault(_)) => return Err(error),
        Err(Error::Code(NO_AUTH)) if !has_root => Some(root.cannot_create()),
        Err(error) => Some(error.fault(&root.path)),
        Ok(()) => None,
    };
    findings.extend(match acl {
        Ok(acl) if is_open(&acl) => Some(open_root(root)),
        Ok(_) => open_children(locks, &names.unwrap_or_default()).await,
        Err(_) => (!has_root && !root.has_account).then(|| future_open_root(root)),
    });
    if let Some(min_timeout) = min_timeout.filter(|_| !pool.first.is_standalone()) {
        findings.extend(judge_tick(min_timeout, conf.as_deref().and_then(tick_time)));
    }
    let needed = pool.timeout_for(ttl);
    if pool.check_ttl(ttl).is_err() {
        findings.push(Finding::note(
            format!("a ttl of {ttl:?} exceeds maxSessionTimeout, so guards extend shorter leases"),
            "raise that limit for tickets, long_leases or auto_extend = false, which are refused",
        ));
    } else if fault.is_none() && !pool.first.is_standalone() && pool.check_ttl(needed).is_err() {
        findings.push(Finding::warning(
            format!(
                "a ttl of {ttl:?} is so close to maxSessionTimeout that extensions need new \
                 connections, and fail at maxClientCnxns"
            ),
            format!(
                "raise maxSessionTimeout to {}, or lower the ttl",
                needed.as_millis()
            ),
        ));
    }
    Ok(NodeReport {
        product: Some("ZooKeeper".into()),
        version: srvr.as_deref().and_then(version),
        fault,
        findings,
        ..NodeReport::default()
    })
}

/// Tries every kind of write that locks need, in a multi whose last operation fails, so that nothing is
/// stored. The server reports the first operation that it refuses. `names` are the root's children.
async fn dry_run(
    locks: &Locks,
    key: &[u8],
    has_root: bool,
    names: &[Vec<u8>],
) -> Result<(), Error> {
    let (session, root) = (&locks.pool.first, &locks.root);
    let mut multi = Multi::new();
    if !has_root {
        for path in root.ancestors().chain([&*root.path]) {
            // An ancestor that this account may not read exists too.
            if matches!(session.get(path).await, Ok(None)) {
                multi = multi.create(path, "", CreateMode::Persistent, root.acl());
            }
        }
    }
    let scratch = root.scratch_path();
    // The data is about as large as that of a lock and its register, so that an exhausted byte quota is detected.
    let data = "x".repeat(80);
    multi = multi
        .create(&scratch, &data, CreateMode::Ephemeral, root.acl())
        .set(&scratch, "", ANY_VERSION)
        .delete(&scratch);
    // Also try to write an existing fencing register. Registers are permanent, and another account may have created
    // them with an ACL that excludes this one.
    let prefix = key
        .split_inclusive(|&byte| byte == b'{')
        .next()
        .unwrap_or_default();
    let mut keys = names.iter().map(|name| key_of(name));
    if let Some(register) = keys.find(|key| key.starts_with(prefix) && key.ends_with(b"}:t")) {
        multi = multi.set(&root.path_of(&register), "", ANY_VERSION);
    }
    const IMPOSSIBLE_VERSION: i32 = -2;
    match session
        .commit(multi.check(&root.path, IMPOSSIBLE_VERSION))
        .await
    {
        Ok(_) | Err(Error::Code(BAD_VERSION)) => Ok(()),
        // A grant has just created the root.
        Err(Error::Code(NODE_EXISTS)) if !has_root => Ok(()),
        Err(error) => Err(error),
    }
}

/// Whether anyone who can connect may change a node with this ACL, or its children.
fn is_open(acl: &[Acl]) -> bool {
    let writes = Acl::WRITE | Acl::CREATE | Acl::DELETE | Acl::ADMIN;
    acl.iter()
        .any(|entry| entry.scheme == "world" && entry.permissions & writes != 0)
}

/// The commands that restrict the root and all that is in it.
fn restriction(root: &Root) -> String {
    format!(
        "stop any clients without this login, and run in zkCli.sh: addauth digest USER:PASSWORD, then setAcl -R {} auth::cdrwa",
        root.path
    )
}

/// Reports a root node that anyone may write to. ZooKeeper checks the permission to delete a node on its parent, so a
/// lock's own ACL does not protect it.
fn open_root(root: &Root) -> Finding {
    let path = &root.path;
    let measured = format!(
        "the ACL of {path} lets anyone who can connect write there, and so delete or block locks"
    );
    if root.has_account {
        Finding::warning(measured, restriction(root))
    } else {
        let remedy = format!(
            "if that matters, put an account in the URLs and limit the ACL of {path} to it"
        );
        Finding::note(measured, remedy)
    }
}

fn future_open_root(root: &Root) -> Finding {
    Finding::note(
        format!(
            "{} does not exist yet: if a client without a login takes the first lock, anyone who can connect may \
             delete or block locks",
            root.path
        ),
        "if that matters, put an account in the URLs",
    )
}

/// Reports open nodes below a restricted root, as an interrupted `setAcl -R` leaves them. That command goes through the
/// names in order, so the last one is sampled in any case.
async fn open_children(locks: &Locks, names: &[Vec<u8>]) -> Option<Finding> {
    const SAMPLES: usize = 256;
    let (session, root) = (&locks.pool.first, &locks.root);
    let spread = names.iter().step_by(names.len().div_ceil(SAMPLES).max(1));
    let path = |name: &[u8]| format!("{}/{}", root.path, String::from_utf8_lossy(name));
    let samples = spread.chain(names.iter().max());
    let acls = join_all(samples.map(|name| session.acl(&path(name)))).await;
    acls.iter().flatten().any(|acl| is_open(acl)).then(|| {
        let measured = format!(
            "{} is restricted, but anyone who can connect may change znodes in it, and so marks and fencing tokens",
            root.path
        );
        Finding::warning(measured, restriction(root))
    })
}

/// Reports a list of names that ZooKeeper's shell cannot read by default. Its `setAcl -R` then stops after the root.
fn long_listing(root: &Root, names: &[Vec<u8>]) -> Option<Finding> {
    /// The default of `jute.maxbuffer`, less the other fields of the reply.
    const SHELL_LIMIT: usize = 0xfffff - 100;
    let bytes: usize = names.iter().map(|name| 4 + name.len()).sum();
    (bytes > SHELL_LIMIT).then(|| {
        Finding::note(
            format!(
                "the names in {} take {:.1} MiB, more than the default jute.maxbuffer of ZooKeeper's shell, so its \
                 setAcl -R would stop after the root",
                root.path,
                bytes as f64 / f64::from(1 << 20)
            ),
            format!("start the shell with CLIENT_JVMFLAGS=-Djute.maxbuffer={MAX_REPLY_BYTES} zkCli.sh"),
        )
    })
}

fn no_listing(root: &Root, error: Error) -> Finding {
    let fault = error.fault(&root.path);
    Finding::warning(
        "locks work, but list, marks and forget --expired fail, and ZooKeeper's shell needs a higher jute.maxbuffer",
        fault.detail().unwrap_or_default(),
    )
}

/// Reports a `tickTime` that may be longer than clients assume. On an ensemble, they assume that a tick is at most half
/// the `minSessionTimeout` (P25). `tick` is the actual value, if the server reports it.
fn judge_tick(min_timeout: Duration, tick: Option<Duration>) -> Option<Finding> {
    if let Some(tick) = tick.filter(|tick| 2 * *tick > min_timeout) {
        return Some(Finding::warning(
            format!(
                "minSessionTimeout is {min_timeout:?}, less than two ticks of {tick:?}: if a follower \
                 is cut off, a lock can end before its holder knows"
            ),
            format!(
                "raise minSessionTimeout to {}, which also lengthens other applications' shorter sessions",
                2 * tick.as_millis()
            ),
        ));
    }
    let may_be_long = tick.map_or(min_timeout, |tick| 2 * tick) > ASSUMED_MIN_TIMEOUT;
    may_be_long.then(|| {
        Finding::note(
            format!(
                "minSessionTimeout is {min_timeout:?}, so tickTime may be above 6 s. Clients allow \
                 for that only once they have had a second connection"
            ),
            "keep tickTime at 6000 or less, or keep hosts below maxClientCnxns",
        )
    })
}

fn tick_time(conf: &str) -> Option<Duration> {
    let text = conf.lines().find_map(|it| it.strip_prefix("tickTime="))?;
    let millis: u32 = text.parse().ok()?;
    Some(Duration::from_millis(millis.into()))
}

fn version(srvr: &str) -> Option<String> {
    let version = srvr.strip_prefix("Zookeeper version: ")?;
    version.split(['-', ',']).next().map(printable)
}

/// Sends a four-letter command, and returns the start of the reply. Each such command needs its own connection, and the
/// server may have disabled it.
async fn four_letter_word(pool: &Pool, word: &[u8; 4]) -> Option<String> {
    const MAX_BYTES: u64 = 4096;
    let ask = async {
        let mut stream = pool.endpoint.dial(&[]).await.ok()?;
        stream.write_all(word).await.ok()?;
        stream.flush().await.ok()?;
        let mut reply = Vec::new();
        // Over TLS the server closes the connection without a `close_notify`. That causes an error after the text has
        // been read, so the error is ignored.
        let _ = stream.take(MAX_BYTES).read_to_end(&mut reply).await;
        Some(String::from_utf8_lossy(&reply).into_owned())
    };
    tokio::time::timeout(pool.connect_timeout, ask).await.ok()?
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto::Severity;

    #[test]
    fn check_reports_risky_tick_times() {
        let judge = |min_timeout, conf| {
            let finding = judge_tick(Duration::from_secs(min_timeout), tick_time(conf));
            finding.map(|finding| finding.severity)
        };
        let disabled = "conf is not executed because it is not in the whitelist.";
        assert_eq!(judge(4, disabled), None);
        assert_eq!(judge(4, "clientPort=1\ntickTime=2000\n"), None);
        assert_eq!(judge(30, "tickTime=2000\n"), None);
        assert_eq!(judge(30, disabled), Some(Severity::Note));
        assert_eq!(judge(3, "tickTime=2000\n"), Some(Severity::Warning));
    }
}
