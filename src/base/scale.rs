//! Limits that the simulator scales down, so that short runs reach them.
//!
//! A simulated broker runs on the thread of its test, so the choice holds for one thread. Without
//! the feature `testing`, every limit has its production value at compile time.

use std::cell::Cell;

use crate::Span;

const IS_ENABLED: bool = cfg!(feature = "testing");

thread_local! {
    static IS_SCALED_DOWN: Cell<Option<bool>> = const { Cell::new(None) };
    static IS_TEST_THREAD: Cell<bool> = const { Cell::new(false) };
    static FRAGMENT_BYTES: Cell<Option<usize>> = const { Cell::new(None) };
    static SWEEP_INTERVAL: Cell<Option<Span>> = const { Cell::new(None) };
}

/// Makes all limits small, or gives them their production values, for this thread. `None` restores
/// the defaults.
#[cfg(feature = "testing")]
pub fn scale_down(choice: Option<bool>) {
    IS_SCALED_DOWN.set(choice);
}

/// Makes `scaled_in_tests` default to small limits on this thread. Simulated clusters call this.
#[cfg(feature = "testing")]
pub fn mark_test_thread() {
    IS_TEST_THREAD.set(true);
}

/// Returns `production`, unless the simulator has scaled the limits down.
#[inline]
pub fn scaled<T>(production: T, small: T) -> T {
    if IS_ENABLED && IS_SCALED_DOWN.get() == Some(true) {
        small
    } else {
        production
    }
}

/// Returns a limit like `scaled`, except that the default after `mark_test_thread` is `small`.
#[inline]
pub fn scaled_in_tests<T>(production: T, small: T) -> T {
    if IS_ENABLED && IS_SCALED_DOWN.get().unwrap_or(IS_TEST_THREAD.get()) {
        small
    } else {
        production
    }
}

/// Makes this thread store metadata records above this size in fragments.
#[cfg(feature = "testing")]
pub fn set_fragment_bytes(bytes: Option<usize>) {
    FRAGMENT_BYTES.set(bytes);
}

/// Returns the size from `set_fragment_bytes`. In production only a record that exceeds a journal
/// segment is stored in fragments.
#[inline]
pub fn fragment_bytes() -> Option<usize> {
    IS_ENABLED.then(|| FRAGMENT_BYTES.get()).flatten()
}

/// Makes the controllers of this thread look for unused replica sets at this interval.
#[cfg(feature = "testing")]
pub fn set_sweep_interval(interval: Option<Span>) {
    SWEEP_INTERVAL.set(interval);
}

/// Returns the interval from `set_sweep_interval`.
#[inline]
pub fn sweep_interval() -> Option<Span> {
    IS_ENABLED.then(|| SWEEP_INTERVAL.get()).flatten()
}
