//! Fetches of a session: which partitions are looked at, and what of them is told.
//!
//! A request looks only at partitions that are due: those that it names, those that had more to
//! send, those that failed, and those whose owners told of a change. All that is looked at is
//! watched from that step on, so that no change is missed.

use std::sync::Arc;

use crate::base::limits::{
    FETCH_PARTITIONS_PER_TURN_MAX, FETCH_SESSION_PARTS_PER_LOOK, TOPIC_NAME_BYTES_MAX,
};
use crate::base::{ByteCount, ShardId};
use crate::cluster::Uuid;
use crate::journal::StreamId;
use crate::log::{Offset, ReadAsk};
use crate::shard::api::calls::Call;
use crate::shard::api::fields::leader_epoch;
use crate::shard::machine::Shard;
use crate::shard::message::{FetchPart, Message, Place, RequestContext};
use crate::shard::timers::Token;
use crate::wire::messages::fetch_request::FetchPartition;
use crate::wire::messages::{FetchRequest, TopicName};
use crate::wire::{ErrorCode, StrBytes};

use super::call::{FetchCall, Part, Pass};
use super::sessions::{Position, Session, SessionId, SessionTopic};
use super::slab::PartId;
use super::unread::Piece;

/// `session_epoch` of a request that begins a session, and of one that wants none.
const BEGINS: i32 = 0;
const WANTS_NONE: i32 = -1;
/// Requests name topics by id from here on.
const IDS_SINCE: i16 = 13;

impl Shard {
    /// The session that a request begins or goes on with; None for a fetch without one.
    pub(super) fn fetch_pass(
        &mut self,
        context: RequestContext,
        request: &FetchRequest,
    ) -> Result<Option<Pass>, ErrorCode> {
        let id = SessionId(request.session_id);
        let by_id = context.to.version >= IDS_SINCE;
        match request.session_epoch {
            WANTS_NONE | BEGINS => {
                if id.0 != 0 {
                    self.end_session(id);
                }
                if request.session_epoch == WANTS_NONE {
                    return Ok(None);
                }
                let owners = self.owners_of(request).take(FETCH_PARTITIONS_PER_TURN_MAX);
                let owners: Vec<ShardId> = owners.collect();
                let asked = owners.iter().copied();
                if self
                    .clients
                    .will_migrate(context.connection, asked, &self.turn)
                {
                    return Ok(None);
                }
                let pass = self.begin_session(by_id, request);
                let pieces = request.topics.len() + count(request);
                if pass.is_some() && pieces > FETCH_PARTITIONS_PER_TURN_MAX {
                    // Nobody is asked before all of the request is read.
                    self.note_routed(context.connection, owners.into_iter());
                }
                Ok(pass)
            }
            epoch => self.resume_session(id, epoch, by_id, request).map(Some),
        }
    }

    /// The shards of the partitions that a request names.
    fn owners_of(&self, request: &FetchRequest) -> impl Iterator<Item = ShardId> {
        request.topics.iter().flat_map(move |topic| {
            let found = self.find_topic(&topic.topic, topic.topic_id).ok();
            let places = topic.partitions.iter();
            places.filter_map(move |one| {
                let place = self.led_partition(found?, one.partition).ok();
                place.map(|place| place.shard)
            })
        })
    }

    /// None: there is no room for it, and the client goes without.
    fn begin_session(&mut self, by_id: bool, request: &FetchRequest) -> Option<Pass> {
        if has_long_names(request) {
            return None;
        }
        let size = count(request);
        while size > self.requests.sessions.room() {
            let (id, idle) = self.requests.sessions.evict_idle(self.turn.now.ticks)?;
            self.unwatch_session(id, &idle);
        }
        let id = self.draw_session_id();
        let (session, ended) = self
            .requests
            .sessions
            .open(id, by_id, size, self.turn.now.ticks);
        let begun = session.is_some();
        if let Some((id, session)) = ended {
            self.unwatch_session(id, &session);
        }
        begun.then(|| Pass::new(id, true, size))
    }

