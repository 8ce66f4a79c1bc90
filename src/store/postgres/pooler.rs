//! Tells a direct connection from one that leads through a pooler.
//!
//! At login a server announces the id of its process, for cancel requests. A pooler has to announce
//! an id of its own, because the process that it will lend is not known yet. So a connection is
//! direct only if the announced id is the one that `pg_backend_pid()` returns. Unlike a test over
//! a second connection, this does not depend on how busy the pool is, and it changes nothing on the
//! server.

use tokio_postgres::Client;

use super::stream::NoHandshake;

/// The process id that the other end announced at login.
///
/// tokio-postgres reveals it only inside a cancel request, so one is written into memory.
pub(super) async fn announced_pid(client: &Client) -> Option<i32> {
    let mut written = Vec::new();
    let memory = tokio::io::join(tokio::io::empty(), &mut written);
    let token = client.cancel_token();
    token
        .cancel_query_raw(memory, NoHandshake(None))
        .await
        .ok()?;
    // The request ends with the process id and the secret key.
    let (pid, _secret) = written.last_chunk::<8>()?.split_first_chunk()?;
    Some(i32::from_be_bytes(*pid))
}
