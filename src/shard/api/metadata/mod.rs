//! Metadata 0-13: brokers, topics, and the leader of each partition; and auto-creation of topics.

pub mod all;
pub mod cache;

mod describe_cluster;
mod describe_quorum;
mod describe_topic_partitions;
pub mod held;
pub mod nodes;
mod quorum_of_several;

use std::collections::{BTreeMap, BTreeSet};

use crate::base::limits::{CREATED_TOPICS_MAX, METADATA_ENTRIES_PER_TURN_MAX};
use crate::cluster::{
    Command, INTERNAL_TOPICS, Metadata, PartitionPlace, Refusal, Topic, Uuid, check_topic_name,
};
use crate::log::Overrides;
use crate::shard::api::calls::Call;
use crate::shard::api::error::ApiError;
use crate::shard::api::fields::{OF_THE_CLUSTER, OF_TOPICS};
use crate::shard::config::address::Endpoint;
use crate::shard::machine::Shard;
use crate::shard::message::{Outcome, RequestContext};
use crate::wire::messages::metadata_request::MetadataRequestTopic;
use crate::wire::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use crate::wire::messages::{MetadataRequest, MetadataResponse, TopicName};
use crate::wire::{ErrorCode, StrBytes, reply};

use crate::runtime::{ConnectionId, ListenerId};
use crate::shard::workarounds::Workaround;
use all::Entry;

/// Version 0 has no controller, and its empty list means all topics.
const CONTROLLER_SINCE: i16 = 1;
/// From this version on a topic that was requested by id and is unknown has a null name.
const NULL_NAME_SINCE: i16 = 12;

/// A Metadata request that waits for topics to be auto-created.
#[derive(Debug)]
pub struct MetadataCall {
    context: RequestContext,
    topics: Vec<MetadataRequestTopic>,
    /// The topics that are being created, in the order of the proposed commands.
    created: Vec<StrBytes>,
    details: Details,
}

/// What a reply has besides its topics.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Details {
    /// Each shard is a broker of its own.
    pub sees_shards: bool,
    /// The client's listener, which other nodes may lack.
    listener: Option<ListenerId>,
    /// `Workaround::DelayLeaders` applies.
    delays_leaders: bool,
    /// `Workaround::Disconnect` applies, and the request allows topics to be created. By default
    /// only the requests of librdkafka's producers do.
    is_rdkafka_producer: bool,
    /// `Workaround::OmitItselfIfLeftOut` applies.
    omits_itself: bool,
    /// `authorized_operations` of the cluster (in versions 8 to 10 only), and of the topics.
    cluster_operations: bool,
    topic_operations: bool,
}

/// The errors of topics that could not be created.
type Refused = BTreeMap<StrBytes, ErrorCode>;

impl Shard {
    pub(super) fn metadata(
        &mut self,
        context: RequestContext,
        request: MetadataRequest,
        client_id: Option<StrBytes>,
    ) {
        let (connections, id) = (&self.clients.connections, context.connection);
        let details = Details {
            listener: connections.get(id).map(|own| own.listener),
            delays_leaders: connections.needs(id, Workaround::DelayLeaders),
            is_rdkafka_producer: request.allow_auto_topic_creation
                && connections.needs(id, Workaround::Disconnect),
            omits_itself: connections.needs(id, Workaround::OmitItselfIfLeftOut),
            sees_shards: self.clients.decide_view(
                context,
                &request,
                client_id.as_ref(),
                &mut self.turn,
            ),
            cluster_operations: request.include_cluster_authorized_operations,
            topic_operations: request.include_topic_authorized_operations,
        };
        let all = |topics: &Vec<_>| context.to.version == 0 && topics.is_empty();
        let topics = request.topics.filter(|topics| !all(topics));
        let Some(topics) = topics else {
            return self.answer_all(context, details);
        };
        let topics = each_once(topics);
        let mut created = Vec::new();
        if request.allow_auto_topic_creation && self.config.defaults.auto_create_topics {
            // What is beyond the bound is unknown; clients ask again.
            let wanted = topics.iter().filter_map(|topic| self.is_creatable(topic));
            created.extend(wanted.take(CREATED_TOPICS_MAX).cloned());
        }
        if created.is_empty() {
            return match details.delays_leaders && self.nodes.is_some() {
                true => self.hold_metadata(context, topics, details),
                false => self.answer_topics(context, &topics, &Refused::new(), details),
            };
        }
        let commands = created.iter().map(|name| self.auto_create(name)).collect();
        let call = MetadataCall {
            context,
            topics,
            created,
            details,
        };
        self.propose_placed(commands, Call::Metadata(Box::new(call)));
    }

