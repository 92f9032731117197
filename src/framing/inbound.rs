//! The receive buffer of one connection, and the request frames in it. A frame that arrives whole
//! in one block is not copied.

use bytes::Bytes;

use thalweg_base::ByteCount;
use thalweg_base::limits::{
    FRAME_BUFFER_CLASSES, FRAME_BYTES_MAX, FRAME_BYTES_MAX_BUT_PRODUCE, SMALL_FRAME_BYTES,
};
use thalweg_runtime::{Block, BlockPool};

/// The length prefix.
const PREFIX: usize = 4;
/// The API key of Produce, the one request that has a reason to be large.
const PRODUCE: i16 = 0;
/// The largest `typical`, and so the largest buffer for a receive whose frame length is not known.
const TYPICAL_MAX: usize = 2 << 20;
/// The buffer size for a receive that may contain several frames, small enough to stay in the
/// core's cache. A 2 MiB buffer cost 10 % more CPU time per byte produced in 64 KiB batches (1.14
/// versus 1.02 s/GB on a 2-core virtual machine).
const SEVERAL_FRAMES: usize = 256 << 10;

/// Bytes that were received and not taken as frames yet.
///
/// Memory follows the bytes received, never the length prefix: a frame's block grows through
/// `FRAME_BUFFER_CLASSES` as it fills. A peer gets a larger buffer at once only if it has sent
/// frames of that size before.
#[derive(Debug)]
pub struct Inbound {
    /// The buffer, or `None` if it is empty or held by the driver for a receive.
    block: Option<Block>,
    /// Where in the block the next frame begins.
    start: usize,
    /// The size of the peer's recent frames, or of its recent receives if they bring several.
    typical: usize,
    /// The size of the last frame.
    last: usize,
    /// `socket.request.max.bytes`.
    max: ByteCount,
    /// The limit for frames other than Produce requests.
    other_max: ByteCount,
}

/// The next frame in the buffer.
#[derive(Debug)]
pub enum NextFrame {
    /// A whole frame without its length prefix: a slice of the block.
    Complete(Bytes),
    /// Nothing, or a frame that has not arrived whole.
    Partial,
    /// The length prefix is not positive, or exceeds `max`, the limit for this API.
    InvalidLength { length: i32, max: ByteCount },
}

/// Whether a partial frame needs more than `SMALL_FRAME_BYTES`, as far as is known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FrameSize {
    Small,
    Large,
}

/// The buffer for the next receive.
#[derive(Debug)]
pub struct ReceiveBuffer {
    /// The block to receive into. If `None`, the driver takes one from the pool when bytes arrive.
    pub into: Option<Block>,
    /// The size of the block to take from the pool.
    pub want: ByteCount,
}

impl ReceiveBuffer {
    /// The buffer for input that is discarded.
    pub const DISCARD: Self = Self {
        into: None,
        want: ByteCount::kib(64),
    };
}

impl Inbound {
    /// Creates an empty buffer that accepts frames of up to `max` bytes.
    pub fn new(max: ByteCount) -> Self {
        Self {
            block: None,
            start: 0,
            typical: FRAME_BUFFER_CLASSES[0].as_usize(),
            last: 0,
            max,
            other_max: max.min(FRAME_BYTES_MAX_BUT_PRODUCE),
        }
    }

    /// Creates an empty buffer for peer frames. They have no API key, so `max` applies to all.
    pub fn of_peer(max: ByteCount) -> Self {
        let mut inbound = Self::new(max);
        inbound.set_peer_max(max);
        inbound
    }

    /// Sets the limit for the next frames of a client.
    pub fn set_max(&mut self, max: ByteCount) {
        (self.max, self.other_max) = (max, max.min(FRAME_BYTES_MAX_BUT_PRODUCE));
    }

    /// Sets the limit for the next frames of another node.
    pub fn set_peer_max(&mut self, max: ByteCount) {
        assert!(max <= FRAME_BYTES_MAX, "no block holds a frame of {max:?}");
        (self.max, self.other_max) = (max, max);
    }

