//! Memory for blocks: kept for reuse by the thread that took it first, in a few sizes.
//!
//! A core's blocks are taken and mostly given back on the core's own thread, which needs no lock
//! and no atomic instruction for its free lists. What other threads give back waits in a stack per
//! size, linked through the memory itself, until the home thread comes for it. A pool with a keeper
//! also has memory that the keeper made ready (`fresh`).
//!
//! 2026-11-22, 2-core reference machine, `benches/block.rs`, medians, one allocation per block
//! before and the pool after: 4 KiB taken and dropped 72 and 40 ns; 64 KiB 1237 and 40 ns, of 32
//! in turn 2447 and 42 ns, dropped by another thread 14.0 and 0.24 us; 2 MiB 651 us and 45 ns.
//! An echo of 100 bytes over 16 connections, each receive into 64 KiB: 50,000 and 105,000 trips/s.

use std::cell::{Cell, UnsafeCell};
use std::ptr::NonNull;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use super::fresh::{Haste, Keeper, SLAB_BYTES, SLAB_PIECES, Stock};
use super::raw::{HUGE, Raw, SIZES, Size};
use super::stack::Stack;
use crate::base::limits::FRAME_BYTES_MAX;

/// The most memory that a pool keeps idle, and the most that it keeps of what other threads gave
/// back. The chunks that one request of the largest size fills come back together and are wanted
/// together by the next one: with 64 MiB a third of them was unmapped and faulted in again each
/// time, which held up the core for 2 to 10 ms (`benches/stalls.rs`).
const IDLE_BYTES_MAX: usize = FRAME_BYTES_MAX.as_usize() + 28 * (1 << 20);

/// How many pieces in small pages a pool remembers; it forgets the oldest.
const SMALL_PAGED_MAX: usize = 128;

/// Free memory. Only its home thread may take from it without a lock.
pub(super) struct Pool {
    /// The home thread: the first that took a piece. Zero: none yet.
    home: AtomicU64,
    /// Touched by the home thread only.
    kept: UnsafeCell<Kept>,
    /// What other threads gave back, by size.
    returned: [Stack; SIZES.len()],
    returned_bytes: AtomicUsize,
    stock: Option<Stock>,
}

#[derive(Default)]
struct Kept {
    free: [Vec<NonNull<u8>>; SIZES.len()],
    /// The bytes in `free`.
    bytes: usize,
    /// What the keeper made ready: `HUGE` bytes each, never used yet.
    ready: Vec<Raw>,
    small_paged: SmallPaged,
}

/// Pieces of `HUGE` bytes that the pool mapped itself because none was ready, and that therefore
/// lie in small pages. The device writes more slowly from those (`raw::slab`), and a cache that
/// does not grow would reuse them for ever. So they are exchanged for ready ones.
#[derive(Default)]
struct SmallPaged {
    /// Only compared. The address of a piece that was freed costs at most one needless exchange.
    addresses: Vec<NonNull<u8>>,
    /// How many there have been. Fewer than a slab has are not worth ordering one.
    total: usize,
    /// Ready bytes that were claimed for exchanges, so that they are not taken from a cache.
    claimed: usize,
}

impl SmallPaged {
    fn note(&mut self, address: NonNull<u8>) {
        if self.addresses.len() == SMALL_PAGED_MAX {
            self.addresses.remove(0);
        }
        self.addresses.push(address);
        self.total += 1;
    }
}

// SAFETY: `kept` is reached only on the home thread (see `take`), or with the pool borrowed
// mutably; everything else is atomic. The pieces are plain memory that no one else points to.
unsafe impl Send for Pool {}
// SAFETY: as above.
unsafe impl Sync for Pool {}

impl Pool {
    pub(super) fn with_keeper(keeper: Keeper) -> Self {
        Self::with_stock(Some(Stock::new(keeper)))
    }

    fn with_stock(stock: Option<Stock>) -> Self {
        Self {
            home: AtomicU64::default(),
            kept: UnsafeCell::default(),
            returned: Default::default(),
            returned_bytes: AtomicUsize::default(),
            stock,
        }
    }

