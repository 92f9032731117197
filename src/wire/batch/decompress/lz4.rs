//! Decodes one LZ4 frame (LZ4 Frame Format 1.6).
//!
//! The frame decoder of `lz4_flex` copies its input, and for each frame zeroes a buffer of the
//! largest block, which some clients declare as 4 MiB. Here it reads only frames of linked blocks.

use std::hash::Hasher;
use std::io;

use bytes::{Buf, Bytes};
use twox_hash::XxHash32;

use super::{Decoder, Reading, first_bytes, invalid_data};

/// Legacy frames, which Kafka rejects too, have another magic.
const MAGIC: &[u8] = b"\x04\x22\x4d\x18";
/// The flags of a frame. Those in `FIXED` must be as in `VERSION`: no dictionary, nothing reserved.
const FIXED: u8 = 0xc3;
const VERSION: u8 = 0x40;
const INDEPENDENT_BLOCKS: u8 = 0x20;
const BLOCK_CHECKSUMS: u8 = 0x10;
const CONTENT_SIZE: u8 = 0x08;
const CONTENT_CHECKSUM: u8 = 0x04;
/// The bit of a block's length which says that it is not compressed.
const UNCOMPRESSED: u32 = 1 << 31;
/// The smallest of the four block sizes. Each is four times the previous one.
const BLOCK_BYTES_MIN: usize = 64 << 10;

/// A frame of independent blocks.
struct Frame {
    rest: Bytes,
    has_block_checksums: bool,
    block_bytes_max: usize,
    /// The bytes that are still to come, if the frame states its size.
    content_left: Option<u64>,
    content_checksum: Option<XxHash32>,
    has_ended: bool,
}

/// Returns whether the frame's blocks depend on each other, which Java's clients cannot read.
pub fn has_linked_blocks(body: &[u8]) -> bool {
    let flags = body.strip_prefix(MAGIC).and_then(<[u8]>::first);
    flags.is_some_and(|flags| flags & INDEPENDENT_BLOCKS == 0)
}

/// Returns `None` if the header is invalid.
pub(super) fn open(body: Bytes) -> Option<Box<dyn Decoder>> {
    if has_linked_blocks(&body) {
        let decoder = lz4_flex::frame::FrameDecoder::new(body.reader());
        return Some(Reading::boxed(decoder));
    }
    Some(Box::new(Frame::parse(body)?))
}

impl Frame {
    fn parse(mut body: Bytes) -> Option<Self> {
        let descriptor = body.strip_prefix(MAGIC)?;
        let (&[flags, sizes], mut rest) = descriptor.split_first_chunk()?;
        let content_left = match flags & CONTENT_SIZE {
            0 => None,
            _ => Some(rest.try_get_u64_le().ok()?),
        };
        let descriptor = descriptor.get(..descriptor.len().checked_sub(rest.len())?)?;
        let checksum = (XxHash32::oneshot(0, descriptor) >> 8) as u8;
        let block_bytes_max = match sizes {
            0x40 => BLOCK_BYTES_MIN,
            0x50 => BLOCK_BYTES_MIN << 2,
            0x60 => BLOCK_BYTES_MIN << 4,
            0x70 => BLOCK_BYTES_MIN << 6,
            _ => return None,
        };
        if flags & FIXED != VERSION || rest.try_get_u8().ok()? != checksum {
            return None;
        }
        let header_bytes = body.len().checked_sub(rest.len())?;
        body.advance(header_bytes);
        Some(Self {
            rest: body,
            has_block_checksums: flags & BLOCK_CHECKSUMS != 0,
            block_bytes_max,
            content_left,
            content_checksum: (flags & CONTENT_CHECKSUM != 0).then(|| XxHash32::with_seed(0)),
            has_ended: false,
        })
    }

    /// Decompresses a block. `out` grows only as far as the block needs it.
    fn decompress(&self, block: &[u8], out: &mut Vec<u8>) -> io::Result<usize> {
        let mut size = out.len().clamp(BLOCK_BYTES_MIN, self.block_bytes_max);
        loop {
            match lz4_flex::block::decompress_into(block, first_bytes(out, size)) {
                Ok(length) => return Ok(length),
                Err(_) if size == self.block_bytes_max => return Err(invalid_data()),
                Err(_) => size = size.saturating_mul(4).min(self.block_bytes_max),
            }
        }
    }

    /// Checks what follows the end mark.
    fn end(&mut self) -> io::Result<usize> {
        if let Some(content) = &self.content_checksum {
            check(self.rest.try_get_u32_le()? == content.finish_32())?;
        }
        check(self.rest.is_empty() && self.content_left.is_none_or(|left| left == 0))?;
        self.has_ended = true;
        Ok(0)
    }
}

impl Decoder for Frame {
    fn decode(&mut self, out: &mut Vec<u8>) -> io::Result<usize> {
        let head = self.rest.try_get_u32_le()?;
        if head == 0 {
            return self.end();
        }
        let stored = (head & !UNCOMPRESSED) as usize;
        check(stored <= self.block_bytes_max)?;
        let block = self.rest.get(..stored).ok_or_else(invalid_data)?;
        let checksum = (self.has_block_checksums).then(|| XxHash32::oneshot(0, block));
        let length = if head & UNCOMPRESSED == 0 {
            self.decompress(block, out)?
        } else {
            first_bytes(out, stored).copy_from_slice(block);
            stored
        };
        self.rest.advance(stored);
        if let Some(checksum) = checksum {
            check(self.rest.try_get_u32_le()? == checksum)?;
        }
        if let Some(left) = &mut self.content_left {
            *left = left.checked_sub(length as u64).ok_or_else(invalid_data)?;
        }
        if let Some(content) = &mut self.content_checksum {
            content.write(first_bytes(out, length));
        }
        Ok(length)
    }

    fn has_ended(&self) -> bool {
        self.has_ended
    }
}

fn check(is_valid: bool) -> io::Result<()> {
    is_valid.then_some(()).ok_or_else(invalid_data)
}
