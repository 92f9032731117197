//! The newest bytes of the journal's files, from which reads are served without the disk.
//!
//! A segment is cached as it is stored: as write groups, and after sorting as its sorted file.
//!
//! A group is first a view of the chunk that it is written from, where it is padded to 4 KiB. If a
//! finished chunk has much padding, its groups are packed: copied without their padding, a few per
//! turn, so that the chunk returns to the pool.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use bytes::Bytes;

use crate::format::group::{Header, SegmentPosition, UNIT};
use crate::format::pages::{PageBatch, PageId, is_valid_page};
use thalweg_base::ByteCount;
use thalweg_runtime::{Block, BlockPool};

use super::catalog::Catalog;

/// A chunk is packed if at least 1/4 of its groups' bytes are padding. Less is not worth a copy.
const PADDING_SHARE: usize = 4;
/// One turn packs groups until they had this many bytes, padding included.
const PACKED_BYTES_PER_TURN: usize = 32 << 10;
/// The memory of a group besides its bytes: its entry in the queue, and the owner of its `Bytes`.
/// Counted for packed groups, which can be as small as this.
const GROUP_OVERHEAD_BYTES: usize = size_of::<Cached>() + 48;

/// A range of a sorted file that spans several blocks is copied, up to this length.
const JOINED_BYTES_MAX: usize = 1 << 20;

/// A write group, or a block of a sorted file.
#[derive(Debug)]
struct Cached {
    start: SegmentPosition,
    bytes: Bytes,
    /// Memory this group pins: its bytes plus the unused end of its chunk.
    kept: u64,
}

/// The blocks of a sorted file: its first footer and its payloads.
#[derive(Debug, Default)]
pub struct SortedBlocks(VecDeque<Cached>);

impl SortedBlocks {
    /// Adds the block with the bytes from `start` on, in any order.
    pub fn add(&mut self, start: SegmentPosition, block: Block) {
        let kept = block.capacity() as u64;
        let bytes = block.freeze();
        let place = self.0.partition_point(|it| it.start < start);
        self.0.insert(place, Cached { start, bytes, kept });
    }

    fn memory_bytes(&self) -> u64 {
        self.0.iter().map(|block| block.kept).sum()
    }

    fn get(&self, start: SegmentPosition, length: usize) -> Option<Bytes> {
        let place = self.0.partition_point(|it| it.start <= start);
        let first = &self.0[place.checked_sub(1)?];
        let skip = (start.at - first.start.at) as usize;
        if skip + length <= first.bytes.len() {
            return Some(first.bytes.slice(skip..skip + length));
        }
        if length > JOINED_BYTES_MAX {
            return None;
        }
        let mut joined = Vec::with_capacity(length);
        joined.extend_from_slice(first.bytes.get(skip..)?);
        for block in self.0.range(place..) {
            assert_eq!(block.start.at, start.at + joined.len() as u32, "a gap");
            let count = block.bytes.len().min(length - joined.len());
            joined.extend_from_slice(&block.bytes[..count]);
            if joined.len() == length {
                return Some(joined.into());
            }
        }
        None
    }
}

/// The groups of the chunk that is being filled.
#[derive(Debug, Default)]
struct OpenChunk {
    groups: u64,
    bytes: usize,
    padding: usize,
}

/// The tail cache: sealed write groups and sorted files, evicted in the order of their segments.
#[derive(Debug, Default)]
pub struct Cache {
    /// The groups of the segments that are not sorted, in disk order.
    groups: VecDeque<Cached>,
    sorted: BTreeMap<u32, SortedBlocks>,
    bytes: u64,
    /// The number of the oldest group. Groups are numbered in the order of `push`.
    first: u64,
    /// No group after the one with this number is missing because of sorting.
    consecutive_from: u64,
    chunk: OpenChunk,
    /// The numbers of the groups that are still to be packed, oldest first.
    to_pack: VecDeque<Range<u64>>,
    /// The block that packed groups are appended to.
    packed: Option<Block>,
}

impl Cache {
    /// Appends a group, which must follow all cached ones.
    pub fn push(&mut self, start: SegmentPosition, bytes: Bytes) {
        self.chunk.groups += 1;
        self.chunk.bytes += bytes.len();
        self.chunk.padding += bytes.len() - without_padding(&bytes).len();
        let kept = bytes.len() as u64;
        self.bytes += kept;
        self.groups.push_back(Cached { start, bytes, kept });
    }

    /// Closes the current chunk and charges its `unused` bytes to the newest group. They count
    /// because the cache limit is pre-faulted memory: exceeding it would cause page faults on the
    /// shard's thread.
    pub fn end_chunk(&mut self, unused: usize) {
        if let Some(newest) = self.groups.back_mut() {
            newest.kept += unused as u64;
            self.bytes += unused as u64;
        }
        let chunk = std::mem::take(&mut self.chunk);
        if chunk.groups > 0 && chunk.padding * PADDING_SHARE >= chunk.bytes {
            let end = self.first + self.groups.len() as u64;
            self.to_pack.push_back(end - chunk.groups..end);
        }
    }

