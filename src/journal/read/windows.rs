//! The cold cache: windows of segments that are read whole, for readers far behind the tail.
//!
//! Such readers are mostly sequential, and several often read the same bytes, for another consumer
//! group or an interleaved partition. So once a good part of a window is requested, it is read once
//! for all, and concurrent reads wait for it. When a reader moves on to the next window, the one
//! after that is read ahead. Reads of isolated batches bypass the cache.
//!
//! Readers that are further apart than the cache reaches would each read all windows for a small
//! part of them. So windows are read only as long as they save the device work (`Savings`).
//!
//! This module does no I/O and never duplicates the tail cache. `growth` sets its size.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;

use crate::format::group::{SegmentPosition, UNIT};
use thalweg_base::ByteCount;
use thalweg_base::limits::CHUNK_BYTES;
use thalweg_runtime::DiskError;

use super::checked::Checked;
use super::plan::LocatedRow;

/// A window is read whole once 1/8 of it has been requested.
const WANTED_SHARE: u32 = 8;
/// Adjacent windows overlap by 1/16, so a payload up to that size is always within one window.
const OVERLAP_SHARE: u32 = 16;
/// A segment has at least 4 windows.
const PER_SEGMENT_MIN: u64 = 4;
/// At least 4 windows are kept, however small the cache.
const KEPT_MIN: u64 = 4;
/// The newest third of the cached windows, and at least 2, count as young for eviction.
const YOUNG_SHARE: usize = 3;
const YOUNG_MIN: usize = 2;
/// The number of partly requested or evicted windows that are tracked.
const REMEMBERED_MAX: usize = 4096;
/// A disk read costs about as much as transferring this many more bytes. A cloud volume with 3,000
/// operations and 125 MB a second has that ratio.
pub const READ_COST_BYTES: u64 = 32 << 10;
/// This many windows may be read before any of them has been used. A fetch of 50 MB spans 27.
const UNUSED_MAX: u64 = 64;
/// A payload that is read directly adds 1/8 of its size to the savings, so that a window is tried
/// again from time to time.
const RETRY_SHARE: u64 = 8;

/// A token bucket of the device's work that windows have saved, in bytes.
#[derive(Debug)]
struct Savings {
    bytes: u64,
    /// The cost of a window. It is 3/4 of its size, because no reader uses the overlap and the
    /// groups' headers, and because a window is also read ahead.
    window_cost: u64,
    /// The end of the last payload that was looked up.
    last_end: SegmentPosition,
}

impl Savings {
    fn new(grid: Grid) -> Self {
        let window_cost = u64::from(grid.bytes) / 4 * 3;
        let bytes = UNUSED_MAX * window_cost;
        Self {
            bytes,
            window_cost,
            last_end: SegmentPosition::default(),
        }
    }

    /// Counts the lookup of a payload. One that closely follows the last would have shared its
    /// read.
    fn count(&mut self, found: &Lookup, entry: &LocatedRow) {
        let length = entry.row.length;
        let gap = entry.at.checked_sub(self.last_end.at);
        let gap = gap.filter(|_| entry.segment == self.last_end.segment);
        self.last_end = SegmentPosition {
            segment: entry.segment,
            at: entry.at + length,
        };

        let saved = match found {
            Lookup::Miss => u64::from(length) / RETRY_SHARE,
            Lookup::Cached(..) | Lookup::Checked(_) | Lookup::Loading(_) => {
                u64::from(length)
                    + gap.map_or(READ_COST_BYTES, |gap| READ_COST_BYTES.min(gap.into()))
            }
        };
        self.bytes = (self.bytes + saved).min(UNUSED_MAX * self.window_cost);
    }

