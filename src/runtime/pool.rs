//! Size-class free lists for block memory, owned by the first thread that allocates.
//!
//! A core allocates and mostly frees on its own thread, without locks or atomic instructions. Other
//! threads free into one intrusive stack per size, which the owner drains. A pool can also draw on
//! prefaulted memory (`prefault`).
//!
//! Medians of `benches/block.rs` on the 2-core reference machine, without and with the pool: taking
//! and dropping 4 KiB, 72 and 40 ns; 64 KiB, 1237 and 40 ns; cycling through 32 of those, 2447 and
//! 42 ns; dropping on another thread, 14.0 and 0.24 us; 2 MiB, 651 us and 45 ns. A 100-byte echo
//! over 16 connections with 64 KiB buffers: 50,000 and 105,000 round trips/s.

use std::cell::{Cell, UnsafeCell};
use std::ptr::NonNull;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use super::prefault::{Prefaulter, Reserve, SLAB_BYTES, SLAB_PIECES, Urgency};
use super::raw::{HUGE, MAPPED_FROM, Raw, SIZES, Size};
use super::stack::Stack;
use thalweg_base::Ticks;
use thalweg_base::limits::{FRAME_BYTES_MAX, READY_BYTES_MAX, UNUSED_MEMORY_WAIT};

/// Maximum idle bytes in the free lists, and again in the remote-free stacks. It covers all chunks
/// of a maximum-size request. With 64 MiB, a third of them was unmapped and faulted in again per
/// request, stalling the core for 2 to 10 ms (`benches/stalls.rs`).
pub const IDLE_BYTES_MAX: usize = FRAME_BYTES_MAX.as_usize() + 28 * (1 << 20);

/// A pool that may keep fewer idle bytes than this has no memory to spare for the prefault thread:
/// it exchanges no allocations, and unmaps at once instead of queueing for that thread.
const SMALL_IDLE_BYTES: usize = 2 * SLAB_BYTES;

/// Maximum number of tracked small-page allocations. The oldest are forgotten.
const SMALL_PAGED_MAX: usize = 128;

/// A cache of free memory, which only its owner thread can allocate from.
pub(super) struct Pool {
    /// The id of the first thread that allocated, or 0.
    owner: AtomicU64,
    /// The free lists, accessed only by the owner thread.
    lists: UnsafeCell<FreeLists>,
    /// Memory freed by other threads, by size class.
    returned: [Stack; SIZES.len()],
    returned_bytes: AtomicUsize,
    /// `IDLE_BYTES_MAX`, or less after `limit_idle_blocks`.
    idle_bytes_max: usize,
    reserve: Option<Reserve>,
}

#[derive(Default)]
struct FreeLists {
    free: [Vec<NonNull<u8>>; SIZES.len()],
    /// For each free list, the number of entries that no `take` has needed since `released_at`.
    /// That is the lowest length of the list in that time.
    unused: [usize; SIZES.len()],
    released_at: Ticks,
    /// Whether prefaulted memory has been taken since then.
    has_taken_ready: bool,
    /// The bytes in `free`.
    bytes: usize,
    /// Unused prefaulted allocations of `HUGE` bytes.
    ready: Vec<Raw>,
    small_paged: SmallPaged,
}

/// Allocations of `HUGE` bytes that were mapped on demand, and so use small pages. Disk writes from
/// them are slower (`raw::slab`), and a full cache would reuse them forever, so they are exchanged
/// for prefaulted ones.
#[derive(Default)]
struct SmallPaged {
    /// The addresses, never dereferenced. A stale one costs at most one needless exchange.
    addresses: Vec<NonNull<u8>>,
    /// Number of such allocations so far. Less than a slab's worth is not exchanged.
    total: usize,
    /// Prefaulted bytes claimed for exchanges, so that they are not taken from a cache.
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

// SAFETY: `lists` is reached only on the owner thread (see `take`), or with the pool borrowed
// mutably; everything else is atomic. The allocations are plain, unaliased memory.
unsafe impl Send for Pool {}
// SAFETY: as above.
unsafe impl Sync for Pool {}

impl Pool {
    pub(super) fn with_prefaulter(prefaulter: Prefaulter) -> Self {
        Self::with_reserve(Some(Reserve::new(prefaulter)))
    }

    fn with_reserve(reserve: Option<Reserve>) -> Self {
        Self {
            owner: AtomicU64::default(),
            lists: UnsafeCell::default(),
            returned: Default::default(),
            returned_bytes: AtomicUsize::default(),
            idle_bytes_max: IDLE_BYTES_MAX.min(super::buffer_limits::idle_bytes_max()),
            reserve,
        }
    }

    pub(super) fn reserve(&self) -> Option<&Reserve> {
        self.reserve.as_ref()
    }

    fn is_small(&self) -> bool {
        self.idle_bytes_max < SMALL_IDLE_BYTES
    }

