//! `thalweg tier abandon`: an operator gives up the records on which a log and the bucket disagree.
//!
//! Missing records are deleted like any others. Conflicting objects are deleted after a commit of
//! the log start, which one of their markers may have decided. No object of another history is
//! left then, which a listing that lacks the newer ones could bring back.
//!
//! A request has the end that its dry run has reported. More may be missing by now, so the leader
//! refuses it if the records that it would give up end later.

use super::deletion::{Cause, DeletionRequest, DeletionTicket};
use super::load::Load;
use super::loaded::Loaded;
use super::tiering::{RemotePartition, Tiering, state_of};
use thalweg_base::Ticks;
use thalweg_journal::StreamId;
use thalweg_log::{Leadership, LogError, Offset, Partitions};
use thalweg_wire::abandon::{Abandon, Abandoned};

impl RemotePartition {
    /// Returns whether an operator waits for the deletion of the conflicting objects, and that may
    /// begin.
    pub fn abandons_conflicts(&self) -> bool {
        let is_ready = |it: &&Loaded| it.abandoned_objects == 0 && it.conflicts.are_known();
        let end = self
            .loaded()
            .filter(is_ready)
            .and_then(|it| it.conflicts.end());
        end.is_some_and(|end| self.deletions.iter().any(|it| allows_conflicts(it, end)))
    }
}

/// Returns whether `request` gives up conflicting objects up to `end`.
fn allows_conflicts(request: &DeletionRequest, end: Offset) -> bool {
    let allows = |it: Abandon| it.what == Abandoned::Conflicting && it.end_max >= Some(end.0);
    matches!(request.cause, Cause::Abandon(_, it) if allows(it))
}

impl Tiering {
    /// Starts to give up records. Their end, or 0 if there are none, is in `Output::deleted` soon
    /// after `until` at the latest.
    ///
    /// # Errors
    /// `NotLeader` or `RemoteReadOnly`.
    pub fn abandon(
        &mut self,
        stream: StreamId,
        (abandon, until): (Abandon, Ticks),
        log: &mut Partitions,
        now: Ticks,
    ) -> Result<DeletionTicket, LogError> {
        if self.settings.is_read_only && !abandon.is_dry_run() {
            return Err(LogError::RemoteReadOnly);
        }
        let cause = |ticket| Cause::Abandon(ticket, abandon);
        let ticket = self.request_for_client(stream, (Offset(0), until), cause, log, now)?;
        // The answer follows a new listing, because the objects may have returned.
        self.request_listing(stream, true, now);
        Ok(ticket)
    }

    /// Finishes the dry runs of a validated partition and the requests that find nothing or too
    /// much to give up, and turns those for missing records into deletions.
    pub(super) fn answer_abandons(&mut self, stream: StreamId) {
        let partition = state_of(&mut self.partitions, stream);
        let is_listed = matches!(partition.load, Load::Idle);
        let Some(loaded) = partition.loaded.as_deref().filter(|_| is_listed) else {
            return;
        };
        partition.deletions.retain_mut(|request| {
            let Cause::Abandon(ticket, abandon) = request.cause else {
                return true;
            };
            let end = match abandon.what {
                Abandoned::Missing => {
                    Some(loaded.missing_end()).filter(|it| *it > loaded.index.start())
                }
                Abandoned::Conflicting if loaded.conflicts.are_known() => loaded.conflicts.end(),
                Abandoned::Conflicting => return true,
            };
            let Some(end) = end.filter(|_| !abandon.is_dry_run()) else {
                request.finish(Ok(end.unwrap_or_default()), &mut self.output);
                return false;
            };
            if abandon.end_max < Some(end.0) {
                let start = loaded.index.start();
                request.finish(
                    Err(LogError::OffsetOutOfRange { start, end }),
                    &mut self.output,
                );
                return false;
            }
            if abandon.what == Abandoned::Missing {
                (request.end, request.cause) = (end, Cause::Client(ticket));
            }
            true
        });
    }

    /// Queues the deletion of a partition's conflicting objects, if an operator waits for it.
    pub(super) fn delete_abandoned(&mut self, stream: StreamId) {
        let partition = state_of(&mut self.partitions, stream);
        let (leadership, is_due) = (partition.leadership, partition.abandons_conflicts());
        let Some(loaded) = partition.loaded_mut().filter(|_| is_due) else {
            return;
        };
        let keys = loaded.conflicts.objects().map(|it| it.key(&loaded.prefix));
        let obsolete = Vec::from_iter(keys.map(|key| (key, Some(leadership))));
        loaded.abandoned_objects = obsolete.len();
        thalweg_base::warn!(
            topic = &*loaded.topic,
            partition = loaded.partition,
            "an operator has abandoned {} objects whose records the log lacks; they are deleted",
            obsolete.len()
        );
        self.deletions.obsolete[0].extend(obsolete);
        self.wake();
    }

    pub(super) fn on_abandoned_object_deleted(
        &mut self,
        leadership: Leadership,
        log: &mut Partitions,
    ) {
        if !self.is_current(leadership, log) {
            return;
        }
        let partition = state_of(&mut self.partitions, leadership.stream);
        let loaded = partition.loaded_mut().expect("it has abandoned objects");
        loaded.abandoned_objects -= 1;
        if loaded.abandoned_objects > 0 {
            return;
        }
        let end = loaded.conflicts.end().unwrap_or_default();
        for request in partition
            .deletions
            .extract_if(.., |it| allows_conflicts(it, end))
        {
            request.finish(Ok(end), &mut self.output);
        }
        // The next leadership begins without what this one knows about those objects.
        log.end_leadership(leadership.stream);
        self.validate(leadership.stream, log);
    }
}
