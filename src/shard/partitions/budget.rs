//! What a shard does in one turn for requests whose cost their size does not tell.

use crate::base::limits::{QUERIES_PER_TURN_MAX, TIME_WALK_BYTES_MAX};

/// A search of the journal by time takes about as long as so many other questions.
const QUERIES_PER_SEARCH: usize = 20;

/// The same cost in bytes of records that a search looks at.
const BYTES_PER_SEARCH: usize =
    TIME_WALK_BYTES_MAX.as_usize() / QUERIES_PER_TURN_MAX * QUERIES_PER_SEARCH;

/// What is left of it.
#[derive(Debug)]
pub struct Budget {
    /// Questions about partitions.
    pub queries: usize,
    /// Bytes of records, decompressed, that searches by time look at one by one.
    pub searched: usize,
    /// The same for producers, who must not take it from searches, nor those from them.
    pub produced: usize,
}

impl Default for Budget {
    fn default() -> Self {
        Self {
            queries: QUERIES_PER_TURN_MAX,
            searched: TIME_WALK_BYTES_MAX.as_usize(),
            produced: TIME_WALK_BYTES_MAX.as_usize(),
        }
    }
}

impl Budget {
    pub fn note_search(&mut self) {
        self.queries = self.queries.saturating_sub(QUERIES_PER_SEARCH);
    }

    /// Charges a query that searches the journal once more. It may pass many compacted batches
    /// without looking at a record, and must still leave the rest of the turn to others.
    pub fn note_repeated_search(&mut self) {
        self.searched = self.searched.saturating_sub(BYTES_PER_SEARCH);
    }

    pub fn note_produced(&mut self, bytes: usize) {
        self.produced = self.produced.saturating_sub(bytes);
    }
}
