//! Why a record is not decoded.

use std::fmt;

use crate::limits::{DEPTH_MAX, RecordLimits};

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

impl DataError {
    /// Returns the error for data that was read as `format`. A limit is no mismatch.
    pub fn explain(self, format: impl fmt::Display, limits: RecordLimits) -> DecodeError {
        DecodeError::Invalid(match self {
            Self::TooManyFields | Self::OutputFull => limits.exceeded(),
            _ => format!("the data does not match {format}: {self}"),
        })
    }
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
            Self::TooManyFields => f.write_str("it has too many fields"),
            Self::OutputFull => f.write_str("its JSON is too long"),
        }
    }
}

/// For the parsers of schemas, whose errors are text.
impl From<DataError> for String {
    fn from(error: DataError) -> Self {
        error.to_string()
    }
}
