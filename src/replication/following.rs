//! The follower's side: appends entries in the leader's order, and confirms what it has flushed.

use std::collections::{BTreeSet, VecDeque};

use bytes::Bytes;

use super::frame::{Entries, Frame};
use super::relaxed::StagedFrame;
use super::replicator::{Replicator, Role, ShardStorage};
use crate::base::{NodeId, Now};
use crate::cluster::SetId;
use crate::journal::{CopyNumber, Entry, Journal, JournalError, Sequence, StreamId};
use crate::log::{Followed, LeaderEpoch, LogError, SetNumber};

/// What came on a link and is not dealt with, and what is to be confirmed.
#[derive(Debug, Default)]
pub struct Receiving {
    /// In order: the first waits for room in the journal, or for newer metadata.
    pub inbox: VecDeque<Frame>,
    /// For each frame of entries that is not on the disk: the own group that must be flushed first.
    staged: VecDeque<Sequence>,
    /// Those that are.
    stored: u64,
    /// Frames with entries of relaxed sets that do not survive a kill yet.
    relaxed: VecDeque<StagedFrame>,
}

impl Receiving {
    /// A frame is dealt with once everything up to `group` is flushed, repetitions included: what
    /// was staged once may not be flushed yet.
    pub fn took(&mut self, group: Sequence) {
        self.staged.push_back(group);
    }

    /// Notes that the last frame has entries of relaxed sets. `copy`: as in `StagedFrame`.
    fn took_relaxed(&mut self, group: Sequence, copy: Option<CopyNumber>) {
        let number = self.stored + self.staged.len() as u64;
        self.relaxed.push_back(StagedFrame {
            number,
            group,
            copy,
        });
    }

    /// Returns a `Frame::Buffered`, if it would say more than the frames that were sent before.
    pub fn buffered(&mut self, journal: &Journal) -> Option<Frame> {
        let safe = std::iter::from_fn(|| self.relaxed.pop_front_if(|it| it.survives_kill(journal)));
        let frames = safe.last()?.number;
        (frames > self.stored).then_some(Frame::Buffered { frames })
    }

    /// True if a frame waits to be handled, or can be confirmed.
    pub fn has_work(&self, flushed: Sequence) -> bool {
        !self.inbox.is_empty()
            || !self.relaxed.is_empty()
            || self.staged.front().is_some_and(|own| *own <= flushed)
    }

    /// How many frames can be confirmed, if there are more than before.
    pub fn confirm(&mut self, flushed: Sequence) -> Option<u64> {
        let before = self.stored;
        while self.staged.pop_front_if(|own| *own <= flushed).is_some() {
            self.stored += 1;
        }
        (self.stored > before).then_some(self.stored)
    }
}

/// Why a frame was not handled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trouble {
    /// The journal is busy, or the local metadata is older than the sender's. Both pass by
    /// themselves, so the frame stays first in the inbox.
    Later,
    /// No correct leader sends these bytes.
    Malformed,
}

/// A replica set and its leader epoch.
type SetEpoch = (SetId, LeaderEpoch);

impl Replicator {
    /// Appends the entries of a frame. The frame is confirmed after the next flush, so every set of
    /// which anything was skipped is refused first: a follower confirms only what it has stored.
    pub(super) fn on_entries(
        &mut self,
        from: NodeId,
        entries: &Entries,
        may_linger: bool,
        seat: &mut ShardStorage<'_>,
        now: Now,
    ) -> Result<(), Trouble> {
        if entries.version > self.version && !planted!(self, UnknownPassedOver) {
            return Err(Trouble::Later);
        }
        let copy = self.store_all(from, entries, seat, now)?;
        if !may_linger || copy.is_none() {
            seat.journal.end_linger();
        }
        if let Some(link) = self.links.get_mut(&from) {
            let is_known = planted!(self, RepetitionConfirmed) && entries.rows.is_empty();
            let newest = seat.journal.newest_staged();
            link.receiving
                .took(if is_known { Sequence(0) } else { newest });
            if entries.has_relaxed_set(seat) {
                link.receiving.took_relaxed(newest, copy);
            }
        }
        Ok(())
    }

