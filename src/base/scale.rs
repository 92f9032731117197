//! Limits that the simulator scales down, so that short runs reach them.
//!
//! A simulated broker runs on the thread of its test, so the choice holds for one thread. Outside
//! unit tests every limit has its production value at compile time.

#[cfg(test)]
thread_local! {
    static IS_SCALED_DOWN: std::cell::Cell<Option<bool>> = const { std::cell::Cell::new(None) };
}

/// Makes all limits small, or gives them their production values, for this thread. `None` restores
/// the defaults of unit tests.
#[cfg(test)]
pub(crate) fn scale_down(choice: Option<bool>) {
    IS_SCALED_DOWN.set(choice);
}

fn choice() -> Option<bool> {
    #[cfg(test)]
    return IS_SCALED_DOWN.get();
    #[cfg(not(test))]
    None
}

/// Returns `production`, unless the simulator has scaled the limits down.
#[inline]
pub(crate) fn scaled<T>(production: T, small: T) -> T {
    if choice() == Some(true) {
        small
    } else {
        production
    }
}

/// Returns a limit like `scaled`, except that unit tests get `small` by default.
#[inline]
pub(crate) fn scaled_in_tests<T>(production: T, small: T) -> T {
    if choice().unwrap_or(cfg!(test)) {
        small
    } else {
        production
    }
}
