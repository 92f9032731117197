//! DescribeCluster 0-2: lists nodes, never shards, because tools choose replication factors from
//! this broker count. The client then sees only nodes in Metadata too (`connection::view`).

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::api::authorize::Visibility;
use crate::api::fields::all_operations;
use crate::machine::Shard;
use crate::message::RequestContext;
use crate::view::BrokerView;
use thalweg_access::acl::ResourceType;
use thalweg_base::NodeId;
use thalweg_cluster::Metadata;
use thalweg_cluster::roles::Role;
use thalweg_wire::awaited::{AWAITED_TAG, Awaited};
use thalweg_wire::codes::{BROKER_ONLY, CLEANUP_HOLDS, CONTROLLER_ONLY, WITH_CONTROLLERS};
use thalweg_wire::codes::{
    CONDITION, CORDONED, DISK_FULL, DISK_RETENTION, HIDDEN_TOPICS, METADATA_STALLED, SHARD_COUNT,
};
use thalweg_wire::codes::{DISK_IN_TROUBLE, EMPTY, SHARDS_NEEDED, VOTE_REMOVED, WITHOUT_VOTE};
use thalweg_wire::messages::describe_cluster_response::DescribeClusterBroker;
use thalweg_wire::messages::{DescribeClusterRequest, DescribeClusterResponse};
use thalweg_wire::{ErrorCode, StrBytes};

/// `endpoint_type`: brokers, and the controllers that only a KRaft controller lists.
const BROKERS: i8 = 1;
const CONTROLLERS: i8 = 2;

impl Shard {
    /// Responds with the nodes, and with what only this node knows.
    pub(in crate::api) fn describe_cluster(
        &mut self,
        context: RequestContext,
        request: DescribeClusterRequest,
    ) {
        let mut response = describe_nodes(&self.view(), context, &request);
        if request.unknown_tagged_fields.contains_key(&CLEANUP_HOLDS) {
            let mut holds = BTreeMap::from_iter(self.cleanup_holds());
            holds.retain(|_, text| text.is_some());
            let json = serde_json::json!(holds).to_string();
            (response.unknown_tagged_fields).insert(CLEANUP_HOLDS, json.into());
        }
        if request.unknown_tagged_fields.contains_key(&DISK_RETENTION) {
            let field = self.describe_disk_retention();
            (response.unknown_tagged_fields).extend(field.map(|it| (DISK_RETENTION, it)));
        }
        if request.unknown_tagged_fields.contains_key(&HIDDEN_TOPICS) {
            let may_hide = may_hide_topics(self.view().visibility(context.connection));
            (response.unknown_tagged_fields).insert(HIDDEN_TOPICS, vec![may_hide.into()].into());
        }
        self.respond(context, &response);
    }
}

/// Returns false only if Describe is allowed on all topics, and denied for none that exists. So a
/// client without an ACL for all topics learns nothing about the topics of others.
fn may_hide_topics(visible: Visibility<'_>) -> bool {
    let topics = visible.metadata.image().into_iter();
    let mut topics = topics.flat_map(Metadata::topics);
    !visible.describes_topic("*") || topics.any(|it| !visible.describes_topic(&it.name))
}

