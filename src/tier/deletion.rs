//! Rules 4 and 5: to delete records, the leader stores a start marker, trims its log, and waits for
//! the commit. Only then does it delete the objects below the marker, and go on to rule 9.
//!
//! The commit is needed even if the local start stays. A deposed leader cannot commit, so it never
//! deletes an object that its successor serves, and never acknowledges a marker that its successor
//! has not listed.
//!
//! A new marker ends where a client or retention has asked, and never at a log start that follows
//! from a listing, which may lack objects.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use super::key::{Object, StartMarker};
use super::load::Load;
use super::loaded::{Loaded, put_marker};
use super::moves::JOURNAL_RETRY_WAIT;
use super::starts::Unnoted;
use super::store::{Kind, Purpose};
use super::tiering::{Context, Output, Tiering, state_of};
use super::writes::Write;
use thalweg_base::{Span, Ticks, is_planted};
use thalweg_journal::{JournalError, StreamId};
use thalweg_log::{
    AckToken, Leadership, LogError, Offset, Partitions, RetentionCheck, TopicConfig,
};
use thalweg_runtime::store::StoreOp;
use thalweg_wire::abandon::Abandon;

/// How long a decision of retention waits for its marker. The next check decides again.
const EXPIRY_WAIT_MAX: Span = Span::seconds(10);
/// How often the waiting requests are checked for their deadline and their leadership.
pub(super) const REQUEST_CHECK_INTERVAL: Span = Span::millis(250);

/// The caller's id for a deletion that a client waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DeletionTicket(u64);

/// A request to delete the records below `end`.
#[derive(Debug)]
pub(super) struct DeletionRequest {
    pub end: Offset,
    /// No marker is stored for it after this time.
    until: Ticks,
    pub cause: Cause,
}

#[derive(Debug)]
pub(super) enum Cause {
    Client(DeletionTicket),
    /// An operator's request, whose `end` is 0: see `abandon`.
    Abandon(DeletionTicket, Abandon),
    /// Retention under this config. No marker is stored once the config has changed.
    Retention(Arc<TopicConfig>),
}

/// The key of an object that is to be deleted, and the leadership that has abandoned it, if any.
/// The deletion is safe in any later leadership too.
pub(super) type Obsolete = (String, Option<Leadership>);

#[derive(Debug, Default)]
pub(super) struct Deletions {
    /// The partitions that may have requests.
    streams: BTreeSet<StreamId>,
    check_at: Ticks,
    /// The partitions that may be able to store a marker: at their first attempt, and at a retry.
    ready: [BTreeSet<StreamId>; 2],
    /// The partitions whose marker is stored, and whose log is to be trimmed.
    marked: VecDeque<Leadership>,
    /// The objects that wait for their first attempt, and for a retry.
    pub obsolete: [VecDeque<Obsolete>; 2],
    last_ticket: u64,
}

impl DeletionRequest {
    pub fn finish(&self, result: Result<Offset, LogError>, output: &mut Output) {
        if let Cause::Client(ticket) | Cause::Abandon(ticket, _) = self.cause {
            output.deleted.push((ticket, result));
        }
    }

    fn is_valid(&self, config: Option<&Arc<TopicConfig>>, now: Ticks) -> bool {
        now < self.until
            && match &self.cause {
                Cause::Client(_) | Cause::Abandon(..) => true,
                Cause::Retention(decided) => Some(decided) == config,
            }
    }
}

impl Loaded {
    /// Returns the marker that serves `requests`. Unless they delete more, it is the current one,
    /// whose commit allows the deletion of objects.
    fn marker_for(&self, requests: &[DeletionRequest]) -> StartMarker {
        let current = self.index.start_marker();
        let needs_marker = |it: &&DeletionRequest| {
            let is_of_client = matches!(it.cause, Cause::Client(_)) && it.end > Offset(0);
            it.end > current.end || is_of_client && current.rank != self.rank
        };
        let end = requests.iter().filter(needs_marker).map(|it| it.end).max();
        let end = end.map(
            |end| match is_planted("a marker confirms the listed start") {
                true => end.max(current.end),
                false => end,
            },
        );
        let rank = self.rank;
        end.map_or(current, |end| StartMarker { end, rank })
    }
}

impl Tiering {
    /// Starts to delete the records below `end`, which is at most the high watermark. The result is
    /// in `Output::deleted` soon after `until` at the latest.
    ///
    /// # Errors
    /// `NotLeader`.
    pub fn delete_records(
        &mut self,
        stream: StreamId,
        (end, until): (Offset, Ticks),
        log: &mut Partitions,
        now: Ticks,
    ) -> Result<DeletionTicket, LogError> {
        self.request_for_client(stream, (end, until), Cause::Client, log, now)
    }

