//! Jute, the wire format of ZooKeeper: fields in sequence, numbers big-endian, and strings and buffers after
//! their length.

use crate::proto::{Fault, FaultKind};

/// A record that is being written.
#[derive(Clone, Debug, Default)]
pub(super) struct Writer(Vec<u8>);

impl Writer {
    pub(super) fn new() -> Self {
        Writer::default()
    }

    pub(super) fn flag(mut self, flag: bool) -> Self {
        self.0.push(flag.into());
        self
    }

    pub(super) fn int(mut self, number: i32) -> Self {
        self.0.extend_from_slice(&number.to_be_bytes());
        self
    }

    pub(super) fn long(mut self, number: i64) -> Self {
        self.0.extend_from_slice(&number.to_be_bytes());
        self
    }

    pub(super) fn buffer(mut self, buffer: impl AsRef<[u8]>) -> Self {
        let buffer = buffer.as_ref();
        self = self.int(i32::try_from(buffer.len()).unwrap_or(i32::MAX));
        self.0.extend_from_slice(buffer);
        self
    }

    /// Appends the fields of another record.
    pub(super) fn record(mut self, record: &Writer) -> Self {
        self.0.extend_from_slice(&record.0);
        self
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    /// The record with its length prefix, as it is sent.
    pub(super) fn framed(&self) -> Vec<u8> {
        Writer::new().buffer(&self.0).0
    }
}

/// The fields of a record that are still to be read.
#[derive(Clone, Copy, Debug)]
pub(super) struct Reader<'a>(pub(super) &'a [u8]);

impl<'a> Reader<'a> {
    fn take(&mut self, count: usize) -> Result<&'a [u8], Fault> {
        let (taken, rest) = self.0.split_at_checked(count).ok_or_else(|| {
            let detail = "a truncated reply";
            Fault::new(FaultKind::Protocol, detail)
        })?;
        self.0 = rest;
        Ok(taken)
    }

    pub(super) fn flag(&mut self) -> Result<bool, Fault> {
        Ok(self.take(1)? != [0])
    }

    pub(super) fn int(&mut self) -> Result<i32, Fault> {
        let bytes = self.take(4)?.try_into().unwrap_or_default();
        Ok(i32::from_be_bytes(bytes))
    }

    pub(super) fn long(&mut self) -> Result<i64, Fault> {
        let bytes = self.take(8)?.try_into().unwrap_or_default();
        Ok(i64::from_be_bytes(bytes))
    }

    pub(super) fn buffer(&mut self) -> Result<&'a [u8], Fault> {
        // A null buffer has length -1.
        let length = usize::try_from(self.int()?).unwrap_or(0);
        self.take(length)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_round_trip_and_truncation_is_an_error() {
        let record = Writer::new().flag(true).int(-4).long(1 << 40).buffer("job");
        let frame = record.framed();
        let mut fields = Reader(&frame);
        assert_eq!(fields.int(), Ok(frame.len() as i32 - 4));
        assert_eq!(fields.flag(), Ok(true));
        assert_eq!(fields.int(), Ok(-4));
        assert_eq!(fields.long(), Ok(1 << 40));
        let mut cut = Reader(&fields.0[..6]);
        assert_eq!(fields.buffer(), Ok(&b"job"[..]));
        assert!(cut.buffer().is_err() && fields.int().is_err());
    }
}
