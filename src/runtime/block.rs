//! Aligned, append-only buffers whose filled part can be shared.

use std::fmt;
use std::mem::ManuallyDrop;
use std::ops::Range;
use std::ptr::NonNull;
use std::sync::Arc;

use bytes::Bytes;

use super::pool::Pool;
use super::prefault::{Prefaulter, Reserve, Urgency};
use super::raw::Raw;
use super::shared::SharedCounters;
use thalweg_base::limits::{ALIGN_BYTES, POOLED_BYTES_MAX, RECEIVE_BYTES_MAX};
use thalweg_base::{ByteCount, Ticks};

/// A buffer aligned for direct I/O. One owner appends; filled ranges can be shared across threads
/// as `Bytes`. The memory returns to its pool when the last reference is dropped.
pub struct Block {
    memory: Arc<Memory>,
    filled: usize,
}

impl Block {
    pub fn capacity(&self) -> usize {
        self.memory.capacity
    }

    /// Returns false if the block is too large for the free lists, and so is faulted in on demand.
    fn is_pooled(&self) -> bool {
        self.memory.capacity <= POOLED_BYTES_MAX.as_usize()
    }

    /// Returns false for a large, never used block, whose page faults make writes much slower.
    pub fn is_ready(&self) -> bool {
        self.is_pooled() || self.memory.raw.is_resident()
    }

    /// Returns the memory to account for this block, including what the next receive may add.
    pub fn charge(&self) -> usize {
        match self.is_pooled() {
            true => self.memory.capacity,
            // Reused memory is fully resident, however little is filled.
            false if self.is_ready() => self.memory.raw.size.bytes(),
            false => (self.filled + RECEIVE_BYTES_MAX.as_usize()).min(self.memory.capacity),
        }
    }

    /// Returns the number of bytes written so far.
    pub fn filled(&self) -> usize {
        self.filled
    }

    pub fn filled_bytes(&self) -> &[u8] {
        // SAFETY: bytes below `filled` are initialised and are never written again.
        unsafe { std::slice::from_raw_parts(self.memory.pointer.as_ptr(), self.filled) }
    }

    /// Returns the unfilled part. Call `advance` after writing to it.
    #[inline]
    pub fn spare(&mut self) -> &mut [u8] {
        let rest = self.memory.capacity - self.filled;
        // SAFETY: the range lies inside the allocation and is initialised (zeroed, or written by an
        // earlier user). `Block` is the only writer and is borrowed mutably; shared views cover
        // only bytes below `filled`, which this range does not touch.
        unsafe {
            std::slice::from_raw_parts_mut(self.memory.pointer.as_ptr().add(self.filled), rest)
        }
    }

    /// Counts `count` bytes of `spare` as written.
    #[inline]
    pub fn advance(&mut self, count: usize) {
        assert!(
            count <= self.memory.capacity - self.filled,
            "advance past the end of the block"
        );
        self.filled += count;
    }

    /// Appends as much of `bytes` as fits, and returns the count.
    pub fn append(&mut self, bytes: &[u8]) -> usize {
        let count = bytes.len().min(self.capacity() - self.filled);
        self.spare()[..count].copy_from_slice(&bytes[..count]);
        self.advance(count);
        count
    }

    /// Returns a view of a filled range, which is cheap to clone and slice.
    pub fn share(&self, range: Range<usize>) -> Bytes {
        assert!(
            range.start <= range.end,
            "a range that ends before it begins"
        );
        assert!(
            range.end <= self.filled,
            "only what is filled can be shared"
        );
        if range.is_empty() {
            return Bytes::new();
        }
        Bytes::from_owner(View {
            memory: self.memory.clone(),
            range,
        })
    }

    /// Converts the block into a view of its filled part.
    pub fn freeze(self) -> Bytes {
        self.share(0..self.filled)
    }
}

impl fmt::Debug for Block {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Block({} of {})", self.filled, self.memory.capacity)
    }
}