    fn resume_session(
        &mut self,
        id: SessionId,
        epoch: i32,
        by_id: bool,
        request: &FetchRequest,
    ) -> Result<Pass, ErrorCode> {
        self.requests
            .sessions
            .resume(id, epoch, by_id, self.turn.now.ticks)?;
        if has_long_names(request) {
            self.end_session(id);
            return Err(ErrorCode::FetchSessionIdNotFound);
        }
        Ok(Pass::new(id, false, count(request)))
    }

    /// Reads the next slice of a request into its session.
    ///
    /// # Errors
    /// The session has ended, or would have too many partitions: the client begins anew, and is
    /// told then that it goes without.
    pub(super) fn read_into_session(&mut self, call: &mut FetchCall) -> Result<(), ErrorCode> {
        let Some(pass) = &mut call.session else {
            return Ok(());
        };
        let id = pass.id;
        let session = self.requests.sessions.get_mut(id);
        let session = session.ok_or(ErrorCode::FetchSessionIdNotFound)?;
        let before = session.size();
        let (mut fits, mut homes) = (true, Vec::new());
        for piece in call.unread.by_ref().take(FETCH_PARTITIONS_PER_TURN_MAX) {
            match piece {
                Piece::Topic(name, id) => pass.topic = Some(Arc::new(named(&name, id))),
                Piece::Partition(partition) => {
                    let position = position_of(&partition);
                    fits &= pass
                        .topic
                        .as_ref()
                        .is_some_and(|topic| session.put(topic, partition.partition, position));
                }
                Piece::Forgotten(partition) => {
                    let topic = pass.topic.as_ref();
                    homes.extend(topic.and_then(|topic| session.forget(topic, partition)));
                }
            }
        }
        let is_read = call.unread.is_empty();
        if is_read {
            session.has_begun();
        }
        let is_over = is_read && session.len() == 0 && !pass.full;
        if !fits || session.size() > before && self.requests.sessions.is_over_limit() {
            self.end_session(id);
            return Err(ErrorCode::FetchSessionIdNotFound);
        }
        for (owner, stream) in homes {
            let session = id.0;
            self.turn.tell(
                owner,
                Message::EndWatch {
                    session,
                    stream: Some(stream),
                },
            );
        }
        if is_over {
            // As in Kafka: the reply has no session any more.
            self.end_session(id);
            call.session = None;
            call.deadline = self.turn.now.ticks;
        }
        Ok(())
    }

    pub(super) fn end_session(&mut self, id: SessionId) {
        if let Some(session) = self.requests.sessions.close(id) {
            self.unwatch_session(id, &session);
        }
    }

    fn unwatch_session(&mut self, id: SessionId, session: &Session) {
        for owner in session.homes() {
            let session = id.0;
            self.turn.tell(
                owner,
                Message::EndWatch {
                    session,
                    stream: None,
                },
            );
        }
        // Nobody would tell them of news.
        self.end_waits(session.calls.clone());
    }

    /// Random, so that a client can not guess another's; positive, as Kafka's.
    fn draw_session_id(&mut self) -> SessionId {
        loop {
            let mut bytes = [0; 4];
            self.turn.random.fill(&mut bytes);
            let id = SessionId(i32::from_be_bytes(bytes) & i32::MAX);
            if id.0 != 0 && !self.requests.sessions.is_open(id) {
                return id;
            }
        }
    }

    /// Adds the next slice of what is due to the call. One look takes all of it for a full fetch,
    /// else a part.
    pub(super) fn add_due(&self, call: &mut FetchCall) {
        let Some(pass) = &mut call.session else {
            return;
        };
        let Some(session) = self.requests.sessions.get(pass.id) else {
            // The fetch is answered without it.
            pass.left = 0;
            return;
        };
        let mut parts = Vec::new();
        if pass.left == 0 {
            pass.left = match pass.full {
                true => usize::MAX,
                false => FETCH_SESSION_PARTS_PER_LOOK,
            };
            let many = pass
                .changed
                .len()
                .saturating_sub(FETCH_PARTITIONS_PER_TURN_MAX);
            parts = pass.changed.split_off(many);
        }
        let most = pass.left.min(FETCH_PARTITIONS_PER_TURN_MAX - parts.len());
        let (due, next_turn) = session.due(pass.next_turn, most);
        pass.next_turn = next_turn;
        pass.left = match session.is_due(next_turn) {
            true => pass.left - due.len(),
            false => 0,
        };
        parts.extend(due);
        for part in parts {
            self.add_session_part(call, session, part);
        }
    }