    pub(super) fn request_for_client(
        &mut self,
        stream: StreamId,
        (end, until): (Offset, Ticks),
        cause: impl FnOnce(DeletionTicket) -> Cause,
        log: &mut Partitions,
        now: Ticks,
    ) -> Result<DeletionTicket, LogError> {
        if !self.lead(stream, log) {
            return Err(LogError::NotLeader);
        }
        self.deletions.last_ticket += 1;
        let ticket = DeletionTicket(self.deletions.last_ticket);
        let cause = cause(ticket);
        self.request_deletion(stream, DeletionRequest { end, until, cause }, now);
        Ok(ticket)
    }

    /// Starts to delete the records below `end` of a validated partition, for retention.
    pub(super) fn expire(&mut self, check: &RetentionCheck, end: Offset, now: Ticks) {
        let request = DeletionRequest {
            end,
            until: now + EXPIRY_WAIT_MAX,
            cause: Cause::Retention(check.config.clone()),
        };
        self.request_deletion(check.stream, request, now);
    }

    fn request_deletion(&mut self, stream: StreamId, request: DeletionRequest, now: Ticks) {
        let is_awaited = !matches!(request.cause, Cause::Retention(_));
        (state_of(&mut self.partitions, stream).deletions).push(request);
        self.request_load(stream, is_awaited, now);
        self.deletions.streams.insert(stream);
        self.queue_deletion(stream);
        self.wake();
    }

    /// Notes that a validated partition may be able to store its next marker.
    pub(super) fn queue_deletion(&mut self, stream: StreamId) {
        let partition = &self.partitions[&stream];
        if !partition.deletions.is_empty() {
            self.deletions.ready[usize::from(partition.has_failed_marker)].insert(stream);
        }
    }

    pub(super) fn advance_deletions(&mut self, context: &mut Context<'_>) {
        let now = context.now;
        if self.deletions.check_at <= now {
            self.deletions.check_at = now + REQUEST_CHECK_INTERVAL;
            let mut streams = std::mem::take(&mut self.deletions.streams);
            streams.retain(|stream| self.has_valid_requests(*stream, context.log, now));
            self.deletions.streams = streams;
        }
        if !self.deletions.streams.is_empty() {
            self.store.wake_by(self.deletions.check_at);
        }
        for is_retry in [false, true] {
            let index = usize::from(is_retry);
            while !self.deletions.ready[index].is_empty()
                && self.may_write(Kind::Marker.lane(is_retry), now)
                && let Some(stream) = self.deletions.ready[index].pop_first()
            {
                if self.has_valid_requests(stream, context.log, now) {
                    self.store_marker(stream, is_retry, now);
                }
            }
            while !self.deletions.obsolete[index].is_empty()
                && self.may_write(Kind::Delete.lane(is_retry), now)
                && let Some((key, abandoner)) = self.deletions.obsolete[index].pop_front()
            {
                let purpose = (Purpose::Delete(abandoner), is_retry);
                self.store.start(purpose, StoreOp::Delete { key }, now);
            }
        }
    }

    pub(super) fn on_deleted(&mut self, object: Obsolete, is_deleted: bool, log: &mut Partitions) {
        match object {
            _ if !is_deleted => self.deletions.obsolete[1].push_back(object),
            (_, Some(leadership)) => self.on_abandoned_object_deleted(leadership, log),
            (_, None) => {}
        }
    }

    /// Fails the partition's requests that are no longer valid. Returns whether any remains.
    fn has_valid_requests(&mut self, stream: StreamId, log: &mut Partitions, now: Ticks) -> bool {
        if !self.validate(stream, log) {
            return false;
        }
        let config = log.config_of(stream);
        let requests = &mut state_of(&mut self.partitions, stream).deletions;
        for request in requests.extract_if(.., |it| !it.is_valid(config.as_ref(), now)) {
            request.finish(Err(LogError::TimedOut), &mut self.output);
        }
        !requests.is_empty()
    }

    /// Stores one marker for all requests of a loaded partition, unless it is busy with another.
    fn store_marker(&mut self, stream: StreamId, is_retry: bool, now: Ticks) {
        let partition = state_of(&mut self.partitions, stream);
        let (leadership, may_write) = (partition.leadership, partition.may_write());
        let may_abandon = matches!(partition.load, Load::Idle) && partition.abandons_conflicts();
        let loaded = partition.loaded.as_deref_mut();
        let Some(loaded) = loaded.filter(|it| it.deletion.is_none() && (may_write || may_abandon))
        else {
            return;
        };
        let requests = if may_write {
            &partition.deletions[..]
        } else {
            &[]
        };
        let marker = loaded.marker_for(requests);
        if marker.end == Offset(0) {
            return self.finish_deletion(stream, marker, Ok(()));
        }
        let has_expiry = (requests.iter()).any(|it| matches!(it.cause, Cause::Retention(_)));
        if has_expiry && marker.end > loaded.index.end() {
            loaded.expired_at = Some(now);
        }
        loaded.deletion = Some(marker);
        // Even if the request fails, the object may exist.
        loaded.index.add_unused(Object::Marker(marker));
        if is_planted("records are deleted without a marker") {
            return self.deletions.marked.push_back(leadership);
        }
        let purpose = (Purpose::Put(Write::Marker(leadership)), is_retry);
        (self.store).start(
            purpose,
            put_marker(&loaded.topic, &loaded.prefix, marker),
            now,
        );
    }

