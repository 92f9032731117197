//! Giving memory back: write groups, indexes and pages beyond the bound that `growth` sets.

use crate::base::{Now, Ticks};
use crate::journal::read::reads::Reads;
use crate::journal::write::writer::Writer;

use super::growth::{Demand, Growth};

/// What the journal keeps in memory for readers.
#[derive(Debug)]
pub(super) struct Memory {
    pub growth: Growth,
    /// Bytes that the tail's cache gave up in the last turn.
    given_up: u64,
    /// Segments below this one have no index in memory.
    indexed_from: u32,
}

impl Memory {
    pub fn new(growth: Growth, indexed_from: u32) -> Self {
        Self {
            growth,
            given_up: 0,
            indexed_from,
        }
    }

    /// When there is something to give back though nothing happens.
    pub fn wake_at(&self) -> Option<Ticks> {
        self.growth.wake_at()
    }

    /// Gives up the oldest groups, indexes and pages beyond their bounds.
    pub fn shrink(&mut self, now: Now, writer: &mut Writer, reads: &mut Reads) {
        let (cold_full, cold_again) = reads.windows.take_demand();
        let demand = Demand {
            tail_left: self.given_up,
            tail_missed: std::mem::take(&mut reads.tail_missed),
            tail_indexes: writer.book.index_bytes,
            cold_full,
            cold_again,
        };
        self.growth.look(now.ticks, demand);
        reads.windows.keep(self.growth.cold());
        let chunk_bytes = writer.settings.chunk_bytes;
        writer.cache.pack(self.growth.pool(), chunk_bytes);
        self.give_up_groups(writer);
        reads.shrink(writer.settings.index_cache_bytes.0);
        self.give_up_indexes(writer);
    }

    fn give_up_groups(&mut self, writer: &mut Writer) {
        let limit = self.growth.tail();
        let unwritten = writer.unwritten_from();
        let before = writer.cache.bytes();
        while writer.cache.bytes() + writer.book.index_bytes > limit
            && writer.cache.pop_before(unwritten)
        {}
        self.given_up = before - writer.cache.bytes();
    }

    /// The index of a segment goes with the last of its groups, unless it is all there is: its
    /// footer may still be owed, have found no room, or be damaged.
    fn give_up_indexes(&mut self, writer: &mut Writer) {
        let oldest = writer.cache.oldest();
        let resident = oldest.map_or(writer.open_segment(), |oldest| oldest.segment);
        while self.indexed_from < resident {
            let number = self.indexed_from;
            let segment = writer.book.segments.get(&number);
            let lacks_footer = segment.is_some_and(|segment| segment.footer.is_none());
            if lacks_footer && writer.owes_footer(number) {
                break;
            }
            writer.book.drop_index(number);
            self.indexed_from += 1;
        }
    }
}
