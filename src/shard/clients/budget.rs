//! The per-turn limit on request decoding, shared by all connections.

use thalweg_base::limits::{TURN_BYTES_MAX, TURN_REQUESTS_MAX};

/// The requests and bytes decoded in the current turn.
#[derive(Debug, Default)]
pub struct Budget {
    /// The number of the current turn.
    pub turn: u64,
    pub bytes: usize,
    /// The number of requests decoded, with expensive ones counted as several.
    pub requests: usize,
}

impl Budget {
    /// Returns whether no more requests are decoded in this turn.
    pub fn is_spent(&self) -> bool {
        self.bytes >= TURN_BYTES_MAX.as_usize() || self.requests >= TURN_REQUESTS_MAX
    }

    /// Frees at least half of the budget for deferred connections, so that connections that send in
    /// every turn cannot starve them.
    pub fn keep_half(&mut self) {
        self.requests = self.requests.min(TURN_REQUESTS_MAX / 2);
        self.bytes = self.bytes.min(TURN_BYTES_MAX.as_usize() / 2);
    }

    pub fn end_turn(&mut self) {
        self.turn += 1;
        self.bytes = 0;
        self.requests = 0;
    }
}
