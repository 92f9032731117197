//! The follower's side: appends entries in the leader's order, and acknowledges them once flushed.

use std::collections::{BTreeSet, VecDeque};

use bytes::Bytes;

use super::frame::{Entries, Frame};
use super::relaxed::StagedFrame;
use super::replicator::{Replicator, Role, ShardStorage};
use thalweg_base::{Now, is_planted};
use thalweg_cluster::{NodeShard, SetId};
use thalweg_journal::{BacklogShare, CopyNumber, Entry, Journal, JournalError, Sequence, StreamId};
use thalweg_log::{Followed, LeaderEpoch, LogError};

/// The receive state of a link: unhandled frames and pending acknowledgements.
#[derive(Debug, Default)]
pub struct Receiving {
    /// Unhandled frames in order. The first waits for journal capacity or for newer metadata.
    inbox: VecDeque<Frame>,
    /// How many of them the other end has sent as a follower.
    responses: usize,
    backlog: BacklogShare,
    /// For each unacknowledged `Entries` frame, the local write group that must be flushed first.
    staged: VecDeque<Sequence>,
    /// The number of `Entries` frames that are flushed.
    stored: u64,
    /// Frames with entries of relaxed sets that would not yet survive a process crash.
    relaxed: VecDeque<StagedFrame>,
}

/// Returns true for a frame that only a leader sends, and that no acknowledgement depends on.
fn is_from_leader(frame: &Frame) -> bool {
    use Frame::{Align, Begin, Committed, Entries, RelaxedEntries};
    matches!(
        frame,
        Entries(_) | RelaxedEntries(_) | Committed { .. } | Begin { .. } | Align { .. }
    )
}

impl Receiving {
    /// Queues a frame. An acknowledgement or a refusal overtakes the records that wait for the
    /// local disk, or a leader with a slow disk would not learn that a follower can take over.
    #[inline]
    pub fn add_frame(&mut self, frame: Frame) {
        let is_ack = matches!(
            frame,
            Frame::Confirmed { .. } | Frame::Buffered { .. } | Frame::Refused { .. }
        );
        if is_ack && self.responses == 0 {
            return self.put_back(frame);
        }
        self.responses += usize::from(!is_from_leader(&frame));
        self.inbox.push_back(frame);
    }

    #[inline]
    pub fn take_frame(&mut self) -> Option<Frame> {
        let frame = self.inbox.pop_front()?;
        self.responses -= usize::from(!is_from_leader(&frame));
        Some(frame)
    }

    /// Makes a frame the next one.
    #[inline]
    pub fn put_back(&mut self, frame: Frame) {
        self.responses += usize::from(!is_from_leader(&frame));
        self.inbox.push_front(frame);
    }

    /// Queues a frame's acknowledgement until `group` is flushed. Duplicates wait too, because the
    /// original may not be flushed yet.
    fn on_staged(&mut self, group: Sequence, entries: &Entries) {
        let is_early = is_planted("ack before flush")
            || is_planted("empty frame acked early") && entries.rows.is_empty();
        self.staged
            .push_back(if is_early { Sequence(0) } else { group });
    }

    /// Records that the last frame has entries of relaxed sets. See `StagedFrame` for `copy`.
    fn on_staged_relaxed(&mut self, group: Sequence, copy: Option<CopyNumber>) {
        let number = self.stored + self.staged.len() as u64;
        self.relaxed.push_back(StagedFrame {
            number,
            group,
            copy,
        });
    }

    /// Returns a `Frame::Buffered` if it would acknowledge more frames than before.
    pub fn buffered(&mut self, journal: &Journal) -> Option<Frame> {
        let safe = std::iter::from_fn(|| self.relaxed.pop_front_if(|it| it.survives_kill(journal)));
        let frames = safe.last()?.number;
        (frames > self.stored).then_some(Frame::Buffered { frames })
    }

    /// Returns true if a frame waits to be handled or acknowledged.
    pub fn has_work(&self, flushed: Sequence) -> bool {
        !self.inbox.is_empty()
            || !self.relaxed.is_empty()
            || self.staged.front().is_some_and(|group| *group <= flushed)
    }