    /// Returns an allocation of at least `bytes`.
    pub(super) fn take(self: &Arc<Self>, bytes: usize) -> Raw {
        let size = Size::for_bytes(bytes);
        let Size::Class(index) = size else {
            let spare = self
                .reserve
                .as_ref()
                .and_then(|reserve| reserve.take_spare(bytes));
            return spare.unwrap_or_else(|| Raw::new(size));
        };
        let thread = this_thread();
        if self.owner.load(Ordering::Relaxed) != thread && !self.claim_ownership(thread) {
            return Raw::new(size);
        }
        // SAFETY: this is the owner thread, and no other borrow of `lists` is alive: none outlives
        // the method that makes it, and none calls back.
        let lists = unsafe { &mut *self.lists.get() };
        if SIZES[index] == HUGE
            && let Some(surplus) = self.take_surplus(lists)
        {
            return surplus;
        }
        if lists.free[index].is_empty() {
            self.collect(lists, index);
        }
        let used = lists.free[index].pop().map(|pointer| {
            lists.bytes -= SIZES[index];
            Raw::resident(pointer, size)
        });
        lists.unused[index] = lists.unused[index].min(lists.free[index].len());
        match (used, SIZES[index] == HUGE) {
            (Some(used), false) => used,
            (None, false) => Raw::new(size),
            (Some(used), true) => self.exchange_if_small_paged(lists, used),
            (None, true) => self.take_ready(lists).unwrap_or_else(|| {
                let new = Raw::new(size);
                if !self.is_small() {
                    lists.small_paged.note(new.pointer);
                }
                new
            }),
        }
    }

    /// Replaces a small-page allocation with a prefaulted one, or requests some and returns `used`.
    fn exchange_if_small_paged(self: &Arc<Self>, lists: &mut FreeLists, used: Raw) -> Raw {
        let small = &mut lists.small_paged;
        let at = small.addresses.iter().position(|it| *it == used.pointer);
        let (Some(at), Some(reserve)) = (at, &self.reserve) else {
            return used;
        };
        if small.claimed < HUGE && small.total >= SLAB_PIECES && !reserve.is_short() {
            small.claimed += reserve.claim(self, SLAB_BYTES, Urgency::Slow);
        }
        if small.claimed < HUGE {
            return used;
        }
        small.claimed -= HUGE;
        let Some(ready) = self.take_ready(lists) else {
            return used;
        };
        lists.small_paged.addresses.remove(at);
        reserve.free(used);
        ready
    }

    /// Takes a prefaulted allocation if more than `READY_BYTES_MAX` are unused. A cache that grows
    /// after one has shrunk would otherwise fill from the free list, and leave the memory that it
    /// has claimed here, outside every budget.
    fn take_surplus(&self, lists: &mut FreeLists) -> Option<Raw> {
        let reserve = self.reserve.as_ref()?;
        reserve.take_ready(|raw| lists.ready.push(raw));
        let has_surplus = lists.ready.len() * HUGE > READY_BYTES_MAX.as_usize();
        lists.has_taken_ready |= has_surplus;
        lists.ready.pop_if(|_| has_surplus)
    }

    /// Takes a prefaulted allocation of `HUGE` bytes.
    fn take_ready(&self, lists: &mut FreeLists) -> Option<Raw> {
        lists.has_taken_ready = true;
        if lists.ready.is_empty() {
            self.reserve
                .as_ref()?
                .take_ready(|raw| lists.ready.push(raw));
        }
        lists.ready.pop()
    }

    /// Returns to the kernel what has not been used for `UNUSED_MEMORY_WAIT`. Small sizes stay,
    /// because they come from the allocator, and freeing thousands of them would stall the core.
    pub(super) fn release_unused(&self, now: Ticks) {
        let is_owner = self.owner.load(Ordering::Relaxed) == this_thread();
        let Some(reserve) = self.reserve.as_ref().filter(|_| is_owner) else {
            return;
        };
        // SAFETY: as in `take`.
        let lists = unsafe { &mut *self.lists.get() };
        if now < lists.released_at + UNUSED_MEMORY_WAIT {
            return;
        }
        lists.released_at = now;
        for index in (0..SIZES.len()).filter(|it| SIZES[*it] >= MAPPED_FROM) {
            // A list is a stack, so its unused entries are its first.
            for pointer in lists.free[index].drain(..lists.unused[index]) {
                lists.bytes -= SIZES[index];
                reserve.free(Raw::resident(pointer, Size::Class(index)));
            }
            self.collect(lists, index);
            lists.unused[index] = lists.free[index].len();
        }
        if !std::mem::take(&mut lists.has_taken_ready) {
            lists.small_paged.claimed = 0;
            reserve.release_ready();
            lists.ready.drain(..).for_each(|raw| reserve.free(raw));
        }
    }

    /// Makes `thread` the owner if there is none. Returns true on success.
    fn claim_ownership(&self, thread: u64) -> bool {
        let none = 0;
        self.owner
            .compare_exchange(none, thread, Ordering::Relaxed, Ordering::Relaxed)
            .is_ok()
    }

    /// Moves one size class's remotely freed memory to its free list.
    fn collect(&self, lists: &mut FreeLists, index: usize) {
        let free = &mut lists.free[index];
        let count = self.returned[index].take_all(|pointer| free.push(pointer));
        let bytes = count * SIZES[index];
        lists.bytes += bytes;
        self.returned_bytes.fetch_sub(bytes, Ordering::Relaxed);
    }

