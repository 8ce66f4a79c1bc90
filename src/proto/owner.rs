//! The owner token: a random value that identifies one round's keys.

use std::fmt;
use std::sync::OnceLock;

use super::ContenderId;
use super::reports::Stamp;
use crate::quorum::contest::READERS;

/// 20 bytes, written as 40 hexadecimal digits. Every round has a fresh token (P1), so that a late message from
/// an old round can never be mistaken for one from the current round.
///
/// The first four and the last eight bytes are always random. The others may carry [`WAKES_QUEUE`] and a [`Stamp`].
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct OwnerToken {
    bytes: [u8; 20],
    /// Whether the token's owner is a reader (P18).
    shared: bool,
}

/// The meaning of an owner token that is stored on a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Owner {
    /// An exclusive holder, or a round that is trying to become one.
    Holder(ContenderId),
    /// The readers of a shared lock (P18).
    Readers,
    /// A writer that waits for readers, and blocks new ones (P20).
    WriterIntent,
    /// No holder: the lock is kept for the waiting client whose turn it is (P32).
    Reservation,
}

impl Owner {
    /// The id under which this owner competes in a split vote.
    pub(crate) fn contender(self) -> ContenderId {
        match self {
            Owner::Holder(id) => id,
            Owner::Readers => READERS,
            Owner::WriterIntent | Owner::Reservation => ContenderId::MAX,
        }
    }
}

/// The prefixes that mark an owner token as a writer intent or as a reservation for a queued client. The Redis scripts
/// use the same digits.
const WRITER_INTENT: [u8; 4] = [0xff; 4];
const RESERVATION: [u8; 11] = [0xff; 11];

/// The first four bytes that all owner tokens of a lock set have in common.
pub(crate) type Head = OnceLock<[u8; 4]>;

/// Bytes 4 to 6 of the token of a holder whose release notifies the lock's queue. The Redis scripts check for the same
/// digits, `51e0e1`.
const WAKES_QUEUE: [u8; 3] = [0x51, 0xe0, 0xe1];

impl OwnerToken {
    /// The length of a token in hexadecimal digits.
    pub(crate) const DIGITS: usize = 40;

    /// The value of the key while readers hold the lock.
    pub(crate) const SHARED: OwnerToken = OwnerToken::new([0; 20]);

    pub(crate) const fn new(bytes: [u8; 20]) -> Self {
        let shared = false;
        OwnerToken { bytes, shared }
    }

    /// Returns the token with its first four bytes replaced by `head`. If `head` is still empty, it is set from this
    /// token, so the first token of a lock set defines the prefix for all others.
    pub(crate) fn beginning(mut self, head: &Head) -> Self {
        if let Some((own, _)) = self.bytes.split_first_chunk_mut() {
            *own = *head.get_or_init(|| *own);
        }
        self
    }

    /// Returns the token with the prefix that marks a writer intent.
    pub(crate) fn into_writer_intent(self) -> Self {
        self.beginning(&Head::from(WRITER_INTENT))
    }

    /// Parses a token from 40 lowercase hexadecimal digits. Returns `None` for any other text, which means that the key
    /// is not a lock of this library.
    pub(crate) fn parse(text: &[u8]) -> Option<Self> {
        let digit = |byte: u8| match byte {
            b'0'..=b'9' => Some(byte - b'0'),
            b'a'..=b'f' => Some(byte - b'a' + 10),
            _ => None,
        };
        let text: &[u8; Self::DIGITS] = text.try_into().ok()?;
        let mut bytes = [0; 20];
        for (byte, &[high, low]) in bytes.iter_mut().zip(text.as_chunks().0) {
            *byte = digit(high)? << 4 | digit(low)?;
        }
        Some(OwnerToken::new(bytes))
    }

    /// Returns the same token, marked as belonging to a reader.
    pub(crate) fn sharing(self) -> Self {
        let shared = true;
        OwnerToken { shared, ..self }
    }

    /// Returns the token with a mark which shows other clients that this holder's release notifies the lock's
    /// queue (P33).
    pub(crate) fn waking_queue(mut self) -> Self {
        self.bytes[4..7].copy_from_slice(&WAKES_QUEUE);
        self
    }

