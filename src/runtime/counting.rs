//! The unit tests' allocator, which measures peak memory use.

use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;

use crate::Allocator;

thread_local! {
    static LIVE: Cell<usize> = const { Cell::new(0) };
    static PEAK: Cell<usize> = const { Cell::new(0) };
}

/// An allocator that tracks each thread's live and peak bytes.
pub struct Counting;

// SAFETY: every call goes to the broker's allocator unchanged; the counters are plain cells
// that allocate nothing.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let _ = LIVE.try_with(|live| {
            live.set(live.get().wrapping_add(layout.size()));
            let _ = PEAK.try_with(|peak| peak.set(peak.get().max(live.get())));
        });
        // SAFETY: the caller upholds the contract of `GlobalAlloc::alloc`.
        unsafe { Allocator.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        let _ = LIVE.try_with(|live| live.set(live.get().wrapping_sub(layout.size())));
        // SAFETY: the caller upholds the contract of `GlobalAlloc::dealloc`.
        unsafe { Allocator.dealloc(pointer, layout) }
    }
}

/// Runs `work` and returns its result and peak allocation. It must not free older allocations.
pub fn rise<T>(work: impl FnOnce() -> T) -> (T, usize) {
    LIVE.with(|live| live.set(0));
    let probe = std::hint::black_box(Box::new(0_u8));
    assert_eq!(LIVE.get(), 1, "`Counting` must be the global allocator");
    drop(probe);
    PEAK.with(|peak| peak.set(0));
    let result = work();
    (result, PEAK.with(Cell::get))
}
