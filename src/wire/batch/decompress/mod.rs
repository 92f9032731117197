//! Streaming decompression for Kafka's four codecs, with limits on memory and work.
//!
//! Lengths in the input are never trusted: output is produced on demand, and windows and blocks are
//! limited. One read may decompress a whole block: 4 MiB for lz4, 128 KiB for zstd, and up to the
//! caller's limit for snappy. An oversized zstd block is rejected no later than when the window
//! fills. A batch could hold millions of empty blocks, so two in a row are rejected.
//!
//! Every produced batch passes through here, so records are read in the buffer into which they are
//! decoded, and a thread reuses that buffer and its zstd context for the next batch.

mod gzip;
mod lz4;
mod snappy;
mod zstd;

use std::cell::Cell;
use std::io::{self, BufRead, Error, ErrorKind, Read};
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};

use bytes::{Buf, Bytes};

use super::check::BatchError;
use super::header::Codec;
use super::walk::Flaw;

pub(super) use lz4::has_linked_blocks;

/// The size of each read from a decoder that has its own buffers.
const READ_BYTES: usize = 16 << 10;
/// The most that `fill_buf` returns, so that a caller can pause within a large block.
const SLICE_BYTES_MAX: usize = 128 << 10;
/// The largest buffer that a thread keeps.
const SPARE_BYTES_MAX: usize = 1 << 20;

thread_local! {
    static SPARE_BUFFER: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

trait Decoder: Send {
    /// Decodes the next block into the start of `out`, which it may enlarge. Returns its size.
    fn decode(&mut self, out: &mut Vec<u8>) -> io::Result<usize>;

    /// Returns whether the input has ended where its format allows that.
    fn has_ended(&self) -> bool;
}

/// Decompressed records. The stream ends only if its input is complete and nothing follows it.
pub(super) struct Stream {
    /// `None` after an error.
    decoder: Option<Box<dyn Decoder>>,
    buffer: Vec<u8>,
    unread: Range<usize>,
    decoded: usize,
}

/// Opens a decompression stream. `bytes_max` limits blocks and windows; the caller must limit the
/// total output.
pub(super) fn open(codec: Codec, body: Bytes, bytes_max: usize) -> Result<Stream, BatchError> {
    let decoder: Option<Box<dyn Decoder>> = match codec {
        Codec::None => Some(Reading::boxed(body.reader())),
        Codec::Gzip => Some(Reading::boxed(gzip::Gzip::new(body))),
        Codec::Snappy => Some(Box::new(snappy::Snappy::new(body, bytes_max))),
        Codec::Lz4 => lz4::open(body),
        Codec::Zstd => {
            let decoder = zstd::Zstd::new(body, bytes_max);
            Some(Box::new(decoder.ok_or(BatchError::Decompression)?))
        }
    };
    Ok(Stream {
        decoder,
        buffer: SPARE_BUFFER.try_with(Cell::take).unwrap_or_default(),
        unread: 0..0,
        decoded: 0,
    })
}

impl Stream {
    /// Returns the number of bytes that were decoded so far, read or not.
    pub fn decoded(&self) -> usize {
        self.decoded
    }

    #[inline(never)]
    fn refill(&mut self) -> io::Result<()> {
        let mut decoder = self.decoder.take().ok_or_else(invalid_data)?;
        // A third-party decoder may panic on untrusted input.
        let decode = AssertUnwindSafe(|| next_block(&mut *decoder, &mut self.buffer));
        let length = catch_unwind(decode).map_err(|_| invalid_data())??;
        self.decoder = Some(decoder);
        self.unread = 0..length;
        self.decoded = self.decoded.saturating_add(length);
        Ok(())
    }
}

/// Decodes the next block that is not empty. Returns 0 at the end.
fn next_block(decoder: &mut dyn Decoder, out: &mut Vec<u8>) -> io::Result<usize> {
    for _ in 0..2 {
        if decoder.has_ended() {
            break;
        }
        let length = decoder.decode(out)?;
        if length > 0 {
            return Ok(length);
        }
    }
    decoder.has_ended().then_some(0).ok_or_else(invalid_data)
}

impl BufRead for Stream {
    #[inline]
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        if self.unread.is_empty() {
            self.refill()?;
        }
        let unread = self.buffer.get(self.unread.clone()).unwrap_or_default();
        Ok(unread.get(..SLICE_BYTES_MAX).unwrap_or(unread))
    }

    #[inline]
    fn consume(&mut self, bytes: usize) {
        self.unread.start = self.unread.start.saturating_add(bytes);
    }
}

impl Read for Stream {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let read = self.fill_buf()?.read(out)?;
        self.consume(read);
        Ok(read)
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        let buffer = std::mem::take(&mut self.buffer);
        if (1..=SPARE_BYTES_MAX).contains(&buffer.capacity()) {
            // This fails only while the thread ends.
            let _ = SPARE_BUFFER.try_with(|spare| spare.set(buffer));
        }
    }
}

/// A decoder that is a reader.
struct Reading<R> {
    reader: R,
    has_ended: bool,
}

impl<R: Read + Send + 'static> Reading<R> {
    fn boxed(reader: R) -> Box<dyn Decoder> {
        let has_ended = false;
        Box::new(Self { reader, has_ended })
    }
}

impl<R: Read + Send> Decoder for Reading<R> {
    fn decode(&mut self, out: &mut Vec<u8>) -> io::Result<usize> {
        let read = self.reader.read(first_bytes(out, READ_BYTES))?;
        self.has_ended = read == 0;
        Ok(read)
    }

    fn has_ended(&self) -> bool {
        self.has_ended
    }
}

/// Returns the first `length` bytes of `buffer`, with any content. Replaces a shorter buffer.
fn first_bytes(buffer: &mut Vec<u8>, length: usize) -> &mut [u8] {
    if buffer.len() < length {
        // Free the old one first, since both may be large.
        *buffer = Vec::new();
        *buffer = vec![0; length];
    }
    buffer.get_mut(..length).unwrap_or_default()
}

fn invalid_data() -> Error {
    Error::from(ErrorKind::InvalidData)
}

/// Returns the error for a block or a window that needs more memory than the caller allows.
fn too_large() -> Error {
    Error::from(ErrorKind::OutOfMemory)
}

/// Returns the flaw of a batch whose `Stream` has failed with `error`.
pub(super) fn flaw_of(error: Error) -> Flaw {
    match error.kind() == ErrorKind::OutOfMemory {
        true => Flaw::TooLarge,
        false => Flaw::Decompression,
    }
}
