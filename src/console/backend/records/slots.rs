//! A semaphore that limits how many searches run at a time.

use std::sync::{Condvar, Mutex, PoisonError};
use std::time::Duration;

pub struct Slots {
    free: Mutex<usize>,
    released: Condvar,
}

/// An acquired slot, which is released on drop.
pub struct Slot<'a>(&'a Slots);

impl Slots {
    pub const fn new(count: usize) -> Self {
        Self {
            free: Mutex::new(count),
            released: Condvar::new(),
        }
    }

    /// Waits up to `timeout` for a free slot.
    pub fn acquire(&self, timeout: Duration) -> Option<Slot<'_>> {
        let free = crate::lock(&self.free);
        let waited = (self.released).wait_timeout_while(free, timeout, |free| *free == 0);
        let (mut free, _) = waited.unwrap_or_else(PoisonError::into_inner);
        *free = free.checked_sub(1)?;
        Some(Slot(self))
    }
}

impl Drop for Slot<'_> {
    fn drop(&mut self) {
        *crate::lock(&self.0.free) += 1;
        self.0.released.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use super::super::{SEARCHES, respond};
    use super::*;
    use crate::api::ApiRequest;
    use thalweg_client::{Admin, Connector};

    #[test]
    fn a_third_search_is_refused_until_one_has_ended() {
        let admin = Admin::new(&Connector::plaintext(), "");
        let is_refused = |name: &str, value: &str| {
            let request = ApiRequest {
                query: [(name.to_owned(), value.to_owned())].into(),
                ..ApiRequest::default()
            };
            respond(&request, &admin, "t", |_| 0, None)
                .unwrap_err()
                .status
                == 429
        };
        let [first, second] = [(); 2].map(|()| SEARCHES.acquire(Duration::ZERO));
        assert!(first.is_some() && second.is_some());

        assert!(is_refused("contains", "x"));
        assert!(!is_refused("from", "earliest"));
        drop(first);
        assert!(!is_refused("contains", "x"));
    }
}
