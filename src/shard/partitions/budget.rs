//! Per-turn work limits for requests whose cost does not follow from their size.

use thalweg_base::limits::{QUERIES_PER_TURN_MAX, TIME_WALK_BYTES_MAX};

/// The cost of one timestamp search of the journal, in ordinary queries.
const QUERIES_PER_SEARCH: usize = 20;

/// The cost of one timestamp search of the journal, in scanned record bytes.
const BYTES_PER_SEARCH: usize =
    TIME_WALK_BYTES_MAX.as_usize() / QUERIES_PER_TURN_MAX * QUERIES_PER_SEARCH;

/// The work that the current turn may still do.
#[derive(Debug)]
pub struct Budget {
    /// The remaining number of partition queries.
    pub queries: usize,
    /// The remaining decompressed record bytes that timestamp searches may scan.
    pub searched: usize,
    /// The remaining record bytes that produce validation may scan. Separate from `searched`, so
    /// that neither starves the other.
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

    /// Charges a repeated journal search. A query may skip many compacted batches without scanning
    /// a record, and must still yield to other requests.
    pub fn note_repeated_search(&mut self) {
        self.searched = self.searched.saturating_sub(BYTES_PER_SEARCH);
    }

    pub fn note_produced(&mut self, bytes: usize) {
        self.produced = self.produced.saturating_sub(bytes);
    }
}
