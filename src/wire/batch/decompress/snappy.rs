//! Decodes snappy: one raw block, or the framing of Java's streams (xerial).

use std::io;

use bytes::{Buf, Bytes};

use super::{Decoder, first_bytes, invalid_data, too_large};

/// The maximum expansion ratio: 64 bytes from a three-byte copy.
const GROWTH_MAX: usize = 22;
/// The framing of Java's snappy streams: magic, then two versions of four bytes.
const XERIAL_MAGIC: &[u8] = b"\x82SNAPPY\0";
const XERIAL_HEADER_BYTES: usize = 16;

pub(super) struct Snappy {
    rest: Bytes,
    is_framed: bool,
    bytes_max: usize,
}

impl Snappy {
    pub fn new(mut body: Bytes, bytes_max: usize) -> Snappy {
        let is_framed = body.starts_with(XERIAL_MAGIC) && body.len() >= XERIAL_HEADER_BYTES;
        if is_framed {
            body.advance(XERIAL_HEADER_BYTES);
        }
        Snappy {
            rest: body,
            is_framed,
            bytes_max,
        }
    }
}

impl Decoder for Snappy {
    fn decode(&mut self, out: &mut Vec<u8>) -> io::Result<usize> {
        let length = match self.is_framed {
            true => self.rest.try_get_u32()? as usize,
            false => self.rest.len(),
        };
        let block = self.rest.get(..length).ok_or_else(invalid_data)?;
        let claimed = snap::raw::decompress_len(block)?;
        if claimed > length.saturating_mul(GROWTH_MAX) {
            return Err(invalid_data());
        }
        if claimed > self.bytes_max {
            return Err(too_large());
        }
        let decoded = snap::raw::Decoder::new().decompress(block, first_bytes(out, claimed))?;
        self.rest.advance(length);
        Ok(decoded)
    }

    fn has_ended(&self) -> bool {
        self.rest.is_empty()
    }
}
