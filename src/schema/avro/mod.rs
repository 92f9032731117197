//! Avro's schemas and binary encoding.

mod decode;
mod parse;

pub use decode::decode;
pub use parse::parse;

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
    /// No branch is itself a union.
    Union(Vec<usize>),
    Record(Vec<(String, usize)>),
}

/// The logical types that would be unreadable as their underlying bytes.
#[derive(Clone, Copy)]
enum Logical {
    Decimal { scale: i64 },
    Uuid,
}
