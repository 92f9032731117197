//! The memory budget of one shard for the frames of clients that have not logged in.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use thalweg_base::ByteCount;
use thalweg_runtime::ConnectionId;

/// The budget is 1/8 of the request memory, but holds at least eight of the largest login frames.
const REQUEST_MEMORY_SHARE: u64 = 8;
const LIMIT_MIN: ByteCount = ByteCount::mib(4);

/// The bytes that each connection holds before its login. Beyond the limit, the connection that
/// holds most is closed, and of equal ones the oldest. Connections do not wait for this memory,
/// because unfinished frames would then delay real logins, whose frames are small.
#[derive(Debug, Default)]
pub struct LoginMemory {
    limit: u64,
    reserved: u64,
    held: BTreeMap<ConnectionId, usize>,
    /// The entries of `held`. The last one is closed first.
    by_size: BTreeSet<(usize, Reverse<ConnectionId>)>,
}

impl LoginMemory {
    /// Creates the budget of a shard that has `request_memory` for other clients.
    pub fn beside(request_memory: ByteCount) -> Self {
        Self {
            limit: (request_memory.0 / REQUEST_MEMORY_SHARE).max(LIMIT_MIN.0),
            ..Self::default()
        }
    }

    pub fn reserved(&self) -> u64 {
        self.reserved
    }

    /// Replaces what a connection holds by `bytes`.
    pub fn set(&mut self, id: ConnectionId, bytes: usize) {
        if let Some(before) = self.held.remove(&id) {
            self.by_size.remove(&(before, Reverse(id)));
            self.reserved -= before as u64;
        }
        if bytes > 0 {
            self.held.insert(id, bytes);
            self.by_size.insert((bytes, Reverse(id)));
            self.reserved += bytes as u64;
        }
    }

    /// Returns the next connection to close while the budget is exceeded, and releases its bytes.
    pub fn take_excess(&mut self) -> Option<ConnectionId> {
        let (_, Reverse(id)) = *self.by_size.last().filter(|_| self.reserved > self.limit)?;
        self.set(id, 0);
        Some(id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_of_the_largest_frames_is_dropped_and_a_small_one_is_kept() {
        let mut memory = LoginMemory::beside(ByteCount::mib(8));
        for id in 2..10 {
            memory.set(ConnectionId(id), 4 << 10);
            memory.set(ConnectionId(id), 512 << 10);
        }
        assert_eq!(memory.take_excess(), None);

        memory.set(ConnectionId(1), 4 << 10);

        assert_eq!(memory.take_excess(), Some(ConnectionId(2)));
        assert_eq!(memory.take_excess(), None);
        assert_eq!(memory.reserved(), (7 * 512 + 4) << 10);
    }
}
