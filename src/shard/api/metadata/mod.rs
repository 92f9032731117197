//! Metadata 0-13: brokers, topics, and the leader of each partition; and auto-creation of topics.

pub mod cache;
pub mod sliced;

mod cluster_quorum;
mod describe_cluster;
mod describe_quorum;
mod describe_topic_partitions;
pub mod held;
pub mod members;
pub mod removal_check;

pub use describe_quorum::describe_quorum;
pub use describe_topic_partitions::describe_topic_partitions;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::api::authorize::Visibility;
use crate::api::calls::Proposer;
use crate::api::error::ApiError;
use crate::api::fields::text;
use crate::api::topics::memory::TopicMemory;
use crate::machine::Shard;
use crate::message::{Outcome, RequestContext};
use crate::metadata::MetadataCopy;
use crate::view::BrokerView;
use thalweg_access::acl::{CLUSTER_NAME, ResourceType};
use thalweg_base::limits::{CREATED_TOPICS_MAX, METADATA_ENTRIES_PER_TURN_MAX};
use thalweg_cluster::{
    INTERNAL_TOPICS, Metadata, PartitionLocation, Refusal, Topic, Uuid, check_topic_name,
};
use thalweg_wire::messages::metadata_request::MetadataRequestTopic;
use thalweg_wire::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use thalweg_wire::messages::{MetadataRequest, MetadataResponse, TopicName};
use thalweg_wire::{ErrorCode, StrBytes};

use crate::workarounds::Workaround;
use sliced::Entry;
use thalweg_runtime::ListenerId;

/// Version 0 has no controller, and its empty list means all topics.
const CONTROLLER_SINCE: i16 = 1;
/// From this version on a topic that was requested by id and is unknown has a null name.
const NULL_NAME_SINCE: i16 = 12;

/// A Metadata request that waits for topics to be auto-created.
#[derive(Debug)]
pub struct MetadataCall {
    pub context: RequestContext,
    topics: Vec<MetadataRequestTopic>,
    /// The topics that are being created, in the order of the proposed commands.
    created: Vec<StrBytes>,
    options: ResponseOptions,
}

/// The client-specific options of a Metadata response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ResponseOptions {
    /// The client's listener, which other nodes may lack.
    listener: Option<ListenerId>,
    /// `Workaround::DelayLeaders` applies.
    delays_leaders: bool,
    /// `Workaround::RedirectRepeatedFetch` applies.
    repeats_fetches: bool,
    /// `Workaround::Disconnect` applies, and the request allows topics to be created. By default
    /// only the requests of librdkafka's producers do.
    is_rdkafka_producer: bool,
    /// `Workaround::OmitItselfIfLeftOut` applies.
    omits_itself: bool,
    /// Whether missing topics that the request names are created.
    creates_topics: bool,
    /// Whether to include the authorized operations of the cluster (versions 8 to 10) and of
    /// topics.
    cluster_operations: bool,
    topic_operations: bool,
}

/// The errors of topics that could not be created.
type CreationErrors = BTreeMap<StrBytes, ErrorCode>;

impl Shard {
    pub(super) fn metadata(&mut self, context: RequestContext, request: MetadataRequest) {
        let options = self.response_options(context, &request);
        let all = |topics: &Vec<_>| context.to.version == 0 && topics.is_empty();
        let topics = request.topics.filter(|topics| !all(topics));
        let Some(topics) = topics else {
            return self.respond_with_all_topics(context, options);
        };
        let topics = deduplicate(topics);
        let mut created = Vec::new();
        if options.creates_topics {
            let visible = self.view().visibility(context.connection);
            // Topics beyond the limit are reported as unknown, and clients retry.
            let wanted = topics
                .iter()
                .filter_map(|topic| is_creatable(&self.metadata, topic))
                .filter(|name| visible.describes_topic(name) && visible.may_create_topic(name));
            created.extend(wanted.take(CREATED_TOPICS_MAX).cloned());
            // So are those beyond the node's memory or the client's mutation quota.
            let partitions = self.config.defaults.partitions;
            let mut memory = TopicMemory::of(&self.view());
            let is_internal = |name: &str| INTERNAL_TOPICS.contains(&name);
            created
                .retain(|name| is_internal(name.as_str()) || memory.take_topic(partitions).is_ok());
            created.retain(|_| self.try_charge_mutation(context.connection, partitions));
        }
        let commands = self.automatic_creations(&mut created);
        if created.is_empty() {
            return if options.delays_leaders && self.cluster.is_some() {
                self.hold_metadata(context, topics, options)
            } else {
                self.respond_with_topics(context, &topics, &CreationErrors::new(), options)
            };
        }
        for name in &created {
            self.audit_creation(Some(context), name);
        }
        let call = MetadataCall {
            context,
            topics,
            created,
            options,
        };
        self.propose_placed(commands, Proposer::Metadata(Box::new(call)));
    }

