//! A lock-free intrusive stack of free memory.
//!
//! The consumer always takes the whole stack, which avoids the ABA problem.

use std::ptr::{NonNull, null_mut};
use std::sync::atomic::{AtomicPtr, Ordering};

/// The head of the stack. The first word of each allocation points to the next.
#[derive(Default)]
pub(super) struct Stack(AtomicPtr<u8>);

impl Stack {
    /// Pushes an allocation.
    ///
    /// # Safety
    /// The caller owns `piece`, which is word-aligned and at least a word long. No thread may
    /// access it until it is taken.
    pub(super) unsafe fn push(&self, piece: NonNull<u8>) {
        let mut head = self.0.load(Ordering::Relaxed);
        loop {
            // SAFETY: the piece is ours alone until it is pushed, as the caller promised.
            unsafe { piece.cast::<*mut u8>().write(head) };
            // Release: the thread that takes the piece sees its link.
            let pushed = self.0.compare_exchange_weak(
                head,
                piece.as_ptr(),
                Ordering::Release,
                Ordering::Relaxed,
            );
            match pushed {
                Ok(_) => return,
                Err(newer) => head = newer,
            }
        }
    }

    /// Passes all allocations to `each`, newest first, and returns their count.
    pub(super) fn take_all(&self, mut each: impl FnMut(NonNull<u8>)) -> usize {
        if self.0.load(Ordering::Relaxed).is_null() {
            return 0;
        }
        // Acquire: the links were written before the pieces were pushed.
        let mut next = self.0.swap(null_mut(), Ordering::Acquire);
        let mut count = 0;
        while let Some(piece) = NonNull::new(next) {
            // SAFETY: the piece is ours now, and its first word is the link that `push` wrote.
            next = unsafe { piece.cast::<*mut u8>().read() };
            each(piece);
            count += 1;
        }
        count
    }
}
