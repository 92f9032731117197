//! Applies a truncation to reads in progress, so that none returns a removed entry.

use crate::entry::{EntryHead, Index, StreamId};

use super::plan::Query;
use super::ranges::PendingRead;
use super::reads::Reads;

impl Reads {
    /// Removes the entries of `stream` past `end` from all pending and finished reads.
    pub fn truncate(&mut self, stream: StreamId, end: Index) {
        let is_kept = |head: &EntryHead| head.stream != stream || head.end() <= end;
        let unchecked = self.unchecked.iter_mut().map(|(_, pending)| pending);
        for pending in self.pending.values_mut().chain(unchecked) {
            pending.keep(is_kept);
        }
        for done in &mut self.finished {
            if let Ok(slices) = &mut done.result {
                slices.retain(|slice| is_kept(&slice.head));
            }
        }
        let asking = self.page_waiters.values_mut();
        let rescans = self.rescans.values_mut().map(|(_, queries)| queries);
        let unfolding = self.unfolding.values_mut().map(|(_, queries)| queries);
        let waiting = asking.chain(rescans).chain(unfolding).flatten();
        for query in waiting.chain(&mut self.switch_waiters) {
            // A search resumes after the rows it has seen, so rewind it.
            if let Query::Search(request, seen) = query
                && request.stream == stream
            {
                *seen = end.min(*seen);
            }
        }
    }
}

impl PendingRead {
    /// Drops the truncated rows, which form a suffix because a read's rows are in order.
    fn keep(&mut self, is_kept: impl Fn(&EntryHead) -> bool) {
        let entries = self.entries.iter();
        let kept = entries.take_while(|(entry, _)| is_kept(&entry.row.head()));
        let kept = kept.count();
        self.entries.truncate(kept);
        self.slices.truncate(kept);
    }
}