fn describe_nodes(
    view: &BrokerView<'_>,
    context: RequestContext,
    request: &DescribeClusterRequest,
) -> DescribeClusterResponse {
    let mut response = DescribeClusterResponse::default().with_controller_id((-1).into());
    let kind = request.endpoint_type;
    if kind != BROKERS {
        response.error_code = match kind {
            CONTROLLERS => ErrorCode::MismatchedEndpointType.code(),
            _ => ErrorCode::UnsupportedEndpointType.code(),
        };
        let message = format!("endpoint type {kind} is not supported by brokers");
        response.error_message = Some(StrBytes::from_string(message));
        return response;
    }
    response.cluster_id = view.cluster_id();
    response.controller_id = view.config.node.broker_id().into();
    if request.include_cluster_authorized_operations {
        response.cluster_authorized_operations = all_operations(ResourceType::Cluster);
    }
    let mut brokers = view.brokers(context.connection);
    if request.include_fenced_brokers {
        brokers.extend(view.missing_brokers(context.connection));
        let never_seen = view.never_seen();
        if !never_seen.is_empty() {
            let tags = &mut response.unknown_tagged_fields;
            tags.insert(AWAITED_TAG, Awaited::encode(&never_seen));
        }
    }
    if request
        .unknown_tagged_fields
        .contains_key(&WITH_CONTROLLERS)
    {
        brokers.extend(view.controllers());
    }
    if view.metadata.quorum.is_stalled {
        (response.unknown_tagged_fields).insert(METADATA_STALLED, Bytes::new());
    }
    let missed = &view.metadata.quorum.missed;
    let is_fenced = |node| {
        missed.contains(&node) || view.cluster_metadata().is_some_and(|it| !it.is_live(node))
    };
    // A response before version 2 has no such field, and cannot be encoded if it is set.
    let shows_fenced = context.to.version >= 2;
    let brokers = brokers.into_iter().map(|(id, endpoint)| {
        DescribeClusterBroker::default()
            .with_is_fenced(shows_fenced && NodeId::of_broker(id).is_some_and(is_fenced))
            .with_broker_id(id.into())
            .with_host(endpoint.host)
            .with_port(i32::from(endpoint.port))
            .with_rack(view.rack_of(id))
            .with_unknown_tagged_fields(tags_of(view, id))
    });
    response.brokers = brokers.collect();
    if request.unknown_tagged_fields.contains_key(&SHARD_COUNT) {
        add_shard_counts(view, &mut response.brokers);
    }
    response
}

fn add_shard_counts(view: &BrokerView<'_>, brokers: &mut [DescribeClusterBroker]) {
    let nodes = view
        .cluster_metadata()
        .into_iter()
        .flat_map(|it| it.nodes());
    let counts = nodes.map(|(node, shards)| (node.broker_id(), shards.len() as i16));
    let counts: BTreeMap<i32, i16> = counts.collect();
    for broker in brokers {
        let count = counts.get(&broker.broker_id.0);
        let tag = count.map(|it| (SHARD_COUNT, Bytes::copy_from_slice(&it.to_be_bytes())));
        broker.unknown_tagged_fields.extend(tag);
    }
}

/// Returns the tagged fields with a node's extra status for `thalweg cluster status`.
fn tags_of(view: &BrokerView<'_>, broker: i32) -> BTreeMap<i32, Bytes> {
    let (Some(node), Some(image)) = (NodeId::named_by(broker), view.metadata.image()) else {
        return BTreeMap::new();
    };
    let quorum = &view.metadata.quorum;
    let is_offline = image
        .member(node)
        .is_some_and(|it| it.has_offline_storage());
    let (is_full, role) = (!view.metadata.full.is_empty(), image.roster().role(node));
    let flags = [
        (CONTROLLER_ONLY, role == Role::Controller),
        (BROKER_ONLY, role == Role::Broker),
        (DISK_FULL, is_full),
        (DISK_IN_TROUBLE, is_offline || is_full),
        (WITHOUT_VOTE, quorum.learners.contains(&node)),
        (VOTE_REMOVED, !image.roster().may_vote(node)),
        (CORDONED, image.roster().cordoned.contains(&node)),
        (EMPTY, quorum.empty.contains(&node)),
    ];
    let flags = flags.into_iter().filter(|(_, is_set)| *is_set);
    let needed = view.cluster.and_then(|_| image.shards_needed(node));
    let needed = needed.map(|count| Bytes::copy_from_slice(&(count as i16).to_be_bytes()));
    let flags = flags.map(|(tag, _)| (tag, Bytes::new()));
    let condition = Some(image.condition(node)).filter(|it| *it != Default::default());
    let condition = condition.map(|it| (CONDITION, serde_json::json!(it).to_string().into()));
    let needed = needed.map(|it| (SHARDS_NEEDED, it));
    flags.chain(needed).chain(condition).collect()
}