    pub(super) fn stock(&self) -> Option<&Stock> {
        self.stock.as_ref()
    }

    /// A piece of at least `bytes`.
    pub(super) fn take(self: &Arc<Self>, bytes: usize) -> Raw {
        let size = Size::for_bytes(bytes);
        let Size::Kept(index) = size else {
            let spare = self
                .stock
                .as_ref()
                .and_then(|stock| stock.take_spare(bytes));
            return spare.unwrap_or_else(|| Raw::new(size));
        };
        let me = this_thread();
        if self.home.load(Ordering::Relaxed) != me && !self.settle(me) {
            return Raw::new(size);
        }
        // SAFETY: this is the home thread, and no other borrow of `kept` is alive: none outlives
        // the method that makes it, and none calls back.
        let kept = unsafe { &mut *self.kept.get() };
        if kept.free[index].is_empty() {
            self.collect(kept, index);
        }
        let used = kept.free[index].pop().map(|pointer| {
            kept.bytes -= SIZES[index];
            Raw::again(pointer, size)
        });
        match (used, SIZES[index] == HUGE) {
            (Some(used), false) => used,
            (None, false) => Raw::new(size),
            (Some(used), true) => self.exchange_if_small_paged(kept, used),
            (None, true) => self.take_ready(kept).unwrap_or_else(|| {
                let new = Raw::new(size);
                kept.small_paged.note(new.pointer);
                new
            }),
        }
    }

    /// Returns a ready piece in place of one in small pages, or orders some and returns `used`.
    fn exchange_if_small_paged(self: &Arc<Self>, kept: &mut Kept, used: Raw) -> Raw {
        let small = &mut kept.small_paged;
        let at = small.addresses.iter().position(|it| *it == used.pointer);
        let (Some(at), Some(stock)) = (at, &self.stock) else {
            return used;
        };
        if small.claimed < HUGE && small.total >= SLAB_PIECES && !stock.is_short() {
            small.claimed += stock.claim(self, SLAB_BYTES, Haste::Slow);
        }
        if small.claimed < HUGE {
            return used;
        }
        small.claimed -= HUGE;
        let Some(ready) = self.take_ready(kept) else {
            return used;
        };
        kept.small_paged.addresses.remove(at);
        stock.free(used);
        ready
    }

    /// A piece of `HUGE` bytes that the keeper made ready.
    fn take_ready(&self, kept: &mut Kept) -> Option<Raw> {
        if kept.ready.is_empty() {
            self.stock.as_ref()?.take_ready(|raw| kept.ready.push(raw));
        }
        kept.ready.pop()
    }

    /// Makes the calling thread the home if there is none.
    fn settle(&self, me: u64) -> bool {
        let none = 0;
        self.home
            .compare_exchange(none, me, Ordering::Relaxed, Ordering::Relaxed)
            .is_ok()
    }

    /// Takes in what other threads gave back of one size.
    fn collect(&self, kept: &mut Kept, index: usize) {
        let free = &mut kept.free[index];
        let count = self.returned[index].take_all(|pointer| free.push(pointer));
        let bytes = count * SIZES[index];
        kept.bytes += bytes;
        self.returned_bytes.fetch_sub(bytes, Ordering::Relaxed);
    }

    /// Takes a piece back, whatever the thread.
    pub(super) fn put(self: &Arc<Self>, raw: Raw) {
        let Size::Kept(index) = raw.size else {
            return match &self.stock {
                Some(stock) => stock.put_spare(self, raw),
                None => raw.free(),
            };
        };
        if self.home.load(Ordering::Relaxed) == this_thread() {
            // SAFETY: as in `take`.
            let kept = unsafe { &mut *self.kept.get() };
            if kept.bytes + SIZES[index] > IDLE_BYTES_MAX {
                return self.free(raw);
            }
            kept.bytes += SIZES[index];
            kept.free[index].push(raw.pointer);
        } else {
            self.put_from_afar(raw, index);
        }
    }

    /// Unmapping a large piece takes a core as long as a whole turn may, so the keeper does it.
    fn free(&self, raw: Raw) {
        match &self.stock {
            Some(stock) if raw.size.bytes() >= HUGE => stock.free(raw),
            Some(_) | None => raw.free(),
        }
    }

