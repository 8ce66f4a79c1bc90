//! Plain keys: a lock's key is its bare name, as with other Redlock libraries (P39).
//!
//! Only the lock's own key is renamed, and only on the wire. Its fencing register, label and other side keys keep the
//! prefix, so that they cannot collide with the application's data.

use redis::Value;

use crate::proto::key::{lock_key, resource_of};
use crate::proto::{AdminOp, AdminReply, Op, OwnerToken, Reply};

/// The bare name of the lock with this key, or `None` if it is not a lock's own key.
pub(super) fn name_of(key: &[u8]) -> Option<Vec<u8>> {
    // Braces in the prefix are escaped, so the first one begins the name.
    let start = key.iter().position(|&byte| byte == b'{')?;
    resource_of("", &key[start..])
}

/// Converts `start`, a prefix of lock keys, to the corresponding prefix of bare names.
pub(super) fn start_of(start: &[u8]) -> Vec<u8> {
    name_of(&[start, b"}"].concat()).unwrap_or_default()
}

/// Returns the replies to `op` as if the locks of other libraries had owner tokens like ours.
pub(super) fn adopt_foreign_owners(op: &Op, replies: &[Value]) -> Vec<Value> {
    let mut replies = replies.to_vec();
    match (op, &mut replies[..]) {
        (Op::Grant { .. }, [Value::Array(refusal)]) => adopt(refusal),
        (Op::Admin(AdminOp::Read(_) | AdminOp::ReadAndNotify(_)), keys) => {
            // An empty value may also mean that the key was set between the two commands that read it.
            let has_value = |key: &&mut [Value]| key[0] != Value::BulkString(Vec::new());
            keys.chunks_mut(4).filter(has_value).for_each(adopt);
        }
        _ => {}
    }
    replies
}

/// Rewrites another library's lock value as an owner token. `key` holds the value, followed by its `PTTL`. A string
/// with an expiry counts as a held lock. A string without an expiry is not a lock, since nothing would ever free it.
fn adopt(key: &mut [Value]) {
    let [Value::BulkString(value), Value::Int(left), ..] = key else {
        return;
    };
    if *left == -1 {
        *value = b"no expiry".to_vec();
    } else if *left >= 0 && OwnerToken::parse(value).is_none() {
        // A SHA-1 has the form of an owner token, and is the same for one holder on all nodes.
        let digest = sha1_smol::Sha1::from(value.escape_ascii().to_string()).digest();
        *value = digest.to_string().into();
    }
}

/// Turns the bare names of a listing into lock keys, and omits this library's own side keys.
pub(super) fn restore_names(prefix: &[u8], reply: &mut Reply) {
    if let Reply::Admin(admin) = reply
        && let Ok(AdminReply::Names { names, .. }) = &mut **admin
    {
        names.retain(|name| prefix.is_empty() || !name.starts_with(prefix));
        for name in names {
            *name = [prefix, &lock_key("", name)].concat();
        }
    }
}
