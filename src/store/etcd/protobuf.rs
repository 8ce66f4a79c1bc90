//! The protobuf wire format, as far as etcd's messages need it.

const VARINT: u8 = 0;
const FIXED_64: u8 = 1;
const LENGTH_DELIMITED: u8 = 2;
const FIXED_32: u8 = 5;

/// A message that is being written.
#[derive(Clone, Debug, Default)]
pub(super) struct Message(Vec<u8>);

impl Message {
    pub(super) fn new() -> Self {
        Message::default()
    }

    pub(super) fn number(mut self, field: u8, number: i64) -> Self {
        self.tag(field, VARINT);
        self.varint(number as u64);
        self
    }

    pub(super) fn bytes(mut self, field: u8, bytes: &[u8]) -> Self {
        self.tag(field, LENGTH_DELIMITED);
        self.varint(bytes.len() as u64);
        self.0.extend_from_slice(bytes);
        self
    }

    pub(super) fn message(self, field: u8, message: Message) -> Self {
        self.bytes(field, &message.0)
    }

    fn tag(&mut self, field: u8, wire_type: u8) {
        self.varint(u64::from(field) << 3 | u64::from(wire_type));
    }

    fn varint(&mut self, mut number: u64) {
        while number >= 0x80 {
            self.0.push(number as u8 | 0x80);
            number >>= 7;
        }
        self.0.push(number as u8);
    }

    pub(super) fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

/// A message that is being read. An absent field reads as zero or empty. Reading stops at malformed bytes.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Reader<'a>(pub(super) &'a [u8]);

#[derive(Clone, Copy)]
enum Value<'a> {
    Number(u64),
    Bytes(&'a [u8]),
}

impl<'a> Reader<'a> {
    pub(super) fn number(self, field: u8) -> i64 {
        let number = self.fields(field).find_map(|value| match value {
            Value::Number(number) => Some(number as i64),
            Value::Bytes(_) => None,
        });
        number.unwrap_or(0)
    }

    pub(super) fn flag(self, field: u8) -> bool {
        self.number(field) != 0
    }

    pub(super) fn bytes(self, field: u8) -> &'a [u8] {
        self.repeated(field).next().unwrap_or_default().0
    }

    pub(super) fn message(self, field: u8) -> Reader<'a> {
        Reader(self.bytes(field))
    }

    /// Each message or string of a repeated field.
    pub(super) fn repeated(self, field: u8) -> impl Iterator<Item = Reader<'a>> {
        self.fields(field).filter_map(|value| match value {
            Value::Bytes(bytes) => Some(Reader(bytes)),
            Value::Number(_) => None,
        })
    }

    /// Whether the bytes are a sequence of whole fields.
    pub(super) fn is_well_formed(self) -> bool {
        let mut rest = self.0;
        while !rest.is_empty() {
            if next_field(&mut rest).is_none() {
                return false;
            }
        }
        true
    }

    fn fields(self, wanted: u8) -> impl Iterator<Item = Value<'a>> {
        let mut rest = self.0;
        let fields = std::iter::from_fn(move || next_field(&mut rest));
        fields.filter_map(move |(field, value)| (field == u64::from(wanted)).then_some(value))
    }
}

fn next_field<'a>(rest: &mut &'a [u8]) -> Option<(u64, Value<'a>)> {
    let tag = varint(rest)?;
    let value = match tag as u8 & 7 {
        VARINT => Value::Number(varint(rest)?),
        FIXED_64 => Value::Bytes(take(rest, 8)?),
        LENGTH_DELIMITED => {
            let length = varint(rest)?;
            Value::Bytes(take(rest, length)?)
        }
        FIXED_32 => Value::Bytes(take(rest, 4)?),
        _ => return None,
    };
    Some((tag >> 3, value))
}

fn varint(rest: &mut &[u8]) -> Option<u64> {
    let mut number = 0;
    for shift in (0..64).step_by(7) {
        let (&byte, after) = rest.split_first()?;
        *rest = after;
        number |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(number);
        }
    }
    None
}

fn take<'a>(rest: &mut &'a [u8], length: u64) -> Option<&'a [u8]> {
    let (taken, after) = rest.split_at_checked(usize::try_from(length).ok()?)?;
    *rest = after;
    Some(taken)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn encoding_matches_the_protobuf_specification() {
        let message = Message::new().number(1, 150).bytes(2, b"testing");
        assert_eq!(message.as_bytes(), b"\x08\x96\x01\x12\x07testing");
        let outer = Message::new().message(3, Message::new().number(1, -1));
        assert_eq!(outer.as_bytes().len(), 2 + 1 + 10);
        assert_eq!(Reader(outer.as_bytes()).message(3).number(1), -1);
    }

    proptest! {
        #[test]
        fn fields_survive_a_round_trip(number: i64, text: Vec<u8>) {
            let message = Message::new().number(4, number).bytes(5, &text).bytes(5, b"x");
            let reader = Reader(message.as_bytes());
            prop_assert_eq!(reader.number(4), number);
            prop_assert_eq!(reader.bytes(5), &text[..]);
            prop_assert_eq!(reader.repeated(5).count(), 2);
            prop_assert_eq!(reader.number(6), 0);
        }

        #[test]
        fn malformed_bytes_do_not_panic(bytes: Vec<u8>) {
            for field in 0..20 {
                let _ = (Reader(&bytes).number(field), Reader(&bytes).repeated(field).count());
            }
        }
    }
}
