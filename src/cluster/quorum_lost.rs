//! What a node gives up of its part in the quorum: because it has lost some of it, or has it in a
//! shorter form.

use super::{Quorum, QuorumLog};
use crate::base::scale::scaled;
use crate::journal::{Index, Journal, StreamId};

/// The quorum's stream begins anew after this.
const RECORDS_BYTES_MAX: u64 = 1 << 20;

impl QuorumLog {
    /// The disk was put back to an older state, or did not keep what it had promised. Another vote
    /// of this node might be its second: it waits to be taken in like one that has nothing. What it
    /// wants of the quorum is asked again then.
    pub fn forget_place(&mut self) {
        self.quorum = Quorum::joining(self.own);
        self.ahead = None;
        self.decided.clear();
        self.settled_term = 0;
        self.early.clear();
        self.refused.clear();
        self.unkept.clear();
        self.letters.clear();
        self.open.values_mut().for_each(|open| open.asked_in = None);
    }

    /// What comes goes behind the records of a former place in a quorum.
    pub(super) fn follow_past(&mut self, journal: &Journal) {
        let former = journal.range(StreamId::QUORUM);
        self.next = former.map_or(Index(0), |(_, end)| end);
        self.has_past = former.is_some();
    }

    /// True once something was decided that only a newer version understands: the process is to
    /// end.
    pub fn is_outdated(&self) -> bool {
        self.is_outdated
    }

    /// True after `settle` if more is decided than is applied here: the journal takes nothing. What
    /// this node knows of leaders may be wrong by now.
    pub fn is_held_up(&self) -> bool {
        !self.decided.is_empty() && !self.archive.is_replacing()
    }

    pub(super) fn begin_records_anew(&mut self, journal: &mut Journal) {
        let is_still = self.unkept.is_empty() && self.decided.is_empty();
        let is_kept = self.archive.is_kept(journal);
        let is_due = self.records_bytes >= scaled(RECORDS_BYTES_MAX, 16 << 10) || self.has_past;
        // Only entries tell that two nodes are getting their votes.
        let is_still = is_still && self.quorum.voters().joining.is_none();
        if !is_due || !is_still || !is_kept || self.quorum.last() == 0 {
            return;
        }
        let first = self.next;
        let record = self.quorum.whole_record();
        if self.stage(journal, &record).is_ok() && journal.trim(StreamId::QUORUM, first).is_ok() {
            self.records_bytes = record.len() as u64;
            self.has_past = false;
        }
    }
}
