//! Raw allocations from the allocator or `mmap`, in size classes.

use std::alloc::{Layout, alloc_zeroed, dealloc, handle_alloc_error};
use std::ptr::NonNull;

use thalweg_base::limits::{ALIGN_BYTES, POOLED_BYTES_MAX};

/// The size classes: two per doubling, so that at most a third is wasted.
pub(super) const SIZES: [usize; 20] = {
    let mut sizes = [4 << 10; 20];
    let mut index = 1;
    while index < sizes.len() {
        let base = (8 << 10) << ((index - 1) / 2);
        sizes[index] = if index % 2 == 1 { base } else { base / 2 * 3 };
        index += 1;
    }
    sizes
};

/// Minimum size that is allocated with `mmap`, which needs no zeroing.
pub(super) const MAPPED_FROM: usize = 64 << 10;

/// The huge page size. Allocations of at least this size are aligned to it.
pub(super) const HUGE: usize = 2 << 20;

/// The regular page size.
const PAGE: usize = 4 << 10;

/// Bytes of a slab to touch before yielding the CPU.
const TOUCHED_AT_ONCE: usize = 64 << 10;

const _: () = assert!(SIZES[19] as u64 == POOLED_BYTES_MAX.0);

/// An owned, initialised allocation, aligned to 4 KiB.
pub(super) struct Raw {
    pub(super) pointer: NonNull<u8>,
    /// The size class, or the exact size of an allocation above all classes.
    pub(super) size: Size,
    /// Whether the pages are already faulted in, by earlier use or by prefaulting.
    is_resident: bool,
}

// SAFETY: the memory is plain bytes that no one else points to.
unsafe impl std::marker::Send for Raw {}

#[derive(Clone, Copy, Debug)]
pub(super) enum Size {
    Class(usize),
    Oversize(usize),
}

impl Size {
    pub(super) fn for_bytes(bytes: usize) -> Self {
        let index = SIZES.partition_point(|size| *size < bytes);
        if index < SIZES.len() {
            Self::Class(index)
        } else {
            Self::Oversize(bytes.next_multiple_of(ALIGN_BYTES.as_usize()))
        }
    }

    pub(super) fn bytes(self) -> usize {
        match self {
            Self::Class(index) => SIZES[index],
            Self::Oversize(bytes) => bytes,
        }
    }
}

impl Raw {
    pub(super) fn pointer(&self) -> NonNull<u8> {
        self.pointer
    }

    pub(super) fn is_resident(&self) -> bool {
        self.is_resident
    }

    /// Wraps memory that is already faulted in.
    pub(super) fn resident(pointer: NonNull<u8>, size: Size) -> Self {
        let is_resident = true;
        Self {
            pointer,
            size,
            is_resident,
        }
    }

    pub(super) fn new(size: Size) -> Self {
        let bytes = size.bytes();
        let layout = layout_of(bytes);
        let pointer = if bytes >= MAPPED_FROM {
            map(bytes)
        } else {
            // SAFETY: the layout's size is not zero.
            NonNull::new(unsafe { alloc_zeroed(layout) })
        };
        let Some(pointer) = pointer else {
            handle_alloc_error(layout)
        };
        Self {
            pointer,
            size,
            is_resident: false,
        }
    }

    pub(super) fn free(self) {
        let bytes = self.size.bytes();
        if bytes >= MAPPED_FROM {
            // SAFETY: `map` or `slab` gave this range, and nothing else holds it.
            unsafe { libc::munmap(self.pointer.as_ptr().cast(), bytes) };
        } else {
            // SAFETY: allocated with this very layout, and nothing else holds it.
            unsafe { dealloc(self.pointer.as_ptr(), layout_of(bytes)) };
        }
    }

    /// Frees large memory in slices, since one large unmap would block `mmap` in all other threads.
    pub(super) fn free_in_slices(self) {
        let bytes = self.size.bytes();
        if bytes >= HUGE {
            for at in (0..bytes).step_by(HUGE) {
                let slice = HUGE.min(bytes - at);
                // SAFETY: the slice lies in the range that `map` or `slab` gave, and nothing else
                // holds it.
                unsafe {
                    let start = self.pointer.as_ptr().add(at).cast();
                    libc::madvise(start, slice, libc::MADV_DONTNEED);
                }
            }
        }
        self.free();
    }
}

fn layout_of(bytes: usize) -> Layout {
    Layout::from_size_align(bytes, ALIGN_BYTES.as_usize()).expect("a sane size")
}

