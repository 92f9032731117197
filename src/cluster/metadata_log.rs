//! The log of metadata changes, on shard 0: proposed, staged, flushed, then answered.

use std::collections::VecDeque;

use super::change::Change;
use super::command::Command;
use super::decide::Refusal;
use super::encode::{NEWER, encode_change};
use super::history::HistoryPosition;
use super::metadata::Metadata;
use super::ownership::MetadataOwner;
use super::record_stream::{RecordStream, read_records};
use super::replay::{Replayed, replay};
use super::snapshot::{self, Writer};
use thalweg_base::is_planted;
use thalweg_journal::{Index, Journal, JournalError, Sequence, StreamId};
use thalweg_runtime::Directory;

/// Bytes of changes after which a snapshot is due, and at least this multiple of the last
/// snapshot, so that snapshots cost a fixed part of what is written.
const SNAPSHOT_DUE_BYTES: u64 = 256 << 10;
const SNAPSHOT_DUE_MULTIPLE: u64 = 4;

/// A caller-chosen id that matches a proposal to its result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ProposalToken(pub u64);

/// The result of a metadata proposal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settlement {
    /// The proposal's token, or `None` if another node proposed the change.
    pub token: Option<ProposalToken>,
    /// The durable change, or the rejection. Shard 0 applies a change to its own copy, then sends
    /// it to every other shard, and then responds.
    pub outcome: Result<Change, Refusal>,
}

/// Why the metadata could not be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MetadataError {
    Journal(JournalError),
    /// The entry is intact but cannot be decoded: a newer release or another program wrote it.
    Unreadable {
        at: Index,
        why: &'static str,
    },
}

impl MetadataError {
    /// Returns true if the log is intact, but needs the newer release that wrote it.
    pub fn is_newer(&self) -> bool {
        matches!(self, Self::Unreadable { why, .. } if *why == NEWER)
    }
}

impl From<JournalError> for MetadataError {
    fn from(error: JournalError) -> Self {
        Self::Journal(error)
    }
}

/// The metadata log. Changes that are not yet durable are visible only here.
pub struct MetadataLog {
    latest: Metadata,
    stream: RecordStream,
    waiting: VecDeque<Waiting>,
    /// Bytes of changes since the last snapshot was started.
    change_bytes: u64,
    /// Bytes of the last snapshot.
    snapshot_bytes: u64,
    /// The snapshot that is being written.
    snapshot: Option<Writer>,
    /// The write group of the last change from `append_committed`.
    last_appended: Sequence,
    /// Whether the snapshot in progress replaces the stored log, which does not match `latest`.
    replaces: bool,
    /// Whether the log was lost to disk damage, and has not been replaced.
    is_lost: bool,
    /// The position of the metadata that this node has lost or discarded. Its records depend on it.
    discarded: Option<HistoryPosition>,
    /// The owner of the metadata, if the stored Raft log does not match it.
    pub(super) owner: Option<MetadataOwner>,
}

struct Waiting {
    group: Sequence,
    settlement: Settlement,
}

impl MetadataLog {
    /// Replays the log at startup. The resulting state is durable.
    pub fn open(
        journal: &mut Journal,
        directory: &mut dyn Directory,
    ) -> Result<Self, MetadataError> {
        let records = read_records(journal, directory, StreamId::METADATA)?;
        Ok(Self::new(replay(&records)?, journal))
    }

    /// Creates an empty log for a node that has lost its metadata and must get it from its peers.
    pub fn lost(journal: &Journal) -> Self {
        Self {
            is_lost: true,
            discarded: HistoryPosition::stored_in(journal),
            ..Self::new(Replayed::default(), journal)
        }
    }

    /// Like `lost`, for a survivor that joins a recovered cluster. The metadata of that cluster
    /// must have all changes of `discarded`.
    pub fn discarding(discarded: &Metadata, journal: &Journal) -> Self {
        let mut log = Self::lost(journal);
        log.discarded = discarded.history_position().or(log.discarded);
        log
    }

    /// Records the term of the last applied entry, if an earlier release has not recorded it.
    pub(super) fn begin_history(&mut self, term: u64) {
        let metadata = &mut self.latest;
        if metadata.history.is_empty() && term > 0 {
            (metadata.history).begin_epoch(metadata.version, &metadata.cluster_id, term);
        }
    }

    /// Returns true if a snapshot from the quorum has another history than this node's records.
    pub(super) fn must_refuse(&self, snapshot: &[u8]) -> bool {
        let has_records = self.latest.topic_count() > 0 || self.discarded.is_some();
        let has_diverged = |other: Metadata| match self.discarded {
            Some(position) => other.lacks(position),
            None => other.has_diverged_from(&self.latest),
        };
        has_records
            && !is_planted("a snapshot is not compared")
            && snapshot::from_bytes(snapshot).is_ok_and(has_diverged)
    }

    /// Returns true if this node has lost a cluster's metadata, and must not bootstrap a new
    /// cluster.
    pub fn is_lost(&self) -> bool {
        self.is_lost
    }

    fn new(replayed: Replayed, journal: &Journal) -> Self {
        Self {
            latest: replayed.metadata,
            stream: RecordStream::at_end(journal, StreamId::METADATA),
            waiting: VecDeque::new(),
            change_bytes: replayed.change_bytes,
            snapshot_bytes: replayed.snapshot_bytes,
            snapshot: None,
            last_appended: Sequence(0),
            replaces: false,
            is_lost: false,
            discarded: None,
            owner: None,
        }
    }

    /// Returns the owner of the metadata, if the stored Raft log does not match it.
    pub fn belongs(&self) -> Option<MetadataOwner> {
        self.owner
    }