struct View {
    memory: Arc<Memory>,
    range: Range<usize>,
}

impl AsRef<[u8]> for View {
    fn as_ref(&self) -> &[u8] {
        // SAFETY: `share` proved the range to be filled, and filled bytes are never written again.
        unsafe {
            let start = self.memory.pointer.as_ptr().add(self.range.start);
            std::slice::from_raw_parts(start, self.range.len())
        }
    }
}

struct Memory {
    pointer: NonNull<u8>,
    capacity: usize,
    /// The allocation, returned to `pool` on drop.
    raw: ManuallyDrop<Raw>,
    pool: Arc<Pool>,
}

// SAFETY: the memory is plain bytes; `Block` decides which part may be written. Any thread may
// return an allocation to the pool.
unsafe impl std::marker::Send for Memory {}
// SAFETY: as above; shared views only read what is never written again.
unsafe impl Sync for Memory {}

impl Drop for Memory {
    fn drop(&mut self) {
        // SAFETY: taken out once, here, and not touched afterwards.
        let raw = unsafe { ManuallyDrop::take(&mut self.raw) };
        self.pool.put(raw);
    }
}

/// An allocator that recycles blocks. Clones share one pool; see `pool` for its threading.
#[derive(Clone, Default)]
pub struct BlockPool {
    pool: Arc<Pool>,
    counters: SharedCounters,
}

impl BlockPool {
    /// Creates a pool whose memory is prefaulted in the background.
    pub fn with_keeper(prefaulter: Prefaulter) -> Self {
        Self {
            pool: Arc::new(Pool::with_prefaulter(prefaulter)),
            counters: SharedCounters::default(),
        }
    }

    /// Makes this a pool of the process that has these `counters`.
    pub(crate) fn with_counters(self, counters: SharedCounters) -> Self {
        Self { counters, ..self }
    }

    /// Returns the counters that all shards of the process reach through their `Boot::pool`.
    pub fn counters(&self) -> &SharedCounters {
        &self.counters
    }

    /// Claims up to `max` bytes of prefaulted memory, which the caller may then `take` in addition
    /// to what it holds. The remainder is prefaulted in the background. Without a prefaulter, all
    /// of `max` is granted at once and faults on first use.
    pub fn claim(&self, max: ByteCount, urgency: Urgency) -> ByteCount {
        let Some(reserve) = self.pool.reserve() else {
            return max;
        };
        ByteCount(reserve.claim(&self.pool, max.as_usize(), urgency) as u64)
    }

    /// Returns memory that has long been unused to the kernel. Call it every few seconds.
    pub fn release_unused(&self, now: Ticks) {
        self.pool.release_unused(now);
    }

    /// Returns whether `is_short` can become true.
    #[inline]
    pub fn watches_memory(&self) -> bool {
        self.pool.reserve().is_some()
    }

    /// Returns true if the host is low on memory, so that caches should shrink.
    #[inline]
    pub fn is_short(&self) -> bool {
        self.pool.reserve().is_some_and(Reserve::is_short)
    }

    /// Returns the unclaimed bytes that are prefaulted or queued for prefaulting.
    pub fn prefault_bytes(&self) -> ByteCount {
        let requested = self.pool.reserve().map_or(0, Reserve::requested);
        ByteCount(requested as u64)
    }

    /// Returns an empty block of at least `bytes`, rounded up to the alignment. Its spare capacity
    /// may hold stale data.
    pub fn take(&self, bytes: ByteCount) -> Block {
        let capacity = bytes
            .as_usize()
            .max(1)
            .next_multiple_of(ALIGN_BYTES.as_usize());
        let raw = self.pool.take(capacity);
        Block {
            memory: Arc::new(Memory {
                pointer: raw.pointer(),
                capacity,
                raw: ManuallyDrop::new(raw),
                pool: self.pool.clone(),
            }),
            filled: 0,
        }
    }
}

impl fmt::Debug for BlockPool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("BlockPool")
    }
}