    /// Adds a partition to the call, or asks for it again if it is there.
    fn add_session_part(&self, call: &mut FetchCall, session: &Session, id: PartId) {
        let (Some(part), Some(pass)) = (session.get(id), &mut call.session) else {
            return;
        };
        let topics = &mut call.topics;
        // Most partitions follow one of the same topic, and need no lookup.
        let previous = call.parts.last().map(|previous| previous.topic);
        let is_same = |(name, id): &(TopicName, Uuid)| {
            *id == part.topic.id && name.as_str() == &*part.topic.name
        };
        let topic = match previous {
            Some(previous) if is_same(&topics[previous]) => previous,
            Some(_) | None => *pass.topics.entry(part.topic.clone()).or_insert_with(|| {
                let name = StrBytes::from_string(part.topic.name.to_string());
                topics.push((TopicName(name), part.topic.id));
                topics.len() - 1
            }),
        };
        let new = Place(call.parts.len() as u32);
        let place = *pass.places.entry(id).or_insert(new);
        if place == new {
            pass.parts.push(id);
            call.parts.push(Part {
                topic,
                index: part.index,
                outcome: None,
            });
        }
        let version = call.context.to.version;
        let found = self
            .find_topic(&part.topic.name, part.topic.id)
            .and_then(|topic| self.readable_partition(topic, part.index, version, false));
        match found {
            Ok(home) => {
                let ask = read_ask(part.position, call.isolation);
                let stream = home.stream;
                call.share_of(home.shard)
                    .parts
                    .push(FetchPart { place, stream, ask });
            }
            Err(error) => call.settle(place, Err(error)),
        }
    }

    /// Notes where the parts of a call are about to be watched.
    pub(super) fn note_homes(
        &mut self,
        id: SessionId,
        owner: ShardId,
        parts: &[(PartId, StreamId)],
    ) {
        if let Some(session) = self.requests.sessions.get_mut(id) {
            for (part, stream) in parts {
                session.settle_home(*part, (owner, *stream));
            }
        }
    }

    /// An owner tells what has changed since it was last asked.
    pub(in crate::shard) fn session_changed(
        &mut self,
        from: ShardId,
        session: i32,
        streams: Vec<StreamId>,
    ) {
        let id = SessionId(session);
        let Some(session) = self.requests.sessions.get_mut(id) else {
            return;
        };
        let changed = session.changed(from, &streams);
        for token in session.calls.clone() {
            self.look_again(token, &changed);
        }
    }

    /// A waiting fetch of the session looks at what has changed. Of that, `add_due` finds only what
    /// it has not looked at yet.
    fn look_again(&mut self, token: Token, changed: &[PartId]) {
        let Some(Call::Fetch(call)) = self.requests.calls.get_mut(token) else {
            return;
        };
        if let Some(pass) = &mut call.session {
            let known = changed
                .iter()
                .filter(|part| pass.places.contains_key(*part));
            pass.changed.extend(known);
        }
        if !call.is_looking() {
            self.ask_further(token);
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

pub(super) fn read_ask(position: Position, isolation: crate::log::Isolation) -> ReadAsk {
    ReadAsk {
        from: Offset(position.offset),
        // Unlike in ListOffsets, any negative epoch is none in Kafka's Fetch.
        leader_epoch: leader_epoch(position.leader_epoch.max(-1)),
        isolation,
        bytes_max: ByteCount(u64::try_from(position.bytes_max).unwrap_or(0)),
        first_whole: true,
    }
}

fn named(name: &TopicName, id: Uuid) -> SessionTopic {
    SessionTopic {
        name: name.as_str().into(),
        id,
    }
}

/// How many partitions a request names.
pub fn count(request: &FetchRequest) -> usize {
    request
        .topics
        .iter()
        .map(|topic| topic.partitions.len())
        .sum()
}

/// True: a session would have to keep a name that no topic has.
fn has_long_names(request: &FetchRequest) -> bool {
    let mut topics = request.topics.iter();
    topics.any(|topic| topic.topic.len() > TOPIC_NAME_BYTES_MAX)
}