    /// Packs the next few groups, into blocks of the size of a chunk. Called once per turn.
    #[inline]
    pub fn pack(&mut self, pool: &BlockPool, chunk_bytes: ByteCount) {
        // An empty group that follows a full chunk begins the next one without `end_chunk`.
        if self.chunk.bytes >= chunk_bytes.as_usize() {
            self.end_chunk(0);
        }
        let mut done = 0;
        while done < PACKED_BYTES_PER_TURN
            && let Some(numbers) = self.to_pack.front_mut()
        {
            numbers.start = numbers.start.max(self.first).max(self.consecutive_from);
            let Some(number) = numbers.next() else {
                self.to_pack.pop_front();
                continue;
            };
            let at = (number - self.first) as usize;
            done += self.groups[at].bytes.len();
            self.pack_group(at, pool, chunk_bytes);
        }
    }

    fn pack_group(&mut self, at: usize, pool: &BlockPool, chunk_bytes: ByteCount) {
        let group = &mut self.groups[at];
        let bytes = without_padding(&group.bytes);
        let available = |block: &Block| block.capacity() - block.filled();
        let full = self.packed.take_if(|block| available(block) < bytes.len());
        let size = chunk_bytes.max(ByteCount(bytes.len() as u64));
        let block = self.packed.get_or_insert_with(|| pool.take(size));
        let start = block.filled();
        block.append(bytes);
        let kept = (bytes.len() + GROUP_OVERHEAD_BYTES + full.as_ref().map_or(0, available)) as u64;
        self.bytes = self.bytes - group.kept + kept;
        group.kept = kept;
        group.bytes = block.share(start..block.filled());
    }

    /// Replaces all that is cached of a segment with blocks of its new sorted file, if any.
    pub fn switch_to_sorted(&mut self, segment: u32, blocks: Option<SortedBlocks>) {
        self.forget_sorted(segment);
        if let Some(blocks) = blocks {
            self.bytes += blocks.memory_bytes();
            self.sorted.insert(segment, blocks);
        }
        let start = self.groups.partition_point(|it| it.start.segment < segment);
        let end = (self.groups).partition_point(|it| it.start.segment <= segment);
        if start == end {
            return;
        }
        self.consecutive_from = self.consecutive_from.max(self.first + end as u64);
        self.bytes -= self.groups.drain(start..end).map(|it| it.kept).sum::<u64>();
        // The later groups keep their numbers. The earlier ones are no longer packed.
        self.first += (end - start) as u64;
    }

    /// Drops the blocks of a sorted file.
    pub fn forget_sorted(&mut self, segment: u32) {
        let blocks = self.sorted.remove(&segment);
        self.bytes -= blocks.map_or(0, |it| it.memory_bytes());
    }

    /// Returns whether any part of a segment is cached.
    pub fn has_part_of(&self, segment: u32) -> bool {
        let place = self.groups.partition_point(|it| it.start.segment < segment);
        let next = self.groups.get(place);
        next.is_some_and(|it| it.start.segment == segment) || self.sorted.contains_key(&segment)
    }

    /// Returns the `length` bytes at `start` if they are cached, or if there are none.
    pub fn get(&self, start: SegmentPosition, length: u32) -> Option<Bytes> {
        if length == 0 {
            return Some(Bytes::new());
        }
        let group = self.group_at(start);
        let Some(group) = group.filter(|it| it.start.segment == start.segment) else {
            return self.sorted.get(&start.segment)?.get(start, length as usize);
        };
        let skip = (start.at - group.start.at.min(start.at)) as usize;
        let end = skip + length as usize;
        (end <= group.bytes.len()).then(|| group.bytes.slice(skip..end))
    }

    /// Returns the last group that starts at or before `start`. Most reads want a recent one, and a
    /// search of all groups would miss the CPU's cache at every step.
    fn group_at(&self, start: SegmentPosition) -> Option<&Cached> {
        let key = |it: SegmentPosition| u64::from(it.segment) << 32 | u64::from(it.at);
        let is_before = |group: &Cached| key(group.start) <= key(start);
        let (older, newer) = self.groups.as_slices();
        let groups = if newer.first().is_some_and(is_before) {
            newer
        } else {
            older
        };
        // Groups are at least a unit apart, which bounds the number of later ones.
        let later = key(groups.last()?.start)
            .saturating_sub(key(start))
            .div_ceil(UNIT as u64);
        let groups = &groups[groups.len().saturating_sub(later as usize + 1)..];
        groups[..groups.partition_point(is_before)].last()
    }

    /// Returns whether all sealed groups of an unsorted segment from `start` on are cached.
    pub fn has_all_from(&self, start: SegmentPosition) -> bool {
        self.oldest().is_some_and(|oldest| oldest <= start)
    }

