//! Request validation that protects the decoder from memory exhaustion.
//!
//! The decoder allocates for whatever length an array claims, and small elements grow many times
//! when decoded. So each body is first checked against its API's layout without allocating. A body
//! that passes is complete and decodes into bounded memory.
//!
//! Start reading at `check`; the layouts are in `layouts`.

mod layouts;
mod sample;
mod shape;

use super::ApiKey;
use super::cursor::{Cursor, ReadError};
use super::versions::Api;
pub use sample::sample;
use shape::{Element, Field, Kind, Shape};
use thalweg_base::limits;

/// The maximum total number of array elements and tagged fields in one request.
pub const ELEMENTS_MAX: u32 = limits::DECODED_ELEMENTS_MAX;

/// This many replicas of a reassigned partition count as one element, and fewer as none. So one
/// request can reassign all partitions of the largest topic.
const REPLICAS_PER_ELEMENT: usize = 8;
/// The maximum decoded memory per byte received.
pub const MEMORY_PER_BYTE_MAX: usize = 64;
/// The decoded memory allowed for even the shortest request: one map node plus a margin.
pub const MEMORY_FLOOR_BYTES: usize = 4 << 10;

/// The maximum string length, as in Kafka's parser. A 40 KB group id closes the connection.
const TEXT_BYTES_MAX: u32 = i16::MAX as u32;

/// The memory cost of a struct's first unknown tagged field, which allocates a map node.
const FIRST_TAG_BYTES: usize = 512;
/// The memory cost of each further unknown tagged field, at worst-case node occupancy.
const NEXT_TAG_BYTES: usize = 96;

/// The layout rule that a request violates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GuardError {
    /// A value reaches past the end of the frame.
    Truncated,
    /// A varint has more than five bytes, or bits beyond the 32nd.
    VarintTooLong,
    /// A length is negative where only -1, or nothing below zero, is allowed.
    NegativeLength,
    /// A non-nullable field is null.
    NullNotAllowed,
    /// An array claims more elements than the rest of the frame could hold.
    ArrayTooLong,
    /// More than `ELEMENTS_MAX` elements in all.
    TooManyElements,
    /// The request would decode into more than `MEMORY_PER_BYTE_MAX` times its size.
    TooMuchMemory,
    /// A nullable struct's marker is neither 1 (present) nor -1 (null).
    BadMarker,
    /// Tags are not strictly increasing, which would make the request ambiguous.
    TagsOutOfOrder,
    /// A tagged field's content is shorter or longer than its size says, or the tag does not
    /// exist in this version.
    TagMismatch,
    /// A compact string exceeds 32,767 bytes, so that a non-flexible version could not encode it.
    TextTooLong,
    /// A string is not UTF-8.
    InvalidUtf8,
    /// The API has no layout, because `versions` and `layouts` disagree.
    NoLayout,
}

impl std::fmt::Display for GuardError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Truncated => "a value reaches past the end of the frame",
            Self::VarintTooLong => "a varint is longer than five bytes",
            Self::NegativeLength => "a length is negative",
            Self::NullNotAllowed => "a required value is null",
            Self::ArrayTooLong => "an array claims more elements than the frame can hold",
            Self::TooManyElements => "more than 200000 elements",
            Self::TooMuchMemory => "it would take more than 64 times its size in memory",
            Self::BadMarker => "a struct is marked neither as there nor as null",
            Self::TagsOutOfOrder => "tagged fields are out of order",
            Self::TagMismatch => "a tagged field disagrees with its size or version",
            Self::TextTooLong => "a string is longer than 32767 bytes",
            Self::InvalidUtf8 => "a string is not UTF-8",
            Self::NoLayout => "the layout of this API is not known",
        })
    }
}

impl From<ReadError> for GuardError {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Truncated => GuardError::Truncated,
            ReadError::VarintTooLong => GuardError::VarintTooLong,
        }
    }
}

