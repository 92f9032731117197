//! Kafka's primitive types in records, also in the flexible encoding (compact lengths and tags).

use std::sync::Arc;

use bytes::{BufMut, Bytes};

use super::request::GroupId;
use thalweg_base::varint;

/// Encodes a record key: the record type, the group id, and an optional member id, regex or topic.
pub fn key_of(kind: i16, group: &GroupId, suffix: Option<&str>) -> Vec<u8> {
    // The key of an offset also has a partition index.
    let mut key = Vec::with_capacity(10 + group.len() + suffix.map_or(0, str::len));
    key.put_i16(kind);
    put_text(&mut key, group);
    if let Some(suffix) = suffix {
        put_text(&mut key, suffix);
    }
    key
}

/// Returns a reader positioned after the version, `Some(None)` for a tombstone, or `None` if the
/// version differs.
pub fn value_reader(value: Option<&[u8]>, version: i16) -> Option<Option<Reader<'_>>> {
    let Some(value) = value else {
        return Some(None);
    };
    let mut value = nested(value);
    (value.i16()? == version).then_some(Some(value))
}

/// Returns a flexible reader for a nested value, such as a tagged field.
pub fn nested(bytes: &[u8]) -> Reader<'_> {
    let mut reader = Reader::new(bytes);
    reader.flexible = true;
    reader
}

pub fn put_names<'a>(
    out: &mut Vec<u8>,
    names: impl IntoIterator<Item = &'a Arc<str>, IntoIter: ExactSizeIterator>,
) {
    let names = names.into_iter();
    put_count(out, names.len());
    names.for_each(|name| put_compact(out, name.as_bytes()));
}

pub fn read_names<C: FromIterator<Arc<str>>>(reader: &mut Reader<'_>) -> Option<C> {
    read_list(reader, |reader| Some(reader.text()??.into()))
}

/// Decodes a record value. Returns `None` on error and `Some(None)` for a tombstone.
pub fn read<'a, T>(
    value: Option<&mut Reader<'a>>,
    read: impl FnOnce(&mut Reader<'a>) -> Option<T>,
) -> Option<Option<T>> {
    match value {
        Some(value) => read(value).map(Some),
        None => Some(None),
    }
}

/// Decodes a record value like `read`, then skips its tagged fields.
pub fn read_plain<'a, T>(
    value: Option<&mut Reader<'a>>,
    read_fields: impl FnOnce(&mut Reader<'a>) -> Option<T>,
) -> Option<Option<T>> {
    read(value, |reader| {
        let fields = read_fields(reader)?;
        reader.skip_tags()?;
        Some(fields)
    })
}

/// Writes a compact length: the length plus one, because 0 means null.
pub fn put_count(out: &mut Vec<u8>, length: usize) {
    varint::put(out, length as u32 + 1);
}

pub fn put_compact(out: &mut Vec<u8>, bytes: &[u8]) {
    put_count(out, bytes.len());
    out.put_slice(bytes);
}

pub fn put_compact_or_null(out: &mut Vec<u8>, text: Option<&str>) {
    match text {
        Some(text) => put_compact(out, text.as_bytes()),
        None => out.put_u8(0),
    }
}

pub fn put_tag(out: &mut Vec<u8>, tag: u32, bytes: &[u8]) {
    varint::put(out, tag);
    varint::put(out, bytes.len() as u32);
    out.put_slice(bytes);
}

pub fn read_list<'a, T, L: FromIterator<T>>(
    reader: &mut Reader<'a>,
    read: impl Fn(&mut Reader<'a>) -> Option<T>,
) -> Option<L> {
    (0..reader.count()?).map(|_| read(reader)).collect()
}

pub fn put_no_tags(out: &mut Vec<u8>) {
    out.put_u8(0);
}

/// Writes the tagged fields of a struct that has only this one.
pub fn put_only_tag(out: &mut Vec<u8>, tag: u32, bytes: &[u8]) {
    varint::put(out, 1);
    put_tag(out, tag, bytes);
}

/// Thalweg's tag in the record of a member's current assignment. It has no content, and is present
/// while that is unconfirmed. Kafka and earlier releases skip it.
const UNCONFIRMED_TAG: u32 = 10_000;

/// Writes the tagged fields of a member's current assignment.
pub fn put_unconfirmed(out: &mut Vec<u8>, is_unconfirmed: bool) {
    match is_unconfirmed {
        true => put_only_tag(out, UNCONFIRMED_TAG, &[]),
        false => put_no_tags(out),
    }
}

/// Reads what `put_unconfirmed` writes, without consuming the tagged fields.
pub fn peek_unconfirmed(reader: &Reader<'_>) -> Option<bool> {
    Some(reader.clone().tag(UNCONFIRMED_TAG)?.is_some())
}

