//! Reads of the index that never wait, for callers that can try again later.

use bytes::Bytes;

use thalweg_base::limits::PEEKS_IN_FLIGHT_MAX;

use super::entry::{EntryHead, Index, StreamId};
use super::journal::Journal;
use super::read::plan::{LocatedRow, Planner, Query};

impl Journal {
    /// Returns whether a read is queued or in flight. If not, the reads that were served from
    /// memory have left nothing for `end_turn` to do.
    #[inline]
    pub fn is_reading(&self) -> bool {
        self.reads.is_busy()
    }

    /// Passes the heads of a stream's entries to `visit` until it returns false, starting with the
    /// first that ends above `from`. Staged entries are included. The visits end early at a part of
    /// the index that is not in memory; see `load_index`.
    ///
    /// Returns false if they have ended for that reason, or because the index is unreadable.
    pub fn peek(
        &self,
        stream: StreamId,
        from: Index,
        mut visit: impl FnMut(EntryHead) -> bool,
    ) -> bool {
        let visit = |entry: LocatedRow| visit(entry.row.head());
        self.peek_planner().visit_rows(stream, from, visit).is_ok()
    }

    /// Returns the first `PEEKED_PREFIX_BYTES` of the payload of the first entry that ends above
    /// `from`, if they are in memory; see `load_index`. They are not verified.
    pub fn peek_prefix(&mut self, stream: StreamId, from: Index) -> Option<Bytes> {
        let entry = self.peek_planner().row_at(stream, from).ok()??;
        self.reads.prefixes.get(&self.writer.read_view(), &entry)
    }

    fn peek_planner(&self) -> Planner<'_> {
        Planner {
            catalog: &self.writer.catalog,
            pages: &self.reads.pages,
            unfolded: &self.reads.unfolded,
            horizon: Default::default(),
            loads_many_rows: false,
        }
    }

    /// Starts to load what `peek` and `peek_prefix` need at `from`, unless too many such loads are
    /// in flight. No result is reported.
    pub fn load_index(&mut self, stream: StreamId, from: Index) {
        if self.reads.peeks_in_flight < PEEKS_IN_FLIGHT_MAX {
            let query = Query::Peek(stream, from);
            let done = self.reads.start(&mut self.writer.read_view(), query);
            self.reads.peeks_in_flight += usize::from(done.is_none());
        }
    }
}
