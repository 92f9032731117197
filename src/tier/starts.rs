//! Rule 9: a client's deletion is acknowledged only once the metadata has its end.
//!
//! A start marker alone does not keep the log start. A later listing may lack it, and its rank
//! follows from a listing too: a leader that sees only the objects of generation 1 writes a marker
//! of generation 2, which the objects of generation 3 outrank when they return. So every leader
//! applies the *noted start* to its listing, as if it had written that marker itself.
//!
//! A noted start above the local start is from a history that the log has lost, as in an unclean
//! election. Those offsets are used again, so the leader lowers it before any record moves.
//!
//! Retention needs no note, because it deletes the same records again.

use std::collections::BTreeMap;

use super::deletion::{DeletionTicket, REQUEST_CHECK_INTERVAL};
use super::loaded::Loaded;
use super::tiering::{Context, Tiering};
use thalweg_base::{Ticks, is_planted};
use thalweg_cluster::{Metadata, MetadataVersion, StartChange, TierCommand};
use thalweg_log::{Leadership, LogError, Offset, TierId};

/// A client's deletion that is committed, and whose response waits for the metadata.
#[derive(Debug)]
pub(super) struct Unnoted {
    pub leadership: Leadership,
    pub ticket: DeletionTicket,
    /// The end of the deleted records. The log may start later, but only a listing says so.
    pub end: Offset,
    pub until: Ticks,
}

#[derive(Debug, Default)]
pub(super) struct Starts {
    unnoted: Vec<Unnoted>,
    /// The changes that are to be proposed, by topic and partition.
    changes: BTreeMap<TierId, BTreeMap<u32, StartChange>>,
    /// `unnoted` is checked again at this time, or in another version of the metadata.
    check_at: Ticks,
    checked_version: u64,
}

impl Starts {
    pub fn await_note(&mut self, deletion: Unnoted) {
        self.unnoted.push(deletion);
        self.check_at = Ticks(0);
    }

    /// Requests that a noted start above the partition's local start is lowered to that.
    pub fn lower_if_lost(&mut self, leadership: Leadership, loaded: &Loaded, metadata: &Metadata) {
        if has_lost_noted_start(metadata, leadership.id, loaded) {
            self.request(leadership, loaded.partition, loaded.index.end(), metadata);
        }
    }

    /// Requests a change of the noted start. Of several for one partition, the highest counts.
    fn request(&mut self, leadership: Leadership, partition: u32, to: Offset, metadata: &Metadata) {
        let change = StartChange {
            partition,
            epoch: leadership.epoch,
            from: metadata.noted_start(leadership.id, partition).0,
            to: to.0,
        };
        let of_topic = self.changes.entry(leadership.id).or_default();
        let requested = of_topic.entry(partition).or_insert(change);
        requested.to = requested.to.max(change.to);
    }

    /// Returns the commands for the requested changes. Any may be lost or refused.
    pub fn take_commands(&mut self) -> impl Iterator<Item = TierCommand> {
        let changes = std::mem::take(&mut self.changes).into_iter();
        changes.map(|(id, changes)| TierCommand::NoteStarts {
            id,
            changes: changes.into_values().collect(),
        })
    }
}

impl Tiering {
    /// Answers the deletions that the metadata has noted, and proposes the notes of the others.
    pub(super) fn advance_starts(&mut self, context: &mut Context<'_>) {
        if self.starts.unnoted.is_empty() {
            return;
        }
        let version = context.metadata.version();
        if self.starts.check_at <= context.now || self.starts.checked_version != version {
            self.starts.check_at = context.now + REQUEST_CHECK_INTERVAL;
            self.starts.checked_version = version;
            for deletion in std::mem::take(&mut self.starts.unnoted) {
                match self.check_note(&deletion, context) {
                    Some(result) => self.output.deleted.push((deletion.ticket, result)),
                    None => self.starts.unnoted.push(deletion),
                }
            }
            self.output.commands.extend(self.starts.take_commands());
        }
        self.store.wake_by(self.starts.check_at);
    }

    /// Returns the result of a deletion, or else requests its note.
    fn check_note(
        &mut self,
        deletion: &Unnoted,
        context: &mut Context<'_>,
    ) -> Option<Result<Offset, LogError>> {
        let (leadership, metadata) = (deletion.leadership, context.metadata);
        if !self.is_current(leadership, context.log) {
            return Some(Err(LogError::NotLeader));
        }
        let loaded = self.partitions[&leadership.stream].loaded();
        let loaded = loaded.expect("it has deleted records");
        let is_noted = deletion.end <= metadata.noted_start(leadership.id, loaded.partition);
        // A start that is about to be lowered does not count.
        if is_noted && !has_lost_noted_start(metadata, leadership.id, loaded)
            || metadata.has_node_below(MetadataVersion::Release0_7)
            || is_planted("a start is not noted")
        {
            return Some(Ok(loaded.index.start()));
        }
        if context.now >= deletion.until {
            return Some(Err(LogError::TimedOut));
        }
        (self.starts).request(leadership, loaded.partition, deletion.end, metadata);
        None
    }
}

/// Returns whether the noted start would cover records that are yet to move.
pub(super) fn has_lost_noted_start(metadata: &Metadata, id: TierId, loaded: &Loaded) -> bool {
    metadata.noted_start(id, loaded.partition) > loaded.index.end()
        && !is_planted("a lost start stays noted")
}
