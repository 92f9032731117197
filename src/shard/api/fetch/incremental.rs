//! Fetches within a session (KIP-227): selects the partitions to read and to report.
//!
//! A request reads only the partitions that are due: those that it names at another offset than the
//! high watermark, that had more to send, that failed, or whose owner reported a change. A
//! partition is watched from the step that reads it, so no change is missed.

use std::sync::Arc;

use smallvec::SmallVec;

use crate::api::calls::Call;
use crate::api::error::ApiError;
use crate::api::fields::{leader_epoch, text};
use crate::machine::Shard;
use crate::message::{FetchPart, PartIndex, RequestContext};
use crate::metadata::MetadataCopy;
use crate::timers::Token;
use crate::turn::Turn;
use thalweg_access::acl::Operation;
use thalweg_base::limits::{
    FETCH_PARTITIONS_PER_TURN_MAX, FETCH_SESSION_PARTS_PER_LOOK, TOPIC_NAME_BYTES_MAX,
};
use thalweg_base::{ByteCount, ShardId};
use thalweg_cluster::{Topic, Uuid};
use thalweg_journal::StreamId;
use thalweg_log::{FetchParams, Offset};
use thalweg_runtime::ConnectionId;
use thalweg_wire::ErrorCode;
use thalweg_wire::fetch_request::{FetchBody, FetchPartition};
use thalweg_wire::messages::TopicName;

use super::call::{FetchCall, Outcome, Part, SessionCursor};
use super::sessions::{Position, Session, SessionId, SessionPart, SessionTopic, Sessions};
use super::slab::PartId;
use super::unprocessed::RequestItem;

/// The `session_epoch` that creates a session. `FINAL_EPOCH` requests a sessionless fetch.
const INITIAL_EPOCH: i32 = 0;
const FINAL_EPOCH: i32 = -1;
/// The first version that identifies topics by id.
const IDS_SINCE: i16 = 13;

impl Shard {
    /// Creates or resumes the request's session. Returns `None` for a sessionless fetch.
    pub(super) fn session_cursor(
        &mut self,
        context: RequestContext,
        request: &FetchBody,
    ) -> Result<Option<SessionCursor>, ErrorCode> {
        let id = SessionId(request.session_id);
        let by_id = context.to.version >= IDS_SINCE;
        let connection = self.clients.connections.get(context.connection);
        let connection = connection.ok_or(ErrorCode::FetchSessionIdNotFound)?;
        let session = self.requests.sessions.get(id);
        // Another client's session must look like one that does not exist.
        let is_callers = session.is_some_and(|session| session.belongs_to(connection));
        match request.session_epoch {
            FINAL_EPOCH | INITIAL_EPOCH => {
                if is_callers {
                    self.end_session(id);
                }
                if request.session_epoch == FINAL_EPOCH {
                    return Ok(None);
                }
                let cursor = self.create_fetch_session(context.connection, by_id, request);
                let pieces = request.topics.len() + request.partition_count();
                if cursor.is_some() && pieces > FETCH_PARTITIONS_PER_TURN_MAX {
                    // Count the routing here: no owner is contacted until the whole request is
                    // parsed.
                    let owners = owners_of(&self.metadata, request);
                    let owners = Vec::from_iter(owners.take(FETCH_PARTITIONS_PER_TURN_MAX));
                    self.note_routed(context.connection, owners.into_iter());
                }
                Ok(cursor)
            }
            _ if !is_callers => Err(ErrorCode::FetchSessionIdNotFound),
            _ => self
                .resume_session(context.connection, id, by_id, request)
                .map(Some),
        }
    }

    /// Creates a fetch session. Returns `None` if it cannot be cached; the fetch is then
    /// sessionless.
    fn create_fetch_session(
        &mut self,
        client: ConnectionId,
        by_id: bool,
        request: &FetchBody,
    ) -> Option<SessionCursor> {
        if has_long_names(request) {
            return None;
        }
        let size = request.partition_count();
        while size > self.requests.sessions.free_capacity() {
            let (id, idle) = self.requests.sessions.evict_idle(self.turn.now.ticks)?;
            self.unwatch_session(id, &idle);
        }
        let id = new_session_id(&self.requests.sessions, &mut self.turn);
        let (session, ended) = self
            .requests
            .sessions
            .open(id, by_id, size, self.turn.now.ticks);
        let is_created = session.is_some();
        if let Some((session, client)) = session.zip(self.clients.connections.get(client)) {
            session.client = Some((client.access.principal.clone(), client.host()));
            session.access_version = self.access.version;
            session.begin_request();
        }
        if let Some((id, session)) = ended {
            self.unwatch_session(id, &session);
        }
        self.evict_kept_fetches();
        is_created.then(|| SessionCursor::new(id, true, size))
    }

