//! Runs the runtime's doorbell and its stack of free memory under loom, which tries every order of
//! their atomic operations that Rust's memory model allows. That includes the orders of arm64.
//!
//! The mailboxes' channels are the standard library's, so only these two are ours. Their files are
//! compiled unchanged: this crate takes the name `std`, and offers loom's atomics under it.
#![no_std]

extern crate self as std;
#[macro_use]
extern crate std as real;

pub use real::{os, ptr};

#[allow(dead_code, reason = "the models use no descriptor")]
#[path = "../../src/runtime/real/doorbell.rs"]
mod doorbell;
#[path = "../../src/runtime/stack.rs"]
mod stack;

use real::boxed::Box;
use real::cell::Cell;
use real::panic::{catch_unwind, set_hook};
use real::ptr::NonNull;
use real::sync::Arc;
use real::vec::Vec;

use loom::cell::UnsafeCell;
use loom::thread;

use doorbell::Doorbell;
use stack::Stack;
use sync::atomic::{AtomicUsize, Ordering};

// Loom runs all threads of a model on one real thread.
thread_local! {
    /// Whether the product's fences are left out, to show that the model notices.
    static LACKS_FENCES: Cell<bool> = const { Cell::new(false) };
    /// How often the eventfd was signalled.
    static SIGNALS: Cell<usize> = const { Cell::new(0) };
}

pub mod sync {
    pub mod atomic {
        pub use loom::sync::atomic::{AtomicPtr, AtomicUsize, Ordering};

        pub struct AtomicBool(loom::sync::atomic::AtomicBool);

        impl AtomicBool {
            pub fn new(value: bool) -> Self {
                Self(loom::sync::atomic::AtomicBool::new(value))
            }

            pub fn load(&self, order: Ordering) -> bool {
                self.0.load(order)
            }

            pub fn swap(&self, value: bool, order: Ordering) -> bool {
                self.0.swap(value, order)
            }

            /// Loom does not order a store after a concurrent swap that has read an older value,
            /// although the memory model does (loom's issue 254). A relaxed swap adds that order.
            pub fn store(&self, value: bool, order: Ordering) {
                assert_eq!(order, Ordering::Relaxed);
                self.0.swap(value, order);
            }
        }

        pub fn fence(order: Ordering) {
            if !crate::LACKS_FENCES.get() {
                loom::sync::atomic::fence(order);
            }
        }
    }
}

/// Stands in for the runtime's system calls.
mod system {
    use real::fs::File;
    use real::os::fd::{OwnedFd, RawFd};

    pub type Errno = i32;

    pub fn new_nonblocking_eventfd() -> Result<OwnedFd, Errno> {
        let file = File::open("/dev/null").map_err(|it| errno_of(&it))?;
        Ok(file.into())
    }

    pub fn errno_of(error: &real::io::Error) -> Errno {
        error.raw_os_error().unwrap_or(0)
    }

    pub fn read_eventfd(_: RawFd) {}

    pub fn signal_eventfd(_: RawFd) {
        crate::SIGNALS.set(crate::SIGNALS.get() + 1);
    }
}

/// Two senders each put a message while the core wakes up and goes to sleep again. A channel is
/// modelled as a counter with release and acquire, which is the least that a real one promises.
fn a_core_never_sleeps_on_a_message_without_a_signal() {
    SIGNALS.set(0);
    let bell = Arc::new(Doorbell::new().expect("a descriptor"));
    let sent = Arc::new(AtomicUsize::new(0));
    let senders = [(); 2].map(|()| {
        let (bell, sent) = (bell.clone(), sent.clone());
        thread::spawn(move || {
            sent.fetch_add(1, Ordering::Release);
            bell.ring();
        })
    });

    bell.mark_asleep();
    bell.mark_awake();
    // The core has read the eventfd, so only later signals can wake it.
    let earlier_signals = SIGNALS.get();
    bell.mark_asleep();
    let received = sent.load(Ordering::Acquire);
    for sender in senders {
        sender.join().expect("no panic");
    }

    let is_woken = SIGNALS.get() > earlier_signals;
    assert!(received == 2 || is_woken, "the core sleeps on a message");
    assert!(SIGNALS.get() <= 2, "more signals than sleeps");
}

/// An allocation whose first word is the stack's link.
#[repr(C)]
struct Piece {
    link: *mut u8,
    /// Loom fails if a read of this is not ordered after its write.
    contents: UnsafeCell<usize>,
}

fn each_pushed_piece_is_taken_once_with_its_contents() {
    let stack = Arc::new(Stack::default());
    let pushers = [1, 2].map(|number| {
        let stack = stack.clone();
        thread::spawn(move || {
            let piece = Box::leak(Box::new(Piece {
                link: ptr::null_mut(),
                contents: UnsafeCell::new(0),
            }));
            // SAFETY: this thread owns the piece until it is pushed.
            unsafe {
                piece.contents.with_mut(|contents| *contents = number);
                stack.push(NonNull::from(piece).cast());
            }
        })
    });
    let mut taken = Vec::new();
    let mut take = |piece: NonNull<u8>| {
        // SAFETY: a piece that was taken belongs to this thread, and came from a `Box`.
        let piece = unsafe { Box::from_raw(piece.cast::<Piece>().as_ptr()) };
        taken.push(piece.contents.with(|contents| unsafe { *contents }));
    };

    stack.take_all(&mut take);
    for pusher in pushers {
        pusher.join().expect("no panic");
    }
    stack.take_all(&mut take);

    taken.sort_unstable();
    assert_eq!(taken, [1, 2]);
}

fn main() {
    loom::model(a_core_never_sleeps_on_a_message_without_a_signal);
    loom::model(each_pushed_piece_is_taken_once_with_its_contents);

    LACKS_FENCES.set(true);
    set_hook(Box::new(|_| {}));
    let unfenced = catch_unwind(|| loom::model(a_core_never_sleeps_on_a_message_without_a_signal));
    drop(real::panic::take_hook());

    let failure = unfenced.expect_err("the model does not notice missing fences");
    let message = failure.downcast_ref::<&str>();
    assert_eq!(message, Some(&"the core sleeps on a message"));
    println!("both models hold, and the doorbell's fails without its fences");
}
