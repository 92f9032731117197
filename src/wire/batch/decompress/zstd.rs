//! Decodes concatenated zstd frames (RFC 8878).
//!
//! A streaming compressor does not know how much will follow, so it states its level's whole window
//! in every frame: Java's producer at level 22 states 128 MiB for ten bytes. libzstd would allocate
//! that. No match reaches further back than the start of its frame, so such a frame is decoded with
//! a smaller window instead, and is too large only if its content exceeds that window.

use std::cell::Cell;
use std::io;

use bytes::{Buf, Bytes};
use zstd_safe::{DCtx, InBuffer, OutBuffer, ResetDirective};

use super::{Decoder, first_bytes, invalid_data, too_large};

const MAGIC: &[u8] = b"\x28\xb5\x2f\xfd";
/// The position of a frame's flags, and of the window descriptor that follows them.
const FLAGS_AT: usize = 4;
const WINDOW_AT: usize = 5;
/// The flag of a frame that has no window descriptor, because its window is its content size.
const SINGLE_SEGMENT: u8 = 0x20;
const HEADER_BYTES_MAX: usize = 18;
/// A window that is always allowed; levels up to 19 state no more.
const WINDOW_BYTES_MIN: u64 = 8 << 20;
/// The window of level 22. libzstd refuses a larger one by default, and so do Kafka's consumers.
const WINDOW_BYTES_MAX: u64 = 128 << 20;
/// The maximum input per step. It exceeds one block, the smallest unit that yields output.
const INPUT_BYTES_MAX: usize = 256 << 10;
/// The output per step. libzstd decodes a frame that states no larger size without a copy.
const OUTPUT_BYTES: usize = 128 << 10;
/// The largest context that a thread keeps. Java's default level has a window of 2 MiB.
const SPARE_BYTES_MAX: usize = 3 << 20;

thread_local! {
    static SPARE_CONTEXT: Cell<Option<DCtx<'static>>> = const { Cell::new(None) };
}

pub(super) struct Zstd {
    /// `None` only while this is dropped.
    context: Option<DCtx<'static>>,
    /// The input that the context has not consumed.
    rest: Bytes,
    is_in_frame: bool,
    /// The most memory for a window.
    window_bytes_max: u64,
    /// The output that the current frame may still have, if its window was reduced.
    output_left: Option<u64>,
}

impl Zstd {
    /// Returns `None` if there is no memory for a context.
    pub fn new(body: Bytes, bytes_max: usize) -> Option<Zstd> {
        let spare = SPARE_CONTEXT.try_with(Cell::take).ok().flatten();
        let mut context = spare.or_else(DCtx::try_create)?;
        context.reset(ResetDirective::SessionOnly).ok()?;
        Some(Zstd {
            context: Some(context),
            rest: body,
            is_in_frame: false,
            window_bytes_max: (bytes_max as u64).clamp(WINDOW_BYTES_MIN, WINDOW_BYTES_MAX),
            output_left: None,
        })
    }

    /// Checks the next frame's header. If its window is too large, decodes it with a smaller one.
    fn begin_frame(&mut self, output: &mut OutBuffer<'_, [u8]>) -> io::Result<()> {
        self.output_left = None;
        // In some builds libzstd reads its legacy formats too, which have other magics.
        let is_known = self.rest.starts_with(MAGIC);
        let fields = self.rest.get(FLAGS_AT..=WINDOW_AT).filter(|_| is_known);
        let Some(&[flags, descriptor]) = fields else {
            return Err(invalid_data());
        };
        if flags & SINGLE_SEGMENT != 0 {
            return match zstd_safe::get_frame_content_size(&self.rest) {
                Ok(Some(bytes)) if bytes > self.window_bytes_max => Err(too_large()),
                _ => Ok(()),
            };
        }
        let stated = window_bytes(descriptor);
        if stated <= self.window_bytes_max {
            return Ok(());
        }
        let reduced = (0..=descriptor).find(|it| window_bytes(*it) >= self.window_bytes_max);
        let reduced = reduced.filter(|_| stated <= WINDOW_BYTES_MAX);
        let mut header = Vec::from_iter(self.rest.iter().copied().take(HEADER_BYTES_MAX));
        *header.get_mut(WINDOW_AT).ok_or_else(invalid_data)? = reduced.ok_or_else(invalid_data)?;
        self.output_left = Some(self.window_bytes_max);
        self.decompress(Some(&header), output)
    }

    /// Passes the next input to libzstd, or else a modified `copy` of its first bytes.
    fn decompress(&mut self, copy: Option<&[u8]>, out: &mut OutBuffer<'_, [u8]>) -> io::Result<()> {
        let context = self.context.as_mut().ok_or_else(invalid_data)?;
        let next = self.rest.get(..INPUT_BYTES_MAX).unwrap_or(&self.rest);
        let mut input = InBuffer::around(copy.unwrap_or(next));
        let decoded = context.decompress_stream(out, &mut input);
        let taken = input.pos();
        // Zero means that the frame is complete and fully flushed.
        self.is_in_frame = decoded.map_err(|_| invalid_data())? != 0;
        self.rest.advance(taken);
        Ok(())
    }
}

/// Returns the size that a window descriptor states (RFC 8878, 3.1.1.1.2).
fn window_bytes(descriptor: u8) -> u64 {
    let (exponent, mantissa) = (descriptor >> 3, descriptor & 7);
    (u64::from(8 | mantissa) << 7) << exponent
}

impl Decoder for Zstd {
    fn decode(&mut self, out: &mut Vec<u8>) -> io::Result<usize> {
        let mut output = OutBuffer::around(first_bytes(out, OUTPUT_BYTES));
        if !self.is_in_frame {
            self.begin_frame(&mut output)?;
        }
        // A tiny frame may have ended within the copy of its header.
        if self.is_in_frame || self.output_left.is_none() {
            self.decompress(None, &mut output)?;
        }
        let produced = output.pos();
        if let Some(left) = &mut self.output_left {
            *left = left.checked_sub(produced as u64).ok_or_else(too_large)?;
        }
        Ok(produced)
    }

    fn has_ended(&self) -> bool {
        self.rest.is_empty() && !self.is_in_frame
    }
}

impl Drop for Zstd {
    fn drop(&mut self) {
        if let Some(context) = self.context.take_if(|it| it.sizeof() <= SPARE_BYTES_MAX) {
            // This fails only while the thread ends.
            let _ = SPARE_CONTEXT.try_with(|spare| spare.set(Some(context)));
        }
    }
}
