//! What `check` learns of a server: whether it would grant a lock, and who else could break one.

use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::error::{BAD_VERSION, Error};
use super::format::key_of;
use super::locks::Locks;
use super::messages::{ANY_VERSION, Acl, CreateMode, Multi};
use super::renewal::timeout_for;
use super::root::Root;
use crate::proto::{ServerInfo, Severity, StoreFinding, printable};
use crate::store::members::Endpoint;

/// `key` has the configured prefix, and `ttl` is the default TTL.
pub(super) async fn inspect(locks: &Locks, key: &[u8], ttl: Duration) -> Result<ServerInfo, Error> {
    let (pool, root) = (&locks.pool, &locks.root);
    let acl = root.read_acl(&pool.first);
    let version = tokio::time::timeout(pool.connect_timeout, version(&pool.endpoint));
    let (version, dry_run) = tokio::join!(version, dry_run(locks, key));
    let fault = match dry_run {
        Err(error @ Error::Fault(_)) => return Err(error),
        Err(error) => Some(error.fault(&root.path)),
        Ok(()) => pool.check_ttl(ttl).err(),
    };
    let mut findings = Vec::from_iter(open_root(root, &acl.await.unwrap_or_default()));
    let needed = timeout_for(ttl);
    if fault.is_none() && !pool.first.is_standalone() && pool.check_ttl(needed).is_err() {
        findings.push(StoreFinding::new(
            Severity::Warning,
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
    Ok(ServerInfo {
        product: Some("ZooKeeper".into()),
        version: version.ok().flatten(),
        fault,
        tried: true,
        findings,
        ..ServerInfo::default()
    })
}

/// Tries every kind of write that locks need, in a multi whose last operation fails, so that nothing is
/// stored. The server reports the first operation that it refuses.
async fn dry_run(locks: &Locks, key: &[u8]) -> Result<(), Error> {
    let (session, root) = (&locks.pool.first, &locks.root);
    let scratch = root.scratch_path();
    let mut multi = Multi::new()
        .create(&scratch, "", CreateMode::Ephemeral, &root.acl)
        .set(&scratch, "", ANY_VERSION)
        .delete(&scratch);
    // Registers outlive their creator, which may have been another account.
    let prefix = key
        .split_inclusive(|&byte| byte == b'{')
        .next()
        .unwrap_or_default();
    let (_, names) = tokio::try_join!(session.sync(), session.children(&root.path))?;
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
        Err(error) => Err(error),
    }
}

/// The permission to delete a node is that of its parent, so a lock's own ACL does not protect it.
fn open_root(root: &Root, acl: &[Acl]) -> Option<StoreFinding> {
    let writes = Acl::CREATE | Acl::DELETE | Acl::ADMIN;
    let open = |entry: &&Acl| entry.scheme == "world" && entry.permissions & writes != 0;
    acl.iter().find(open)?;
    let path = &root.path;
    let measured = format!(
        "the ACL of {path} lets anyone who can connect write there, and so delete or block locks"
    );
    Some(match root.has_account {
        true => StoreFinding::new(
            Severity::Warning,
            measured,
            format!("in zkCli.sh: addauth digest USER:PASSWORD, then setAcl -R {path} auth::cdrwa"),
        ),
        false => StoreFinding::new(
            Severity::Note,
            measured,
            format!(
                "if that matters, put an account in the URLs and limit the ACL of {path} to it"
            ),
        ),
    })
}

/// Asks with the four-letter word `srvr`. That needs a connection of its own, and may be disabled.
async fn version(endpoint: &Endpoint) -> Option<String> {
    const MAX_BYTES: u64 = 256;
    let mut stream = endpoint.dial(&[]).await.ok()?;
    stream.write_all(b"srvr").await.ok()?;
    stream.flush().await.ok()?;
    let mut reply = Vec::new();
    // Over TLS the server hangs up without a close_notify, which is an error after the text.
    let _ = stream.take(MAX_BYTES).read_to_end(&mut reply).await;
    let reply = String::from_utf8_lossy(&reply);
    let version = reply.strip_prefix("Zookeeper version: ")?;
    version.split(['-', ',']).next().map(printable)
}
