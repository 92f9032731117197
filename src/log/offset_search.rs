//! ListOffsets by timestamp, over as many batches as it takes.
//!
//! The journal finds a batch by the largest timestamp that it had when it was appended. That is
//! only an upper bound once compaction or DeleteRecords has removed records, so the first batch
//! found does not always have the answer.

use std::cmp::Reverse;

use super::offset::Offset;
use super::partitions::Partitions;
use super::read::{OffsetFound, RecordSearch, SearchPlan};

/// A search by timestamp. The caller searches the journal as `plan` says, looks into the batch
/// (`SearchPlan::look_into`), and calls `advance`, until that returns the answer.
#[derive(Debug)]
pub struct OffsetSearch {
    /// The range that is being searched.
    current: SearchPlan,
    /// The ranges that are still to be searched.
    pending: Vec<SearchPlan>,
    /// The best match so far.
    best: OffsetFound,
    /// The client's isolation level hides the records from this offset on.
    visible_end: Offset,
}

impl Partitions {
    /// Starts the search that `plan_offset` returned.
    pub fn start_search(&self, plan: SearchPlan) -> OffsetSearch {
        // As in Kafka, the largest timestamp is that of the whole partition. If its record is not
        // stable yet, a `read_committed` client gets no offset, rather than that of an older one.
        let partition = self.find(plan.stream).filter(|_| plan.time.is_none());
        let until = partition.map_or(plan.until, |partition| partition.high_watermark);
        OffsetSearch {
            current: SearchPlan { until, ..plan },
            pending: Vec::new(),
            best: OffsetFound::NONE,
            visible_end: plan.until,
        }
    }
}

impl OffsetSearch {
    /// Returns the next journal search to run.
    pub fn plan(&self) -> SearchPlan {
        self.current
    }

    /// Leaves the offsets below `first` out of the current range, because none of them matches.
    pub fn skip_to(&mut self, first: Offset) {
        self.current.log_start = first;
    }

    /// Divides the current range of a search for the largest timestamp. The offsets from `at` on
    /// are searched later.
    pub fn split_at(&mut self, at: Offset) {
        assert!(self.current.time.is_none(), "the first match would be lost");
        self.pending.push(SearchPlan {
            log_start: at,
            ..self.current
        });
        self.current.until = at;
    }

    /// Processes the result of the last `RecordSearch::step`. Returns the final result, or `None`
    /// if there is another `plan`.
    pub fn advance(&mut self, batch: &RecordSearch, found: OffsetFound) -> Option<OffsetFound> {
        let rank = |found: OffsetFound| (found.offset >= 0, found.time, Reverse(found.offset));
        let is_better = match self.current.time {
            Some(_) => batch.behind().is_none(),
            None => rank(found) > rank(self.best),
        };
        if is_better {
            self.best = found;
        }
        self.pending.extend(batch.remaining(self.best.time));
        if let Some(next) = self.pending.pop() {
            self.current = next;
            return None;
        }
        let is_visible = self.best.offset < self.visible_end.0;
        Some(if is_visible {
            self.best
        } else {
            OffsetFound::NONE
        })
    }
}
