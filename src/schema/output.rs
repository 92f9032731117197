//! Writes JSON text of bounded length and depth.
//!
//! Every value writes at least one byte, so the bound on the length also ends a decoder's loops:
//! an Avro array can claim billions of nulls in five bytes.

use std::io::{self, Write};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde::Serialize;

use crate::decimal;
use crate::error::{DataError, deeper};
use crate::limits::RecordLimits;

#[derive(Default)]
pub struct Output {
    text: Vec<u8>,
    depth: usize,
    pub limits: RecordLimits,
    /// Whether a Protobuf record had a field that its schema lacks.
    pub has_unknown_fields: bool,
}

impl Output {
    pub fn new(limits: RecordLimits) -> Self {
        Self {
            limits,
            ..Self::default()
        }
    }

    pub fn raw(&mut self, text: &[u8]) -> Result<(), DataError> {
        let fitting = self.fitting(text);
        self.text.extend_from_slice(fitting);
        (fitting.len() == text.len())
            .then_some(())
            .ok_or(DataError::OutputFull)
    }

    /// Begins an array or an object.
    pub fn open(&mut self, bracket: u8) -> Result<(), DataError> {
        self.depth = deeper(self.depth)?;
        self.raw(&[bracket])
    }

    pub fn close(&mut self, bracket: u8) -> Result<(), DataError> {
        self.depth = self.depth.saturating_sub(1);
        self.raw(&[bracket])
    }

    /// Begins an item of an array or object, with a comma unless it is the first.
    pub fn item(&mut self) -> Result<(), DataError> {
        match self.text.last() {
            Some(b'[' | b'{') => Ok(()),
            _ => self.raw(b","),
        }
    }

    pub fn key(&mut self, name: &[u8]) -> Result<(), DataError> {
        self.item()?;
        self.string(name)?;
        self.raw(b":")
    }

    pub fn scalar(&mut self, value: impl Serialize) -> Result<(), DataError> {
        serde_json::to_writer(self, &value).or(Err(DataError::OutputFull))
    }

    /// Writes what JSON has no number for as Protobuf's JSON mapping does.
    pub fn float(&mut self, value: impl Serialize + Into<f64> + Copy) -> Result<(), DataError> {
        match value.into() {
            f64::INFINITY => self.scalar("Infinity"),
            f64::NEG_INFINITY => self.scalar("-Infinity"),
            wide if wide.is_nan() => self.scalar("NaN"),
            _ => self.scalar(value),
        }
    }

    pub fn string(&mut self, bytes: &[u8]) -> Result<(), DataError> {
        let text = str::from_utf8(bytes).or(Err(DataError::Invalid("a string is not UTF-8")))?;
        self.scalar(&text[..text.ceil_char_boundary(self.limits.json_bytes)])
    }

    pub fn base64(&mut self, bytes: &[u8]) -> Result<(), DataError> {
        self.scalar(BASE64_STANDARD.encode(self.fitting(bytes)).as_str())
    }

    pub fn hex(&mut self, bytes: &[u8]) -> Result<(), DataError> {
        self.raw(b"\"")?;
        for byte in bytes {
            write!(self, "{byte:02x}").or(Err(DataError::OutputFull))?;
        }
        self.raw(b"\"")
    }

    /// Writes a big-endian two's complement integer, divided by 10 to the power of `scale`. With
    /// thousands of digits, it writes the bytes.
    pub fn decimal(&mut self, unscaled: &[u8], scale: i64) -> Result<(), DataError> {
        match decimal::format(unscaled, scale) {
            Some(text) => self.raw(text.as_bytes()),
            None => self.base64(unscaled),
        }
    }

    /// Returns the text, without a character that was cut in two.
    pub fn into_text(self) -> String {
        String::from_utf8(self.text).unwrap_or_else(|error| {
            let whole = &error.as_bytes()[..error.utf8_error().valid_up_to()];
            String::from_utf8_lossy(whole).into_owned()
        })
    }

    fn fitting<'a>(&self, bytes: &'a [u8]) -> &'a [u8] {
        &bytes[..bytes.len().min(self.limits.json_bytes - self.text.len())]
    }
}

impl Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.raw(bytes).or(Err(io::ErrorKind::WriteZero))?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
