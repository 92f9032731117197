//! Splits a message into its fields, without a schema.

use crate::error::DataError::{self, Invalid};
use crate::error::deeper;
use crate::input::Input;
use crate::limits::RecordLimits;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum WireType {
    Varint,
    Fixed32,
    Fixed64,
    /// Bytes with a length, or the content of a group.
    Delimited,
}

/// One occurrence of a field.
#[derive(Clone, Copy)]
pub struct Entry<'a> {
    pub number: u32,
    pub wire_type: WireType,
    pub bytes: &'a [u8],
}

/// Splits the messages of one record, and counts their fields.
#[derive(Default)]
pub struct Splitter {
    pub fields: usize,
    limits: RecordLimits,
}

enum Tagged<'a> {
    Entry(Entry<'a>),
    GroupEnd(u32),
}

impl Splitter {
    pub fn new(limits: RecordLimits) -> Self {
        Self { fields: 0, limits }
    }

    /// Appends the fields of `message` to `entries`.
    pub fn split<'a>(
        &mut self,
        message: &'a [u8],
        entries: &mut Vec<Entry<'a>>,
    ) -> Result<(), DataError> {
        let mut input = Input(message);
        while !input.0.is_empty() {
            match self.read(&mut input, 0)? {
                Tagged::Entry(entry) => entries.push(entry),
                Tagged::GroupEnd(_) => return Err(Invalid("a group has no start")),
            }
        }
        Ok(())
    }

    fn read<'a>(&mut self, input: &mut Input<'a>, depth: usize) -> Result<Tagged<'a>, DataError> {
        self.fields += 1;
        if self.fields > self.limits.fields {
            return Err(DataError::TooManyFields);
        }
        let invalid = Invalid("the tag of a field is invalid");
        let tag = u32::try_from(input.varint()?).or(Err(invalid))?;
        let (number, start) = (tag >> 3, input.0);
        let (wire_type, bytes) = match tag & 7 {
            _ if number == 0 => return Err(invalid),
            0 => {
                input.varint()?;
                (WireType::Varint, &start[..start.len() - input.0.len()])
            }
            1 => (WireType::Fixed64, input.take(8)?),
            2 => {
                let length = input.varint()?;
                (WireType::Delimited, input.take(length)?)
            }
            3 => loop {
                let content = &start[..start.len() - input.0.len()];
                match self.read(input, deeper(depth)?)? {
                    Tagged::Entry(_) => {}
                    Tagged::GroupEnd(end) if end == number => break (WireType::Delimited, content),
                    Tagged::GroupEnd(_) => return Err(Invalid("a group has no end")),
                }
            },
            4 => return Ok(Tagged::GroupEnd(number)),
            5 => (WireType::Fixed32, input.take(4)?),
            _ => return Err(invalid),
        };
        Ok(Tagged::Entry(Entry {
            number,
            wire_type,
            bytes,
        }))
    }
}

impl<'a> Entry<'a> {
    /// Wraps the bytes of a message that is no field of another.
    pub fn whole(bytes: &'a [u8]) -> Self {
        Self {
            number: 0,
            wire_type: WireType::Delimited,
            bytes,
        }
    }

    /// Returns the bytes, if the entry has this wire type.
    pub fn bytes_as(&self, wire_type: WireType) -> Result<&'a [u8], DataError> {
        let mismatch = DataError::WireType { field: self.number };
        (self.wire_type == wire_type)
            .then_some(self.bytes)
            .ok_or(mismatch)
    }
}

/// Returns the value of a singular string, bytes or message field, which is empty if it is missing.
pub fn bytes_of<'a>(entries: &[Entry<'a>], number: u32) -> Result<&'a [u8], DataError> {
    let last = entries.iter().rfind(|it| it.number == number);
    last.map_or(Ok(&[]), |it| it.bytes_as(WireType::Delimited))
}

/// Returns the value of a singular varint field.
pub fn varint_of(entries: &[Entry<'_>], number: u32) -> Result<Option<u64>, DataError> {
    let last = entries.iter().rfind(|it| it.number == number);
    last.map(|it| Input(it.bytes_as(WireType::Varint)?).varint())
        .transpose()
}