    fn resume_session(
        &mut self,
        client: ConnectionId,
        id: SessionId,
        by_id: bool,
        request: &FetchBody,
    ) -> Result<SessionCursor, ErrorCode> {
        let (epoch, now) = (request.session_epoch, self.turn.now.ticks);
        let session = self.requests.sessions.resume(id, epoch, by_id, now)?;
        session.begin_request();
        // An unchanged partition is not read again, so it would never report a revoked permission.
        if std::mem::replace(&mut session.access_version, self.access.version)
            != self.access.version
        {
            let (permissions, metadata) = (self.clients.permissions(client), &self.metadata);
            session.touch_topics(|topic| {
                let found = metadata.find_topic(&topic.name, topic.id);
                let acls = &metadata.access().acls;
                found.is_ok_and(|it| !permissions.allow(acls, Operation::Read.on_topic(&it.name)))
            });
        }
        if has_long_names(request) {
            self.end_session(id);
            return Err(ErrorCode::FetchSessionIdNotFound);
        }
        Ok(SessionCursor::new(id, false, request.partition_count()))
    }

    /// Applies the next slice of a request to its session.
    ///
    /// # Errors
    /// The session was closed or would have too many partitions. The client then sends a full
    /// fetch, which is served without a session.
    pub(super) fn read_into_session(&mut self, call: &mut FetchCall) -> Result<(), ErrorCode> {
        let Some(cursor) = &mut call.session else {
            return Ok(());
        };
        let id = cursor.id;
        let session = self.requests.sessions.get_mut(id);
        let session = session.ok_or(ErrorCode::FetchSessionIdNotFound)?;
        let before = session.size();
        let (mut fits, mut forgotten) = (true, Vec::new());
        for piece in call.unread.by_ref().take(FETCH_PARTITIONS_PER_TURN_MAX) {
            match piece {
                RequestItem::Topic(name, id) => {
                    cursor.topic = Some(Arc::new(session_topic(&name, id)))
                }
                RequestItem::Partition(partition) => {
                    let position = position_of(&partition);
                    fits &= cursor
                        .topic
                        .as_ref()
                        .is_some_and(|topic| session.put(topic, partition.partition, position));
                }
                RequestItem::Forgotten(partition) => {
                    let topic = cursor.topic.as_ref();
                    forgotten.extend(topic.and_then(|topic| session.forget(topic, partition)));
                }
            }
        }
        let is_read = call.unread.is_empty();
        if is_read {
            session.end_reservation();
        }
        if call.requested > 0 {
            // Steering counts this request even if its partitions need no read.
            for owner in session.watching_shards() {
                call.owners.get_or_insert(owner);
            }
        }
        let is_over = is_read && session.len() == 0 && !cursor.full;
        let has_grown = session.size() > before;
        if !fits || has_grown && self.requests.sessions.is_over_limit() {
            self.end_session(id);
            return Err(ErrorCode::FetchSessionIdNotFound);
        }
        if has_grown {
            self.evict_kept_fetches();
        }
        for watch in forgotten {
            self.requests.tails.forget(id.0, watch.location);
            if let Some(displaced) = watch.displaced {
                self.turn.end_watch(id.0, displaced);
            }
        }
        if is_over {
            // As in Kafka: the reply has no session any more.
            self.end_session(id);
            call.session = None;
            call.deadline = self.turn.now.ticks;
        }
        Ok(())
    }

