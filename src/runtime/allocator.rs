//! The broker's global allocator.

use std::alloc::{GlobalAlloc, Layout};

use mimalloc::MiMalloc;

/// mimalloc aligns every block to at least a word.
const WORD_BYTES: usize = size_of::<usize>();

/// mimalloc, which suits small allocations that are freed by the thread that made them.
///
/// `MiMalloc` passes every alignment on, and mimalloc's aligned path is slower. Most allocations
/// need no more than a word, so this type sends them down the plain path.
pub struct Allocator;

// SAFETY: all blocks come from mimalloc and go back to it. Those from `mi_malloc` are aligned to a
// word, and are returned only for layouts that need no more.
unsafe impl GlobalAlloc for Allocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        if layout.align() <= WORD_BYTES {
            // SAFETY: `mi_malloc` accepts any size.
            unsafe { libmimalloc_sys::mi_malloc(layout.size()).cast() }
        } else {
            // SAFETY: the caller upholds the contract of `GlobalAlloc::alloc`.
            unsafe { MiMalloc.alloc(layout) }
        }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller upholds the contract of `GlobalAlloc::alloc_zeroed`.
        unsafe { MiMalloc.alloc_zeroed(layout) }
    }

    #[inline]
    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        // SAFETY: the caller upholds the contract of `GlobalAlloc::dealloc`.
        unsafe { MiMalloc.dealloc(pointer, layout) }
    }

    #[inline]
    unsafe fn realloc(&self, pointer: *mut u8, layout: Layout, new_size: usize) -> *mut u8 {
        // SAFETY: the caller upholds the contract of `GlobalAlloc::realloc`.
        unsafe { MiMalloc.realloc(pointer, layout, new_size) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_block_has_its_alignment_and_keeps_it_and_its_bytes_when_it_grows() {
        for align in [1, 2, 4, 8, 16, 64, 4096] {
            for size in (1..100).chain([1_000, 70_000]) {
                let layout = Layout::from_size_align(size, align).unwrap();
                let grown = Layout::from_size_align(3 * size, align).unwrap();

                // SAFETY: the block is used within its size, and freed once with its last layout.
                let (first, second, byte) = unsafe {
                    let first = Allocator.alloc(layout);
                    first.add(size - 1).write(7);
                    let second = Allocator.realloc(first, layout, grown.size());
                    let byte = second.add(size - 1).read();
                    Allocator.dealloc(second, grown);
                    (first.addr(), second.addr(), byte)
                };

                assert_eq!(
                    (first % align, second % align, byte),
                    (0, 0, 7),
                    "{layout:?}"
                );
            }
        }
    }
}
