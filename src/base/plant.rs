//! Bugs that a test plants to prove that it would catch them. Only unit tests and builds with the
//! feature `faults` have them; elsewhere `is_planted` is false at compile time.
//!
//! A simulated broker runs on the thread of its test, so a bug is planted for one thread.

#[cfg(any(test, feature = "testing"))]
mod planted {
    use std::cell::Cell;

    thread_local! {
        static BUG: Cell<Option<&'static str>> = const { Cell::new(None) };
    }

    /// A guard that keeps a bug planted until it is dropped.
    #[derive(Debug)]
    pub struct Planted(());

    /// Plants the named bug for this thread, replacing any other. "one + other" plants two, for a
    /// bug that a second safeguard would hide.
    #[must_use]
    pub fn plant(bug: &'static str) -> Planted {
        BUG.set(Some(bug));
        Planted(())
    }

    impl Drop for Planted {
        fn drop(&mut self) {
            BUG.set(None);
        }
    }

    pub fn is_planted(bug: &str) -> bool {
        let has_bug = |bugs: &str| bugs.split('+').any(|it| it.trim_ascii() == bug);
        BUG.get().is_some_and(has_bug)
    }
}

#[cfg(any(test, feature = "testing"))]
pub use planted::{Planted, is_planted, plant};

#[cfg(not(any(test, feature = "testing")))]
#[inline]
pub const fn is_planted(_bug: &str) -> bool {
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bug_stays_planted_until_its_guard_is_dropped() {
        let planted = plant("a bug + a second");

        assert!(is_planted("a bug") && is_planted("a second") && !is_planted("a"));
        drop(planted);
        assert!(!is_planted("a bug"));
    }
}