    fn put_from_afar(&self, raw: Raw, index: usize) {
        let waiting = self
            .returned_bytes
            .fetch_add(SIZES[index], Ordering::Relaxed);
        if waiting > IDLE_BYTES_MAX {
            self.returned_bytes
                .fetch_sub(SIZES[index], Ordering::Relaxed);
            return self.free(raw);
        }
        // SAFETY: the piece was given back, so that no other thread knows it, and is one of
        // `SIZES`.
        unsafe { self.returned[index].push(raw.pointer) };
    }
}

impl Default for Pool {
    fn default() -> Self {
        Self::with_stock(None)
    }
}

impl Drop for Pool {
    fn drop(&mut self) {
        let mut kept = std::mem::take(self.kept.get_mut());
        kept.ready.drain(..).for_each(Raw::free);
        for (index, free) in kept.free.iter_mut().enumerate() {
            self.returned[index].take_all(|pointer| free.push(pointer));
            for pointer in free.drain(..) {
                let size = Size::Kept(index);
                Raw::again(pointer, size).free();
            }
        }
    }
}

/// A number for the calling thread that no other thread ever has.
fn this_thread() -> u64 {
    static NUMBERS: AtomicU64 = AtomicU64::new(1);
    thread_local! {
        static NUMBER: Cell<u64> = const { Cell::new(0) };
    }
    NUMBER.with(|number| {
        if number.get() == 0 {
            number.set(NUMBERS.fetch_add(1, Ordering::Relaxed));
        }
        number.get()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_is_used_again_at_home_and_after_a_trip_to_another_thread() {
        let pool = Arc::new(Pool::default());
        for bytes in [4 << 10, 64 << 10, 2 << 20] {
            let first = pool.take(bytes);
            let address = first.pointer();
            pool.put(first);
            let again = pool.take(bytes);
            assert_eq!(again.pointer(), address);

            let there = pool.clone();
            let trip = std::thread::spawn(move || there.put(again));
            trip.join().expect("no panic");
            let back = pool.take(bytes);
            assert_eq!(back.pointer(), address);
            assert_eq!(pool.returned_bytes.load(Ordering::Relaxed), 0);
            pool.put(back);
        }
    }

    #[test]
    fn no_more_than_the_bound_lies_idle() {
        let pool = Arc::new(Pool::default());
        let all: Vec<Raw> = (0..80).map(|_| pool.take(2 << 20)).collect();

        all.into_iter().for_each(|raw| pool.put(raw));

        // SAFETY: this thread is the home, and no other borrow is alive.
        let kept = unsafe { (*pool.kept.get()).bytes };
        assert_eq!(kept, IDLE_BYTES_MAX);
    }

    #[test]
    fn large_pieces_lie_where_huge_pages_can() {
        let pool = Arc::new(Pool::default());
        for bytes in [2 << 20, 3 << 20, 9 << 20] {
            let raw = pool.take(bytes);
            assert_eq!(raw.pointer().as_ptr().align_offset(HUGE), 0);
            pool.put(raw);
        }
    }

    #[test]
    fn many_threads_giving_back_lose_and_double_nothing() {
        let pool = Arc::new(Pool::default());
        for _ in 0..20 {
            let all: Vec<Raw> = (0..64).map(|_| pool.take(4096)).collect();
            let mut addresses: Vec<_> = all.iter().map(|raw| raw.pointer()).collect();
            addresses.sort_unstable();
            addresses.dedup();
            assert_eq!(addresses.len(), 64, "a piece was given out twice");
            let mut parts: Vec<Vec<Raw>> = (0..4).map(|_| Vec::new()).collect();
            for (index, raw) in all.into_iter().enumerate() {
                parts[index % 4].push(raw);
            }
            let threads = parts.into_iter().map(|part| {
                let pool = pool.clone();
                std::thread::spawn(move || {
                    part.into_iter().for_each(|raw| pool.put(raw));
                })
            });
            let threads: Vec<_> = threads.collect();
            threads
                .into_iter()
                .for_each(|t| t.join().expect("no panic"));
        }
    }
}
