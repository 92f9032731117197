//! Reads the numbers and byte strings that Avro and Protobuf have in common.

use crate::error::DataError;

/// The bytes that have not been read yet.
pub struct Input<'a>(pub &'a [u8]);

impl<'a> Input<'a> {
    pub fn take(&mut self, length: impl TryInto<usize>) -> Result<&'a [u8], DataError> {
        let length = length
            .try_into()
            .or(Err(DataError::Invalid("a length is negative")))?;
        self.0.split_off(..length).ok_or(DataError::Truncated)
    }

    pub fn array<const N: usize>(&mut self) -> Result<[u8; N], DataError> {
        let (first, rest) = self.0.split_first_chunk().ok_or(DataError::Truncated)?;
        self.0 = rest;
        Ok(*first)
    }

    pub fn varint(&mut self) -> Result<u64, DataError> {
        let mut value = 0;
        for index in 0..10 {
            let [byte] = self.array()?;
            value |= u64::from(byte & 0x7f) << (7 * index);
            if byte < 0x80 && (index < 9 || byte < 2) {
                return Ok(value);
            }
        }
        Err(DataError::Invalid("a number has more than 64 bits"))
    }

    pub fn zigzag(&mut self) -> Result<i64, DataError> {
        let value = self.varint()?;
        Ok((value >> 1) as i64 ^ -((value & 1) as i64))
    }

    /// Reads an index, and returns that item of `items`, if there is one.
    pub fn select<'b, T>(&mut self, items: &'b [T]) -> Result<Option<&'b T>, DataError> {
        let index = usize::try_from(self.zigzag()?);
        Ok(index.ok().and_then(|index| items.get(index)))
    }
}
