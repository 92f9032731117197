//! Codec support for messages that are newer than the `kafka-protocol` crate. As there, each
//! message is a struct with Kafka's field names. All versions are flexible (KIP-482), and tagged
//! fields are preserved without being interpreted.

use std::collections::BTreeMap;

use anyhow::anyhow;
use bytes::{BufMut, Bytes};
use kafka_protocol::protocol::StrBytes;
use kafka_protocol::protocol::buf::ByteBuf;
use uuid::Uuid;

use super::reply::put_uvarint;

/// A type that can be encoded as a message field.
pub trait Value: Sized + Default {
    fn put<B: BufMut>(&self, out: &mut B, version: i16);
    /// Decodes a value. Fails if the input is truncated or invalid.
    fn take<B: ByteBuf>(at: &mut B, version: i16) -> anyhow::Result<Self>;
}

/// A value that may be null.
pub trait Nullable: Value {
    /// The byte that encodes null.
    const NULL: u8;
    /// Whether a non-null value is preceded by a marker byte of 1.
    const IS_MARKED: bool;
}

macro_rules! numbers {
    ($($number:ty: $put:ident $take:ident,)*) => {
        $(impl Value for $number {
            fn put<B: BufMut>(&self, out: &mut B, _: i16) {
                out.$put(*self);
            }

            fn take<B: ByteBuf>(at: &mut B, _: i16) -> anyhow::Result<Self> {
                Ok(at.$take()?)
            }
        })*
    };
}

numbers! {
    i8: put_i8 try_get_i8,
    i16: put_i16 try_get_i16,
    u16: put_u16 try_get_u16,
    i32: put_i32 try_get_i32,
    i64: put_i64 try_get_i64,
}

impl Value for bool {
    fn put<B: BufMut>(&self, out: &mut B, _: i16) {
        out.put_u8(u8::from(*self));
    }

    fn take<B: ByteBuf>(at: &mut B, _: i16) -> anyhow::Result<Self> {
        Ok(at.try_get_u8()? != 0)
    }
}

impl Value for StrBytes {
    fn put<B: BufMut>(&self, out: &mut B, _: i16) {
        put_length(out, self.len());
        out.put_slice(self.as_bytes());
    }

    fn take<B: ByteBuf>(at: &mut B, _: i16) -> anyhow::Result<Self> {
        let length = take_length(at)?;
        Ok(Self::from_utf8(at.try_get_bytes(length)?)?)
    }
}

impl Nullable for StrBytes {
    const NULL: u8 = 0;
    const IS_MARKED: bool = false;
}

impl Value for Uuid {
    fn put<B: BufMut>(&self, out: &mut B, _: i16) {
        out.put_slice(self.as_bytes());
    }

    fn take<B: ByteBuf>(at: &mut B, _: i16) -> anyhow::Result<Self> {
        Ok(Self::from_u128(at.try_get_u128()?))
    }
}

impl Value for Bytes {
    fn put<B: BufMut>(&self, out: &mut B, _: i16) {
        put_length(out, self.len());
        out.put_slice(self);
    }

    fn take<B: ByteBuf>(at: &mut B, _: i16) -> anyhow::Result<Self> {
        let length = take_length(at)?;
        Ok(at.try_get_bytes(length)?)
    }
}

impl Nullable for Bytes {
    const NULL: u8 = 0;
    const IS_MARKED: bool = false;
}

impl<T: Value> Value for Vec<T> {
    fn put<B: BufMut>(&self, out: &mut B, version: i16) {
        put_length(out, self.len());
        self.iter().for_each(|one| one.put(out, version));
    }

    fn take<B: ByteBuf>(at: &mut B, version: i16) -> anyhow::Result<Self> {
        let length = take_length(at)?;
        // The guard has validated the length in requests. Responses are not guarded, so cap the
        // allocation at the remaining bytes.
        let mut all = Self::with_capacity(length.min(at.remaining()));
        for _ in 0..length {
            all.push(T::take(at, version)?);
        }
        Ok(all)
    }
}

impl<T: Value> Nullable for Vec<T> {
    const NULL: u8 = 0;
    const IS_MARKED: bool = false;
}

impl<T: Nullable> Value for Option<T> {
    fn put<B: BufMut>(&self, out: &mut B, version: i16) {
        let Some(value) = self else {
            return out.put_u8(T::NULL);
        };
        if T::IS_MARKED {
            out.put_u8(1);
        }
        value.put(out, version);
    }