/// Maps zeroed pages, aligned for huge pages from 2 MiB on. It does not request huge pages, because
/// a core faults these in: on the reference machine a huge page took 7 to 30 ms, and 256 KiB of
/// small ones 0.5 to 2 ms.
fn map(bytes: usize) -> Option<NonNull<u8>> {
    let slack = if bytes >= HUGE { HUGE } else { 0 };
    let mapped = reserve(bytes + slack, libc::PROT_READ | libc::PROT_WRITE)?;
    if slack == 0 {
        return Some(mapped);
    }
    let before = mapped.as_ptr().align_offset(HUGE);
    // SAFETY: what is cut off the ends lies within the new mapping: `start` is less than `HUGE`
    // beyond `mapped`, and `slack` is `HUGE`.
    unsafe {
        let start = mapped.add(before);
        if before > 0 {
            libc::munmap(mapped.as_ptr().cast(), before);
        }
        libc::munmap(start.add(bytes).as_ptr().cast(), slack - before);
        Some(start)
    }
}

/// Creates an anonymous private mapping.
fn reserve(bytes: usize, protection: i32) -> Option<NonNull<u8>> {
    // SAFETY: a new private mapping touches no memory that is in use.
    let mapped = unsafe {
        let flags = libc::MAP_PRIVATE | libc::MAP_ANONYMOUS;
        libc::mmap(std::ptr::null_mut(), bytes, protection, flags, -1, 0)
    };
    if mapped == libc::MAP_FAILED {
        None
    } else {
        NonNull::new(mapped.cast())
    }
}

/// Maps and prefaults `pieces` adjacent allocations of `HUGE` bytes.
///
/// Each page is written, because `MADV_POPULATE_WRITE` locks the whole address space, and a fault
/// only its own mapping. While 768 MiB were prefaulted at nice 19 (2 cores, Linux 6.18), another
/// thread's 64 KiB `mmap` calls had a p99.9 of 3-213 ms with `MADV_POPULATE_WRITE` and 0.11 ms with
/// writes, at no more CPU (0.12-0.17 s/GB). Guard pages keep the mapping from merging with its
/// neighbours.
///
/// Huge pages give the device fewer scatter-gather segments. The p50 of flushed direct writes from
/// huge versus small pages, in two runs: 64 KiB 0.26-0.31 versus 0.32-0.38 ms; 256 KiB 0.65-0.77
/// versus 0.91-1.05 ms; 1 MiB 2.0-2.1 versus 3.1-3.2 ms. They also cost less CPU (0.26 versus 1.1
/// s/GB), unless the hypervisor must back them first (1.3 to 2.0 s/GB). That takes 4 ms per page,
/// so the thread should call `system::lower_priority`.
///
/// `pause` is called between the pieces.
pub(super) fn slab(pieces: usize, mut pause: impl FnMut()) -> Option<Vec<Raw>> {
    let bytes = pieces * HUGE;
    let reserved = reserve(bytes + 2 * HUGE, libc::PROT_NONE)?;
    // SAFETY: the slab starts at least a page and less than two huge pages into the mapping, which
    // is two huge pages longer than it. So all accesses are within our new mapping.
    unsafe {
        let inside = reserved.add(PAGE);
        let start = inside.add(inside.as_ptr().align_offset(HUGE));
        let writable = libc::PROT_READ | libc::PROT_WRITE;
        if libc::mprotect(start.as_ptr().cast(), bytes, writable) != 0 {
            libc::munmap(reserved.as_ptr().cast(), bytes + 2 * HUGE);
            return None;
        }
        // Without huge pages, the kernel falls back to small ones.
        libc::madvise(start.as_ptr().cast(), bytes, libc::MADV_HUGEPAGE);
        for chunk in (0..bytes).step_by(TOUCHED_AT_ONCE) {
            if chunk > 0 && chunk % HUGE == 0 {
                pause();
            }
            for at in (chunk..chunk + TOUCHED_AT_ONCE).step_by(PAGE) {
                start.as_ptr().add(at).write_volatile(0);
            }
            std::thread::yield_now();
        }
        let size = Size::for_bytes(HUGE);
        let piece = |index| Raw::resident(start.add(index * HUGE), size);
        Some((0..pieces).map(piece).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_rise_and_waste_at_most_a_third() {
        for bytes in [1, 4096, 4097, 70_000, 1 << 20, (1 << 20) + 1, 4 << 20] {
            let size = Size::for_bytes(bytes).bytes();
            assert!(
                size >= bytes && size.is_multiple_of(4096),
                "{bytes}: {size}"
            );
            assert!(size * 2 <= bytes * 3 || size <= 8192, "{bytes}: {size}");
        }
        assert!(matches!(Size::for_bytes((4 << 20) + 1), Size::Oversize(_)));
    }

    #[test]
    fn pieces_of_a_slab_are_zero_aligned_and_freed_one_by_one() {
        let pieces = slab(3, || {}).expect("memory");

        assert_eq!(pieces.len(), 3);
        for raw in pieces {
            assert_eq!(raw.size.bytes(), HUGE);
            assert_eq!(raw.pointer().as_ptr().align_offset(HUGE), 0);
            // SAFETY: the piece is ours and that long.
            let bytes = unsafe { std::slice::from_raw_parts(raw.pointer().as_ptr(), HUGE) };
            assert!(bytes.iter().all(|byte| *byte == 0));
            raw.free_in_slices();
        }
    }
}