    /// Takes a block with newly received bytes back from the driver.
    #[inline]
    pub fn received(&mut self, block: Block) {
        assert!(self.block.is_none(), "two blocks for one connection");
        assert!(self.start <= block.filled(), "a block came back shorter");
        if block.filled() == block.capacity() {
            // More data may be pending, and fewer large receives are cheaper.
            self.typical = self.typical.max((self.typical * 4).min(SEVERAL_FRAMES));
        }
        self.block = Some(block);
    }

    /// Takes a block without new bytes back from the driver.
    #[inline]
    pub fn restore(&mut self, block: Block) {
        assert!(self.block.is_none(), "two blocks for one connection");
        self.block = Some(block);
    }

    /// Discards the buffered bytes.
    #[inline]
    pub fn clear(&mut self) {
        self.block = None;
        self.start = 0;
    }

    /// Releases the block if it is fully consumed; the frames keep it alive. Returns the bytes
    /// still held.
    #[inline]
    pub fn release_consumed(&mut self) -> usize {
        if !self.has_partial_frame() {
            self.clear();
        }
        self.held()
    }

    /// Moves the unread bytes to a smaller block, if that frees most of the memory.
    pub fn shrink(&mut self, pool: &BlockPool) {
        let Some(block) = &self.block else {
            return;
        };
        let unread = &block.filled_bytes()[self.start..];
        if !unread.is_empty() && unread.len() * 4 <= block.capacity() {
            let mut smaller = pool.take(ByteCount(unread.len() as u64));
            smaller.append(unread);
            (self.block, self.start) = (Some(smaller), 0);
        }
    }

    /// Takes the next frame, if it has arrived whole.
    #[inline]
    pub fn next_frame(&mut self) -> NextFrame {
        let Some(block) = &self.block else {
            return NextFrame::Partial;
        };
        let waiting = &block.filled_bytes()[self.start..];
        let Some(length) = claimed_length(waiting) else {
            return NextFrame::Partial;
        };
        let max = self.max_of(waiting);
        if !is_valid(length, max) {
            return NextFrame::InvalidLength { length, max };
        }
        let end = self.start + PREFIX + length as usize;
        if block.filled() < end {
            return NextFrame::Partial;
        }
        let frame = block.share(self.start + PREFIX..end);
        self.note_size(end - self.start);
        self.start = end;
        NextFrame::Complete(frame)
    }

    /// Makes the next receive use the smallest buffer, for when memory is low.
    pub fn use_small_buffer(&mut self) {
        self.typical = FRAME_BUFFER_CLASSES[0].as_usize();
    }

    /// Hands out the buffer for the next receive: the current block while the partial frame fits,
    /// else a larger one that begins with a copy of the partial frame.
    #[inline]
    pub fn take_buffer(&mut self, pool: &BlockPool) -> ReceiveBuffer {
        let want = ByteCount(self.useful_size() as u64);
        let Some(block) = self.block.take() else {
            return ReceiveBuffer { into: None, want };
        };
        let partial = block.filled() - self.start;
        if partial == 0 {
            // Frames that were taken keep the block alive; the connection holds no memory.
            self.start = 0;
            return ReceiveBuffer { into: None, want };
        }
        let needed = claimed_length(&block.filled_bytes()[self.start..])
            .map_or(PREFIX, |length| PREFIX + length as usize);
        let missing = needed.saturating_sub(partial).max(1);
        if block.capacity() - block.filled() >= missing {
            let into = Some(block);
            return ReceiveBuffer { into, want };
        }
        if self.start == 0 && (block.capacity() - block.filled()) * 4 >= block.capacity() {
            // Fill the current block before growing.
            let into = Some(block);
            return ReceiveBuffer { into, want };
        }
        let mut larger = pool.take(ByteCount(self.larger_size(partial, needed) as u64));
        let copied = larger.append(&block.filled_bytes()[self.start..]);
        assert_eq!(copied, partial, "a larger block is larger");
        self.start = 0;
        ReceiveBuffer {
            into: Some(larger),
            want,
        }
    }

    /// Returns the bytes of memory held by a partial frame.
    #[inline]
    pub fn held(&self) -> usize {
        self.block.as_ref().map_or(0, Block::charge)
    }