    fn take<B: ByteBuf>(at: &mut B, version: i16) -> anyhow::Result<Self> {
        let is_null = at.try_peek_bytes(0..1)?.first() == Some(&T::NULL);
        if is_null || T::IS_MARKED {
            at.try_get_u8()?;
        }
        if is_null {
            Ok(None)
        } else {
            T::take(at, version).map(Some)
        }
    }
}

/// Writes a compact length: the length plus one, as a varint.
fn put_length<B: BufMut>(out: &mut B, length: usize) {
    put_uvarint(out, length.saturating_add(1));
}

fn take_length<B: ByteBuf>(at: &mut B) -> anyhow::Result<usize> {
    let length = take_uvarint(at)?.checked_sub(1);
    length.ok_or_else(|| anyhow!("a null where a value must be"))
}

fn take_uvarint<B: ByteBuf>(at: &mut B) -> anyhow::Result<usize> {
    let mut value = 0;
    for shift in [0, 7, 14, 21, 28] {
        let byte = at.try_get_u8()?;
        value |= usize::from(byte & 0x7F) << shift;
        if byte < 0x80 {
            return Ok(value);
        }
    }
    Err(anyhow!("a length of more than five bytes"))
}

/// Tagged fields by their tags.
pub type Tags = BTreeMap<usize, Bytes>;

pub(super) fn put_tags<B: BufMut>(out: &mut B, tags: &Tags) {
    put_uvarint(out, tags.len());
    for (tag, bytes) in tags {
        put_uvarint(out, *tag);
        put_uvarint(out, bytes.len());
        out.put_slice(bytes);
    }
}

pub(super) fn take_tags<B: ByteBuf>(at: &mut B) -> anyhow::Result<Tags> {
    let mut tags = Tags::new();
    for _ in 0..take_uvarint(at)? {
        let tag = take_uvarint(at)?;
        let size = take_uvarint(at)?;
        tags.insert(tag, at.try_get_bytes(size)?);
    }
    Ok(tags)
}

/// Defines message structs that implement `Value`. `in` gives the versions that have a field.
macro_rules! layouts {
    ($($(#[$about:meta])* $name:ident {
        $($(#[$what:meta])* $field:ident: $type:ty $(, in $versions:expr)?;)*
    })*) => {
        $($(#[$about])*
        #[derive(Clone, Debug, Default, PartialEq, Eq)]
        pub struct $name {
            $($(#[$what])* pub $field: $type,)*
            pub unknown_tagged_fields: Tags,
        }

        impl Value for $name {
            fn put<B: bytes::BufMut>(&self, out: &mut B, version: i16) {
                let _ = version;
                $(if true $(&& $versions.contains(&version))? {
                    self.$field.put(out, version);
                })*
                put_tags(out, &self.unknown_tagged_fields);
            }

            fn take<B: ByteBuf>(at: &mut B, version: i16) -> anyhow::Result<Self> {
                let _ = version;
                Ok(Self {
                    $($field: if true $(&& $versions.contains(&version))? {
                        Value::take(at, version)?
                    } else {
                        Default::default()
                    },)*
                    unknown_tagged_fields: take_tags(at)?,
                })
            }
        }

        impl Nullable for $name {
            const NULL: u8 = 0xFF;
            const IS_MARKED: bool = true;
        })*
    };
}

/// Implements the `kafka-protocol` traits for request and response pairs with the given versions.
macro_rules! exchanges {
    (@message $message:ident, $header:literal, $versions:expr) => {
        impl Message for $message {
            const VERSIONS: VersionRange = $versions;
            const DEPRECATED_VERSIONS: Option<VersionRange> = None;
        }

        impl HeaderVersion for $message {
            fn header_version(_: i16) -> i16 {
                $header
            }
        }

        impl Encodable for $message {
            fn encode<B: ByteBufMut>(&self, out: &mut B, version: i16) -> anyhow::Result<()> {
                self.put(out, version);
                Ok(())
            }

            fn compute_size(&self, version: i16) -> anyhow::Result<usize> {
                let mut out = Vec::new();
                self.put(&mut out, version);
                Ok(out.len())
            }
        }

        impl Decodable for $message {
            fn decode<B: ByteBuf>(at: &mut B, version: i16) -> anyhow::Result<Self> {
                Self::take(at, version)
            }
        }
    };
    ($($request:ident -> $response:ident: $api:ident, $versions:expr;)*) => {
        $(impl Request for $request {
            const KEY: i16 = ApiKey::$api as i16;
            type Response = $response;
        }
        exchanges!(@message $request, 2, $versions);
        exchanges!(@message $response, 1, $versions);)*
    }
}

pub(super) use {exchanges, layouts};
