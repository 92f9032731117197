//! Streaming decompression for Kafka's four codecs, with limits on memory and work.
//!
//! Lengths in the input are never trusted: output is produced on demand, and oversized windows and
//! blocks are rejected. One read may decompress a whole block: 4 MiB for lz4, 128 KiB for zstd, and
//! up to the caller's limit for snappy. An oversized zstd block is rejected no later than when the
//! window fills. A batch could hold millions of empty blocks, so only a limited run of them is
//! skipped.

use std::io::{BufReader, Error, ErrorKind, Read};
use std::panic::{AssertUnwindSafe, catch_unwind};

use bytes::buf::Reader;
use bytes::{Buf, Bytes};
use flate2::bufread::MultiGzDecoder;
use zstd_safe::{DCtx, DParameter, InBuffer, OutBuffer};

use super::check::BatchError;
use super::header::Codec;

/// The size of each read from a decoder.
const READ_BYTES: usize = 16 << 10;
/// The lz4 frame magic. Legacy frames, which Kafka rejects too, have 8 MiB blocks.
const LZ4_MAGIC: &[u8] = b"\x04\x22\x4d\x18";
const ZSTD_MAGIC: &[u8] = b"\x28\xb5\x2f\xfd";
/// A zstd window that is always allowed; levels up to 19 need no more.
const ZSTD_WINDOW_BYTES: usize = 8 << 20;
/// The maximum zstd input per read. It exceeds one block, the smallest unit that yields output.
const ZSTD_INPUT_BYTES: usize = 256 << 10;
/// The maximum gzip input per read. Gzip yields output every few hundred bytes, and skipping empty
/// blocks costs a microsecond per two bytes.
const GZIP_INPUT_BYTES: usize = 8 << 10;
const GZIP_READ_BYTES: usize = 4 << 10;
/// Snappy's maximum expansion ratio: 64 bytes from a three-byte copy.
const SNAPPY_GROWTH_MAX: usize = 22;
/// The framing of Java's snappy streams: magic, then two versions of four bytes.
const XERIAL_MAGIC: &[u8] = b"\x82SNAPPY\0";
const XERIAL_HEADER_BYTES: usize = 16;

/// Decompressed records.
pub(super) type Stream = BufReader<PanicGuard>;

/// Opens a decompression stream. `bytes_max` limits blocks and windows; the caller must limit the
/// total output.
pub(super) fn open(codec: Codec, body: Bytes, bytes_max: usize) -> Result<Stream, BatchError> {
    let inner: Box<dyn Read + Send> = match codec {
        Codec::None => Box::new(body.reader()),
        Codec::Gzip => Box::new(Gzip::new(body)),
        Codec::Snappy => Box::new(Snappy::new(body, bytes_max)),
        Codec::Lz4 if body.starts_with(LZ4_MAGIC) => {
            Box::new(lz4_flex::frame::FrameDecoder::new(body.reader()))
        }
        Codec::Lz4 => Box::new(std::io::empty()),
        Codec::Zstd => Box::new(Zstd::new(body, bytes_max).ok_or(BatchError::Decompression)?),
    };
    Ok(BufReader::with_capacity(
        READ_BYTES,
        PanicGuard(Some(inner)),
    ))
}

/// A wrapper that turns panics of a third-party decoder on untrusted input into errors.
pub(super) struct PanicGuard(Option<Box<dyn Read + Send>>);

impl Read for PanicGuard {
    fn read(&mut self, out: &mut [u8]) -> std::io::Result<usize> {
        let Some(mut inner) = self.0.take() else {
            return Err(invalid_data());
        };
        let (inner, read) = catch_unwind(AssertUnwindSafe(move || {
            let read = inner.read(out);
            (inner, read)
        }))
        .map_err(|_| invalid_data())?;
        self.0 = Some(inner);
        read
    }
}

fn invalid_data() -> Error {
    Error::from(ErrorKind::InvalidData)
}

/// A decoder for concatenated gzip members.
struct Gzip(MultiGzDecoder<BufReader<Metered>>);

impl Gzip {
    fn new(body: Bytes) -> Gzip {
        let input = Metered {
            rest: body.reader(),
            taken: 0,
        };
        let input = BufReader::with_capacity(GZIP_READ_BYTES, input);
        Gzip(MultiGzDecoder::new(input))
    }
}

