//! Kafka's four codecs as bounded streams.
//!
//! Nothing here trusts a length that the compressed bytes claim: output is made as it is asked
//! for, and windows and blocks are refused when they pass their bound. One read may decompress a
//! whole block: 4 MiB of lz4, 128 KiB of zstd, of snappy all that the caller allows. A zstd block
//! that goes on beyond its bound is refused at the latest when the window is full. Empty blocks,
//! of which a batch could hold millions, are passed over for a bounded length only.

use std::io::{BufReader, Error, ErrorKind, Read};
use std::panic::{AssertUnwindSafe, catch_unwind};

use bytes::buf::Reader;
use bytes::{Buf, Bytes};
use flate2::bufread::MultiGzDecoder;
use zstd_safe::{DCtx, DParameter, InBuffer, OutBuffer};

use super::check::BatchError;
use super::header::Codec;

/// What is read from a decoder at a time.
const READ_BYTES: usize = 16 << 10;
/// How a frame of lz4 begins. Legacy ones, which Kafka does not take, have blocks of 8 MiB.
const LZ4_MAGIC: &[u8] = b"\x04\x22\x4d\x18";
const ZSTD_MAGIC: &[u8] = b"\x28\xb5\x2f\xfd";
/// A zstd window that is always allowed; levels up to 19 need no more.
const ZSTD_WINDOW_BYTES: usize = 8 << 20;
/// What one read takes of zstd's input: more than a block, the least that yields something.
const ZSTD_INPUT_BYTES: usize = 256 << 10;
/// The same of gzip's, which yields something every few hundred bytes. To pass over its empty
/// blocks takes a microsecond for every other byte.
const GZIP_INPUT_BYTES: usize = 8 << 10;
const GZIP_READ_BYTES: usize = 4 << 10;
/// What snappy's format can reach: 64 bytes from a copy of three.
const SNAPPY_GROWTH_MAX: usize = 22;
/// The framing of Java's snappy streams: magic, then two versions of four bytes.
const XERIAL_MAGIC: &[u8] = b"\x82SNAPPY\0";
const XERIAL_HEADER_BYTES: usize = 16;

/// Decompressed records.
pub(super) type Stream = BufReader<Fenced>;

/// Opens the records of a compressed batch. `bytes_max` bounds blocks and windows; how much is
/// read in all is the reader's affair.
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
    Ok(BufReader::with_capacity(READ_BYTES, Fenced(Some(inner))))
}

/// A decoder whose panics are errors: these crates are not ours, and their input is hostile.
pub(super) struct Fenced(Option<Box<dyn Read + Send>>);

impl Read for Fenced {
    fn read(&mut self, out: &mut [u8]) -> std::io::Result<usize> {
        let Some(mut inner) = self.0.take() else {
            return Err(bad());
        };
        let (inner, read) = catch_unwind(AssertUnwindSafe(move || {
            let read = inner.read(out);
            (inner, read)
        }))
        .map_err(|_| bad())?;
        self.0 = Some(inner);
        read
    }
}

fn bad() -> Error {
    Error::from(ErrorKind::InvalidData)
}

/// Gzip members, one behind the other.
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

/// Gives no more than `GZIP_INPUT_BYTES` before `taken` is set back.
struct Metered {
    rest: Reader<Bytes>,
    taken: usize,
}

impl Read for Metered {
    fn read(&mut self, out: &mut [u8]) -> std::io::Result<usize> {
        if self.taken >= GZIP_INPUT_BYTES {
            return Err(bad());
        }
        let read = self.rest.read(out)?;
        self.taken = self.taken.saturating_add(read);
        Ok(read)
    }
}

/// Snappy, bare or in Java's framing; a block at a time.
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
            let length = self.rest.try_get_u32().map_err(|_| bad())? as usize;
            if length > self.rest.len() {
                return Err(bad());
            }
            self.rest.split_to(length)
        } else {
            std::mem::take(&mut self.rest)
        };
        let claimed = snap::raw::decompress_len(&input).map_err(|_| bad())?;
        let possible = input.len().saturating_mul(SNAPPY_GROWTH_MAX);
        if claimed > self.bytes_max.min(possible) {
            return Err(bad());
        }
        self.block = snap::raw::Decoder::new()
            .decompress_vec(&input)
            .map_err(|_| bad())?;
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
            // An empty block reads as the end: a million of them would be passed over in one read.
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

/// Zstandard frames, one behind the other. One without content reads as the end.
struct Zstd {
    decoder: DCtx<'static>,
    /// What the decoder has not taken.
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
        let most = self.rest.len().min(ZSTD_INPUT_BYTES);
        let mut input = InBuffer::around(self.rest.get(..most).unwrap_or_default());
        let mut output = OutBuffer::around(out);
        let decoded = self.decoder.decompress_stream(&mut output, &mut input);
        let (taken, made) = (input.pos(), output.pos());
        // Zero: the frame has ended, and all of it was handed out.
        self.is_in_frame = decoded.map_err(|_| bad())? != 0;
        self.rest.advance(taken);
        Ok(made)
    }
}
