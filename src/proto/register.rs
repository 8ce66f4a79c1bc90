//! Where the fencing registers are (P9).
//!
//! There is one for each of the 16,384 slots of a Redis Cluster, `<prefix>{<tag>}:t`, and a lock
//! uses that of its own slot: so both are on one server, and a million names need no more of them.
//! The tag of a slot is the smallest number whose decimal digits lie in it.

use once_cell::race::OnceBox;
use smallvec::SmallVec;

const SLOTS: usize = 16_384;

/// The key of the register for the lock with this key.
pub(crate) fn register_key(prefix: &[u8], lock_key: &[u8]) -> Vec<u8> {
    register_of(prefix, slot_of(lock_key)).into_vec()
}

/// The key of the register for the locks in this slot.
#[inline]
pub(crate) fn register_of(prefix: &[u8], slot: u16) -> SmallVec<[u8; 32]> {
    static TAGS: OnceBox<Vec<u32>> = OnceBox::new();
    let tag = TAGS.get_or_init(|| Box::new(tags()))[usize::from(slot)];
    let mut key = SmallVec::from_slice(prefix);
    key.push(b'{');
    key.extend(itoa::Buffer::new().format(tag).bytes());
    key.extend(*b"}:t");
    key
}

/// The cluster slot of a key.
pub(crate) fn slot_of(key: &[u8]) -> u16 {
    crc16(tag(key)) % SLOTS as u16
}

/// What a slot is made of: the text between the first `{` and the next `}`, or the whole key if there is
/// none.
pub(crate) fn tag(key: &[u8]) -> &[u8] {
    let tag = key.iter().position(|&byte| byte == b'{').and_then(|open| {
        let rest = &key[open + 1..];
        let close = rest.iter().position(|&byte| byte == b'}')?;
        (close > 0).then(|| &rest[..close])
    });
    tag.unwrap_or(key)
}

/// The smallest number in each slot. It takes 109,758 tries to find them all: a few
/// milliseconds, once in a process.
fn tags() -> Vec<u32> {
    let mut tags = vec![None; SLOTS];
    let mut missing = SLOTS;
    for number in 0u32.. {
        let slot = usize::from(slot_of(itoa::Buffer::new().format(number).as_bytes()));
        if tags[slot].is_none() {
            tags[slot] = Some(number);
            missing -= 1;
        }
        if missing == 0 {
            break;
        }
    }
    tags.into_iter().flatten().collect()
}

/// CRC-16/XMODEM, as in the cluster specification.
fn crc16(bytes: &[u8]) -> u16 {
    static TABLE: [u16; 256] = table();
    let step = |crc: u16, &byte: &u8| crc << 8 ^ TABLE[usize::from((crc >> 8) as u8 ^ byte)];
    bytes.iter().fold(0, step)
}

const fn table() -> [u16; 256] {
    let mut table = [0; 256];
    let mut byte = 0;
    while byte < 256 {
        let mut crc = (byte as u16) << 8;
        let mut bit = 0;
        while bit < 8 {
            crc = if crc & 0x8000 == 0 {
                crc << 1
            } else {
                crc << 1 ^ 0x1021
            };
            bit += 1;
        }
        table[byte] = crc;
        byte += 1;
    }
    table
}

/// The key of the founding record (P27). It lies in the slot of the marker, because one script reads both.
pub(crate) fn founders_key(prefix: &[u8]) -> Vec<u8> {
    let register = register_key(prefix, &[prefix, b"since"].concat());
    let tagged = register.strip_suffix(b"t").unwrap_or(&register);
    [tagged, b"founders"].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `CLUSTER KEYSLOT` says the same.
    #[test]
    fn slots_are_those_of_redis_cluster() {
        assert_eq!(crc16(b"123456789"), 0x31c3);
        for (key, slot) in [
            (&b"foo"[..], 12_182),
            (b"quorumlock:{foo}", 12_182),
            (b"{foo}{bar}", 12_182),
            (b"{}foo", 9_500),
            (b"", 0),
        ] {
            assert_eq!(slot_of(key), slot, "{}", key.escape_ascii());
        }
    }

    #[test]
    fn each_lock_has_a_register_in_its_own_slot() {
        for number in 0..50_000 {
            let key = format!("p:{{job {number}}}").into_bytes();
            let register = register_key(b"p:", &key);
            assert_eq!(slot_of(&register), slot_of(&key));
            assert!(register.len() <= b"p:{123456}:t".len());
        }
    }

    /// Other releases look for them there.
    #[test]
    fn registers_have_these_names() {
        assert_eq!(register_key(b"p:", b"p:{foo}"), b"p:{43681}:t");
    }
}
