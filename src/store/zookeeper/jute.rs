//! Jute, ZooKeeper's written format: fields one behind another, numbers big-endian, and texts behind
//! their length.

use crate::proto::{Fault, FaultKind};

/// A record that is being written.
#[derive(Clone, Debug, Default)]
pub(super) struct Record(Vec<u8>);

impl Record {
    pub(super) fn new() -> Self {
        Record::default()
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

    pub(super) fn text(mut self, text: impl AsRef<[u8]>) -> Self {
        let text = text.as_ref();
        self = self.int(i32::try_from(text.len()).unwrap_or(i32::MAX));
        self.0.extend_from_slice(text);
        self
    }

    /// All the fields of another record.
    pub(super) fn record(mut self, record: &Record) -> Self {
        self.0.extend_from_slice(&record.0);
        self
    }

    /// As it is sent: behind its length.
    pub(super) fn framed(&self) -> Vec<u8> {
        Record::new().text(&self.0).0
    }
}

/// The fields of a record that are still to be read.
#[derive(Clone, Copy, Debug)]
pub(super) struct Fields<'a>(pub(super) &'a [u8]);

impl<'a> Fields<'a> {
    fn take(&mut self, count: usize) -> Result<&'a [u8], Fault> {
        let (taken, rest) = self.0.split_at_checked(count).ok_or_else(|| {
            let detail = "an answer that ends too early";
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

    pub(super) fn text(&mut self) -> Result<&'a [u8], Fault> {
        // Of nothing the length is -1.
        let length = usize::try_from(self.int()?).unwrap_or(0);
        self.take(length)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_written_reads_back_and_a_record_that_is_cut_off_is_an_error() {
        let record = Record::new().flag(true).int(-4).long(1 << 40).text("job");
        let frame = record.framed();
        let mut fields = Fields(&frame);
        assert_eq!(fields.int(), Ok(frame.len() as i32 - 4));
        assert_eq!(fields.flag(), Ok(true));
        assert_eq!(fields.int(), Ok(-4));
        assert_eq!(fields.long(), Ok(1 << 40));
        let mut cut = Fields(&fields.0[..6]);
        assert_eq!(fields.text(), Ok(&b"job"[..]));
        assert!(cut.text().is_err() && fields.int().is_err());
    }
}