    fn allow_window(&self) -> bool {
        self.bytes >= self.window_cost
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct WindowId {
    pub segment: u32,
    pub number: u32,
}

/// The division of segments into windows.
#[derive(Clone, Copy, Debug)]
struct Grid {
    bytes: u32,
    stride: u32,
}

impl Grid {
    /// Sizes windows like the tail cache's blocks, so that the two caches can reuse each other's
    /// memory.
    fn of_segments(segment_bytes: ByteCount) -> Self {
        let unit = UNIT as u32;
        let bytes = CHUNK_BYTES.0.min(segment_bytes.0 / PER_SEGMENT_MIN) as u32;
        let bytes = (bytes / unit * unit).max(2 * unit);
        let overlap = (bytes / OVERLAP_SHARE).next_multiple_of(unit);
        Self {
            bytes,
            stride: bytes - overlap,
        }
    }

    fn at(self, segment: u32, at: u32) -> WindowId {
        WindowId {
            segment,
            number: at / self.stride,
        }
    }

    fn start(self, id: WindowId) -> u32 {
        id.number * self.stride
    }
}

/// The memory of a window, which counts the reads and responses that still refer to it.
#[derive(Clone, Debug)]
struct Buffer(Arc<Bytes>);

impl Buffer {
    fn share(&self) -> Bytes {
        Bytes::from_owner(self.clone())
    }

    fn is_shared(&self) -> bool {
        Arc::strong_count(&self.0) > 1
    }
}

impl AsRef<[u8]> for Buffer {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

#[derive(Debug)]
enum State {
    Reading,
    Cached(Buffer),
    /// The window cannot be read whole, so each read fetches only its own payloads.
    Unreadable,
}

#[derive(Debug)]
struct Window {
    /// The window's end in its segment. The open segment may have grown since it was read.
    end: u32,
    state: State,
    /// Whether any read has used the window.
    touched: bool,
    checked: Checked,
}

/// The result of looking up a payload in the cold cache.
#[derive(Clone, Debug)]
pub enum Lookup {
    Cached(WindowId, Bytes),
    /// The payload itself, already verified.
    Checked(Bytes),
    /// The payload is in this window, whose read is queued or in flight.
    Loading(WindowId),
    /// No window has the payload, so it must be read directly.
    Miss,
}

/// A map that keeps a value for each of the last 4,096 windows inserted.
#[derive(Debug, Default)]
struct RecentWindows<T> {
    known: HashMap<WindowId, T>,
    /// The keys in insertion order, oldest first.
    order: VecDeque<WindowId>,
}

impl<T: Default> RecentWindows<T> {
    fn entry(&mut self, id: WindowId) -> &mut T {
        if !self.known.contains_key(&id) {
            self.order.push_back(id);
            if self.order.len() > REMEMBERED_MAX
                && let Some(oldest) = self.order.pop_front()
            {
                self.known.remove(&oldest);
            }
        }
        self.known.entry(id).or_default()
    }

    fn contains(&self, id: &WindowId) -> bool {
        self.known.contains_key(id)
    }
}

/// The cold cache: cached windows, with the admission, read-ahead and eviction policy.
#[derive(Debug)]
pub struct Windows {
    grid: Grid,
    bytes_max: u64,
    bytes: u64,
    known: HashMap<WindowId, Window>,
    /// The cached windows, oldest first.
    order: VecDeque<WindowId>,
    /// The random number generator state for eviction.
    rng: u32,
    /// Bytes requested from each window since it was last read whole.
    warm: RecentWindows<u32>,
    /// Recently evicted windows, and the bytes of them that had to be reread.
    evicted: RecentWindows<()>,
    reread_bytes: u64,
    is_full: bool,
    savings: Savings,
    /// Windows waiting to be read, each with its end position.
    due: Vec<(WindowId, u32)>,
}

impl Windows {
    pub fn new(segment_bytes: ByteCount) -> Self {
        let grid = Grid::of_segments(segment_bytes);
        Self {
            grid,
            bytes_max: KEPT_MIN * u64::from(grid.bytes),
            bytes: 0,
            known: HashMap::new(),
            order: VecDeque::new(),
            rng: 1,
            warm: RecentWindows::default(),
            evicted: RecentWindows::default(),
            reread_bytes: 0,
            is_full: false,
            savings: Savings::new(grid),
            due: Vec::new(),
        }
    }

    /// Sets the cache limit to `bytes`, but no lower than `KEPT_MIN` windows.
    pub fn set_limit(&mut self, bytes: u64) {
        self.bytes_max = bytes.max(KEPT_MIN * u64::from(self.grid.bytes));
        self.shrink(self.bytes_max);
    }

    /// Returns and resets whether anything was evicted, and how many evicted bytes were reread.
    pub fn take_demand(&mut self) -> (bool, u64) {
        (
            std::mem::take(&mut self.is_full),
            std::mem::take(&mut self.reread_bytes),
        )
    }

    /// Returns the window's start position in its segment.
    pub fn start(&self, id: WindowId) -> u32 {
        self.grid.start(id)
    }

    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Looks up a payload and schedules window reads as needed. `limit` gives each segment's
    /// readable length: later bytes are in the tail cache or still being written.
    pub fn seek(&mut self, entry: &LocatedRow, limit: impl Fn(u32) -> u32) -> Lookup {
        let found = self.find(entry, limit);
        self.savings.count(&found, entry);
        found
    }

    fn find(&mut self, entry: &LocatedRow, limit: impl Fn(u32) -> u32) -> Lookup {
        let id = self.grid.at(entry.segment, entry.at);
        let end = entry.at + entry.row.length;
        if end > self.grid.start(id) + self.grid.bytes {
            return Lookup::Miss;
        }
        let follows = self.before(id, &limit).is_some_and(|id| self.touched(id));
        if let Some(window) = self.known.get_mut(&id) {
            if matches!(window.state, State::Unreadable) {
                return Lookup::Miss;
            }
            if window.end >= end {
                let is_first = !std::mem::replace(&mut window.touched, true);
                let at = entry.at - self.grid.start(id);
                let length = entry.row.length;
                let found = match &window.state {
                    State::Cached(bytes) if window.checked.has(at, length) => {
                        Lookup::Checked(bytes.share().slice(at as usize..(at + length) as usize))
                    }
                    State::Cached(bytes) => Lookup::Cached(id, bytes.share()),
                    State::Reading | State::Unreadable => Lookup::Loading(id),
                };
                if is_first && follows {
                    self.read_ahead(id, &limit);
                }
                return found;
            }
            // The segment has grown since the window was read. Reread it if it has doubled.
            let start = self.grid.start(id);
            let readable = limit(id.segment).min(start + self.grid.bytes);
            let has_doubled = readable.saturating_sub(start) >= 2 * (window.end - start);
            if matches!(window.state, State::Reading) || !has_doubled {
                return Lookup::Miss;
            }
            self.forget(id);
        }
        if !(self.warms(id, entry.row.length) | follows) {
            return Lookup::Miss;
        }
        if !self.schedule(id, limit(id.segment)) {
            // A larger cache would still have had the payload.
            if self.evicted.contains(&id) {
                self.reread_bytes += u64::from(entry.row.length);
            }
            return Lookup::Miss;
        }
        if follows {
            self.read_ahead(id, &limit);
        }
        match self.known.get_mut(&id) {
            Some(window) if window.end >= end => {
                window.touched = true;
                Lookup::Loading(id)
            }
            Some(_) | None => Lookup::Miss,
        }
    }

    fn touched(&self, id: WindowId) -> bool {
        self.known.get(&id).is_some_and(|window| window.touched)
    }

    /// Returns the window that precedes `id` for a sequential reader.
    fn before(&self, id: WindowId, limit: impl Fn(u32) -> u32) -> Option<WindowId> {
        if let Some(number) = id.number.checked_sub(1) {
            return Some(WindowId { number, ..id });
        }
        let segment = id.segment.checked_sub(1)?;
        let last = limit(segment).checked_sub(1)?;
        Some(self.grid.at(segment, last))
    }

    /// Schedules a read of the next window, if it is not cached and there is space.
    fn read_ahead(&mut self, id: WindowId, limit: impl Fn(u32) -> u32) {
        let mut next = WindowId {
            number: id.number + 1,
            ..id
        };
        if self.grid.start(next) >= limit(id.segment) {
            next = WindowId {
                segment: id.segment + 1,
                number: 0,
            };
        }
        if !self.known.contains_key(&next) {
            self.schedule(next, limit(next.segment));
        }
    }

    /// Adds to the bytes requested from a window. Returns whether it is now worth reading whole.
    fn warms(&mut self, id: WindowId, bytes: u32) -> bool {
        let requested = self.warm.entry(id);
        *requested = requested.saturating_add(bytes);
        *requested >= self.grid.bytes / WANTED_SHARE
    }

    /// Schedules a read of the window. Returns false if it is empty, if the recent windows were not
    /// worth reading, or if the cache has no space.
    fn schedule(&mut self, id: WindowId, limit: u32) -> bool {
        let start = self.grid.start(id);
        let end = limit.min(start + self.grid.bytes);
        if end <= start || !self.savings.allow_window() || !self.make_space() {
            return false;
        }
        self.savings.bytes -= self.savings.window_cost;
        self.bytes += u64::from(self.grid.bytes);
        let window = Window {
            end,
            state: State::Reading,
            touched: false,
            checked: Checked::default(),
        };
        if self.evicted.contains(&id) {
            self.reread_bytes += u64::from(self.grid.bytes);
        }
        // After an eviction, the window must reach the threshold again.
        if let Some(requested) = self.warm.known.get_mut(&id) {
            *requested = 0;
        }
        self.known.insert(id, window);
        self.order.push_back(id);
        self.due.push((id, end));
        true
    }

    /// Evicts until one more window fits. Returns false if that is impossible.
    fn make_space(&mut self) -> bool {
        self.shrink(self.bytes_max - u64::from(self.grid.bytes))
    }

    /// Evicts down to `max` bytes. Returns false if all remaining windows are in use.
    #[inline(always)]
    fn shrink(&mut self, max: u64) -> bool {
        while self.bytes > max {
            let Some(at) = self.victim() else {
                return false;
            };
            if let Some(id) = self.order.remove(at) {
                self.evict(id);
            }
        }
        true
    }

    /// Picks a window to evict: usually the oldest of the young ones, which serve readers that
    /// follow closely, and occasionally a random older one. With FIFO, a reader that loops over
    /// more than the cache holds would never hit.
    fn victim(&mut self) -> Option<usize> {
        let young = (self.order.len() / YOUNG_SHARE).max(YOUNG_MIN);
        let older = self.order.len().saturating_sub(young);
        self.rng = self.rng.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        let (turn, number) = (self.rng >> 29, (self.rng >> 8) as usize);
        let first = match turn {
            0 => number % older.max(1),
            _ => older,
        };
        let count = self.order.len();
        (0..count).map(|step| (first + step) % count).find(|at| {
            match self.known.get(&self.order[*at]).map(|window| &window.state) {
                Some(State::Reading) => false,
                // Its memory would stay allocated, outside the cache's limit.
                Some(State::Cached(bytes)) => !bytes.is_shared(),
                Some(State::Unreadable) | None => true,
            }
        })
    }

    fn evict(&mut self, id: WindowId) {
        self.drop_window(id);
        self.is_full = true;
        self.evicted.entry(id);
    }

    fn forget(&mut self, id: WindowId) {
        self.order.retain(|known| *known != id);
        self.drop_window(id);
    }

    fn drop_window(&mut self, id: WindowId) {
        if let Some(window) = self.known.remove(&id)
            && !matches!(window.state, State::Unreadable)
        {
            self.bytes -= u64::from(self.grid.bytes);
        }
    }

    /// Takes the windows waiting to be read, each with its start and end.
    pub fn take_due(&mut self) -> Vec<(WindowId, u32, u32)> {
        let due = std::mem::take(&mut self.due);
        let start = |id| self.grid.start(id);
        due.into_iter()
            .map(|(id, end)| (id, start(id), end))
            .collect()
    }

    /// Stores the result of reading a window, and returns it for the reads that wait.
    pub fn ended(
        &mut self,
        id: WindowId,
        result: Result<Bytes, DiskError>,
    ) -> Result<Bytes, DiskError> {
        let window = self.known.get_mut(&id);
        let Some(window) = window.filter(|window| matches!(window.state, State::Reading)) else {
            return result;
        };
        let Ok(bytes) = result else {
            self.mark_unreadable(id);
            return result;
        };
        let buffer = Buffer(Arc::new(bytes));
        window.state = State::Cached(buffer.clone());
        Ok(buffer.share())
    }

    /// Marks a payload as verified, if `copy` is still the window's cached buffer.
    pub fn note_checked(&mut self, id: WindowId, copy: &Bytes, entry: &LocatedRow) {
        let start = self.grid.start(id);
        let window = self.known.get_mut(&id);
        // The window may have been evicted and reread meanwhile.
        if let Some(window) = window
            && let State::Cached(bytes) = &window.state
            && bytes.0.as_ptr() == copy.as_ptr()
        {
            window.checked.insert(entry.at - start, entry.row.length);
        }
    }

    /// Drops all windows of a segment.
    pub fn forget_segment(&mut self, segment: u32) {
        let here = |id: &&WindowId| id.segment == segment;
        let gone: Vec<WindowId> = self.known.keys().filter(here).copied().collect();
        for id in gone {
            self.drop_window(id);
        }
        self.order.retain(|known| known.segment != segment);
    }

    /// Stops serving reads from a window that contains corrupt data.
    pub fn invalidate(&mut self, id: WindowId) {
        // A read in flight yields a new copy, which is not known to be bad.
        let window = self.known.get(&id);
        if window.is_some_and(|window| matches!(window.state, State::Cached(_))) {
            self.mark_unreadable(id);
        }
    }

    fn mark_unreadable(&mut self, id: WindowId) {
        if let Some(window) = self.known.get_mut(&id) {
            window.state = State::Unreadable;
            self.bytes -= u64::from(self.grid.bytes);
        }
    }
}

#[cfg(test)]
mod tests;