/// Validates a request body against the layout of this API and version. On success, it has at most
/// `elements_max` array elements and tagged fields, and decoding allocates at most
/// `MEMORY_PER_BYTE_MAX` times its length, or `MEMORY_FLOOR_BYTES`.
///
/// Returns the number of trailing bytes. Kafka ignores them, and clients rely on that: librdkafka
/// before 1.4 appends a list from a protocol draft to ApiVersions 0, and 2.16 requests all topics
/// with three extra bytes.
pub fn check(api: &Api, version: i16, body: &[u8], elements_max: u32) -> Result<usize, GuardError> {
    let shape = layouts::of(api.key).ok_or(GuardError::NoLayout)?;
    let mut walk = Walk {
        at: Cursor::new(body),
        version,
        flexible: api.is_flexible(version),
        elements_left: elements_max,
        has_replica_lists: api.key == ApiKey::AlterPartitionReassignments,
        memory_left: memory_budget(body.len()),
    };
    walk.shape(shape)?;
    Ok(walk.at.remaining())
}

fn memory_budget(received_bytes: usize) -> usize {
    MEMORY_FLOOR_BYTES.max(received_bytes.saturating_mul(MEMORY_PER_BYTE_MAX))
}

/// Reads a non-compact nullable string, as used in every request header.
pub(super) fn nullable_text<'a>(at: &mut Cursor<'a>) -> Result<Option<&'a [u8]>, GuardError> {
    match at.i16()? {
        -1 => Ok(None),
        length => {
            let length = usize::try_from(length).map_err(|_| GuardError::NegativeLength)?;
            Ok(Some(at.take(length)?))
        }
    }
}

/// Reads a nullable string of a request body, without validating its encoding.
#[inline(always)]
pub(super) fn text_bytes<'a>(
    at: &mut Cursor<'a>,
    is_flexible: bool,
) -> Result<Option<&'a [u8]>, GuardError> {
    if !is_flexible {
        return nullable_text(at);
    }
    match at.uvarint()?.checked_sub(1) {
        Some(length) if length > TEXT_BYTES_MAX => Err(GuardError::TextTooLong),
        Some(length) => Ok(Some(at.take(length as usize)?)),
        None => Ok(None),
    }
}

/// Reads the length of an array or a byte string, or `None` for null.
#[inline(always)]
pub(super) fn length(at: &mut Cursor<'_>, is_flexible: bool) -> Result<Option<usize>, GuardError> {
    if is_flexible {
        return Ok(at.uvarint()?.checked_sub(1).map(|length| length as usize));
    }
    match at.i32()? {
        -1 => Ok(None),
        length => usize::try_from(length)
            .map(Some)
            .map_err(|_| GuardError::NegativeLength),
    }
}

/// Reads the tag of a tagged field, which must be higher than the one before.
pub(super) fn next_tag(at: &mut Cursor<'_>, lowest_allowed: &mut u32) -> Result<u32, GuardError> {
    let tag = at.uvarint()?;
    if tag < *lowest_allowed {
        return Err(GuardError::TagsOutOfOrder);
    }
    *lowest_allowed = tag.checked_add(1).ok_or(GuardError::TagMismatch)?;
    Ok(tag)
}

/// Deducts `count` from the number of elements that a request may still have.
#[inline]
pub(super) fn count_elements(left: &mut u32, count: usize) -> Result<(), GuardError> {
    let count = u32::try_from(count).map_err(|_| GuardError::TooManyElements)?;
    *left = left.checked_sub(count).ok_or(GuardError::TooManyElements)?;
    Ok(())
}

/// Validates and skips tagged fields, treating all as unknown.
pub(super) fn skip_tags(at: &mut Cursor<'_>) -> Result<(), GuardError> {
    let mut walk = Walk {
        at: *at,
        version: 0,
        flexible: true,
        elements_left: ELEMENTS_MAX,
        has_replica_lists: false,
        memory_left: memory_budget(at.remaining()),
    };
    walk.tags(&[])?;
    *at = walk.at;
    Ok(())
}

struct Walk<'a> {
    at: Cursor<'a>,
    version: i16,
    flexible: bool,
    elements_left: u32,
    /// Whether the arrays of integers are the replicas of a partition each.
    has_replica_lists: bool,
    memory_left: usize,
}