    /// Prepares an empty read for each other shard that watches partitions of the session, if this
    /// is an incremental fetch that does not wait. Returns whether the scan must wait for those.
    ///
    /// A producer's acknowledgement can overtake the owner's `Changed`, and the fetch would then
    /// miss an acknowledged record. Messages between two shards keep their order, so the result of
    /// a read arrives after all earlier notices.
    #[inline]
    pub(super) fn poll_owners(&self, call: &mut FetchCall) -> bool {
        let Some(cursor) = &mut call.session else {
            return false;
        };
        let waits = call.deadline > self.turn.now.ticks && call.bytes_min > 0;
        if !std::mem::take(&mut cursor.is_new) || waits {
            return false;
        }
        let session = self.requests.sessions.get(cursor.id);
        for owner in session.into_iter().flat_map(Session::watching_shards) {
            call.owners.get_or_insert(owner).is_polled = owner != self.id;
        }
        let is_polling = call.owners.values().any(|it| it.is_polled);
        if is_polling {
            cursor.left = FETCH_SESSION_PARTS_PER_LOOK;
        }
        is_polling
    }

    /// Returns true if a fetch that is about to wait must be answered instead, because partitions
    /// that its session has forgotten have records. See `forgotten`.
    pub(super) fn take_forgotten_with_records(&mut self, id: SessionId) -> bool {
        let session = self.requests.sessions.get_mut(id);
        let ready = session.map_or_else(Vec::new, |it| it.forgotten.take_ready());
        ready.iter().for_each(|it| self.turn.end_watch(id.0, *it));
        !ready.is_empty()
    }

    pub(super) fn end_session(&mut self, id: SessionId) {
        if let Some(session) = self.requests.sessions.close(id) {
            self.unwatch_session(id, &session);
        }
    }

    fn unwatch_session(&mut self, id: SessionId, session: &Session) {
        self.turn.end_watches(id.0, session.watching_shards());
        self.requests.tails.end(id.0);
        // Without watches, nothing would wake the session's delayed fetches.
        self.end_waits(session.calls.clone());
    }

    /// Handles an owner's notification that streams watched by a fetch session have changed.
    pub(super) fn session_changed(&mut self, from: ShardId, session: i32, streams: &[StreamId]) {
        let id = SessionId(session);
        let Some(session) = self.requests.sessions.get_mut(id) else {
            return;
        };
        let changed = session.changed(from, streams);
        if from != self.id && !session.calls.is_empty() {
            self.requests.tails.begin(id.0);
        }
        for token in SmallVec::<Token, 2>::from(&session.calls[..]) {
            self.reread_changed(token, &changed);
        }
    }

    /// Makes a delayed fetch read the changed partitions. Those that it has already read are listed
    /// separately, because the scan in `add_due` has passed them.
    fn reread_changed(&mut self, token: Token, changed: &[PartId]) {
        let Some(Call::Fetch(call)) = self.requests.calls.get_mut(token) else {
            return;
        };
        if let Some(cursor) = &mut call.session {
            let in_session = changed
                .iter()
                .filter(|part| cursor.part_indexes.contains_key(*part));
            cursor.changed.extend(in_session);
        }
        if !call.is_scanning() {
            self.read_next_slice(token);
        }
    }
}

/// Returns the owning shard of each requested partition that this node leads.
fn owners_of(metadata: &MetadataCopy, request: &FetchBody) -> impl Iterator<Item = ShardId> {
    request.topics.iter().flat_map(move |topic| {
        let found = metadata.find_topic(&topic.topic, topic.topic_id).ok();
        let partitions = topic.partitions.iter();
        partitions.filter_map(move |one| {
            let location = metadata.led_partition(found?, one.partition).ok();
            location.map(|it| it.shard)
        })
    })
}

/// Generates an unused session id: random so that it cannot be guessed, and positive as in
/// Kafka.
fn new_session_id(sessions: &Sessions, turn: &mut Turn) -> SessionId {
    loop {
        let id = SessionId(i32::from_be_bytes(turn.secrets.bytes()) & i32::MAX);
        if id.0 != 0 && !sessions.is_open(id) {
            return id;
        }
    }
}

