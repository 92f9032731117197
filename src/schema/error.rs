//! Why a record is not decoded.

use std::fmt;

use crate::limits::{DECODED_BYTES_MAX, DEPTH_MAX, RECORD_FIELDS_MAX};

/// Why a key or value that names a schema is not decoded. It displays as a sentence for the user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DecodeError {
    /// The schema is unknown or unusable, or the data does not match it.
    Invalid(String),
    /// The registry is down, refuses the request, or is not at that URL. The data may be good.
    Unavailable(String),
    /// The `Decoder` has used up its lookups. Another one can decode the data.
    Deferred,
}

/// Why reading data stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DataError {
    Truncated,
    Trailing,
    Invalid(&'static str),
    WireType { field: u32 },
    TooDeep,
    TooManyFields,
    OutputFull,
}

/// Returns the depth of the next level of nesting.
pub fn deeper(depth: usize) -> Result<usize, DataError> {
    (depth < DEPTH_MAX)
        .then_some(depth + 1)
        .ok_or(DataError::TooDeep)
}

impl fmt::Display for DecodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Invalid(why) | Self::Unavailable(why) => why,
            Self::Deferred => "the request has looked up too many new schemas; repeat it",
        })
    }
}

impl std::error::Error for DecodeError {}

impl fmt::Display for DataError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Truncated => f.write_str("it ends too early"),
            Self::Trailing => f.write_str("bytes are left over"),
            Self::Invalid(why) => f.write_str(why),
            Self::WireType { field } => write!(f, "field {field} has the wrong wire type"),
            Self::TooDeep => write!(f, "it is nested more than {DEPTH_MAX} levels deep"),
            Self::TooManyFields => write!(f, "it has more than {RECORD_FIELDS_MAX} fields"),
            Self::OutputFull => write!(f, "its JSON exceeds {} MiB", DECODED_BYTES_MAX >> 20),
        }
    }
}

/// For the parsers of schemas, whose errors are text.
impl From<DataError> for String {
    fn from(error: DataError) -> Self {
        error.to_string()
    }
}
