//! Rules 4 and 5: to delete records, the leader stores a start marker, trims its log, and waits for
//! the commit. Only then does it respond, and delete the objects below the marker.
//!
//! The commit is needed even if the local start stays. A deposed leader cannot commit, so it never
//! deletes an object that its successor serves, and never acknowledges a marker that its successor
//! has not listed.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use super::key::{Object, StartMarker};
use super::moves::JOURNAL_RETRY_WAIT;
use super::store::{Kind, Purpose};
use super::tiering::{Context, Output, Tiering, state_of};
use thalweg_base::{Span, Ticks, is_planted};
use thalweg_journal::{JournalError, StreamId};
use thalweg_log::{
    AckToken, Leadership, LogError, Offset, Partitions, RetentionCheck, TopicConfig,
};
use thalweg_runtime::store::StoreOp;

/// How long a decision of retention waits for its marker. The next check decides again.
const EXPIRY_WAIT_MAX: Span = Span::seconds(10);
/// How often the waiting requests are checked for their deadline and their leadership.
const REQUEST_CHECK_INTERVAL: Span = Span::millis(250);

/// The caller's id for a deletion that a client waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DeletionTicket(u64);

/// A request to delete the records below `end`.
#[derive(Debug)]
pub(super) struct DeletionRequest {
    end: Offset,
    /// No marker is stored for it after this time.
    until: Ticks,
    cause: Cause,
}

#[derive(Debug)]
enum Cause {
    Client(DeletionTicket),
    /// Retention under this config. No marker is stored once the config has changed.
    Retention(Arc<TopicConfig>),
}

#[derive(Debug, Default)]
pub(super) struct Deletions {
    /// The partitions that may have requests.
    streams: BTreeSet<StreamId>,
    check_at: Ticks,
    /// The partitions that may be able to store a marker.
    ready: BTreeSet<StreamId>,
    /// The partitions whose marker is stored, and whose log is to be trimmed.
    marked: VecDeque<Leadership>,
    /// The keys of the objects that are to be deleted. That is safe in any later leadership too.
    pub obsolete: VecDeque<String>,
    last_ticket: u64,
}

impl DeletionRequest {
    pub fn finish(&self, result: Result<Offset, LogError>, output: &mut Output) {
        if let Cause::Client(ticket) = self.cause {
            output.deleted.push((ticket, result));
        }
    }

    fn is_valid(&self, config: Option<&Arc<TopicConfig>>, now: Ticks) -> bool {
        now < self.until
            && match &self.cause {
                Cause::Client(_) => true,
                Cause::Retention(decided) => Some(decided) == config,
            }
    }
}

impl Deletions {
    /// Notes that the partition may be able to store its next marker.
    pub fn queue(&mut self, stream: StreamId) {
        if self.streams.contains(&stream) {
            self.ready.insert(stream);
        }
    }

    pub fn on_deleted(&mut self, key: String, is_deleted: bool) {
        self.obsolete.extend((!is_deleted).then_some(key));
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
        if !self.lead(stream, log) {
            return Err(LogError::NotLeader);
        }
        self.deletions.last_ticket += 1;
        let ticket = DeletionTicket(self.deletions.last_ticket);
        let cause = Cause::Client(ticket);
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
        let is_awaited = matches!(request.cause, Cause::Client(_));
        (state_of(&mut self.partitions, stream).deletions).push(request);
        self.request_load(stream, is_awaited, now);
        self.deletions.streams.insert(stream);
        self.deletions.queue(stream);
        self.wake();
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
        while !self.deletions.ready.is_empty()
            && self.store.may_start(Kind::Marker, now)
            && let Some(stream) = self.deletions.ready.pop_first()
        {
            if self.has_valid_requests(stream, context.log, now) {
                self.store_marker(stream, now);
            }
        }
        while !self.deletions.obsolete.is_empty()
            && self.store.may_start(Kind::Delete, now)
            && let Some(key) = self.deletions.obsolete.pop_front()
        {
            (self.store).start(Purpose::Delete(key.clone()), StoreOp::Delete { key }, now);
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
    fn store_marker(&mut self, stream: StreamId, now: Ticks) {
        let partition = state_of(&mut self.partitions, stream);
        let (leadership, requests) = (partition.leadership, &partition.deletions);
        let requested = requests.iter().map(|it| it.end).max().unwrap_or_default();
        let has_expiry = (requests.iter()).any(|it| matches!(it.cause, Cause::Retention(_)));
        let Some(loaded) = partition.loaded_mut().filter(|it| it.deletion.is_none()) else {
            return;
        };
        let marker = StartMarker {
            end: requested.max(loaded.index.start()),
            rank: loaded.rank,
        };
        if marker.end == Offset(0) {
            return self.finish_requests(stream, marker.end, Ok(()));
        }
        if has_expiry && marker.end > loaded.index.end() {
            loaded.expired_at = Some(now);
        }
        loaded.deletion = Some(marker);
        // Even if the request fails, the object may exist.
        loaded.index.add_unused(Object::Marker(marker));
        match is_planted("records are deleted without a marker") {
            true => self.deletions.marked.push_back(leadership),
            false => {
                (self.store).start(Purpose::Marker(leadership), loaded.put_marker(marker), now)
            }
        }
    }

    pub(super) fn on_marker_stored(
        &mut self,
        leadership: Leadership,
        is_stored: bool,
        log: &mut Partitions,
    ) {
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
                    log.set_log_start(journal, &leadership, marker.end);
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
            (self.deletions.obsolete).extend(obsolete.map(|it| it.key(&loaded.prefix)));
        }
        self.finish_requests(leadership.stream, marker.end, result);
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
        self.deletions.queue(leadership.stream);
        let loaded = state_of(&mut self.partitions, leadership.stream).loaded_mut()?;
        loaded.deletion.take()
    }

    /// Finishes the requests that a marker with this `end` serves.
    fn finish_requests(&mut self, stream: StreamId, end: Offset, result: Result<(), LogError>) {
        let requests = &mut state_of(&mut self.partitions, stream).deletions;
        for request in requests.extract_if(.., |it| it.end <= end) {
            request.finish(result.map(|()| end), &mut self.output);
        }
    }
}
