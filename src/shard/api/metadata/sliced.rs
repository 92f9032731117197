//! Metadata replies with many partitions, those with all topics among them, encoded in slices over
//! several turns.
//!
//! Encoding 140,000 partitions at once blocked every other connection of the core for tens of
//! milliseconds (`benches/stalls`). The slices are encoded from a snapshot of the topics, which are
//! immutable and shared. Requests for all topics that arrive meanwhile share the reply.

use std::sync::Arc;
use std::vec;

use crate::api::authorize::Visibility;
use crate::machine::Shard;
use crate::message::RequestContext;
use crate::turn::Progress;
use crate::view::BrokerView;
use thalweg_access::acl::Permissions;
use thalweg_base::limits::METADATA_ENTRIES_PER_TURN_MAX;
use thalweg_cluster::{Metadata, Topic};
use thalweg_wire::WireError;
use thalweg_wire::messages::metadata_response::MetadataResponseTopic;
use thalweg_wire::metadata_reply::MetadataReply;

use super::cache::{ReplyKey, StateVersion, with_correlation_id};
use super::{ResponseOptions, metadata_response, partition_response, topic_head};

/// One topic of a Metadata response.
#[derive(Debug)]
pub enum Entry {
    Topic(Arc<Topic>),
    /// The error entry for a topic that does not exist or is denied.
    Unknown(Box<MetadataResponseTopic>),
}

impl Entry {
    /// Returns the encoding cost: the number of topic and partition entries.
    pub fn size(&self) -> usize {
        match self {
            Self::Topic(topic) => 1 + topic.partition_count() as usize,
            Self::Unknown(_) => 1,
        }
    }
}

/// A large Metadata response that is being encoded.
#[derive(Debug)]
pub struct FullReply {
    state_version: StateVersion,
    /// The cache key, if this is an all-topics response that other requests can share.
    key: Option<ReplyKey>,
    options: ResponseOptions,
    /// The permissions from which `authorized_operations` are computed.
    permissions: Permissions,
    /// The requests that get this reply; never empty.
    contexts: Vec<RequestContext>,
    topics: vec::IntoIter<Entry>,
    /// The topic that is being encoded, and its next partition.
    at: Option<(Arc<Topic>, u32)>,
    reply: MetadataReply,
}

impl Shard {
    pub(super) fn respond_with_all_topics(
        &mut self,
        context: RequestContext,
        options: ResponseOptions,
    ) {
        let visible = self.view().visibility(context.connection);
        if *visible.permissions != Permissions::Everything {
            let all = self.metadata.image().into_iter().flat_map(Metadata::topics);
            let shown = all.filter(|topic| visible.describes_topic(&topic.name));
            let shown: Vec<Entry> = shown.cloned().map(Entry::Topic).collect();
            // Shared replies have all topics, with the operations of an unrestricted client.
            let has_all = Some(shown.len()) == self.metadata.image().map(Metadata::topic_count);
            if !has_all || options.topic_operations || options.cluster_operations {
                return self.respond_in_slices(context, shown, options, None);
            }
        }
        let state_version = metadata_state_version(&self.view());
        let endpoint = self.view().endpoint(context.connection);
        let key = ReplyKey::new(context.to, &endpoint, options);
        if let Some(cached) = self
            .requests
            .metadata_cache
            .get(&state_version, context.to, &key)
        {
            return self.send_reply(context, Ok(cached));
        }
        let mut in_progress = self.requests.long.full_replies.iter_mut();
        if let Some(same) = in_progress.find(|pending| {
            pending.state_version == state_version && pending.key.as_ref() == Some(&key)
        }) {
            return same.contexts.push(context);
        }
        let all = self.metadata.image().into_iter().flat_map(Metadata::topics);
        let topics = all.cloned().map(Entry::Topic).collect();
        self.respond_in_slices(context, topics, options, Some(key));
    }

