//! The footers and the chunks that a shard has read from the object store, within a budget.
//!
//! A loaded block stays until it has been served, or for `UNREAD_KEPT`. So readers that exceed the
//! memory advance in turn, and do not evict each other's blocks before anyone has read them.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use super::format::Footer;
use super::key::DataObject;
use thalweg_base::{Span, Ticks};

/// A loaded block is not evicted for 10 s, so that its consumer has time to fetch it.
const UNREAD_KEPT: Span = Span::seconds(10);
/// The time after its last use at which anything is dropped.
const IDLE_KEPT: Span = Span::seconds(30);
/// The served blocks that stay for a repeated fetch or a further consumer, if there is memory.
const SERVED_BYTES_MAX: usize = 32 << 20;
/// The footers' part of the budget.
const FOOTER_SHARE: usize = 8;

/// An object, with the number of the leadership in which it is read.
pub(super) type ObjectId = (u64, DataObject);

/// Adjacent chunks of an object that one request reads.
#[derive(Debug)]
pub(super) struct Block {
    /// The index of the chunk after the last.
    pub end: usize,
    bytes: usize,
    /// The content and the time of its arrival, or `None` while it is being read.
    loaded: Option<(Bytes, Ticks)>,
    used_at: Ticks,
    /// Whether its last chunk has been served.
    is_served: bool,
    /// Whether a reader has waited for it, which shows that the read-ahead is too short.
    pub is_awaited: bool,
    /// The bytes to read ahead of a reader in this block.
    pub window: usize,
}

#[derive(Debug)]
pub(super) struct Cache {
    /// Each block by its object and its first chunk.
    blocks: BTreeMap<(ObjectId, usize), Block>,
    block_bytes: usize,
    served_bytes: usize,
    block_bytes_max: usize,
    /// Each footer with its last use. It is `None` while it is being read.
    footers: BTreeMap<ObjectId, (Option<Arc<Footer>>, Ticks)>,
    footer_bytes: usize,
    footer_bytes_max: usize,
}

impl Block {
    pub fn is_loaded(&self) -> bool {
        self.loaded.is_some()
    }
}

impl Cache {
    pub fn new(bytes_max: usize) -> Self {
        Self {
            blocks: BTreeMap::new(),
            block_bytes: 0,
            served_bytes: 0,
            block_bytes_max: bytes_max - bytes_max / FOOTER_SHARE,
            footers: BTreeMap::new(),
            footer_bytes: 0,
            footer_bytes_max: bytes_max / FOOTER_SHARE,
        }
    }

    pub fn memory_bytes(&self) -> usize {
        self.block_bytes + self.footer_bytes
    }

    /// Returns the bytes that all readers together may read ahead. The rest is for those who wait.
    pub fn read_ahead_bytes_max(&self) -> usize {
        self.block_bytes_max / 4 * 3
    }

    /// Returns the number of partitions that have blocks.
    pub fn partitions(&self) -> usize {
        let (mut count, mut last) = (0, None);
        for ((leadership, _), _) in self.blocks.keys() {
            count += usize::from(last.replace(leadership) != Some(leadership));
        }
        count
    }

    pub fn footer(&mut self, id: ObjectId, now: Ticks) -> Option<Arc<Footer>> {
        let (footer, used_at) = self.footers.get_mut(&id)?;
        *used_at = now;
        footer.clone()
    }

    /// Returns whether the footer is loaded or being read.
    pub fn has_footer(&self, id: ObjectId) -> bool {
        self.footers.contains_key(&id)
    }

    /// Notes that a footer is being read.
    pub fn begin_footer(&mut self, id: ObjectId, now: Ticks) {
        self.footers.insert(id, (None, now));
    }

    /// Adds a footer, in place of the least recently used ones that no block needs.
    pub fn add_footer(&mut self, id: ObjectId, footer: Footer, now: Ticks) {
        self.footer_bytes += footer.encoded_bytes();
        while self.footer_bytes > self.footer_bytes_max {
            let has_blocks = |id| {
                self.blocks
                    .range((id, 0)..(id, usize::MAX))
                    .next()
                    .is_some()
            };
            let loaded = self.footers.iter().filter(|it| it.1.0.is_some());
            let unused = loaded.filter(|(id, _)| !has_blocks(**id));
            let Some((&oldest, _)) = unused.min_by_key(|(_, (_, used_at))| *used_at) else {
                break;
            };
            self.remove_footer(oldest);
        }
        self.footers.insert(id, (Some(Arc::new(footer)), now));
    }

    pub fn remove_footer(&mut self, id: ObjectId) {
        let footer = self.footers.remove(&id).and_then(|it| it.0);
        self.footer_bytes -= footer.map_or(0, |it| it.encoded_bytes());
    }