impl Walk<'_> {
    fn shape(&mut self, shape: &Shape) -> Result<(), GuardError> {
        for field in shape.fields {
            if field.exists_in(self.version) {
                self.field(field)?;
            }
        }
        if self.flexible {
            self.tags(shape.tags)?;
        }
        Ok(())
    }

    /// Validates one field. Most are numbers, which take fewer instructions than a call.
    #[inline(always)]
    fn field(&mut self, field: &Field) -> Result<(), GuardError> {
        match &field.kind {
            Kind::Fixed(size) => {
                self.at.take(usize::from(*size))?;
                Ok(())
            }
            Kind::Text => self.text(field.nullable),
            Kind::Bytes => match length(&mut self.at, self.flexible)? {
                Some(length) => {
                    self.at.take(length)?;
                    Ok(())
                }
                None => null(field.nullable),
            },
            Kind::List(element) => match length(&mut self.at, self.flexible)? {
                Some(count) => self.list(element, count),
                None => null(field.nullable),
            },
            Kind::Struct(shape) if field.nullable => match self.at.take(1)? {
                [0xFF] => Ok(()),
                [1] => self.shape(shape),
                _ => Err(GuardError::BadMarker),
            },
            Kind::Struct(shape) => self.shape(shape),
        }
    }

    fn text(&mut self, nullable: bool) -> Result<(), GuardError> {
        match text_bytes(&mut self.at, self.flexible)? {
            Some(text) if text.is_ascii() || std::str::from_utf8(text).is_ok() => Ok(()),
            Some(_) => Err(GuardError::InvalidUtf8),
            None => null(nullable),
        }
    }

    fn list(&mut self, element: &Element, count: usize) -> Result<(), GuardError> {
        if count.saturating_mul(element.wire_min(self.flexible)) > self.at.remaining() {
            return Err(GuardError::ArrayTooLong);
        }
        let is_replica_list = self.has_replica_lists && matches!(element, Element::Fixed(_));
        count_elements(
            &mut self.elements_left,
            if is_replica_list {
                count / REPLICAS_PER_ELEMENT
            } else {
                count
            },
        )?;
        self.charge(count.saturating_mul(element.memory()))?;
        match element {
            Element::Fixed(size) => {
                self.at.take(count.saturating_mul(usize::from(*size)))?;
            }
            Element::Text => {
                for _ in 0..count {
                    self.text(false)?;
                }
            }
            Element::Struct(shape) => {
                for _ in 0..count {
                    self.shape(shape)?;
                }
            }
        }
        Ok(())
    }

    #[inline]
    fn tags(&mut self, known: &[Field]) -> Result<(), GuardError> {
        match self.at.uvarint()? {
            0 => Ok(()),
            count => self.tagged_fields(known, count),
        }
    }

    #[inline(never)]
    fn tagged_fields(&mut self, known: &[Field], count: u32) -> Result<(), GuardError> {
        count_elements(&mut self.elements_left, count as usize)?;
        let mut unknown_cost = FIRST_TAG_BYTES;
        let mut lowest_allowed = 0u32;
        for _ in 0..count {
            let tag = next_tag(&mut self.at, &mut lowest_allowed)?;
            let size = self.at.uvarint()? as usize;
            match known.get(tag as usize) {
                Some(field) => self.known_tag(field, size)?,
                None => {
                    self.charge(unknown_cost)?;
                    unknown_cost = NEXT_TAG_BYTES;
                    self.at.take(size)?;
                }
            }
        }
        Ok(())
    }

    fn known_tag(&mut self, field: &Field, size: usize) -> Result<(), GuardError> {
        if !field.exists_in(self.version) {
            return Err(GuardError::TagMismatch);
        }
        let expected = self
            .at
            .remaining()
            .checked_sub(size)
            .ok_or(GuardError::Truncated)?;
        self.field(field)?;
        if self.at.remaining() != expected {
            return Err(GuardError::TagMismatch);
        }
        Ok(())
    }

    fn charge(&mut self, bytes: usize) -> Result<(), GuardError> {
        self.memory_left = self
            .memory_left
            .checked_sub(bytes)
            .ok_or(GuardError::TooMuchMemory)?;
        Ok(())
    }
}

fn null(allowed: bool) -> Result<(), GuardError> {
    if allowed {
        Ok(())
    } else {
        Err(GuardError::NullNotAllowed)
    }
}

#[cfg(test)]
mod tests;
