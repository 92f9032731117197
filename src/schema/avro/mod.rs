//! Avro's schemas and binary encoding.

mod decode;
mod parse;

use jiff::SignedDuration;

use crate::time::TimeKind;

pub use decode::{decode, type_name};
pub use parse::{parse, parse_unordered};

/// The types of a schema and its references. They refer to each other by index, and may be cyclic.
pub struct Types {
    all: Vec<Type>,
    root: usize,
}

enum Type {
    Null,
    Boolean,
    Int,
    Long,
    /// An `int` or `long` that counts units of time.
    Time(TimeKind, Unit),
    Float,
    Double,
    String,
    /// `fixed` if it has a size, and otherwise `bytes`.
    Bytes {
        size: Option<u64>,
        logical: Option<Logical>,
    },
    Enum(Vec<String>),
    Array(usize),
    Map(usize),
    Union {
        /// No branch is itself a union.
        branches: Vec<usize>,
        /// Whether several branches are records, which only their names tell apart.
        has_several_records: bool,
    },
    Record {
        full_name: String,
        fields: Vec<(String, usize)>,
    },
}

/// Converts a count of some unit.
type Unit = fn(i64) -> SignedDuration;

/// The logical types that would be unreadable as their underlying bytes.
#[derive(Clone, Copy)]
enum Logical {
    Decimal { scale: i64 },
    BigDecimal,
    Duration,
    Uuid,
}
