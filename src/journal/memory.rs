//! Eviction of write groups, indexes and footer pages beyond the limits that `growth` sets.

use crate::read::reads::Reads;
use crate::sharing::growth::{Demand, Growth};
use crate::sorting::sorter::Sorter;
use crate::write::writer::Writer;
use thalweg_base::{Now, Ticks};

/// With sorting, a segment is sealed early when its index exceeds 1/8 of the cache, provided that
/// 1/8 of its file is used. The sorter then frees the rest of the file.
const OPEN_INDEX_SHARE: u64 = 8;
const SEALED_SHARE_MIN: u64 = 8;

/// Sizing and eviction state of the journal's read caches.
#[derive(Debug)]
pub(super) struct Memory {
    pub growth: Growth,
    /// The bytes of the cache's budget that held no records at the end of the last turn.
    pub borrowed: u64,
    /// The bytes that the journal's owner uses of that budget: see `Journal::charge_cache`.
    pub charged: u64,
    /// Bytes evicted from the tail cache in the last turn, other than those of freed segments.
    evicted: u64,
    /// Segments below this one have no index in memory.
    indexed_from: u32,
}

impl Memory {
    pub fn new(growth: Growth, indexed_from: u32) -> Self {
        Self {
            growth,
            borrowed: 0,
            charged: 0,
            evicted: 0,
            indexed_from,
        }
    }

    /// Returns when the caches must next look for memory pressure, or shrink because of it.
    pub fn wake_at(&self) -> Option<Ticks> {
        self.growth.wake_at()
    }

    /// Evicts the oldest groups, indexes and pages that exceed their limits. The open segment's
    /// index, the ranges being read and the sorter's buffers are charged to the tail cache.
    #[inline(always)]
    pub fn shrink(&mut self, now: Now, sorter: &Sorter, writer: &mut Writer, reads: &mut Reads) {
        let (cold_full, cold_reread) = reads.windows.take_demand();
        self.borrowed =
            open_index_bytes(writer) + reads.range_bytes + sorter.memory_bytes() + self.charged;
        reads.lag.update(
            now.ticks,
            sorter.segment(),
            &writer.catalog,
            &writer.settings,
        );
        let demand = Demand {
            tail_evicted: self.evicted,
            lag: reads.lag.slowest,
            unread: reads.lag.unread,
            tail_indexes: writer.catalog.index_bytes,
            cold_used: std::mem::take(&mut reads.has_used_windows),
            cold_full,
            cold_reread,
            borrowed: self.borrowed,
        };
        self.growth.update(now.ticks, demand);
        reads.windows.set_limit(self.growth.cold());
        let chunk_bytes = writer.settings.chunk_bytes;
        writer.cache.pack(self.growth.pool(), chunk_bytes);
        self.evict_groups(writer);
        reads.shrink(writer.settings.index_cache_bytes.0);
        self.evict_indexes(writer);
    }

    /// Like `shrink`, for a journal that no longer writes. Its tail cache stays as it is, unless it
    /// holds memory that other shards may want back.
    #[cold]
    pub fn shrink_stopped(
        &mut self,
        now: Now,
        sorter: &Sorter,
        writer: &mut Writer,
        reads: &mut Reads,
    ) {
        if self.growth.is_borrowing() {
            self.shrink(now, sorter, writer, reads);
        }
        reads.shrink(writer.settings.index_cache_bytes.0);
    }

    fn evict_groups(&mut self, writer: &mut Writer) {
        self.evicted = 0;
        if writer.cache.bytes() + writer.catalog.index_bytes + self.borrowed <= self.growth.tail() {
            return;
        }
        let limit = self.growth.tail_without(self.borrowed);
        let unwritten = writer.unwritten_from();
        while writer.cache.bytes() + writer.catalog.index_bytes > limit {
            let before = writer.cache.bytes();
            let Some(segment) = writer.cache.pop_before(unwritten) else {
                break;
            };
            // A larger cache would only keep more deleted records.
            if writer.catalog.segments.contains_key(&segment) {
                self.evicted += before - writer.cache.bytes();
            }
        }
    }

    /// Seals the open segment if its index has outgrown its share of the cache.
    #[inline]
    pub fn limit_open_index(&self, writer: &mut Writer) {
        let bytes_max = writer.settings.cache_bytes.0 / OPEN_INDEX_SHARE;
        if self.borrowed > bytes_max
            && writer.is_sorting()
            && open_index_bytes(writer) > bytes_max
            && u64::from(writer.horizon().at) >= writer.settings.segment_bytes.0 / SEALED_SHARE_MIN
        {
            writer.end_segment();
        }
    }

    /// Evicts a segment's index along with its last cached group, unless it is the only copy: the
    /// footer may be pending or damaged, or may not have fit.
    fn evict_indexes(&mut self, writer: &mut Writer) {
        let oldest = writer.cache.oldest();
        let resident = oldest.map_or(writer.open_segment(), |oldest| oldest.segment);
        while self.indexed_from < resident {
            let number = self.indexed_from;
            let segment = writer.catalog.segments.get(&number);
            let lacks_footer = segment.is_some_and(|segment| segment.footer.is_none());
            if lacks_footer && writer.is_footer_pending(number) {
                break;
            }
            writer.catalog.drop_index(number);
            self.indexed_from += 1;
        }
    }
}

#[inline]
fn open_index_bytes(writer: &Writer) -> u64 {
    let open = writer.catalog.segments.last_key_value();
    let index = open.and_then(|(_, segment)| segment.index.as_ref());
    index.map_or(0, |index| index.filled_bytes())
}
