//! A parsed schema of any format.

use crate::error::DataError;
use crate::input::Input;
use crate::limits::Budget;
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
    pub format: Format,
    /// One line, with all digits of 64-bit numbers.
    pub text: String,
    /// Whether the text ends at `DECODED_BYTES_MAX`, and so is not valid JSON.
    pub is_cut: bool,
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
    pub fn decode(&self, indexes: Option<&[u8]>, data: &[u8]) -> Result<Decoded, DataError> {
        let mut out = Output::default();
        let (format, result) = match self {
            Self::Avro(types) => (Format::Avro, avro::decode(types, data, &mut out)),
            Self::Protobuf(types) => {
                let mut data = Input(data);
                let message = types.select(indexes.map(Input).as_mut().unwrap_or(&mut data))?;
                (
                    Format::Protobuf,
                    protobuf::decode(types, message, data.0, &mut out),
                )
            }
            Self::Json => (Format::Json, json::decode(data, &mut out)),
        };
        match result {
            Ok(()) | Err(DataError::OutputFull) => Ok(Decoded {
                format,
                text: out.into_text(),
                is_cut: result.is_err(),
            }),
            Err(error) => Err(error),
        }
    }
}
