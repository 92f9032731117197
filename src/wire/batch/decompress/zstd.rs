//! Decodes concatenated zstd frames (RFC 8878).

use std::cell::Cell;
use std::io;

use bytes::{Buf, Bytes};
use zstd_safe::{DCtx, DParameter, InBuffer, OutBuffer, ResetDirective};

use super::{Decoder, first_bytes, invalid_data};

const MAGIC: &[u8] = b"\x28\xb5\x2f\xfd";
/// A window that is always allowed; levels up to 19 need no more.
const WINDOW_BYTES: usize = 8 << 20;
/// The largest window that libzstd accepts as a limit on every platform.
const WINDOW_LOG_MAX: u32 = 30;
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
}

impl Zstd {
    /// Returns `None` if there is no memory for a context.
    pub fn new(body: Bytes, bytes_max: usize) -> Option<Zstd> {
        let spare = SPARE_CONTEXT.try_with(Cell::take).ok().flatten();
        let mut context = spare.or_else(DCtx::try_create)?;
        context.reset(ResetDirective::SessionOnly).ok()?;
        let window_log = bytes_max.max(WINDOW_BYTES).ilog2().min(WINDOW_LOG_MAX);
        let limit = DParameter::WindowLogMax(window_log);
        context.set_parameter(limit).ok()?;
        Some(Zstd {
            context: Some(context),
            rest: body,
            is_in_frame: false,
        })
    }
}

impl Decoder for Zstd {
    fn decode(&mut self, out: &mut Vec<u8>) -> io::Result<usize> {
        // In some builds libzstd reads its legacy formats too, which have other magics.
        let is_known = self.is_in_frame || self.rest.starts_with(MAGIC);
        let context = self.context.as_mut().filter(|_| is_known);
        let context = context.ok_or_else(invalid_data)?;
        let mut input = InBuffer::around(self.rest.get(..INPUT_BYTES_MAX).unwrap_or(&self.rest));
        let mut output = OutBuffer::around(first_bytes(out, OUTPUT_BYTES));
        let decoded = context.decompress_stream(&mut output, &mut input);
        let (taken, produced) = (input.pos(), output.pos());
        // Zero means that the frame is complete and fully flushed.
        self.is_in_frame = decoded.map_err(|_| invalid_data())? != 0;
        self.rest.advance(taken);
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