    /// Returns the total number of flushed frames, if it has grown since the last call.
    pub fn take_ack(&mut self, flushed: Sequence) -> Option<u64> {
        let before = self.stored;
        while self
            .staged
            .pop_front_if(|group| *group <= flushed)
            .is_some()
        {
            self.stored += 1;
        }
        (self.stored > before).then_some(self.stored)
    }
}

/// Why a frame was not handled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FrameError {
    /// The journal is busy, or the local metadata is older than the sender's. Both are transient,
    /// so the frame stays first in the inbox.
    RetryLater,
    /// No correct leader sends these bytes.
    Malformed,
}

/// A replica set and its leader epoch.
type SetEpoch = (SetId, LeaderEpoch);

impl Replicator {
    /// Returns the sets that this shard follows, and whose logs are reconciled with the leader's.
    pub fn reconciled_sets(&self) -> impl Iterator<Item = SetId> {
        self.roles.iter().filter_map(|(set, role)| match role {
            Role::Follows { is_aligned, .. } => is_aligned.then_some(*set),
            Role::Leads(_) => None,
        })
    }

    /// Handles the leader's high watermark for a set.
    pub(super) fn on_committed(
        &self,
        from: NodeShard,
        set: SetId,
        epoch: LeaderEpoch,
        group: Sequence,
        storage: &mut ShardStorage<'_>,
    ) {
        if self.follows(from, set) == Some(epoch) {
            storage.partitions.commit_set(set, group);
        }
    }

    /// Appends the entries of a frame, which is acknowledged after the next flush. Any set with a
    /// skipped entry is refused first, so that the acknowledgement covers only stored entries.
    pub(super) fn on_entries(
        &mut self,
        from: NodeShard,
        entries: &Entries,
        may_linger: bool,
        storage: &mut ShardStorage<'_>,
        now: Now,
    ) -> Result<(), FrameError> {
        if entries.version > self.version && !is_planted("metadata not awaited") {
            return Err(FrameError::RetryLater);
        }
        let bytes = || entries.payloads.iter().map(Bytes::len).sum();
        let share = self
            .links
            .get_mut(&from)
            .map(|it| &mut it.receiving.backlog);
        if share.is_some_and(|it| !storage.journal.admits(it, bytes)) {
            return Err(FrameError::RetryLater);
        }
        let copy = self.store_all(from, entries, storage, now)?;
        if !may_linger || copy.is_none() {
            storage.journal.end_linger();
        }
        if let Some(link) = self.links.get_mut(&from) {
            let newest = storage.journal.newest_staged();
            link.receiving.on_staged(newest, entries);
            if entries.has_relaxed_set(storage) {
                link.receiving.on_staged_relaxed(newest, copy);
            }
        }
        Ok(())
    }

