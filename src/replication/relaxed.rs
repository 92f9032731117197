//! Commits the entries of relaxed sets once every in-sync replica has them in its write buffer.
//!
//! This is a faster path beside the commit of flushed write groups, which goes on as for all other
//! sets. Whatever cannot take it, such as an entry without a copy or one that a follower gets by
//! catch-up, is committed with its group.
//!
//! The leader sends the rows of its open group at once, and positions are the numbers of its own
//! copies. A follower answers with `Frame::Buffered`, and later with `Frame::Confirmed`.

use std::collections::VecDeque;

use super::follower::FrameError;
use super::frame::Entries;
use super::leader::{LeaderState, Phase, Sending};
use super::replicator::{Link, Replicator, ShardStorage};
use thalweg_base::is_planted;
use thalweg_cluster::{NodeShard, SetId};
use thalweg_journal::{CopyNumber, Journal, Sequence};

/// The leader's view of one follower's write buffer.
#[derive(Debug, Default)]
pub struct SentCopies {
    /// The write buffer position up to which this follower's relaxed entries were sent.
    pub sent: CopyNumber,
    /// The number of the last frame with relaxed entries.
    pub last_frame: u64,
    /// The unacknowledged pairs of `last_frame` and `sent`, oldest first.
    marks: VecDeque<(u64, CopyNumber)>,
    acknowledged_frames: u64,
    acknowledged: CopyNumber,
}

impl SentCopies {
    /// Notes that all entries up to `copy` have been sent.
    pub fn on_sent(&mut self, copy: CopyNumber) {
        self.sent = copy;
        self.marks
            .pop_back_if(|(frame, _)| *frame == self.last_frame);
        self.marks.push_back((self.last_frame, copy));
        self.on_acknowledged(self.acknowledged_frames);
    }

    /// Records that the relaxed entries of this many frames would survive a crash of the follower.
    pub fn on_acknowledged(&mut self, frames: u64) {
        self.acknowledged_frames = self.acknowledged_frames.max(frames);
        while let Some((_, copy)) = self.marks.pop_front_if(|(frame, _)| *frame <= frames) {
            self.acknowledged = copy;
        }
    }
}

impl Sending {
    /// Returns the leader's write buffer position up to which the follower has all entries of the
    /// set. It is zero until the follower has flushed its catch-up.
    pub fn buffered(&self, set: SetId) -> CopyNumber {
        match self.sets.get(&set) {
            Some(Phase::Live(_)) if is_planted("sent copies count") => self.copies.sent,
            Some(Phase::Live(mark)) if self.reached() >= *mark => self.copies.acknowledged,
            _ => CopyNumber(0),
        }
    }
}

impl Replicator {
    pub(super) fn on_buffered(&mut self, from: NodeShard, frames: u64) -> Result<(), FrameError> {
        if let Some(Link { sending, .. }) = self.links.get_mut(&from) {
            if frames > sending.frames_sent() {
                return Err(FrameError::Malformed);
            }
            sending.copies.on_acknowledged(frames);
        }
        Ok(())
    }
}

impl LeaderState {
    /// Advances a relaxed set's high watermark to the write buffer position `buffered`, which all
    /// awaited replicas have. Returns true if it has advanced.
    pub fn commit_copies(&mut self, buffered: CopyNumber) -> bool {
        let may_commit = self.set.has_min_isr() && self.topic_move.is_none();
        let advances = may_commit && buffered > self.committed_copy;
        if advances {
            self.committed_copy = buffered;
        }
        advances
    }
}

/// A frame with relaxed entries that a follower has staged.
#[derive(Clone, Copy, Debug)]
pub struct StagedFrame {
    pub number: u64,
    pub group: Sequence,
    /// The write buffer position of the last relaxed entry, or `None` if any bypassed the buffer.
    pub copy: Option<CopyNumber>,
}

impl StagedFrame {
    pub fn survives_kill(&self, journal: &Journal) -> bool {
        self.copy.is_some_and(|copy| copy <= journal.stored_copy())
            || self.group <= journal.flushed()
    }
}

impl Entries {
    pub(super) fn has_relaxed_set(&self, storage: &ShardStorage<'_>) -> bool {
        let mut sets = self.sets.iter();
        sets.any(|run| storage.partitions.is_relaxed(run.set))
    }
}