    /// Stores the entries and log start offsets of a frame. Returns its `StagedFrame::copy`.
    fn store_all(
        &mut self,
        from: NodeId,
        entries: &Entries,
        seat: &mut ShardStorage<'_>,
        now: Now,
    ) -> Result<Option<CopyNumber>, Trouble> {
        let payloads = match entries.payloads.as_slice() {
            [one] => one.clone(),
            several => Bytes::from(several.concat()),
        };
        let mut rest = &payloads[..];
        let runs = entries.sets.iter();
        let mut named =
            runs.flat_map(|it| std::iter::repeat_n((it.set, it.epoch), it.count as usize));
        let mut refused = BTreeSet::new();
        let mut copy = Some(CopyNumber(0));
        for row in entries.rows.chunks(Entry::ROW_BYTES) {
            let length = Entry::payload_bytes(row).ok_or(Trouble::Malformed)?;
            let (payload, behind) = rest.split_at_checked(length).ok_or(Trouble::Malformed)?;
            rest = behind;
            let entry = Entry::received(row, payload).ok_or(Trouble::Malformed)?;
            let subject = (entry.stream, named.next());
            self.store(from, subject, seat, &mut refused, |seat| {
                let followed = seat
                    .partitions
                    .follow(seat.journal, &entry, entries.group, now)?;
                if subject
                    .1
                    .is_some_and(|(set, _)| seat.partitions.is_relaxed(SetNumber(set.0)))
                {
                    let is_taken = followed == Followed::Taken;
                    copy = copy.and(seat.journal.last_copy()).filter(|_| is_taken);
                }
                Ok(followed != Followed::Gap)
            })?;
        }
        for (stream, start) in &entries.starts {
            self.store(from, (*stream, named.next()), seat, &mut refused, |seat| {
                seat.partitions
                    .follow_start(seat.journal, *stream, *start)?;
                Ok(true)
            })?;
        }
        if !rest.is_empty() {
            return Err(Trouble::Malformed);
        }
        Ok(copy)
    }

    /// Stores one entry or log start offset of a partition, which the leader has in the set
    /// `named`. `write` returns false if the local log does not continue there.
    fn store(
        &mut self,
        from: NodeId,
        (stream, named): (StreamId, Option<SetEpoch>),
        seat: &mut ShardStorage<'_>,
        refused: &mut BTreeSet<SetEpoch>,
        write: impl FnOnce(&mut ShardStorage<'_>) -> Result<bool, LogError>,
    ) -> Result<(), Trouble> {
        let set = seat.partitions.set_of(stream).map(|set| SetId(set.0));
        let followed = set.and_then(|set| Some((set, self.follows(from, set)?)));
        if let Some(local) = followed.filter(|local| named.is_none_or(|named| named == *local)) {
            let is_stored = match write(seat) {
                Ok(is_stored) => is_stored,
                Err(error) => self.on_log_error(local.0, error).map(|()| false)?,
            };
            if !is_stored && refused.insert(local) {
                self.refuse(from, local);
            }
            return Ok(());
        }
        if planted!(self, SkippedConfirmed | UnknownPassedOver) {
            return Ok(());
        }
        // The partition is deleted here or in another set already, or its set is not followed.
        let skipped = match (named, set) {
            (Some(named), _) => vec![named],
            (None, Some(set)) => self.unnamed_sets(from, set),
            (None, None) => Vec::new(),
        };
        for skipped in skipped {
            if refused.insert(skipped) {
                self.refuse(from, skipped);
            }
        }
        Ok(())
    }

    /// A leader below metadata level 8 does not name its sets. If the partition is in a set that
    /// this leader has not compared yet, it may have come from any set that is followed from it.
    fn unnamed_sets(&self, from: NodeId, local: SetId) -> Vec<SetEpoch> {
        let is_new = matches!(
            self.roles.get(&local),
            Some(Role::Follows { leader, is_compared: false, .. }) if *leader == Some(from)
        );
        let sets = self.roles.keys().filter(|_| is_new);
        let followed = sets.filter_map(|set| Some((*set, self.follows(from, *set)?)));
        followed.collect()
    }

    /// Tells the leader that later confirmations do not count for this set, and takes none of its
    /// entries until the logs have been compared again.
    pub(super) fn refuse(&mut self, leader: NodeId, (set, epoch): SetEpoch) {
        if self.follows(leader, set) == Some(epoch)
            && let Some(Role::Follows { is_aligned, .. }) = self.roles.get_mut(&set)
        {
            *is_aligned = false;
        }
        self.out.push((leader, Frame::Refused { set, epoch }));
    }

    /// Decides about an error of the local log. Only a busy journal holds up the link. After any
    /// other error the caller refuses the one set, so that the others go on.
    pub(super) fn on_log_error(&mut self, set: SetId, error: LogError) -> Result<(), Trouble> {
        match error {
            LogError::Journal(JournalError::Busy) => return Err(Trouble::Later),
            // The shard reports a full or failed journal once, for all of its sets.
            LogError::Journal(
                JournalError::Full | JournalError::Stopped | JournalError::Device(_),
            ) => {}
            _ => self.errors.push((set, error)),
        }
        Ok(())
    }
}