    /// Copies the cached bytes of a segment from `start` on. Padding in `out` may stay as it is.
    pub fn copy_to(&self, start: SegmentPosition, out: &mut [u8]) {
        let after = self.groups.partition_point(|group| group.start <= start);
        for group in self.groups.range(after.saturating_sub(1)..) {
            let to = group.start.at.saturating_sub(start.at) as usize;
            if group.start.segment != start.segment || to >= out.len() {
                break;
            }
            let skip = start.at.saturating_sub(group.start.at) as usize;
            let bytes = group.bytes.get(skip..).unwrap_or_default();
            let count = bytes.len().min(out.len() - to);
            out[to..to + count].copy_from_slice(&bytes[..count]);
        }
    }

    /// Returns the newest `count` groups, oldest first, if all are cached. They may lack their
    /// padding.
    pub fn newest(&self, count: u64) -> Option<impl ExactSizeIterator<Item = &Bytes>> {
        let skipped = (self.groups.len() as u64).checked_sub(count)?;
        let groups = self.groups.range(skipped as usize..);
        (self.first + skipped >= self.consecutive_from).then(|| groups.map(|group| &group.bytes))
    }

    /// Returns the position of the oldest cached group.
    pub fn oldest(&self) -> Option<SegmentPosition> {
        self.groups.front().map(|group| group.start)
    }

    /// Returns the memory that the cache uses.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Evicts the oldest block or group, unless that is a group from `position` on. Returns its
    /// segment.
    pub fn pop_before(&mut self, position: SegmentPosition) -> Option<u32> {
        let oldest = self.oldest();
        let is_older = |segment: u32| oldest.is_none_or(|group| segment < group.segment);
        let evicted = match self.sorted.first_entry().filter(|it| is_older(*it.key())) {
            Some(file) if file.get().0.len() == 1 => file.remove().0.pop_front()?,
            Some(file) => file.into_mut().0.pop_front()?,
            None => {
                let group = self.groups.pop_front_if(|group| group.start < position)?;
                self.first += 1;
                group
            }
        };
        self.bytes -= evicted.kept;
        Some(evicted.start.segment)
    }
}

/// Returns the header, the payloads and the table of a sealed group.
fn without_padding(group: &[u8]) -> &[u8] {
    Header::read(group).map_or(group, |header| &group[..header.table().end])
}

/// A cache of verified footer pages.
#[derive(Debug, Default)]
pub struct PageCache {
    pages: BTreeMap<PageId, Bytes>,
    order: VecDeque<PageId>,
}

impl PageCache {
    pub fn get(&self, id: PageId) -> Option<&[u8]> {
        self.pages.get(&id).map(|page| page.as_ref())
    }

    /// Returns the numbers of the cached ones among some pages of a segment.
    pub fn cached(&self, segment: u32, pages: Range<u32>) -> impl DoubleEndedIterator<Item = u32> {
        let id = |page| PageId { segment, page };
        self.pages
            .range(id(pages.start)..id(pages.end))
            .map(|(id, _)| id.page)
    }

    /// Caches the valid pages among the `bytes` of a batch. Returns whether it has all of them now.
    pub fn insert(&mut self, incarnation: u64, batch: PageBatch, bytes: &Bytes) -> bool {
        for (page, content) in batch.pages().zip(bytes.as_chunks::<UNIT>().0) {
            let id = PageId {
                page,
                ..batch.first
            };
            if !self.pages.contains_key(&id) && is_valid_page(content, incarnation, id) {
                // A view would keep the whole batch in memory, also for a single new page.
                self.pages.insert(id, Bytes::copy_from_slice(content));
                self.order.push_back(id);
            }
        }
        self.cached(batch.first.segment, batch.pages()).count() == batch.count as usize
    }

    /// Drops the pages of a segment.
    pub fn forget_segment(&mut self, segment: u32) {
        let pages = Vec::from_iter(self.cached(segment, 0..u32::MAX));
        if !pages.is_empty() {
            self.order.retain(|id| id.segment != segment);
        }
        for page in pages {
            self.pages.remove(&PageId { segment, page });
        }
    }

    pub fn bytes(&self) -> u64 {
        self.pages.len() as u64 * UNIT as u64
    }

    /// Evicts the oldest pages beyond `limit` bytes.
    pub fn shrink(&mut self, limit: u64) {
        while self.bytes() > limit {
            let Some(id) = self.order.pop_front() else {
                break;
            };
            self.pages.remove(&id);
        }
    }
}

/// The catalog and the tail cache, borrowed by the read path for one call.
pub struct ReadView<'a> {
    pub catalog: &'a mut Catalog,
    pub cache: &'a Cache,
    /// The start of the open write group, whose payloads can be read only from `open`.
    pub horizon: SegmentPosition,
    /// The bytes of the open group so far, if some of its entries may be acknowledged already.
    pub open: &'a [u8],
    pub incarnation: u64,
}