    /// The topics exist now, or could not be created.
    pub(in crate::shard) fn topics_auto_created(
        &mut self,
        call: MetadataCall,
        outcomes: &[Outcome],
    ) {
        let mut refused = Refused::new();
        for (name, outcome) in call.created.iter().zip(outcomes) {
            match outcome {
                // Another client has created it meanwhile.
                Ok(_) | Err(Refusal::TopicExists { .. }) => {}
                Err(refusal) => {
                    refused.insert(name.clone(), ApiError::from(refusal).code);
                }
            }
        }
        self.answer_topics(call.context, &call.topics, &refused, call.details);
    }

    fn answer_topics(
        &mut self,
        context: RequestContext,
        topics: &[MetadataRequestTopic],
        refused: &Refused,
        details: Details,
    ) {
        let version = context.to.version;
        let found = topics.iter().map(|topic| {
            let name = topic.name.as_ref().map_or("", |name| name.0.as_str());
            match self.find_topic(name, topic.topic_id) {
                Ok(found) => Entry::Topic(found.clone()),
                Err(error) => Entry::Unknown(Box::new(unknown(topic, &error, refused, version))),
            }
        });
        let found: Vec<Entry> = found.collect();
        if found.iter().map(Entry::size).sum::<usize>() > METADATA_ENTRIES_PER_TURN_MAX {
            return self.answer_in_slices(context, found, details, None);
        }
        let topics = found.into_iter().map(|entry| match entry {
            Entry::Topic(topic) => self.topic_response(&topic, details),
            Entry::Unknown(response) => *response,
        });
        let response = self.metadata_response(context, topics.collect(), details);
        self.note_metadata_response(context.connection, &response, details.is_rdkafka_producer);
        let frame = reply::encode(context.to, &response);
        self.send_reply(context, frame.map(|frame| vec![frame]));
    }

    pub(super) fn metadata_response(
        &self,
        context: RequestContext,
        topics: Vec<MetadataResponseTopic>,
        details: Details,
    ) -> MetadataResponse {
        let mut brokers = self.brokers(context.connection, details.sees_shards);
        if details.delays_leaders {
            brokers.extend(self.brokers_that(
                context.connection,
                details.sees_shards,
                Metadata::is_leaving,
            ));
        }
        if details.omits_itself {
            self.omit_itself_if_left_out(&mut brokers);
        }
        let brokers = brokers.into_iter().map(|(id, endpoint)| {
            MetadataResponseBroker::default()
                .with_node_id(id.into())
                .with_host(endpoint.host)
                .with_port(i32::from(endpoint.port))
                .with_rack(self.rack_of(id))
        });
        let mut response = MetadataResponse::default()
            .with_brokers(brokers.collect())
            .with_cluster_id(Some(self.cluster_id()))
            .with_topics(topics);
        if context.to.version >= CONTROLLER_SINCE {
            response.controller_id = self.broker_id().into();
        }
        if details.cluster_operations {
            response.cluster_authorized_operations = OF_THE_CLUSTER;
        }
        response
    }

    fn topic_response(&self, topic: &Topic, details: Details) -> MetadataResponseTopic {
        let partitions = topic.partitions();
        let partitions = partitions.map(|place| self.partition_response(place, details));
        self.topic_head(topic, details)
            .with_partitions(partitions.collect())
    }

    /// A topic without its partitions.
    pub(super) fn topic_head(&self, topic: &Topic, details: Details) -> MetadataResponseTopic {
        let mut response = MetadataResponseTopic::default();
        if details.topic_operations {
            response.topic_authorized_operations = OF_TOPICS;
        }
        response
            .with_name(Some(TopicName(StrBytes::from_string(
                topic.name.to_string(),
            ))))
            .with_topic_id(topic.id)
            .with_is_internal(topic.is_internal())
    }