    /// Returns true if the log has changes after its last snapshot. Valid right after `open`.
    pub(super) fn has_changes(&self) -> bool {
        self.change_bytes > 0
    }

    /// Returns the state with all accepted changes. It is known to be durable only right after
    /// `open`, when the shards take their initial copy.
    pub fn metadata(&self) -> &Metadata {
        &self.latest
    }

    /// Validates a command and stages its change. `settle` returns the result, even a rejection,
    /// which may depend on changes that are not yet durable. Returns false if the journal is busy;
    /// the command then had no effect and may be retried.
    #[must_use]
    pub fn propose(
        &mut self,
        journal: &mut Journal,
        command: &Command,
        token: ProposalToken,
    ) -> bool {
        // After a journal failure, `latest` may hold changes that will never be durable. They must
        // not leak to clients, even through a rejection.
        let works = match journal.failure() {
            None => Ok(()),
            Some(_) => Err(Refusal::Journal(JournalError::Stopped)),
        };
        let decided = works.and_then(|()| self.latest.decide(command));
        let outcome = decided.and_then(|change| {
            let payload = encode_change(&change);
            let staged = self.stream.stage(journal, &payload);
            let group = staged.map_err(Refusal::Journal)?;
            self.change_bytes += payload.len() as u64;
            Ok((change, group))
        });
        let last = self.waiting.back().map_or(Sequence(0), |last| last.group);
        let (outcome, group) = match outcome {
            Err(Refusal::Journal(JournalError::Busy)) => return false,
            Ok((change, group)) => {
                self.latest.apply_change(&change);
                (Ok(change), group)
            }
            Err(refusal) => (Err(refusal), last),
        };
        let token = Some(token);
        let settlement = Settlement { token, outcome };
        self.waiting.push_back(Waiting { group, settlement });
        true
    }

    /// Returns the completed proposals in order, and continues a snapshot if one is due. Must be
    /// called whenever the journal has made progress.
    pub fn settle(&mut self, journal: &mut Journal) -> Vec<Settlement> {
        let flushed = journal.flushed();
        let mut settled = Vec::new();
        while let Some(first) = self.waiting.pop_front_if(|first| first.group <= flushed) {
            settled.push(first.settlement);
        }
        if self.snapshot.is_none() && self.is_snapshot_due() {
            self.snapshot = Some(Writer::new(&self.latest, self.stream.trim_point()));
            self.change_bytes = 0;
        }
        if self.snapshot.is_some() {
            self.continue_snapshot(journal);
        }
        settled
    }

    /// Returns whether `settle` has nothing to do, as in most turns.
    #[inline]
    pub fn is_settled(&self) -> bool {
        self.waiting.is_empty() && self.snapshot.is_none() && !self.is_snapshot_due()
    }

    #[inline]
    fn is_snapshot_due(&self) -> bool {
        self.change_bytes >= SNAPSHOT_DUE_BYTES.max(self.snapshot_bytes * SNAPSHOT_DUE_MULTIPLE)
    }

    /// Writes the next part. If the journal is busy or full, the part is retried at the next call.
    /// `replay` handles changes that are logged in between.
    #[cold]
    fn continue_snapshot(&mut self, journal: &mut Journal) {
        if let Some(mut snapshot) = self.snapshot.take()
            && !matches!(self.write_part(journal, &mut snapshot), Ok(true))
        {
            self.snapshot = Some(snapshot);
        }
    }

    /// Drops all pending proposals after a journal failure, and returns their tokens.
    pub fn abandon(&mut self) -> Vec<ProposalToken> {
        let waiting = self.waiting.drain(..);
        waiting
            .filter_map(|waiting| waiting.settlement.token)
            .collect()
    }

    /// Appends and applies a change that the quorum has committed. Has no effect on error.
    pub(super) fn append_committed(
        &mut self,
        journal: &mut Journal,
        change: &Change,
    ) -> Result<(), JournalError> {
        let payload = encode_change(change);
        self.last_appended = self.stream.stage(journal, &payload)?;
        self.change_bytes += payload.len() as u64;
        self.latest.apply_change(change);
        Ok(())
    }

    /// Replaces the local state with a snapshot from the quorum, and starts to persist it.
    pub(super) fn replace(&mut self, metadata: Metadata) {
        (self.latest, self.discarded) = (metadata, None);
        self.snapshot = Some(Writer::new(&self.latest, self.stream.trim_point()));
        self.change_bytes = 0;
        self.replaces = true;
    }

    /// Returns true until the snapshot passed to `replace` is completely written.
    pub(super) fn is_replacing(&self) -> bool {
        self.replaces
    }

    /// Returns true if all changes and snapshots from the quorum are durable.
    pub(super) fn is_durable(&self, journal: &Journal) -> bool {
        !self.replaces && self.last_appended <= journal.flushed()
    }

    /// Writes the next snapshot part. After the last part, trims the log before the snapshot and
    /// returns true. Write groups are recovered in order and without gaps, so a recovery that finds
    /// the trim also finds the snapshot.
    fn write_part(
        &mut self,
        journal: &mut Journal,
        snapshot: &mut Writer,
    ) -> Result<bool, JournalError> {
        if snapshot.is_complete() {
            journal.trim(StreamId::METADATA, snapshot.first)?;
            self.snapshot_bytes = snapshot.bytes;
            self.replaces = false;
            return Ok(true);
        }
        let (part, last) = snapshot.part();
        self.stream.stage(journal, &part)?;
        snapshot.advance(part.len(), last);
        Ok(false)
    }
}

#[cfg(test)]
mod tests;
