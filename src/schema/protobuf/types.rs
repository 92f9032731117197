//! The messages and enums of a schema and its imports, as the decoder needs them.

use std::collections::{HashMap, HashSet};

use thalweg_base::Quoted;

use super::built_in;
use super::wire::WireType;
use crate::error::DataError;
use crate::input::Input;

/// How many messages an error lists.
const LISTED_MAX: usize = 8;

/// The types refer to each other by index, and may be cyclic.
#[derive(Default)]
pub struct Types {
    pub messages: Vec<Message>,
    /// The values of each enum, sorted by number and without aliases.
    pub enums: Vec<Vec<(i32, String)>>,
    /// The top-level messages of the schema's own file.
    pub roots: Vec<usize>,
    /// The top-level messages of each file. A file's last one has its highest index.
    pub top_level: Vec<Vec<usize>>,
    pub by_full_name: HashMap<String, usize>,
}

pub struct Message {
    pub full_name: String,
    /// Sorted by number.
    pub fields: Vec<Field>,
    /// The numbers of the fields that have a value even if they are missing.
    pub implicit: Vec<u32>,
    pub nested: Vec<usize>,
    pub form: Form,
}

/// How a message is written as JSON.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Form {
    Object,
    MapEntry,
    /// As the value of its only field.
    Wrapper,
    Timestamp,
    Duration,
    Decimal,
    DateTime,
    /// As the message that it contains, if the schema has that type.
    Any,
    /// As fields of the enclosing message.
    Inline,
    /// As an object, with the `duration` from its fields 7 to 8.
    Span,
}

pub struct Field {
    pub name: String,
    pub number: u32,
    pub kind: Kind,
    pub is_repeated: bool,
    pub oneof: Option<usize>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Double,
    Float,
    Int32,
    Int64,
    Uint32,
    Uint64,
    Sint32,
    Sint64,
    Fixed32,
    Fixed64,
    Sfixed32,
    Sfixed64,
    Bool,
    String,
    Bytes,
    /// Bytes that are shown in hex.
    Hex,
    /// A `fixed64` of nanoseconds since 1970.
    UnixNanos,
    Null,
    Enum(usize),
    Message(usize),
    /// Only the wire type says how to show the value.
    Unknown,
}

/// The scalar types, with their numbers in a descriptor and their names.
pub const SCALARS: [(u64, &str, Kind); 15] = [
    (1, "double", Kind::Double),
    (2, "float", Kind::Float),
    (3, "int64", Kind::Int64),
    (4, "uint64", Kind::Uint64),
    (5, "int32", Kind::Int32),
    (6, "fixed64", Kind::Fixed64),
    (7, "fixed32", Kind::Fixed32),
    (8, "bool", Kind::Bool),
    (9, "string", Kind::String),
    (12, "bytes", Kind::Bytes),
    (13, "uint32", Kind::Uint32),
    (15, "sfixed32", Kind::Sfixed32),
    (16, "sfixed64", Kind::Sfixed64),
    (17, "sint32", Kind::Sint32),
    (18, "sint64", Kind::Sint64),
];

impl Types {
    /// Reads Confluent's message indexes: a count, and a path through the nested messages. The
    /// empty path stands for the first message.
    pub fn select(&self, indexes: &mut Input<'_>) -> Result<usize, DataError> {
        self.select_among(&self.roots, indexes)
    }

    /// Like `select`, in the file that defines `message`.
    pub fn select_beside(
        &self,
        message: usize,
        indexes: &mut Input<'_>,
    ) -> Result<usize, DataError> {
        let file = self.top_level.iter().find(|it| it.last() >= Some(&message));
        self.select_among(file.unwrap_or(&self.roots), indexes)
    }

    fn select_among(&self, roots: &[usize], indexes: &mut Input<'_>) -> Result<usize, DataError> {
        let unknown = DataError::Invalid("its message indexes name no message");
        let mut selected = *roots.first().ok_or(unknown)?;
        let mut candidates = roots;
        for _ in 0..u64::try_from(indexes.zigzag()?).or(Err(unknown))? {
            selected = *indexes.select(candidates)?.ok_or(unknown)?;
            candidates = &self.messages[selected].nested;
        }
        Ok(selected)
    }

    /// Finds a message by its full name, or by the end of that. Without a name, it finds the only
    /// message that no other one uses.
    pub fn find(&self, name: Option<&str>) -> Result<usize, String> {
        let name_of = |index: &usize| self.messages[*index].full_name.as_str();
        let is_declared = |it: &usize| {
            !built_in::PACKAGES
                .iter()
                .any(|of| name_of(it).starts_with(of))
        };
        let declared = Vec::from_iter(self.top_level.iter().flatten().copied().filter(is_declared));
        let candidates: Vec<usize> = match name.map(|it| it.trim_start_matches('.')) {
            Some(name) if self.by_full_name.contains_key(name) => vec![self.by_full_name[name]],
            Some(name) => {
                let end = format!(".{name}");
                let all = 0..self.messages.len();
                all.filter(|it| name_of(it).ends_with(&end)).collect()
            }
            None => {
                let used = self.used_by_others();
                declared
                    .iter()
                    .copied()
                    .filter(|it| !used.contains(it))
                    .collect()
            }
        };
        let (problem, listed) = match (&candidates[..], name) {
            ([only], _) => return Ok(*only),
            _ if declared.is_empty() => return Err("it has no message".to_owned()),
            ([], Some(name)) => (format!("it has no message {}", Quoted(name)), &declared),
            ([], None) => ("it has several messages".to_owned(), &declared),
            _ => ("it has several messages".to_owned(), &candidates),
        };
        let names = listed.iter().take(LISTED_MAX);
        let names = Vec::from_iter(names.map(|it| Quoted(name_of(it)).to_string()));
        let more = if listed.len() > LISTED_MAX {
            ", ..."
        } else {
            ""
        };
        Err(format!(
            "{problem}; name the message of the records: {}{more}",
            names.join(", ")
        ))
    }

    fn used_by_others(&self) -> HashSet<usize> {
        let mut used = HashSet::new();
        for (index, message) in self.messages.iter().enumerate() {
            used.extend(message.fields.iter().filter_map(|field| match field.kind {
                Kind::Message(other) if other != index => Some(other),
                _ => None,
            }));
        }
        used
    }
}

impl Message {
    pub fn field(&self, number: u32) -> Option<&Field> {
        let index = self.fields.binary_search_by_key(&number, |it| it.number);
        index.ok().map(|index| &self.fields[index])
    }
}

impl Kind {
    pub fn wire_type(self) -> WireType {
        match self {
            Self::Double | Self::Fixed64 | Self::Sfixed64 | Self::UnixNanos => WireType::Fixed64,
            Self::Float | Self::Fixed32 | Self::Sfixed32 => WireType::Fixed32,
            Self::String | Self::Bytes | Self::Hex | Self::Message(_) | Self::Unknown => {
                WireType::Delimited
            }
            Self::Int32 | Self::Int64 | Self::Uint32 | Self::Uint64 => WireType::Varint,
            Self::Sint32 | Self::Sint64 | Self::Bool | Self::Null | Self::Enum(_) => {
                WireType::Varint
            }
        }
    }
}
