//! Fetches of very many partitions: a slice of them per turn.
//!
//! 70,000 partitions at once held up all others on the core for 0.4 s and more
//! (`loadgen/results/linkedin-peak.json`). So the request is read in slices, the owners are asked
//! for the next slice once they have answered the last, and the reply is assembled in slices. No
//! later request of the connection is decoded before this one is read: a session's next one builds
//! on it.

use std::collections::VecDeque;

use crate::base::ShardId;
use crate::base::limits::FETCH_PARTITIONS_PER_TURN_MAX;
use crate::shard::api::calls::Call;
use crate::shard::machine::Shard;
use crate::shard::message::{FetchPart, Place};
use crate::shard::timers::Token;
use crate::wire::messages::TopicName;
use crate::wire::messages::fetch_request::FetchPartition;
use crate::wire::{ErrorCode, StrBytes, fetch_reply};

use super::call::{FetchCall, Part};
use super::pass::{position_of, read_ask};
use super::reply::Assembly;
use super::unread::{Piece, Unread};

/// Fetches that go on in later turns, served round robin.
#[derive(Debug, Default)]
pub struct LongFetches(VecDeque<LongFetch>);

#[derive(Debug)]
enum LongFetch {
    /// There is more to ask for.
    Ask(Token),
    Reply(Box<Assembly>),
}

impl LongFetches {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl Shard {
    /// Goes on with the next of them.
    pub(in crate::shard) fn continue_long_fetches(&mut self) {
        match self.requests.long.fetches.0.pop_front() {
            Some(LongFetch::Ask(token)) => {
                if let Some(Call::Fetch(call)) = self.requests.calls.get_mut(token) {
                    call.is_queued = false;
                }
                self.ask_further(token);
            }
            Some(LongFetch::Reply(reply)) => self.continue_fetch_reply(*reply),
            None => {}
        }
    }

    /// Replies if it is time. If not, asks for what else there is to ask for: of a large fetch in a
    /// later turn.
    pub(super) fn go_on_with_fetch(&mut self, token: Token) {
        self.look_at_fetch(token);
        let Some(Call::Fetch(call)) = self.requests.calls.get_mut(token) else {
            return;
        };
        if !call.is_idle() {
            return;
        }
        call.heed_early_wakes();
        let is_due = call.session.as_ref().is_some_and(|pass| {
            let session = self.requests.sessions.get(pass.id);
            session.is_some_and(|session| pass.is_due(session))
        });
        if !call.is_looking() && !call.has_unasked() && !is_due {
            return;
        }
        if !call.is_looking() && call.parts.len() <= FETCH_PARTITIONS_PER_TURN_MAX {
            return self.ask_further(token);
        }
        if !call.is_queued {
            call.is_queued = true;
            self.requests
                .long
                .fetches
                .0
                .push_back(LongFetch::Ask(token));
        }
    }

    /// Asks the owners for the next slice, if they have answered the last.
    pub(super) fn ask_further(&mut self, token: Token) {
        let is_idle = match self.requests.calls.get_mut(token) {
            Some(Call::Fetch(call)) => call.is_idle(),
            Some(_) | None => false,
        };
        if !is_idle {
            return;
        }
        let Some(Call::Fetch(mut call)) = self.requests.calls.close(token) else {
            return;
        };
        if self
            .clients
            .connections
            .get(call.context.connection)
            .is_none()
        {
            return self.abandon_fetch(token, &call);
        }
        if !call.has_unasked() {
            let was_read = call.unread.is_empty();
            let added = self.add_partitions(&mut call);
            if !was_read && (call.unread.is_empty() || added.is_err()) {
                self.let_go_of_request(&call);
            }
            if let Err(error) = added {
                self.forget_waiting(call.context.connection, token);
                return self.answer_fetch_with(call.context, error);
            }
        }
        let unasked = call.owners.iter().filter(|(_, share)| share.has_unasked());
        let unasked: Vec<ShardId> = unasked.map(|(owner, _)| *owner).collect();
        self.requests.calls.open(token, Call::Fetch(call));
        for owner in &unasked {
            self.ask_owner(token, *owner);
        }
        if unasked.is_empty() {
            self.go_on_with_fetch(token);
        }
    }

