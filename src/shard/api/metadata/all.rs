//! Metadata replies with many partitions, those with all topics among them, encoded in slices over
//! several turns.
//!
//! Encoding 140,000 partitions at once blocked every other connection of the core for tens of
//! milliseconds (`benches/stalls`). The slices are encoded from a snapshot of the topics, which are
//! immutable and shared. Requests for all topics that arrive meanwhile share the reply.

use std::collections::VecDeque;
use std::sync::Arc;
use std::vec;

use bytes::Bytes;

use crate::base::limits::METADATA_ENTRIES_PER_TURN_MAX;
use crate::cluster::{Metadata, Topic};
use crate::shard::machine::Shard;
use crate::shard::message::RequestContext;
use crate::wire::WireError;
use crate::wire::messages::metadata_response::MetadataResponseTopic;
use crate::wire::metadata_reply::MetadataReply;

use super::Details;
use super::cache::{ReplyKey, StateVersion, with_correlation_id};

/// Replies that are being encoded, in turn.
#[derive(Debug, Default)]
pub struct FullReplies(VecDeque<FullReply>);

impl FullReplies {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// What a reply says of one topic.
#[derive(Debug)]
pub enum Entry {
    Topic(Arc<Topic>),
    /// There is none.
    Unknown(Box<MetadataResponseTopic>),
}

impl Entry {
    /// How much of a turn it takes, in topics and partitions.
    pub fn size(&self) -> usize {
        match self {
            Self::Topic(topic) => 1 + topic.partition_count() as usize,
            Self::Unknown(_) => 1,
        }
    }
}

#[derive(Debug)]
struct FullReply {
    state_version: StateVersion,
    /// Of a reply with all topics, which others may share.
    key: Option<ReplyKey>,
    details: Details,
    /// The requests that get this reply; never empty.
    contexts: Vec<RequestContext>,
    topics: vec::IntoIter<Entry>,
    /// The topic that is being encoded, and its next partition.
    at: Option<(Arc<Topic>, u32)>,
    reply: MetadataReply,
}

impl Shard {
    pub(super) fn answer_all(&mut self, context: RequestContext, details: Details) {
        let state_version = self.metadata_state_version();
        let endpoint = self.endpoint(context.connection);
        let key = ReplyKey::new(context.to, &endpoint, details);
        if let Some(kept) = self
            .requests
            .metadata_cache
            .get(&state_version, context.to, &key)
        {
            return self.send_reply(context, Ok(kept));
        }
        let mut making = self.requests.long.full_replies.0.iter_mut();
        if let Some(same) =
            making.find(|own| own.state_version == state_version && own.key.as_ref() == Some(&key))
        {
            return same.contexts.push(context);
        }
        let known = self.metadata.known().into_iter().flat_map(Metadata::topics);
        let topics = known.cloned().map(Entry::Topic).collect();
        self.answer_in_slices(context, topics, details, Some(key));
    }

    pub(super) fn answer_in_slices(
        &mut self,
        context: RequestContext,
        topics: Vec<Entry>,
        details: Details,
        key: Option<ReplyKey>,
    ) {
        let response = self.metadata_response(context, Vec::new(), details);
        let reply = match MetadataReply::begin(context.to, &response, topics.len()) {
            Ok(reply) => reply,
            Err(error) => return self.send_reply(context, Err(error)),
        };
        let begun = FullReply {
            state_version: self.metadata_state_version(),
            key,
            details,
            contexts: vec![context],
            topics: topics.into_iter(),
            at: None,
            reply,
        };
        // A small reply is complete at once. A large one queues behind those that began before.
        let mut left = METADATA_ENTRIES_PER_TURN_MAX;
        match self.requests.long.full_replies.is_empty() {
            true => self.continue_reply(begun, &mut left),
            false => self.requests.long.full_replies.0.push_back(begun),
        }
    }

    /// Encodes as much as one turn may: of one large reply, or of several small ones.
    pub(in crate::shard) fn continue_full_replies(&mut self) {
        let mut left = METADATA_ENTRIES_PER_TURN_MAX;
        while left > 0
            && let Some(mut first) = self.requests.long.full_replies.0.pop_front()
        {
            let asked = &mut first.contexts;
            asked.retain(|context| self.clients.connections.get(context.connection).is_some());
            if !asked.is_empty() {
                self.continue_reply(first, &mut left);
            }
        }
    }

    fn continue_reply(&mut self, mut own: FullReply, left: &mut usize) {
        match self.add_slice(&mut own, left) {
            Ok(false) => self.requests.long.full_replies.0.push_back(own),
            Ok(true) => {
                let pieces = own.reply.finish();
                // If the metadata changed meanwhile, the reply may have parts of both states: it is
                // not cached.
                if let (Ok(pieces), Some(key)) = (&pieces, own.key)
                    && own.state_version == self.metadata_state_version()
                {
                    self.requests
                        .metadata_cache
                        .insert(own.state_version, key, pieces.clone());
                }
                self.answer_each(&own.contexts, &pieces);
            }
            Err(error) => self.answer_each(&own.contexts, &Err(error)),
        }
    }

    fn answer_each(&mut self, contexts: &[RequestContext], pieces: &Result<Vec<Bytes>, WireError>) {
        for context in contexts {
            let own = match pieces {
                Ok(pieces) => with_correlation_id(pieces, context.to).ok_or(WireError::Unencodable),
                Err(error) => Err(*error),
            };
            self.send_reply(*context, own);
        }
    }

    /// Encodes `left` topics and partitions at most. True when the reply is complete.
    fn add_slice(&self, own: &mut FullReply, left: &mut usize) -> Result<bool, WireError> {
        loop {
            if *left == 0 {
                return Ok(false);
            }
            let Some((topic, first)) = own.at.take() else {
                let (head, topic) = match own.topics.next() {
                    None => return Ok(true),
                    Some(Entry::Topic(topic)) => {
                        (self.topic_head(&topic, own.details), Some(topic))
                    }
                    Some(Entry::Unknown(response)) => (*response, None),
                };
                let partitions = topic.as_ref().map_or(0, |topic| topic.partition_count());
                own.reply.topic(&head, partitions as usize)?;
                *left -= 1;
                own.at = topic.map(|topic| (topic, 0));
                continue;
            };
            let mut next = first;
            for place in topic.partitions_from(first).take(*left) {
                let partition = self.partition_response(place, own.details);
                own.reply.partition(&partition)?;
                next += 1;
            }
            *left -= (next - first) as usize;
            if next < topic.partition_count() {
                own.at = Some((topic, next));
            }
        }
    }

    /// The state that replies with all topics are encoded from.
    fn metadata_state_version(&self) -> StateVersion {
        StateVersion {
            version: self.metadata.known().map_or(0, Metadata::version),
            failed_shards: self.metadata.failed.len(),
            doubts: self.doubts(),
            hides_leaders: self.hides_leaders(),
            missed: self.metadata.quorum.missed.clone(),
            is_held_up: self.metadata.quorum.is_held_up,
        }
    }
}