impl Read for Gzip {
    fn read(&mut self, out: &mut [u8]) -> std::io::Result<usize> {
        self.0.get_mut().get_mut().taken = 0;
        self.0.read(out)
    }
}

/// A reader that fails after `GZIP_INPUT_BYTES`, until `taken` is reset.
struct Metered {
    rest: Reader<Bytes>,
    taken: usize,
}

impl Read for Metered {
    fn read(&mut self, out: &mut [u8]) -> std::io::Result<usize> {
        if self.taken >= GZIP_INPUT_BYTES {
            return Err(invalid_data());
        }
        let read = self.rest.read(out)?;
        self.taken = self.taken.saturating_add(read);
        Ok(read)
    }
}

/// A block-by-block decoder for raw or xerial-framed snappy.
struct Snappy {
    rest: Bytes,
    framed: bool,
    block: Vec<u8>,
    taken: usize,
    bytes_max: usize,
}

impl Snappy {
    fn new(mut body: Bytes, bytes_max: usize) -> Snappy {
        let framed = body.starts_with(XERIAL_MAGIC) && body.len() >= XERIAL_HEADER_BYTES;
        if framed {
            body.advance(XERIAL_HEADER_BYTES);
        }
        Snappy {
            rest: body,
            framed,
            block: Vec::new(),
            taken: 0,
            bytes_max,
        }
    }

    fn next_block(&mut self) -> std::io::Result<()> {
        let input = if self.framed {
            let length = self.rest.try_get_u32().map_err(|_| invalid_data())? as usize;
            if length > self.rest.len() {
                return Err(invalid_data());
            }
            self.rest.split_to(length)
        } else {
            std::mem::take(&mut self.rest)
        };
        let claimed = snap::raw::decompress_len(&input).map_err(|_| invalid_data())?;
        let possible = input.len().saturating_mul(SNAPPY_GROWTH_MAX);
        if claimed > self.bytes_max.min(possible) {
            return Err(invalid_data());
        }
        self.block = snap::raw::Decoder::new()
            .decompress_vec(&input)
            .map_err(|_| invalid_data())?;
        self.taken = 0;
        Ok(())
    }
}

impl Read for Snappy {
    fn read(&mut self, out: &mut [u8]) -> std::io::Result<usize> {
        if self.taken >= self.block.len() {
            if self.rest.is_empty() {
                return Ok(0);
            }
            // An empty block ends the stream. Otherwise one read could skip millions of them.
            self.next_block()?;
        }
        let mut left = self.block.get(self.taken..).unwrap_or_default();
        let read = left.read(out)?;
        self.taken = self.taken.saturating_add(read);
        Ok(read)
    }
}

/// The largest window that libzstd accepts as a limit on every platform.
const ZSTD_WINDOW_LOG_MAX: u32 = 30;

/// A decoder for concatenated zstd frames. An empty frame ends the stream.
struct Zstd {
    decoder: DCtx<'static>,
    /// The input that the decoder has not consumed.
    rest: Bytes,
    is_in_frame: bool,
}

impl Zstd {
    fn new(body: Bytes, bytes_max: usize) -> Option<Zstd> {
        let mut decoder = DCtx::try_create()?;
        let window_log = bytes_max
            .max(ZSTD_WINDOW_BYTES)
            .ilog2()
            .min(ZSTD_WINDOW_LOG_MAX);
        let limit = DParameter::WindowLogMax(window_log);
        decoder.set_parameter(limit).ok()?;
        Some(Zstd {
            decoder,
            rest: body,
            is_in_frame: false,
        })
    }
}

impl Read for Zstd {
    fn read(&mut self, out: &mut [u8]) -> std::io::Result<usize> {
        // In some builds libzstd reads its legacy formats too, which have other magics.
        if !self.is_in_frame && !self.rest.starts_with(ZSTD_MAGIC) {
            return Ok(0);
        }
        let max = self.rest.len().min(ZSTD_INPUT_BYTES);
        let mut input = InBuffer::around(self.rest.get(..max).unwrap_or_default());
        let mut output = OutBuffer::around(out);
        let decoded = self.decoder.decompress_stream(&mut output, &mut input);
        let (taken, produced) = (input.pos(), output.pos());
        // Zero means that the frame is complete and fully flushed.
        self.is_in_frame = decoded.map_err(|_| invalid_data())? != 0;
        self.rest.advance(taken);
        Ok(produced)
    }
}
