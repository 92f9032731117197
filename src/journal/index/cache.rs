//! Groups that are still in memory: what a tail read is served from.

use std::collections::{HashMap, VecDeque};

use bytes::Bytes;

use crate::journal::format::group::{SegmentPosition, UNIT};
use crate::journal::format::pages::{PageId, is_page};

use super::book::Book;

#[derive(Debug)]
struct Cached {
    start: SegmentPosition,
    bytes: Bytes,
    /// Memory this group pins: its bytes plus the unused end of its chunk.
    kept: u64,
}

/// Sealed groups in the order of their places; the oldest go first.
#[derive(Debug, Default)]
pub struct Cache {
    groups: VecDeque<Cached>,
    bytes: u64,
}

impl Cache {
    /// Adds a group that lies behind all others.
    pub fn push(&mut self, start: SegmentPosition, bytes: Bytes) {
        let kept = bytes.len() as u64;
        self.bytes += kept;
        self.groups.push_back(Cached { start, bytes, kept });
    }

    /// The newest group was the last in its chunk, of which `unused` bytes stay empty. They count:
    /// the cache's bound is memory that was made ready, and more than that would be fresh memory,
    /// which the core would have to fault in while it copies.
    pub fn end_chunk(&mut self, unused: usize) {
        if let Some(newest) = self.groups.back_mut() {
            newest.kept += unused as u64;
            self.bytes += unused as u64;
        }
    }

    /// The payload of `length` bytes that begins at a place, if its group is here. An empty one
    /// always is.
    pub fn get(&self, start: SegmentPosition, length: u32) -> Option<Bytes> {
        if length == 0 {
            return Some(Bytes::new());
        }
        let after = self.groups.partition_point(|group| group.start <= start);
        let group = self.groups.get(after.checked_sub(1)?)?;
        let skip = (start.at - group.start.at.min(start.at)) as usize;
        let end = skip + length as usize;
        let inside = group.start.segment == start.segment && end <= group.bytes.len();
        inside.then(|| group.bytes.slice(skip..end))
    }

    /// The newest `count` groups, oldest first, if all of them are here.
    pub fn newest(&self, count: u64) -> Option<impl ExactSizeIterator<Item = &Bytes>> {
        let skipped = (self.groups.len() as u64).checked_sub(count)?;
        let groups = self.groups.range(skipped as usize..);
        Some(groups.map(|group| &group.bytes))
    }

    /// Where the oldest group begins that is here.
    pub fn oldest(&self) -> Option<SegmentPosition> {
        self.groups.front().map(|group| group.start)
    }

    /// Of memory.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Gives up the oldest group if it lies before the place; true if it did.
    pub fn pop_before(&mut self, place: SegmentPosition) -> bool {
        if self.oldest().is_none_or(|oldest| oldest >= place) {
            return false;
        }
        if let Some(group) = self.groups.pop_front() {
            self.bytes -= group.kept;
        }
        true
    }
}

/// Pages in memory, each checked before it came here.
#[derive(Debug, Default)]
pub struct PageCache {
    pages: HashMap<PageId, Bytes>,
    order: VecDeque<PageId>,
}

impl PageCache {
    pub fn get(&self, id: PageId) -> Option<&[u8]> {
        self.pages.get(&id).map(|page| page.as_ref())
    }

    /// Takes a bunch of pages, the first of which is `id`; false if one of them is not what it
    /// should be.
    pub fn insert(&mut self, incarnation: u64, id: PageId, bunch: &Bytes) -> bool {
        let mut good = true;
        for (number, page) in bunch.chunks_exact(UNIT).enumerate() {
            let id = PageId {
                page: id.page + number as u32,
                ..id
            };
            if !is_page(page, incarnation, id) {
                good = false;
                continue;
            }
            let start = number * UNIT;
            if self
                .pages
                .insert(id, bunch.slice(start..start + UNIT))
                .is_none()
            {
                self.order.push_back(id);
            }
        }
        good
    }

    /// Gives up the oldest pages beyond `limit` bytes.
    pub fn shrink(&mut self, limit: u64) {
        while self.pages.len() as u64 * UNIT as u64 > limit {
            let Some(id) = self.order.pop_front() else {
                break;
            };
            self.pages.remove(&id);
        }
    }
}

/// All that answers come from, for the time of one call.
pub struct Shelf<'a> {
    pub book: &'a mut Book,
    pub cache: &'a Cache,
    /// Where the open group begins. Its rows cannot be read, except from `open`.
    pub horizon: SegmentPosition,
    /// The bytes of the open group so far, if some of its entries may be acknowledged already.
    pub open: &'a [u8],
    pub incarnation: u64,
}