    fn response_options(
        &self,
        context: RequestContext,
        request: &MetadataRequest,
    ) -> ResponseOptions {
        let (connections, id) = (&self.clients.connections, context.connection);
        ResponseOptions {
            listener: connections.get(id).map(|it| it.listener),
            delays_leaders: connections.needs(id, Workaround::DelayLeaders),
            repeats_fetches: connections.needs(id, Workaround::RedirectRepeatedFetch),
            is_rdkafka_producer: request.allow_auto_topic_creation
                && connections.needs(id, Workaround::Disconnect),
            omits_itself: connections.needs(id, Workaround::OmitItselfIfLeftOut),
            creates_topics: request.allow_auto_topic_creation
                && self.config.defaults.auto_create_topics,
            cluster_operations: request.include_cluster_authorized_operations,
            topic_operations: request.include_topic_authorized_operations,
        }
    }

    /// Responds to a Metadata request after auto-creation has succeeded or failed.
    pub(crate) fn topics_auto_created(&mut self, call: MetadataCall, outcomes: &[Outcome]) {
        let mut refused = CreationErrors::new();
        for (name, outcome) in call.created.iter().zip(outcomes) {
            match outcome {
                // Another client has created it meanwhile.
                Ok(_) | Err(Refusal::TopicExists { .. }) => {}
                // Clients repeat the request after this error, as when Kafka creates a topic.
                Err(Refusal::NoController | Refusal::Superseded | Refusal::TimedOut) => {
                    refused.insert(name.clone(), ErrorCode::LeaderNotAvailable);
                }
                Err(refusal) => {
                    refused.insert(name.clone(), ApiError::from(refusal).code);
                }
            }
        }
        self.respond_with_topics(call.context, &call.topics, &refused, call.options);
    }

    fn respond_with_topics(
        &mut self,
        context: RequestContext,
        topics: &[MetadataRequestTopic],
        refused: &CreationErrors,
        options: ResponseOptions,
    ) {
        let version = context.to.version;
        let visible = self.view().visibility(context.connection);
        let found = topics.iter().map(|topic| {
            let name = topic.name.as_ref().map_or("", |name| name.0.as_str());
            let found = self.metadata.find_topic(name, topic.topic_id);
            let is_denied = match &found {
                Ok(found) => !visible.describes_topic(&found.name),
                Err(_) if !topic.topic_id.is_nil() || topic.name.is_none() => false,
                Err(_) => {
                    let is_uncreatable = options.creates_topics && !visible.may_create_topic(name);
                    is_uncreatable || !visible.describes_topic(name)
                }
            };
            let denial = ApiError::code_only(ErrorCode::TopicAuthorizationFailed);
            let failed = |error| Box::new(unknown(topic, error, refused, version));
            match &found {
                _ if is_denied => Entry::Unknown(failed(&denial)),
                Ok(found) => Entry::Topic(Arc::clone(found)),
                Err(error) => {
                    let mut entry = failed(error);
                    // As in Kafka, a name has its operations before its topic is created.
                    if options.topic_operations && topic.topic_id.is_nil() && topic.name.is_some() {
                        entry.topic_authorized_operations =
                            visible.operations(ResourceType::Topic, name);
                    }
                    Entry::Unknown(entry)
                }
            }
        });
        let found: Vec<Entry> = found.collect();
        if found.iter().map(Entry::size).sum::<usize>() > METADATA_ENTRIES_PER_TURN_MAX {
            return self.respond_in_slices(context, found, options, None);
        }
        let topics = found.into_iter().map(|entry| match entry {
            Entry::Topic(topic) => {
                let (view, locations) = (self.view(), topic.partitions());
                let partitions = locations.map(|it| partition_response(&view, it, options));
                topic_head(&topic, options, visible).with_partitions(partitions.collect())
            }
            Entry::Unknown(response) => *response,
        });
        let response = metadata_response(&self.view(), context, topics.collect(), options);
        self.note_metadata_response(context.connection, &response, options.is_rdkafka_producer);
        self.respond(context, &response);
    }
}

