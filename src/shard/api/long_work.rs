//! Work that takes several turns, done in slices so that other requests are served in between.

use std::collections::VecDeque;

use crate::machine::Shard;
use crate::timers::Token;

use super::fetch::slices::LongFetch;
use super::metadata::sliced::FullReply;
use super::produce::validation::PausedValidations;
use super::queries::slices::LongQuery;

/// The round-robin queues of sliced work. Pending metadata changes are in `MetadataCopy`.
#[derive(Debug, Default)]
pub struct LongWork {
    /// The index of the queue that `continue_long_work` served last.
    kind: usize,
    /// Metadata replies with many partitions.
    pub full_replies: VecDeque<FullReply>,
    /// Produce requests that are too large to append in one turn.
    pub produces: VecDeque<Token>,
    /// Compressed batches that are too large to validate in one turn.
    pub validations: PausedValidations,
    /// Fetches of too many partitions for one turn.
    pub fetches: VecDeque<LongFetch>,
    /// Queries about too many partitions for one turn.
    pub queries: VecDeque<LongQuery>,
}

impl LongWork {
    pub fn is_empty(&self) -> bool {
        self.full_replies.is_empty()
            && self.produces.is_empty()
            && self.validations.is_empty()
            && self.fetches.is_empty()
            && self.queries.is_empty()
    }
}

impl Shard {
    /// Runs one slice of one queue, round-robin, so that a small request waits for at most one.
    pub(crate) fn continue_long_work(&mut self) {
        const KINDS: usize = 6;
        for _ in 0..KINDS {
            let long = &mut self.requests.long;
            long.kind = (long.kind + 1) % KINDS;
            match long.kind {
                0 if !long.full_replies.is_empty() => return self.continue_full_replies(),
                1 if !long.produces.is_empty() => return self.continue_long_produces(),
                2 if !long.fetches.is_empty() => return self.continue_long_fetches(),
                3 if !long.queries.is_empty() => return self.continue_long_queries(),
                4 if !self.metadata.changes.is_empty() => return self.continue_changes(),
                5 if !long.validations.is_empty() => return self.continue_validations(),
                _ => {}
            }
        }
    }
}