    /// The client has left in the middle of it.
    fn abandon_fetch(&mut self, token: Token, call: &FetchCall) {
        if !call.unread.is_empty() {
            self.let_go_of_request(call);
        }
        self.clients.connections.reply_memory.release(call.reserved);
        self.end_watches(token, call);
        if let Some(pass) = &call.session {
            self.end_session(pass.id);
        }
    }

    /// Adds partitions to the call: the next that the request names, or, once a session has read
    /// those, the next that are due in it.
    ///
    /// # Errors
    /// Those of `read_into_session`.
    pub(super) fn add_partitions(&mut self, call: &mut FetchCall) -> Result<(), ErrorCode> {
        match call.session {
            None => self.read_parts(call),
            Some(_) if !call.unread.is_empty() => self.read_into_session(call)?,
            Some(_) => {}
        }
        if call.unread.is_empty() {
            // What was read is memory still, and the fetch may wait for long.
            call.unread = Unread::default();
            self.add_due(call);
        }
        Ok(())
    }

    fn read_parts(&self, call: &mut FetchCall) {
        let may_wait = call.deadline > self.turn.now.ticks;
        for _ in 0..FETCH_PARTITIONS_PER_TURN_MAX {
            match call.unread.next() {
                Some(Piece::Topic(name, id)) => {
                    let name = match may_wait {
                        // A name that is a slice would keep the whole receive buffer, for long.
                        true => TopicName(StrBytes::from_string(name.to_string())),
                        false => name,
                    };
                    call.topics.push((name, id));
                }
                Some(Piece::Partition(partition)) => self.add_part(call, &partition),
                // Only a session has something to forget.
                Some(Piece::Forgotten(_)) => {}
                None => return,
            }
        }
    }

    /// Adds a partition of the last topic.
    fn add_part(&self, call: &mut FetchCall, partition: &FetchPartition) {
        let topic = call.topics.len() - 1;
        let (name, id) = &call.topics[topic];
        let version = call.context.to.version;
        let found = self.find_topic(name, *id).and_then(|found| {
            self.readable_partition(found, partition.partition, version, call.any_replica)
        });
        let place = Place(call.parts.len() as u32);
        call.parts.push(Part {
            topic,
            index: partition.partition,
            outcome: None,
        });
        match found {
            Ok(home) => {
                let share = FetchPart {
                    place,
                    stream: home.stream,
                    ask: read_ask(position_of(partition), call.isolation),
                };
                call.share_of(home.shard).parts.push(share);
            }
            Err(error) => call.settle(place, Err(error)),
        }
    }

    /// The rest of the request is read in later turns.
    pub(super) fn hold_request(&mut self, call: &FetchCall) {
        let bytes = held_bytes(call);
        self.clients.connections.request_memory.reserve(bytes);
        self.clients.hold_decoding(call.context.connection);
    }

    /// All of it is read.
    fn let_go_of_request(&mut self, call: &FetchCall) {
        let bytes = held_bytes(call);
        self.clients.connections.request_memory.release(bytes);
        self.clients.resume_decoding(call.context.connection);
    }

    /// Assembles the next slice of a reply, and sends the reply if that was the last.
    pub(super) fn continue_fetch_reply(&mut self, mut reply: Assembly) {
        if self
            .clients
            .connections
            .get(reply.context.connection)
            .is_none()
        {
            return self
                .clients
                .connections
                .reply_memory
                .release(reply.reserved);
        }
        let session = reply
            .session()
            .and_then(|id| self.requests.sessions.get_mut(id));
        if !reply.add(session, FETCH_PARTITIONS_PER_TURN_MAX) {
            let reply = LongFetch::Reply(Box::new(reply));
            return self.requests.long.fetches.0.push_back(reply);
        }
        let context = reply.context;
        // What of it is sent is counted as the connection's.
        self.clients
            .connections
            .reply_memory
            .release(reply.reserved);
        let mut reply = reply.finish();
        let leaders = self.tell_leaders_to_consumer(context.connection, &mut reply);
        let frame = fetch_reply::encode_with_endpoints(context.to, reply, &leaders);
        self.send_reply(context, frame);
    }
}

/// The memory that a request takes while it is read in slices.
fn held_bytes(call: &FetchCall) -> usize {
    call.named * (size_of::<FetchPartition>() + size_of::<Part>())
}