impl FetchCall {
    /// Adds the next slice of the session's due partitions to the fetch. One scan covers all of
    /// them for a full fetch, and a limited number otherwise.
    pub(super) fn add_due(&mut self, metadata: &MetadataCopy, sessions: &Sessions) {
        let Some(cursor) = &mut self.session else {
            return;
        };
        let Some(session) = sessions.get(cursor.id) else {
            // The session was closed: respond without it.
            cursor.left = 0;
            return;
        };
        let mut parts = Vec::new();
        if cursor.left == 0 {
            cursor.left = if cursor.full {
                usize::MAX
            } else {
                FETCH_SESSION_PARTS_PER_LOOK
            };
            let split_at = cursor
                .changed
                .len()
                .saturating_sub(FETCH_PARTITIONS_PER_TURN_MAX);
            parts = cursor.changed.split_off(split_at);
        }
        let limit = cursor.left.min(FETCH_PARTITIONS_PER_TURN_MAX - parts.len());
        let (due, next_key) = session.due(cursor.next_key, limit);
        cursor.next_key = next_key;
        cursor.left = if session.is_due(next_key) {
            cursor.left - due.len()
        } else {
            0
        };
        self.parts.reserve(due.len());
        cursor.parts.reserve(due.len());
        cursor.part_indexes.reserve(due.len());
        let mut last = None;
        for id in parts.into_iter().chain(due) {
            let Some(part) = session.get(id) else {
                continue;
            };
            // Most partitions follow one of the same topic, and need no lookup.
            last.take_if(|(topic, _, _)| *topic != &part.topic);
            let (_, position, found) = last.get_or_insert_with(|| {
                let position = self.add_session_topic(&part.topic);
                (&part.topic, position, self.find_topic(metadata, position))
            });
            self.add_session_part(metadata, id, part, *position, found);
        }
    }

    /// Returns the position of a session's topic in `topics`, where it is added if needed.
    fn add_session_topic(&mut self, topic: &Arc<SessionTopic>) -> usize {
        let cursor = self.session.as_mut().expect("the fetch has a session");
        *cursor.topics.entry(topic.clone()).or_insert_with(|| {
            self.topics.push((TopicName(text(&topic.name)), topic.id));
            self.topics.len() - 1
        })
    }

    /// Adds a session partition to the fetch, or schedules another read if it is already included.
    fn add_session_part(
        &mut self,
        metadata: &MetadataCopy,
        id: PartId,
        part: &SessionPart,
        topic: usize,
        found: &Result<&Arc<Topic>, ApiError>,
    ) {
        let cursor = self.session.as_mut().expect("the fetch has a session");
        let new = PartIndex(self.parts.len() as u32);
        let part_index = *cursor.part_indexes.entry(id).or_insert(new);
        if part_index == new {
            cursor.parts.push(id);
            self.parts.push(Part {
                topic,
                index: part.index,
                outcome: Outcome::Pending,
            });
        }
        let (version, choice) = (self.context.to.version, &mut self.replicas);
        let found = found
            .clone()
            .and_then(|topic| metadata.readable_partition(topic, part.index, version, choice));
        match found {
            Ok(location) => {
                let request = read_request(part.position, self.isolation);
                let stream = location.stream;
                self.owners
                    .get_or_insert(location.shard)
                    .parts
                    .push(FetchPart {
                        place: part_index,
                        stream,
                        ask: request,
                    });
            }
            Err(error) => self.set_outcome(part_index, Err(error)),
        }
    }
}

pub(super) fn position_of(partition: &FetchPartition) -> Position {
    Position {
        offset: partition.fetch_offset,
        leader_epoch: partition.current_leader_epoch,
        bytes_max: partition.partition_max_bytes,
    }
}

pub(super) fn read_request(position: Position, isolation: thalweg_log::Isolation) -> FetchParams {
    FetchParams {
        from: Offset(position.offset),
        // Unlike ListOffsets, Kafka's Fetch treats any negative epoch as absent.
        leader_epoch: leader_epoch(position.leader_epoch.max(-1)),
        isolation,
        bytes_max: ByteCount(u64::try_from(position.bytes_max).unwrap_or(0)),
        first_whole: true,
    }
}

fn session_topic(name: &TopicName, id: Uuid) -> SessionTopic {
    SessionTopic {
        name: name.as_str().into(),
        id,
    }
}

/// Returns true if a topic name exceeds the legal length. Sessions do not cache such names.
fn has_long_names(request: &FetchBody) -> bool {
    let mut topics = request.topics.iter();
    topics.any(|topic| topic.topic.len() > TOPIC_NAME_BYTES_MAX)
}
