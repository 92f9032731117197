//! Collects the entries that a move reads into one object.

use std::sync::Arc;

use bytes::Bytes;

use super::format::{Chunk, Footer};
use super::key::{DataObject, Object};
use super::loaded::Loaded;
use thalweg_base::crc::crc32c;
use thalweg_journal::Slice;
use thalweg_log::{Aborted, Offset};
use thalweg_runtime::store::{ObjectBody, StoreOp};

/// A chunk is closed before it exceeds this size. A fetch walks the batches of at most two chunks.
const CHUNK_BYTES_MAX: usize = 64 << 10;
/// An object has at least this many chunks, so that readers with little memory get small ones.
const CHUNKS_MIN: usize = 8;

/// An object that is being filled. The batches are copied, because a slice of the journal may keep
/// a much larger buffer alive.
#[derive(Debug)]
pub(super) struct ObjectBuilder {
    pub first: Offset,
    /// The offset after the last entry or gap.
    pub end: Offset,
    /// The end of the last batch that has records for consumers.
    pub records_end: Offset,
    bytes: usize,
    bytes_max: usize,
    footer: Footer,
    /// The batches of each chunk.
    pieces: Vec<Vec<u8>>,
    /// Whether the last chunk takes further batches.
    is_chunk_open: bool,
}

/// A complete object, except for its checksums. It is shared with each attempt to upload it.
#[derive(Debug)]
pub(super) struct ObjectContent {
    footer: Footer,
    pieces: Vec<Bytes>,
}

impl ObjectBuilder {
    pub fn new(first: Offset, bytes_max: usize) -> Self {
        Self {
            first,
            end: first,
            records_end: first,
            bytes: 0,
            bytes_max,
            footer: Footer::default(),
            pieces: Vec::new(),
            is_chunk_open: false,
        }
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn free_bytes(&self) -> usize {
        self.bytes_max.saturating_sub(self.bytes)
    }

    /// Adds the next entry, unless the object is too full for it. A hole adds only its offsets.
    pub fn push(&mut self, entry: &Slice) -> bool {
        let (first, end) = (
            Offset::from(entry.head.first),
            Offset::from(entry.head.end()),
        );
        let length = entry.payload.len();
        if length > self.free_bytes() && self.bytes > 0 {
            return false;
        }
        self.end = end;
        if entry.head.is_hole() {
            return true;
        }
        let chunk_bytes_max = CHUNK_BYTES_MAX.min(self.bytes_max / CHUNKS_MIN);
        // A chunk is served as one slice, whose count of offsets has 32 bits.
        let fits = |chunk: &Chunk| {
            chunk.bytes as usize + length <= chunk_bytes_max
                && u32::try_from(end.0 - chunk.first.0).is_ok()
        };
        if !self.is_chunk_open || !self.footer.chunks.last().is_some_and(fits) {
            self.begin_chunk(first, chunk_bytes_max.max(length));
        }
        if let (Some(chunk), Some(piece)) = (self.footer.chunks.last_mut(), self.pieces.last_mut())
        {
            piece.extend_from_slice(&entry.payload);
            chunk.bytes += length as u32;
            chunk.end = end;
            chunk.time_max = chunk.time_max.max(entry.head.time_max);
        }
        self.bytes += length;
        true
    }

    /// Records that no replica has the records from the object's end up to `end`.
    pub fn push_gap(&mut self, end: Offset) {
        self.footer.gaps.push(self.end..end);
        // A consumer does not get past a gap, so it counts as lag.
        (self.end, self.records_end, self.is_chunk_open) = (end, end, false);
    }

    fn begin_chunk(&mut self, first: Offset, capacity: usize) {
        self.shrink_last_piece();
        self.footer.chunks.push(Chunk {
            position: self.bytes as u32,
            bytes: 0,
            first,
            end: first,
            time_max: 0,
            crc: 0,
        });
        self.pieces.push(Vec::with_capacity(capacity));
        self.is_chunk_open = true;
    }

    /// Frees the unused capacity of the last chunk, unless it is too little to be worth a copy.
    fn shrink_last_piece(&mut self) {
        if let Some(piece) = self.pieces.last_mut()
            && piece.len() < piece.capacity() / 8 * 7
        {
            *piece = piece.clone();
        }
    }

    /// Completes the object of the partition `loaded`, with the transactions that it overlaps.
    pub fn finish(mut self, loaded: &Loaded, aborted: Vec<Aborted>) -> (DataObject, ObjectContent) {
        self.shrink_last_piece();
        let times = self.footer.chunks.iter().map(|chunk| chunk.time_max);
        let mut object = DataObject {
            first: self.first,
            end: self.end,
            rank: loaded.rank,
            time_max: times.max().unwrap_or(0),
            trailing: u32::try_from(self.end.0 - self.records_end.0).unwrap_or(u32::MAX),
            bytes: 0,
        };
        let footer = Footer {
            topic: loaded.topic.to_string(),
            key: Object::Data(object).key(&loaded.prefix),
            aborted,
            ..self.footer
        };
        object.bytes = (self.bytes + footer.encoded_bytes()) as u32;
        let pieces = self.pieces.into_iter().map(Bytes::from).collect();
        (object, ObjectContent { footer, pieces })
    }
}

impl ObjectContent {
    /// Returns the request that stores the object. The store's thread computes the checksums.
    pub fn put(self: &Arc<Self>) -> StoreOp {
        let content = self.clone();
        let complete = move || {
            let (mut footer, mut pieces) = (content.footer.clone(), content.pieces.clone());
            for (chunk, piece) in footer.chunks.iter_mut().zip(&pieces) {
                chunk.crc = crc32c(piece);
            }
            pieces.push(footer.encode());
            pieces
        };
        StoreOp::Put {
            key: self.footer.key.clone(),
            body: ObjectBody::new(complete),
        }
    }
}
