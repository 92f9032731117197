//! Decodes Protobuf without a schema. Fields are named `#NUMBER`, and their types are guessed.

use super::wire::{Entry, Splitter, WireType};
use crate::error::DataError;
use crate::input::Input;
use crate::limits::DEPTH_MAX;
use crate::output::Output;

/// Each message may open an object and an array.
const MESSAGE_DEPTH_MAX: usize = DEPTH_MAX / 2;
/// Integers read as floats that are far smaller or larger than these.
const USUAL_FLOATS: std::ops::Range<f64> = 1e-9..1e18;

struct Reader<'a> {
    splitter: Splitter,
    out: &'a mut Output,
}

pub fn decode(bytes: &[u8], out: &mut Output) -> Result<(), DataError> {
    let splitter = Splitter::new(out.limits);
    let mut reader = Reader { splitter, out };
    let entries = reader.split(bytes)?;
    reader.message(&entries, 1)
}

impl Reader<'_> {
    fn split<'a>(&mut self, bytes: &'a [u8]) -> Result<Vec<Entry<'a>>, DataError> {
        let mut entries = Vec::new();
        self.splitter.split(bytes, &mut entries)?;
        entries.sort_by_key(|it| it.number);
        Ok(entries)
    }

    fn message(&mut self, entries: &[Entry<'_>], depth: usize) -> Result<(), DataError> {
        self.out.open(b'{')?;
        for values in entries.chunk_by(|one, next| one.number == next.number) {
            self.out.key(format!("#{}", values[0].number).as_bytes())?;
            if let [only] = values {
                self.value(only, depth)?;
                continue;
            }
            self.out.open(b'[')?;
            for value in values {
                self.out.item()?;
                self.value(value, depth)?;
            }
            self.out.close(b']')?;
        }
        self.out.close(b'}')
    }

    fn value(&mut self, entry: &Entry<'_>, depth: usize) -> Result<(), DataError> {
        let mut input = Input(entry.bytes);
        match entry.wire_type {
            WireType::Varint => self.out.scalar(input.varint()? as i64),
            WireType::Fixed32 => match f32::from_le_bytes(input.array()?) {
                float if USUAL_FLOATS.contains(&f64::from(float.abs())) => self.out.float(float),
                float => self.out.scalar(float.to_bits()),
            },
            WireType::Fixed64 => match f64::from_le_bytes(input.array()?) {
                float if USUAL_FLOATS.contains(&float.abs()) => self.out.float(float),
                float => self.out.scalar(float.to_bits()),
            },
            WireType::Delimited => self.delimited(entry.bytes, depth),
        }
    }

    /// Writes printable text, or else a message, or else any text, or else Base64.
    fn delimited(&mut self, bytes: &[u8], depth: usize) -> Result<(), DataError> {
        let text = str::from_utf8(bytes).ok();
        let is_printable = text.is_some_and(|it| !it.contains(char::is_control));
        if !is_printable && depth < MESSAGE_DEPTH_MAX {
            match self.split(bytes) {
                Ok(entries) => return self.message(&entries, depth + 1),
                Err(error @ DataError::TooManyFields) => return Err(error),
                Err(_) => {}
            }
        }
        match text {
            Some(_) => self.out.string(bytes),
            None => self.out.base64(bytes),
        }
    }
}