    /// Returns whether `next_frame` would not return `Partial`.
    #[inline]
    pub fn has_whole_frame(&self) -> bool {
        let Some(block) = &self.block else {
            return false;
        };
        let waiting = &block.filled_bytes()[self.start..];
        claimed_length(waiting).is_some_and(|length| {
            let max = self.max_of(waiting);
            !is_valid(length, max) || waiting.len() - PREFIX >= length as usize
        })
    }

    /// Returns the API key of the next frame, if it has arrived.
    #[inline]
    pub fn next_api_key(&self) -> Option<i16> {
        api_key(&self.block.as_ref()?.filled_bytes()[self.start..])
    }

    /// Returns whether all received bytes have been consumed.
    #[inline]
    pub fn is_read(&self) -> bool {
        !self.has_partial_frame() && !self.has_whole_frame()
    }

    /// Returns the size class of the next frame, or `Small` if its length is not known yet.
    #[inline]
    pub fn next_frame_size(&self) -> FrameSize {
        let waiting = self.block.as_ref().map(Block::filled_bytes);
        let length = waiting.and_then(|bytes| claimed_length(&bytes[self.start..]));
        match length {
            Some(length) if i64::from(length) > SMALL_FRAME_BYTES.0 as i64 => FrameSize::Large,
            Some(_) | None => FrameSize::Small,
        }
    }

    /// Returns whether the block has the smallest size, and space for all of the partial frame.
    #[inline]
    pub fn fits_small_block(&self) -> bool {
        self.block.as_ref().is_some_and(|block| {
            let length = claimed_length(&block.filled_bytes()[self.start..]);
            let end = self.start + PREFIX + length.map_or(0, |it| it.unsigned_abs() as usize);
            end <= block.capacity() && block.capacity() <= FRAME_BUFFER_CLASSES[0].as_usize()
        })
    }

    /// Returns whether any byte of the next frame has been received.
    #[inline]
    pub fn has_partial_frame(&self) -> bool {
        self.block
            .as_ref()
            .is_some_and(|block| block.filled() > self.start)
    }

    /// Returns the size limit for the frame that starts with `waiting`. Produce has a separate
    /// limit, which also applies until the API key has arrived.
    #[inline]
    fn max_of(&self, waiting: &[u8]) -> ByteCount {
        if api_key(waiting).is_none_or(|key| key == PRODUCE) {
            self.max
        } else {
            self.other_max
        }
    }

    /// Returns the size to grow the block to: the next class above the bytes received, capped by
    /// the size of this frame or of a typical one.
    fn larger_size(&self, partial: usize, needed: usize) -> usize {
        let class = FRAME_BUFFER_CLASSES
            .iter()
            .map(|class| class.as_usize())
            .find(|class| *class > partial)
            .unwrap_or(FRAME_BYTES_MAX.as_usize() + PREFIX);
        let typical = self.useful_size();
        let useful = needed.max(typical);
        class.max(typical).min(useful).max(partial + 1)
    }

    /// Rounds `typical` down to a multiple of the last frame size. Clients mostly send equal
    /// frames, so this avoids copying a partial frame from the end of a full buffer.
    #[inline]
    fn useful_size(&self) -> usize {
        match self.typical.checked_div(self.last) {
            Some(frames @ 1..) => frames * self.last,
            Some(0) | None => self.typical,
        }
    }

    #[inline]
    fn note_size(&mut self, bytes: usize) {
        self.last = bytes;
        // Rises at once, falls slowly; never past a class that is worth keeping ready.
        let kept = self.typical - self.typical / 16;
        let min = FRAME_BUFFER_CLASSES[0].as_usize();
        self.typical = bytes.max(kept).clamp(min, TYPICAL_MAX);
    }
}

/// Returns the API key of the frame that starts with `waiting`, if it has arrived.
#[inline]
fn api_key(waiting: &[u8]) -> Option<i16> {
    Some(i16::from_be_bytes(*waiting.get(PREFIX..)?.first_chunk()?))
}

#[inline]
fn claimed_length(waiting: &[u8]) -> Option<i32> {
    waiting
        .first_chunk()
        .map(|bytes| i32::from_be_bytes(*bytes))
}

#[inline]
fn is_valid(length: i32, max: ByteCount) -> bool {
    u64::try_from(length).is_ok_and(|length| length > 0 && length <= max.0)
}

#[cfg(test)]
mod tests;