pub fn put_numbers(out: &mut Vec<u8>, numbers: impl ExactSizeIterator<Item = i32>) {
    put_count(out, numbers.len());
    numbers.for_each(|number| out.put_i32(number));
}

/// Writes an epoch, and `tagged` in tag 0 unless it is 0.
pub fn put_tagged_epoch(out: &mut Vec<u8>, epoch: i32, tagged: i64) {
    out.put_i32(epoch);
    match tagged {
        0 => put_no_tags(out),
        _ => put_only_tag(out, 0, &tagged.to_be_bytes()),
    }
}

pub fn read_tagged_epoch(reader: &mut Reader<'_>) -> Option<(i32, i64)> {
    let epoch = reader.i32()?;
    let tagged = reader.tag(0)?.and_then(|bytes| Reader::new(bytes).i64());
    Some((epoch, tagged.unwrap_or(0)))
}

/// Consumes the tagged fields, and returns the list in `tag`, which is empty if absent.
pub fn read_tagged_numbers(reader: &mut Reader<'_>, tag: u32) -> Option<Vec<i32>> {
    match reader.tag(tag)? {
        Some(bytes) => read_list(&mut nested(bytes), Reader::i32),
        None => Some(Vec::new()),
    }
}

/// Writes a string with an i16 length. Strings come from requests, so they fit in 32,767 bytes.
pub fn put_text(out: &mut Vec<u8>, text: &str) {
    debug_assert!(text.len() <= i16::MAX as usize, "a text of {}", text.len());
    out.put_i16(text.len() as i16);
    out.put_slice(text.as_bytes());
}

pub fn put_nullable(out: &mut Vec<u8>, text: Option<&str>) {
    match text {
        Some(text) => put_text(out, text),
        None => out.put_i16(-1),
    }
}

pub fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    out.put_i32(bytes.len() as i32);
    out.put_slice(bytes);
}

/// A reader of Kafka's primitive types. Methods return `None` on truncated or invalid input.
#[derive(Clone)]
pub struct Reader<'a> {
    rest: &'a [u8],
    /// Whether lengths are compact: a varint of the length plus one.
    pub flexible: bool,
}

impl<'a> Reader<'a> {
    pub fn new(bytes: &'a [u8]) -> Self {
        Self {
            rest: bytes,
            flexible: false,
        }
    }

    pub fn take(&mut self, count: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.rest.split_at_checked(count)?;
        self.rest = rest;
        Some(taken)
    }

    pub fn fixed<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.take(N)?.first_chunk().copied()
    }

    pub fn i8(&mut self) -> Option<i8> {
        self.fixed().map(i8::from_be_bytes)
    }

    pub fn i16(&mut self) -> Option<i16> {
        self.fixed().map(i16::from_be_bytes)
    }

    pub fn i32(&mut self) -> Option<i32> {
        self.fixed().map(i32::from_be_bytes)
    }

    pub fn i64(&mut self) -> Option<i64> {
        self.fixed().map(i64::from_be_bytes)
    }

    fn uvarint(&mut self) -> Option<u32> {
        varint::take(&mut self.rest)
    }

    /// Reads a nullable string. Returns `None` on error and `Some(None)` for null.
    pub fn text(&mut self) -> Option<Option<&'a str>> {
        let length = if self.flexible {
            i64::from(self.uvarint()?).checked_sub(1)?
        } else {
            i64::from(self.i16()?)
        };
        if length == -1 {
            return Some(None);
        }
        let bytes = self.take(usize::try_from(length).ok()?)?;
        std::str::from_utf8(bytes).ok().map(Some)
    }

    pub fn count(&mut self) -> Option<i64> {
        if self.flexible {
            i64::from(self.uvarint()?).checked_sub(1)
        } else {
            Some(i64::from(self.i32()?))
        }
    }

    pub fn bytes(&mut self) -> Option<Bytes> {
        let length = self.count()?;
        let bytes = self.take(usize::try_from(length).ok()?)?;
        Some(Bytes::copy_from_slice(bytes))
    }

    pub fn skip_tags(&mut self) -> Option<()> {
        if self.flexible {
            self.tag(u32::MAX).map(|_| ())
        } else {
            Some(())
        }
    }

    /// Consumes the tagged fields and returns the bytes of tag `wanted`, if present.
    pub fn tag(&mut self, wanted: u32) -> Option<Option<&'a [u8]>> {
        let mut found = None;
        for _ in 0..self.uvarint()? {
            let tag = self.uvarint()?;
            let size = self.uvarint()?;
            let bytes = self.take(size as usize)?;
            found = found.or((tag == wanted).then_some(bytes));
        }
        Some(found)
    }
}