    /// Returns an allocation to the pool, from any thread.
    pub(super) fn put(self: &Arc<Self>, raw: Raw) {
        let Size::Class(index) = raw.size else {
            return match &self.reserve {
                Some(reserve) if !self.is_small() => reserve.put_spare(self, raw),
                Some(_) | None => raw.free(),
            };
        };
        if self.owner.load(Ordering::Relaxed) == this_thread() {
            // SAFETY: as in `take`.
            let lists = unsafe { &mut *self.lists.get() };
            if lists.bytes + SIZES[index] > self.idle_bytes_max {
                return self.free(raw);
            }
            lists.bytes += SIZES[index];
            lists.free[index].push(raw.pointer);
        } else {
            self.put_remote(raw, index);
        }
    }

    /// Frees an allocation. Large ones go to the prefault thread, since unmapping would stall a
    /// core.
    fn free(&self, raw: Raw) {
        match &self.reserve {
            Some(reserve) if raw.size.bytes() >= HUGE && !self.is_small() => reserve.free(raw),
            Some(_) | None => raw.free(),
        }
    }

    fn put_remote(&self, raw: Raw, index: usize) {
        let waiting = self
            .returned_bytes
            .fetch_add(SIZES[index], Ordering::Relaxed);
        if waiting > self.idle_bytes_max {
            self.returned_bytes
                .fetch_sub(SIZES[index], Ordering::Relaxed);
            return self.free(raw);
        }
        // SAFETY: the allocation was released, so it is unaliased, and its size is one of `SIZES`.
        unsafe { self.returned[index].push(raw.pointer) };
    }
}

impl Default for Pool {
    fn default() -> Self {
        Self::with_reserve(None)
    }
}

impl Drop for Pool {
    fn drop(&mut self) {
        let mut lists = std::mem::take(self.lists.get_mut());
        lists.ready.drain(..).for_each(Raw::free);
        for (index, free) in lists.free.iter_mut().enumerate() {
            self.returned[index].take_all(|pointer| free.push(pointer));
            for pointer in free.drain(..) {
                let size = Size::Class(index);
                Raw::resident(pointer, size).free();
            }
        }
    }
}

/// Returns a unique, never reused id of the calling thread.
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
    fn memory_is_reused_after_local_and_remote_frees() {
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
    fn idle_memory_stays_within_its_limit() {
        let pool = Arc::new(Pool::default());
        let all: Vec<Raw> = (0..80).map(|_| pool.take(2 << 20)).collect();

        all.into_iter().for_each(|raw| pool.put(raw));

        // SAFETY: this thread is the owner, and no other borrow is alive.
        let lists = unsafe { (*pool.lists.get()).bytes };
        assert_eq!(lists, IDLE_BYTES_MAX);
    }

    #[test]
    fn prefaulted_memory_does_not_pile_up_while_a_cache_grows_and_shrinks() {
        let pool = Arc::new(Pool::with_prefaulter(
            Prefaulter::start().expect("a thread"),
        ));

        for _ in 0..10 {
            let claimed = (0..16).map(|_| Raw::new(Size::for_bytes(HUGE)));
            // SAFETY: no other thread has the pool, and no other borrow is alive.
            unsafe { (*pool.lists.get()).ready.extend(claimed) };
            let cache: Vec<Raw> = (0..16).map(|_| pool.take(HUGE)).collect();
            cache.into_iter().for_each(|raw| pool.put(raw));
        }

        // SAFETY: as above.
        let unused = unsafe { (*pool.lists.get()).ready.len() };
        assert_eq!(unused * HUGE, READY_BYTES_MAX.as_usize());
    }

    #[test]
    fn only_memory_that_a_whole_wait_has_not_used_is_released() {
        let pool = Arc::new(Pool::with_prefaulter(
            Prefaulter::start().expect("a thread"),
        ));
        let use_blocks = |count: usize| {
            let blocks = Vec::from_iter((0..count).map(|_| pool.take(HUGE)));
            blocks.into_iter().for_each(|raw| pool.put(raw));
        };
        let mut now = Ticks(0);

        let idle = [5, 2, 0].map(|count| {
            use_blocks(count);
            now = now + UNUSED_MEMORY_WAIT;
            pool.release_unused(now);
            pool.release_unused(now);
            // SAFETY: this thread is the owner, and no other borrow is alive.
            unsafe { (*pool.lists.get()).bytes / HUGE }
        });

        assert_eq!(idle, [5, 2, 0]);
    }

    #[test]
    fn large_allocations_are_aligned_for_huge_pages() {
        let pool = Arc::new(Pool::default());
        for bytes in [2 << 20, 3 << 20, 9 << 20] {
            let raw = pool.take(bytes);
            assert_eq!(raw.pointer().as_ptr().align_offset(HUGE), 0);
            pool.put(raw);
        }
    }

    #[test]
    fn concurrent_frees_neither_lose_nor_duplicate_memory() {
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