    /// Returns the block that has a chunk, or is being read for it, with its first chunk.
    pub fn block_of(&mut self, id: ObjectId, chunk: usize) -> Option<(usize, &mut Block)> {
        let ((_, first), block) = self.blocks.range_mut((id, 0)..=(id, chunk)).next_back()?;
        (chunk < block.end).then_some((*first, block))
    }

    /// Returns the first chunk after `chunk` that a block has.
    pub fn next_block(&self, id: ObjectId, chunk: usize) -> Option<usize> {
        let ((_, first), _) = self.blocks.range((id, chunk)..(id, usize::MAX)).next()?;
        Some(*first)
    }

    /// Returns the bytes of a chunk, if they are loaded.
    pub fn chunk(&mut self, id: ObjectId, footer: &Footer, chunk: usize) -> Option<Bytes> {
        let (first, block) = self.block_of(id, chunk)?;
        let (bytes, _) = block.loaded.as_ref()?;
        let start = (footer.chunks[chunk].position - footer.chunks[first].position) as usize;
        Some(bytes.slice(start..start + footer.chunks[chunk].bytes as usize))
    }

    /// Notes that a reader has used a chunk. If it has taken all the rest of it, and that ends the
    /// block, the block may be evicted.
    pub fn note_used(&mut self, id: ObjectId, chunk: usize, is_finished: bool, now: Ticks) {
        let Some((_, block)) = self.block_of(id, chunk) else {
            return;
        };
        block.used_at = now;
        if is_finished && chunk + 1 == block.end && !std::mem::replace(&mut block.is_served, true) {
            self.served_bytes += block.bytes;
        }
    }

    /// Adds a block that is about to be read, unless its `bytes` do not fit. One that a reader
    /// waits for may exceed the budget if it is the only one.
    pub fn begin_block(
        &mut self,
        (id, chunks): (ObjectId, Range<usize>),
        bytes: usize,
        (is_awaited, window): (bool, usize),
        now: Ticks,
    ) -> bool {
        let unserved = self.block_bytes - self.served_bytes;
        if !is_awaited && unserved + bytes > self.read_ahead_bytes_max() {
            return false;
        }
        while self.block_bytes > 0 && self.block_bytes + bytes > self.block_bytes_max
            || self.served_bytes > SERVED_BYTES_MAX
        {
            let is_stale = |block: &Block| {
                let loaded = block.loaded.as_ref();
                is_awaited && loaded.is_some_and(|(_, at)| now.since(*at) >= UNREAD_KEPT)
            };
            let evictable = self
                .blocks
                .iter()
                .filter(|it| it.1.is_served || is_stale(it.1));
            let Some((&key, _)) = evictable.min_by_key(|(_, it)| (!it.is_served, it.used_at))
            else {
                return false;
            };
            self.remove_block(key.0, key.1);
        }
        let block = Block {
            end: chunks.end,
            bytes,
            loaded: None,
            used_at: now,
            is_served: false,
            is_awaited,
            window,
        };
        self.block_bytes += bytes;
        self.blocks.insert((id, chunks.start), block);
        true
    }

    /// Completes a block with the chunks that were read intact.
    pub fn fill_block(&mut self, id: ObjectId, chunks: Range<usize>, bytes: Bytes, now: Ticks) {
        match self.blocks.get_mut(&(id, chunks.start)) {
            Some(block) if !chunks.is_empty() => {
                (block.end, block.loaded, block.used_at) = (chunks.end, Some((bytes, now)), now);
            }
            _ => self.remove_block(id, chunks.start),
        }
    }

    pub fn remove_block(&mut self, id: ObjectId, first: usize) {
        if let Some(block) = self.blocks.remove(&(id, first)) {
            self.block_bytes -= block.bytes;
            self.served_bytes -= block.bytes * usize::from(block.is_served);
        }
    }

    /// Drops what has not been used for a while, which returns its memory to the journal's cache.
    pub fn drop_idle(&mut self, now: Ticks) {
        let is_idle = |used_at: Ticks| now.since(used_at) >= IDLE_KEPT;
        let idle = self
            .blocks
            .iter()
            .filter(|it| it.1.is_loaded() && is_idle(it.1.used_at));
        for (id, first) in Vec::from_iter(idle.map(|(key, _)| *key)) {
            self.remove_block(id, first);
        }
        let idle = self
            .footers
            .iter()
            .filter(|(_, it)| it.0.is_some() && is_idle(it.1));
        for id in Vec::from_iter(idle.map(|(id, _)| *id)) {
            self.remove_footer(id);
        }
    }
}