    pub(crate) fn wakes_queue(&self) -> bool {
        self.bytes[4..7] == WAKES_QUEUE
    }

    pub(crate) fn stamped(mut self, stamp: Stamp) -> Self {
        self.bytes[7..12].copy_from_slice(&stamp.0);
        self
    }

    /// The token's stamp, which is random if its client has set none.
    pub(crate) fn stamp(&self) -> Stamp {
        Stamp(std::array::from_fn(|index| self.bytes[7 + index]))
    }

    /// Interprets this token as a value that was read from a node.
    pub(crate) fn decode(&self) -> Owner {
        if self.is(&Self::SHARED) {
            Owner::Readers
        } else if self.bytes.starts_with(&RESERVATION) {
            Owner::Reservation
        } else if self.bytes.starts_with(&WRITER_INTENT) {
            Owner::WriterIntent
        } else {
            Owner::Holder(self.head())
        }
    }

    pub(crate) fn is_shared(&self) -> bool {
        self.shared
    }

    /// Whether the bytes are equal, even if one owner is a reader and the other a writer.
    pub(crate) fn is(&self, other: &Self) -> bool {
        self.bytes == other.bytes
    }

    /// The first four bytes, which tell contenders apart but do not suffice to release a lock.
    pub(crate) fn head(&self) -> u32 {
        let [first, second, third, fourth, ..] = self.bytes;
        u32::from_be_bytes([first, second, third, fourth])
    }

    /// The last eight bytes, which differ even within a lock set.
    pub(crate) fn tail(&self) -> u64 {
        let tail = self.bytes.last_chunk().copied();
        u64::from_be_bytes(tail.unwrap_or_default())
    }

    /// The hexadecimal digits, as they are stored.
    pub(crate) fn hex(&self) -> [u8; Self::DIGITS] {
        let mut text = [0; Self::DIGITS];
        for (pair, byte) in text.as_chunks_mut().0.iter_mut().zip(self.bytes) {
            *pair = [byte >> 4, byte & 15];
        }
        // Arithmetic instead of a lookup table lets the compiler vectorise this loop.
        for digit in &mut text {
            *digit += if *digit < 10 { b'0' } else { b'a' - 10 };
        }
        text
    }

    /// The digits as a string.
    pub(crate) fn text(&self) -> String {
        self.hex().map(char::from).iter().collect()
    }
}

/// Shows only two digits, which tell owners apart in a log and cannot be used to release a lock.
impl fmt::Debug for OwnerToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "OwnerToken({:02x}…)", self.bytes[0])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_round_trips_as_forty_digits() {
        let token = OwnerToken::new([0xa7; 20]);
        assert_eq!(token.text(), "a7".repeat(20));
        assert_eq!(OwnerToken::parse(&token.hex()), Some(token));
    }

    #[test]
    fn malformed_text_is_not_a_token() {
        for text in [
            "",
            "a7",
            &"A7".repeat(20),
            &"g7".repeat(20),
            &"a7".repeat(21),
        ] {
            assert_eq!(OwnerToken::parse(text.as_bytes()), None, "{text}");
        }
    }

    #[test]
    fn owner_token_decodes_to_holder_readers_waiting_writer_or_reservation() {
        let decode = |text: String| OwnerToken::parse(text.as_bytes()).unwrap().decode();
        let holder = OwnerToken::new([0xa7; 20]);
        assert_eq!(holder.decode(), Owner::Holder(0xa7a7_a7a7));
        assert_eq!(holder.into_writer_intent().decode(), Owner::WriterIntent);
        assert_eq!(decode("0".repeat(40)), Owner::Readers);
        for kind in ["e", "f"] {
            let reservation = format!("{}{kind}{}", "f".repeat(23), "1".repeat(16));
            assert_eq!(decode(reservation), Owner::Reservation);
        }
    }

    #[test]
    fn debug_output_hides_all_but_two_digits_of_the_owner_token() {
        let token = OwnerToken::new([0xa7; 20]);
        assert_eq!(format!("{token:?}"), "OwnerToken(a7…)");
    }
}