pub(super) fn metadata_response(
    view: &BrokerView<'_>,
    context: RequestContext,
    topics: Vec<MetadataResponseTopic>,
    options: ResponseOptions,
) -> MetadataResponse {
    let mut brokers = view.brokers(context.connection);
    // A node that shuts down is listed while it still leads. A client that lacks the address of a
    // leader gets no hint from it, and waits for its next refresh.
    let is_listed = |metadata: &Metadata, node| {
        let leads = || metadata.sets().any(|set| set.leader == Some(node));
        metadata.is_leaving(node) && (options.delays_leaders || options.repeats_fetches || leads())
    };
    brokers.extend(view.brokers_matching(context.connection, is_listed));
    if options.omits_itself {
        view.omit_itself_if_left_out(&mut brokers);
    }
    let brokers = brokers.into_iter().map(|(id, endpoint)| {
        MetadataResponseBroker::default()
            .with_node_id(id.into())
            .with_host(endpoint.host)
            .with_port(i32::from(endpoint.port))
            .with_rack(view.rack_of(id))
    });
    let mut response = MetadataResponse::default()
        .with_brokers(brokers.collect())
        .with_cluster_id(Some(view.cluster_id()))
        .with_topics(topics);
    if context.to.version >= CONTROLLER_SINCE {
        response.controller_id = view.config.node.broker_id().into();
    }
    if options.cluster_operations {
        let visible = view.visibility(context.connection);
        let operations = visible.operations(ResourceType::Cluster, CLUSTER_NAME);
        response.cluster_authorized_operations = operations;
    }
    response
}

pub(super) fn partition_response(
    view: &BrokerView<'_>,
    location: PartitionLocation,
    options: ResponseOptions,
) -> MetadataResponsePartition {
    let mut replicas = view.replica_view(location);
    let is_hidden = options.delays_leaders && view.hides_leader_of(location);
    if is_hidden || !view.is_reachable(replicas.leader, options.listener) {
        replicas.leader = -1;
    }
    let ids = |ids: Vec<i32>| ids.into_iter().map(Into::into).collect();
    let response = MetadataResponsePartition::default()
        .with_partition_index(location.partition as i32)
        .with_leader_epoch(replicas.epoch)
        .with_leader_id(replicas.leader.into())
        .with_replica_nodes(ids(replicas.replicas))
        .with_isr_nodes(ids(replicas.isr))
        .with_offline_replicas(ids(replicas.offline));
    match replicas.leader {
        -1 => response.with_error_code(ErrorCode::LeaderNotAvailable.code()),
        _ => response,
    }
}

/// Builds a topic's response entry without its partitions.
pub(super) fn topic_head(
    topic: &Topic,
    options: ResponseOptions,
    visible: Visibility<'_>,
) -> MetadataResponseTopic {
    let mut response = MetadataResponseTopic::default();
    if options.topic_operations {
        response.topic_authorized_operations = visible.operations(ResourceType::Topic, &topic.name);
    }
    response
        .with_name(Some(TopicName(text(&topic.name))))
        .with_topic_id(topic.id)
        .with_is_internal(topic.is_internal())
}

/// Returns the topic's name if the topic does not exist and can be created.
fn is_creatable<'a>(
    metadata: &MetadataCopy,
    topic: &'a MetadataRequestTopic,
) -> Option<&'a StrBytes> {
    let name = &topic.name.as_ref()?.0;
    let missing = topic.topic_id.is_nil() && metadata.find_topic(name, Uuid::nil()).is_err();
    (missing && check_topic_name(name).is_ok()).then_some(name)
}

/// Removes duplicate topics. A topic id takes precedence over the name given with it.
fn deduplicate(mut topics: Vec<MetadataRequestTopic>) -> Vec<MetadataRequestTopic> {
    let mut seen = BTreeSet::new();
    topics.retain(|topic| {
        let name = topic.name.as_ref().filter(|_| topic.topic_id.is_nil());
        seen.insert((name.map(|name| name.0.clone()), topic.topic_id))
    });
    topics
}

/// Builds the response entry for a topic that is unknown or denied.
fn unknown(
    topic: &MetadataRequestTopic,
    error: &ApiError,
    refused: &CreationErrors,
    version: i16,
) -> MetadataResponseTopic {
    let by_id = !topic.topic_id.is_nil();
    let name = topic.name.as_ref().filter(|_| !by_id);
    let code = match name {
        _ if error.code == ErrorCode::TopicAuthorizationFailed => error.code,
        Some(name) if check_topic_name(name).is_err() => ErrorCode::InvalidTopicException,
        Some(name) => refused.get(&name.0).copied().unwrap_or(error.code),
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
