//! `watch`: one line for each change of a lock's leader.

use std::ffi::OsStr;
use std::io::{self, ErrorKind, Write};
use std::os::unix::ffi::OsStrExt;
use std::time::SystemTime;

use humantime::format_rfc3339_millis;
use quorumlock::{Client, Leadership, LockState};
use serde_json::json;

use super::causes::unread_nodes;
use super::exit::{self, Failure};
use super::holder::Holder;
use super::out::Out;

/// Prints leader changes until a signal ends the process or standard output is closed.
pub(crate) async fn watch(client: &Client, resource: &OsStr, out: Out) -> Result<u8, Failure> {
    let mut watcher = client.watch(resource.as_bytes())?;
    let mut change = watcher.next().await;
    while let Some(leadership) = change {
        let time = SystemTime::now();
        // Finding out why the leader is unknown may take a node timeout, so the next change cancels that lookup.
        let (cause, next) = tokio::select! {
            biased;
            cause = cause(&leadership, client, resource) => (cause, None),
            next = watcher.next() => (None, Some(next)),
        };
        match writeln!(io::stdout(), "{}", line(&leadership, cause, time, out)) {
            Err(error) if error.kind() == ErrorKind::BrokenPipe => break,
            written => written?,
        }
        change = match next {
            Some(next) => next,
            None => watcher.next().await,
        };
    }
    Ok(exit::OK)
}

/// If the leader is unknown, reads the lock's status to find out why. Returns `None` if the leader is known, or if the
/// status shows no reason.
async fn cause(leadership: &Leadership, client: &Client, resource: &OsStr) -> Option<String> {
    if *leadership != Leadership::Unknown {
        return None;
    }
    let status = client.status(resource.as_bytes()).await.ok()?;
    match status.state {
        LockState::Unknown => Some(unread_nodes(&status)),
        LockState::Held { .. } if status.label.is_none() => {
            Some("its holder has no label".to_owned())
        }
        LockState::Held { .. } => {
            Some("its holder has not announced itself as the leader".to_owned())
        }
        _ => None,
    }
}

fn line(leadership: &Leadership, cause: Option<String>, time: SystemTime, out: Out) -> String {
    let time = format_rfc3339_millis(time).to_string();
    let (mut json, text) = match leadership {
        Leadership::Leader { term, value } => {
            let (term, holder) = (u64::from(*term), Holder::of_label(value));
            let json = json!({"state": "leader", "term": term, "value": value, "holder": holder});
            (json, format!("leader, term {term}: {holder}"))
        }
        Leadership::Nobody => (json!({"state": "nobody"}), "nobody".to_owned()),
        Leadership::Unknown => {
            let text = cause
                .as_deref()
                .unwrap_or("the state has changed meanwhile");
            let text = format!("cannot tell: {text}");
            (json!({"state": "unknown", "cause": cause}), text)
        }
    };
    if !out.json {
        return format!("{time} {text}");
    }
    json["time"] = time.into();
    json.to_string()
}