    /// Stores the entries and log start offsets of a frame. Returns its `StagedFrame::copy`.
    fn store_all(
        &mut self,
        from: NodeShard,
        entries: &Entries,
        storage: &mut ShardStorage<'_>,
        now: Now,
    ) -> Result<Option<CopyNumber>, FrameError> {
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
            let length = Entry::payload_bytes(row).ok_or(FrameError::Malformed)?;
            let (payload, behind) = rest.split_at_checked(length).ok_or(FrameError::Malformed)?;
            rest = behind;
            let entry = Entry::received(row, payload).ok_or(FrameError::Malformed)?;
            let set = named.next();
            self.store(from, entry.stream, set, storage, &mut refused, |storage| {
                let followed =
                    storage
                        .partitions
                        .follow(storage.journal, &entry, entries.group, now)?;
                if set.is_some_and(|(set, _)| storage.partitions.is_relaxed(set)) {
                    let is_taken = followed == Followed::Taken;
                    copy = copy.and(storage.journal.last_copy()).filter(|_| is_taken);
                }
                Ok(followed)
            })?;
        }
        for (stream, start) in &entries.starts {
            let set = named.next();
            self.store(from, *stream, set, storage, &mut refused, |storage| {
                storage
                    .partitions
                    .follow_start(storage.journal, *stream, *start)?;
                Ok(Followed::Taken)
            })?;
        }
        if !rest.is_empty() {
            return Err(FrameError::Malformed);
        }
        Ok(copy)
    }

    /// Stores one entry or log start offset of a partition, which the leader has in the set
    /// `named`. Refuses the set if `write` fails or finds a gap.
    fn store(
        &mut self,
        from: NodeShard,
        stream: StreamId,
        named: Option<SetEpoch>,
        storage: &mut ShardStorage<'_>,
        refused: &mut BTreeSet<SetEpoch>,
        write: impl FnOnce(&mut ShardStorage<'_>) -> Result<Followed, LogError>,
    ) -> Result<(), FrameError> {
        let set = storage.partitions.set_of(stream);
        let followed = set.and_then(|set| Some((set, self.follows(from, set)?)));
        if let Some(local) = followed.filter(|local| named.is_none_or(|named| named == *local)) {
            let is_stored = match write(storage) {
                Ok(Followed::Gap) => {
                    log_gap(from, stream);
                    false
                }
                Ok(Followed::Taken | Followed::Known) => true,
                Err(error) => self.on_log_error(local.0, error).map(|()| false)?,
            };
            if !is_stored && refused.insert(local) {
                self.refuse(from, local.0, local.1);
            }
            return Ok(());
        }
        // The partition is deleted here or in another set already, or its set is not followed.
        let skipped = match (named, set) {
            _ if is_planted("skipped entries acked") => Vec::new(),
            (Some(named), _) => vec![named],
            (None, Some(set)) => self.unnamed_sets(from, set),
            (None, None) => Vec::new(),
        };
        for (set, epoch) in skipped {
            if refused.insert((set, epoch)) {
                self.refuse(from, set, epoch);
            }
        }
        Ok(())
    }

    /// Returns the sets that a skipped entry may belong to, since a leader below metadata version 8
    /// does not name them. If the partition's local set is not yet reconciled, these are all sets
    /// followed from that leader.
    fn unnamed_sets(&self, from: NodeShard, local: SetId) -> Vec<SetEpoch> {
        let is_new = matches!(
            self.roles.get(&local),
            Some(Role::Follows { leader, is_compared: false, .. }) if *leader == Some(from.node)
        );
        let sets = self.roles.keys().filter(|_| is_new);
        let followed = sets.filter_map(|set| Some((*set, self.follows(from, *set)?)));
        followed.collect()
    }

    /// Notifies the leader that later acknowledgements do not count for this set, and ignores the
    /// set's entries until the next log reconciliation.
    pub(super) fn refuse(&mut self, leader: NodeShard, set: SetId, epoch: LeaderEpoch) {
        if self.follows(leader, set) == Some(epoch)
            && let Some(Role::Follows { is_aligned, .. }) = self.roles.get_mut(&set)
        {
            *is_aligned = false;
        }
        self.out.push(leader, Frame::Refused { set, epoch });
    }

    /// Handles an error of the local log. Only a busy journal blocks the link. After any other
    /// error the caller refuses the affected set, so that the others continue.
    pub(super) fn on_log_error(&mut self, set: SetId, error: LogError) -> Result<(), FrameError> {
        match error {
            LogError::Journal(JournalError::Busy) => return Err(FrameError::RetryLater),
            // The shard reports a full or failed journal once, for all of its sets.
            LogError::Journal(
                JournalError::Full | JournalError::Stopped | JournalError::Device(_),
            ) => {}
            // The leader reconciles the logs again, until the records are set aside.
            LogError::RemovalUnproven => {}
            _ => self.errors.push((set, error)),
        }
        Ok(())
    }
}

#[cold]
fn log_gap(leader: NodeShard, stream: StreamId) {
    thalweg_base::info!(
        ?leader,
        ?stream,
        "records of the leader do not continue this follower's log: the logs are reconciled"
    );
}

#[cold]
pub(super) fn log_malformed(from: NodeShard) {
    thalweg_base::warn!(?from, "closing a link after a malformed replication frame");
}
