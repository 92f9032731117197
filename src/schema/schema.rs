//! A parsed schema of any format.

use crate::error::DataError;
use crate::input::Input;
use crate::limits::{Budget, RecordLimits, TYPE_NAME_BYTES_MAX};
use crate::output::Output;
use crate::{avro, json, protobuf};

/// A registry's `schemaType`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    Avro,
    Protobuf,
    Json,
}

/// A key or value as JSON.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decoded {
    /// The name of the format, such as `avro`.
    pub format: &'static str,
    /// One line, with all digits of 64-bit numbers.
    pub text: String,
    /// Whether the text ends at one of the `RecordLimits`, and so is not valid JSON.
    pub is_cut: bool,
    /// The full name of the Avro record or Protobuf message.
    pub type_name: Option<String>,
    /// Whether only the look of the bytes suggests this format, or these types.
    pub is_guess: bool,
}

impl Decoded {
    /// Returns the text that `write` produces.
    pub(crate) fn written(
        format: &'static str,
        limits: RecordLimits,
        write: impl FnOnce(&mut Output) -> Result<(), DataError>,
    ) -> Result<Self, DataError> {
        let mut out = Output::new(limits);
        let is_cut = match write(&mut out) {
            Ok(()) => false,
            Err(DataError::OutputFull) => true,
            Err(error) => return Err(error),
        };
        Ok(Self {
            format,
            text: out.into_text(),
            is_cut,
            type_name: None,
            is_guess: false,
        })
    }

    fn named(self, name: Option<&str>) -> Self {
        let cut = |it: &str| it[..it.floor_char_boundary(TYPE_NAME_BYTES_MAX)].to_owned();
        Self {
            type_name: name.map(cut),
            ..self
        }
    }

    pub(crate) fn of_message(
        types: &protobuf::Types,
        message: usize,
        data: &[u8],
        limits: RecordLimits,
    ) -> Result<Self, DataError> {
        let decoded = Self::written("protobuf", limits, |out| {
            protobuf::decode(types, message, data, out)
        })?;
        Ok(decoded.named(Some(&types.messages[message].full_name)))
    }
}

pub enum Schema {
    Avro(avro::Types),
    Protobuf(protobuf::Types),
    Json,
}

impl Schema {
    /// Parses the last of `texts`. The others are its references, each after its own references.
    pub fn parse(format: Format, texts: &[String], budget: &mut Budget) -> Result<Self, String> {
        match format {
            Format::Avro => avro::parse(texts, budget).map(Self::Avro),
            Format::Protobuf => protobuf::parse(texts, budget).map(Self::Protobuf),
            Format::Json => Ok(Self::Json),
        }
    }

    /// Decodes all of `data`. Protobuf's message indexes are in `indexes`, or else lead the data.
    pub fn decode(
        &self,
        indexes: Option<&[u8]>,
        data: &[u8],
        limits: RecordLimits,
    ) -> Result<Decoded, DataError> {
        match self {
            Self::Avro(types) => {
                let decoded =
                    Decoded::written("avro", limits, |out| avro::decode(types, data, out))?;
                Ok(decoded.named(avro::type_name(types, data)))
            }
            Self::Protobuf(types) => {
                let mut data = Input(data);
                let message = types.select(indexes.map(Input).as_mut().unwrap_or(&mut data))?;
                Decoded::of_message(types, message, data.0, limits)
            }
            Self::Json => Decoded::written("json_schema", limits, |out| json::decode(data, out)),
        }
    }
}
