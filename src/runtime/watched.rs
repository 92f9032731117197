//! A process-wide value that every core may read and update.

use std::fmt;
use std::sync::{Mutex, MutexGuard};

/// A shared value with a change callback.
///
/// For rarely changing values: each read takes a lock and clones.
pub struct Watched<T> {
    value: Mutex<T>,
    on_change: Box<dyn Fn(&T) + Send + Sync>,
}

impl<T: Clone> Watched<T> {
    /// Creates the value. `on_change` runs under the lock after each change, so it must use only
    /// its argument to read the value.
    pub fn new(value: T, on_change: impl Fn(&T) + Send + Sync + 'static) -> Self {
        Self {
            value: Mutex::new(value),
            on_change: Box::new(on_change),
        }
    }

    /// Returns a clone of the current value.
    pub fn get(&self) -> T {
        self.lock().clone()
    }

    /// Updates the value and runs the callback. Concurrent changes are serialized.
    pub fn change(&self, change: impl FnOnce(&mut T)) {
        let mut value = self.lock();
        change(&mut value);
        (self.on_change)(&value);
    }

    fn lock(&self) -> MutexGuard<'_, T> {
        self.value.lock().unwrap_or_else(|error| error.into_inner())
    }
}

/// The default value, without a callback.
impl<T: Clone + Default> Default for Watched<T> {
    fn default() -> Self {
        Self::new(T::default(), |_| {})
    }
}

impl<T: Clone + fmt::Debug> fmt::Debug for Watched<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.get().fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::thread;

    use super::*;

    #[test]
    fn concurrent_changes_are_reported_once_and_in_order() {
        let changes = Arc::new(Mutex::new(Vec::new()));
        let recorder = changes.clone();
        let on_change = move |value: &u32| recorder.lock().expect("no panic").push(*value);
        let watched = Watched::new(0, on_change);

        thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| (0..100).for_each(|_| watched.change(|value| *value += 1)));
            }
        });

        assert_eq!(watched.get(), 400);
        let changes = changes.lock().expect("no panic").clone();
        assert_eq!(changes, (1..=400).collect::<Vec<u32>>());
    }
}