    pub(super) fn partition_response(
        &self,
        place: PartitionPlace,
        details: Details,
    ) -> MetadataResponsePartition {
        let mut seen = self.seen(place, details.sees_shards);
        let is_hidden = details.delays_leaders && self.hides_leader_of(place);
        if is_hidden || !self.is_reachable(seen.leader, details.listener) {
            seen.leader = -1;
        }
        let ids = |ids: Vec<i32>| ids.into_iter().map(Into::into).collect();
        let response = MetadataResponsePartition::default()
            .with_partition_index(place.partition as i32)
            .with_leader_epoch(seen.epoch)
            .with_leader_id(seen.leader.into())
            .with_replica_nodes(ids(seen.replicas))
            .with_isr_nodes(ids(seen.in_sync))
            .with_offline_replicas(ids(seen.offline));
        match seen.leader {
            -1 => response.with_error_code(ErrorCode::LeaderNotAvailable.code()),
            _ => response,
        }
    }

    /// The topic's name, if it does not exist and can be created.
    fn is_creatable<'a>(&self, topic: &'a MetadataRequestTopic) -> Option<&'a StrBytes> {
        let name = &topic.name.as_ref()?.0;
        let missing = topic.topic_id.is_nil() && self.find_topic(name, Uuid::nil()).is_err();
        (missing && check_topic_name(name).is_ok()).then_some(name)
    }

    fn auto_create(&mut self, name: &StrBytes) -> Command {
        if INTERNAL_TOPICS.contains(&name.as_str()) {
            return self.internal_topic_creation(name);
        }
        Command::CreateTopic {
            name: name.to_string(),
            id: self.draw_id(),
            partitions: self.config.defaults.partitions,
            placement: self.default_placement(false),
            configs: Overrides::new(),
        }
    }

    /// A new topic id: a UUID of version 4.
    pub(super) fn draw_id(&mut self) -> Uuid {
        let mut bytes = [0; 16];
        self.turn.random.fill(&mut bytes);
        bytes[6] = (bytes[6] & 0x0F) | 0x40;
        bytes[8] = (bytes[8] & 0x3F) | 0x80;
        Uuid::from_bytes(bytes)
    }

    /// The advertised address of this node for one connection. Shards may have further ports.
    pub(super) fn endpoint(&self, id: ConnectionId) -> Endpoint {
        let connection = self.clients.connections.get(id);
        connection.map_or(Endpoint::new("", 0), |own| own.endpoint.clone())
    }

    pub(super) fn cluster_id(&self) -> StrBytes {
        let id = self.metadata.known().map_or("", |known| known.cluster_id());
        StrBytes::from_string(id.to_owned())
    }
}

/// Removes duplicate topics. Who gives an id means that, whatever the name beside it.
fn each_once(topics: Vec<MetadataRequestTopic>) -> Vec<MetadataRequestTopic> {
    let mut seen = BTreeSet::new();
    let mut topics = topics;
    topics.retain(|topic| {
        let name = topic.name.as_ref().filter(|_| topic.topic_id.is_nil());
        seen.insert((name.map(|name| name.0.clone()), topic.topic_id))
    });
    topics
}

/// The answer about a topic that is not there.
fn unknown(
    topic: &MetadataRequestTopic,
    error: &ApiError,
    refused: &Refused,
    version: i16,
) -> MetadataResponseTopic {
    let by_id = !topic.topic_id.is_nil();
    let name = topic.name.as_ref().filter(|_| !by_id);
    let code = match name {
        Some(name) => why_unknown(&name.0, refused),
        // Not retriable.
        None if !by_id => ErrorCode::InvalidRequest,
        None => error.code,
    };
    let shown = match name {
        None if version < NULL_NAME_SINCE => Some(TopicName::default()),
        name => name.cloned(),
    };
    MetadataResponseTopic::default()
        .with_error_code(code.code())
        .with_name(shown)
        .with_topic_id(topic.topic_id)
}

fn why_unknown(name: &StrBytes, refused: &Refused) -> ErrorCode {
    if check_topic_name(name).is_err() {
        return ErrorCode::InvalidTopicException;
    }
    let code = refused.get(name).copied();
    code.unwrap_or(ErrorCode::UnknownTopicOrPartition)
}