    pub(super) fn respond_in_slices(
        &mut self,
        context: RequestContext,
        topics: Vec<Entry>,
        options: ResponseOptions,
        key: Option<ReplyKey>,
    ) {
        let response = metadata_response(&self.view(), context, Vec::new(), options);
        let reply = match MetadataReply::begin(context.to, &response, topics.len()) {
            Ok(reply) => reply,
            Err(error) => return self.send_reply(context, Err(error)),
        };
        let begun = FullReply {
            state_version: metadata_state_version(&self.view()),
            key,
            options,
            permissions: self.clients.permissions(context.connection).clone(),
            contexts: vec![context],
            topics: topics.into_iter(),
            at: None,
            reply,
        };
        // A small reply is complete at once. A large one queues behind those that began before.
        let mut left = METADATA_ENTRIES_PER_TURN_MAX;
        if self.requests.long.full_replies.is_empty() {
            self.continue_reply(begun, &mut left)
        } else {
            self.requests.long.full_replies.push_back(begun)
        }
    }

    /// Encodes as much as one turn may: of one large reply, or of several small ones.
    pub(crate) fn continue_full_replies(&mut self) {
        let mut left = METADATA_ENTRIES_PER_TURN_MAX;
        while left > 0
            && let Some(mut first) = self.requests.long.full_replies.pop_front()
        {
            let waiting = &mut first.contexts;
            waiting.retain(|context| !self.clients.is_gone(context.connection));
            if !waiting.is_empty() {
                self.continue_reply(first, &mut left);
            }
        }
    }

    fn continue_reply(&mut self, mut pending: FullReply, left: &mut usize) {
        let pieces = match pending.add_slice(&self.view(), left) {
            Ok(Progress::Partial) => return self.requests.long.full_replies.push_back(pending),
            Ok(Progress::Complete) => pending.reply.finish(),
            Err(error) => Err(error),
        };
        // If the metadata changed meanwhile, the reply may have parts of both states: it is
        // not cached.
        if let (Ok(pieces), Some(key)) = (&pieces, pending.key)
            && pending.state_version == metadata_state_version(&self.view())
        {
            self.requests
                .metadata_cache
                .insert(pending.state_version, key, pieces.clone());
        }
        for context in pending.contexts {
            let frame = match &pieces {
                Ok(pieces) => with_correlation_id(pieces, context.to).ok_or(WireError::Unencodable),
                Err(error) => Err(*error),
            };
            self.send_reply(context, frame);
        }
    }
}

impl FullReply {
    /// Encodes `left` topics and partitions at most.
    fn add_slice(
        &mut self,
        view: &BrokerView<'_>,
        left: &mut usize,
    ) -> Result<Progress, WireError> {
        loop {
            if *left == 0 {
                return Ok(Progress::Partial);
            }
            let Some((topic, first)) = self.at.take() else {
                let visible = Visibility {
                    permissions: &self.permissions,
                    metadata: view.metadata,
                };
                let (head, topic) = match self.topics.next() {
                    None => return Ok(Progress::Complete),
                    Some(Entry::Topic(topic)) => {
                        (topic_head(&topic, self.options, visible), Some(topic))
                    }
                    Some(Entry::Unknown(response)) => (*response, None),
                };
                let partitions = topic.as_ref().map_or(0, |topic| topic.partition_count());
                self.reply.topic(&head, partitions as usize)?;
                *left -= 1;
                self.at = topic.map(|topic| (topic, 0));
                continue;
            };
            let mut next = first;
            for location in topic.partitions_from(first).take(*left) {
                let partition = partition_response(view, location, self.options);
                self.reply.partition(&partition)?;
                next += 1;
            }
            *left -= (next - first) as usize;
            if next < topic.partition_count() {
                self.at = Some((topic, next));
            }
        }
    }
}

/// Returns the version of the state from which all-topics responses are encoded.
fn metadata_state_version(view: &BrokerView<'_>) -> StateVersion {
    StateVersion {
        version: view.metadata.image().map_or(0, Metadata::version),
        failed_shards: view.metadata.failed.len(),
        suspects: view.suspected_nodes(),
        hides_leaders: view.hides_leaders(),
        missed: view.metadata.quorum.missed.clone(),
        is_held_up: view.metadata.quorum.is_held_up,
    }
}
