//! The field reader of the specialized decoders for Produce and Fetch requests.
//!
//! It applies the rules of `guard` while it reads, so these requests need no separate validation.

use super::RequestHeader;
use super::cursor::Cursor;
use super::guard::{self, GuardError};
use uuid::Uuid;

/// The first version of Produce and of Fetch that identifies topics by id (KIP-516).
const TOPIC_IDS_SINCE: i16 = 13;

/// A read position in a request body.
pub(super) struct Reader<'a> {
    pub(super) at: Cursor<'a>,
    pub(super) version: i16,
    is_flexible: bool,
    /// How many more array elements and tagged fields the request may have.
    elements_left: u32,
}

impl<'a> Reader<'a> {
    #[inline]
    pub(super) fn new(header: &RequestHeader, body: &'a [u8], elements_max: u32) -> Self {
        Self {
            at: Cursor::new(body),
            version: header.version,
            is_flexible: header.reply_to().is_flexible(),
            elements_left: elements_max,
        }
    }

    #[inline(always)]
    pub(super) fn nullable_text(&mut self) -> Result<Option<&'a str>, GuardError> {
        let text = guard::text_bytes(&mut self.at, self.is_flexible)?;
        let text = text.map(str::from_utf8).transpose();
        text.map_err(|_| GuardError::InvalidUtf8)
    }

    #[inline(always)]
    pub(super) fn text(&mut self) -> Result<&'a str, GuardError> {
        self.nullable_text()?.ok_or(GuardError::NullNotAllowed)
    }

    /// Reads a topic's name or its id, whichever this version has. The other is empty or nil.
    #[inline(always)]
    pub(super) fn topic(&mut self) -> Result<(&'a str, Uuid), GuardError> {
        if self.version >= TOPIC_IDS_SINCE {
            Ok(("", Uuid::from_bytes(self.at.array()?)))
        } else {
            Ok((self.text()?, Uuid::nil()))
        }
    }

    /// Reads a nullable byte string. Null counts as empty.
    #[inline(always)]
    pub(super) fn bytes(&mut self) -> Result<&'a [u8], GuardError> {
        let length = guard::length(&mut self.at, self.is_flexible)?;
        Ok(self.at.take(length.unwrap_or(0))?)
    }

    /// Reads the length of an array whose elements have at least `element_bytes_min` bytes each.
    #[inline(always)]
    pub(super) fn array(&mut self, element_bytes_min: usize) -> Result<usize, GuardError> {
        let count = guard::length(&mut self.at, self.is_flexible)?;
        let count = count.ok_or(GuardError::NullNotAllowed)?;
        if count.saturating_mul(element_bytes_min) > self.at.remaining() {
            return Err(GuardError::ArrayTooLong);
        }
        guard::count_elements(&mut self.elements_left, count)?;
        Ok(count)
    }

    /// Reads the tagged fields of a struct, if this version has them. `field` gets each tag and a
    /// reader of its value, which it must consume.
    #[inline(always)]
    pub(super) fn tags(
        &mut self,
        field: impl FnMut(u32, &mut Self) -> Result<(), GuardError>,
    ) -> Result<(), GuardError> {
        if !self.is_flexible {
            return Ok(());
        }
        match self.at.uvarint()? {
            0 => Ok(()),
            count => self.tagged_fields(count, field),
        }
    }

    #[inline(always)]
    pub(super) fn skip_tags(&mut self) -> Result<(), GuardError> {
        self.tags(|_, value| value.rest().map(drop))
    }

    /// Consumes the remaining bytes.
    pub(super) fn rest(&mut self) -> Result<&'a [u8], GuardError> {
        Ok(self.at.take(self.at.remaining())?)
    }

    #[inline(never)]
    fn tagged_fields(
        &mut self,
        count: u32,
        mut field: impl FnMut(u32, &mut Self) -> Result<(), GuardError>,
    ) -> Result<(), GuardError> {
        guard::count_elements(&mut self.elements_left, count as usize)?;
        let mut lowest_allowed = 0;
        for _ in 0..count {
            let tag = guard::next_tag(&mut self.at, &mut lowest_allowed)?;
            let size = self.at.uvarint()? as usize;
            let value = Cursor::new(self.at.take(size)?);
            let after = std::mem::replace(&mut self.at, value);
            field(tag, self)?;
            if self.at.remaining() > 0 {
                return Err(GuardError::TagMismatch);
            }
            self.at = after;
        }
        Ok(())
    }
}
