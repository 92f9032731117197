//! Confluent's framing: how a key or value names the schema that it was written with.

use std::fmt;

use uuid::Uuid;

const MAGIC_ID: u8 = 0;
const MAGIC_GUID: u8 = 1;

/// The key or the value of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    Key,
    Value,
}

impl Part {
    pub fn name(self) -> &'static str {
        match self {
            Self::Key => "key",
            Self::Value => "value",
        }
    }
}

/// A schema's identity in a registry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum SchemaId {
    Id(i32),
    Guid(Uuid),
}

/// A key or value that appears to name a schema. An integer may look the same.
#[derive(Clone, Copy, Debug)]
pub struct Frame<'a> {
    pub id: SchemaId,
    pub(crate) part: Part,
    /// What follows the id, if that is in a header.
    pub(crate) indexes: Option<&'a [u8]>,
    pub(crate) data: &'a [u8],
}

impl<'a> Frame<'a> {
    /// Finds the id for `data` in the record's `headers`, or else at the start of `data`.
    pub fn find<B: AsRef<[u8]>>(
        part: Part,
        data: &'a [u8],
        headers: &'a [(B, Option<B>)],
    ) -> Option<Self> {
        let name: &[u8] = match part {
            Part::Key => b"__key_schema_id",
            Part::Value => b"__value_schema_id",
        };
        let header = headers.iter().rfind(|(key, _)| key.as_ref() == name);
        if let Some((id, rest)) = header.and_then(|(_, value)| split_id(value.as_ref()?.as_ref())) {
            let indexes = Some(rest);
            return Some(Self {
                id,
                part,
                indexes,
                data,
            });
        }
        // No serializer puts a GUID here, and any binary data would cause a lookup for each record.
        let (id, data) = split_id(data).filter(|_| data[0] == MAGIC_ID)?;
        let indexes = None;
        Some(Self {
            id,
            part,
            indexes,
            data,
        })
    }

    /// Returns whether the bytes have the length of a Kafka `long`, and so may be one.
    pub fn may_be_integer(&self) -> bool {
        self.indexes.is_none() && self.data.len() == 3
    }

    /// Says why `data` is not decoded, if it begins like a framing that is not Confluent's.
    pub fn foreign(data: &[u8]) -> Option<String> {
        let id = data.strip_prefix(&[MAGIC_ID, 0, 0, 0, 0])?.first_chunk()?;
        let id = Some(u32::from_be_bytes(*id)).filter(|it| *it > 0)?;
        Some(format!(
            "it begins like the framing of Apicurio Registry 2, with the eight-byte id {id}; \
             choose its subject or schema file as the format"
        ))
    }
}

fn split_id(bytes: &[u8]) -> Option<(SchemaId, &[u8])> {
    match bytes.split_first()? {
        (&MAGIC_ID, rest) => {
            let (id, rest) = rest.split_first_chunk()?;
            // Registries count from 1, while a small 64-bit integer reads as id 0.
            let id = i32::from_be_bytes(*id);
            (id > 0).then_some((SchemaId::Id(id), rest))
        }
        (&MAGIC_GUID, rest) => {
            let (guid, rest) = rest.split_first_chunk()?;
            Some((SchemaId::Guid(Uuid::from_bytes(*guid)), rest))
        }
        _ => None,
    }
}

impl fmt::Display for SchemaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Id(id) => id.fmt(f),
            Self::Guid(guid) => guid.fmt(f),
        }
    }
}
