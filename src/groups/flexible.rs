//! Flexible encoding (compact lengths, tagged fields) for consumer and streams group records.

use std::sync::Arc;

use bytes::BufMut;

use super::records::{Reader, put_text};
use super::request::GroupId;
use thalweg_base::varint;

/// Encodes a record key: the record type, the group id, and an optional member id or regex.
pub fn key_of(kind: i16, group: &GroupId, suffix: Option<&str>) -> Vec<u8> {
    let mut key = Vec::with_capacity(6 + group.len() + suffix.map_or(0, str::len));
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
pub fn put_compact_length(out: &mut Vec<u8>, length: usize) {
    varint::put(out, length as u32 + 1);
}

pub fn put_count(out: &mut Vec<u8>, count: usize) {
    put_compact_length(out, count);
}

pub fn put_compact(out: &mut Vec<u8>, bytes: &[u8]) {
    put_compact_length(out, bytes.len());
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
