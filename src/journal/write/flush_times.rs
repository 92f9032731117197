//! How long the device takes to make write groups durable.

use thalweg_base::{Span, SpanHistogram};

/// The device's times for durable writes, and for flushes together with the write before them.
#[derive(Debug, Default)]
pub struct FlushTimes {
    pub histogram: SpanHistogram,
    /// The time of the last write, if it still needs a flush.
    unflushed: Span,
}

impl FlushTimes {
    pub fn on_written(&mut self, took: Span, is_durable: bool) {
        if is_durable {
            self.histogram.note(took);
        } else {
            self.unflushed = took;
        }
    }

    pub fn on_flushed(&mut self, took: Span) {
        let write = std::mem::take(&mut self.unflushed);
        self.histogram.note(Span(write.0 + took.0));
    }
}