    pub(super) fn on_marker_stored(
        &mut self,
        leadership: Leadership,
        is_stored: bool,
        log: &mut Partitions,
    ) {
        if self.is_current(leadership, log) {
            state_of(&mut self.partitions, leadership.stream).has_failed_marker = !is_stored;
        }
        if is_stored {
            self.deletions.marked.push_back(leadership);
        } else {
            self.end_deletion(leadership, log);
        }
    }

    /// Trims the log of the next partition whose marker is stored, and returns its leadership. The
    /// caller must call `on_deletion_committed` once `token` is settled or has failed. Call after
    /// each step, until it returns `None`.
    pub fn stage_deletion(
        &mut self,
        token: AckToken,
        context: &mut Context<'_>,
    ) -> Option<Leadership> {
        while let Some(leadership) = self.deletions.marked.pop_front() {
            if !self.is_current(leadership, context.log) {
                continue;
            }
            let partition = state_of(&mut self.partitions, leadership.stream);
            let loaded = partition.loaded_mut().expect("it has stored a marker");
            let marker = loaded.deletion.expect("it has stored a marker");
            let (log, journal) = (&mut *context.log, &mut *context.journal);
            match log.delete_records(journal, leadership.stream, Some(marker.end), token) {
                Ok(deleted) => {
                    assert!(!deleted.settled, "{marker:?} deletes nothing");
                    loaded.add_marker(marker);
                    log.set_log_start(journal, &leadership, loaded.index.start());
                    partition.local_start = deleted.log_start;
                    self.wake_readers(leadership.stream, log);
                    if is_planted("a deletion is not committed") {
                        self.on_deletion_committed(leadership, Ok(()), log);
                    }
                    return Some(leadership);
                }
                Err(LogError::Journal(JournalError::Busy)) => {
                    self.deletions.marked.push_front(leadership);
                    self.store.wake_by(context.now + JOURNAL_RETRY_WAIT);
                    return None;
                }
                Err(error) => self.on_deletion_committed(leadership, Err(error), log),
            }
        }
        None
    }

    /// Completes the deletion that `stage_deletion` has returned.
    pub fn on_deletion_committed(
        &mut self,
        leadership: Leadership,
        result: Result<(), LogError>,
        log: &mut Partitions,
    ) {
        let Some(marker) = self.end_deletion(leadership, log) else {
            return;
        };
        let partition = state_of(&mut self.partitions, leadership.stream);
        if let Some(loaded) = partition.loaded_mut().filter(|_| result.is_ok()) {
            let obsolete = loaded.index.take_obsolete(marker).into_iter();
            self.deletions.obsolete[0].extend(obsolete.map(|it| (it.key(&loaded.prefix), None)));
        }
        self.finish_deletion(leadership.stream, marker, result);
    }

    /// Lets the partition begin its next deletion. Returns the marker of the one that has ended.
    fn end_deletion(
        &mut self,
        leadership: Leadership,
        log: &mut Partitions,
    ) -> Option<StartMarker> {
        self.wake();
        if !self.is_current(leadership, log) {
            return None;
        }
        self.queue_deletion(leadership.stream);
        let loaded = state_of(&mut self.partitions, leadership.stream).loaded_mut()?;
        loaded.deletion.take()
    }

    /// Finishes the requests that `marker` serves. Those of clients then wait for their note.
    fn finish_deletion(
        &mut self,
        stream: StreamId,
        marker: StartMarker,
        result: Result<(), LogError>,
    ) {
        let partition = state_of(&mut self.partitions, stream);
        let loaded = partition.loaded().expect("it has a marker");
        let (start, is_own) = (loaded.index.start(), marker.rank == loaded.rank);
        let is_served = |it: &mut DeletionRequest| match it.cause {
            Cause::Client(_) => it.end <= marker.end && (is_own || it.end == Offset(0)),
            Cause::Retention(_) => it.end <= marker.end,
            Cause::Abandon(..) => result.is_err(),
        };
        for request in partition.deletions.extract_if(.., is_served) {
            match request.cause {
                Cause::Client(ticket) if result.is_ok() => self.starts.await_note(Unnoted {
                    leadership: partition.leadership,
                    ticket,
                    end: request.end,
                    until: request.until,
                }),
                _ => request.finish(result.map(|()| start), &mut self.output),
            }
        }
        self.delete_abandoned(stream);
        self.wake();
    }
}
