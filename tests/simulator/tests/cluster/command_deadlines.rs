//! Admin requests that reach a node without a controller, or that time out.
//!
//! A command takes effect before its deadline or never.

use super::scripted::{TOPIC, with_topic};
use super::{Cluster, NODES, Reply};
use simulator::broker::{create_topic_request, name, text};
pub use simulator::cluster::command_deadlines::*;
use thalweg_admin::ResourceKind;
use thalweg_base::{NodeId, Span};
use thalweg_cluster::balance::{BalanceRequest, BalanceResponse};
use thalweg_wire::ErrorCode;
use thalweg_wire::codes::BALANCE;
use thalweg_wire::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use thalweg_wire::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use thalweg_wire::messages::create_partitions_request::CreatePartitionsTopic;
use thalweg_wire::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use thalweg_wire::messages::metadata_request::MetadataRequestTopic;
use thalweg_wire::messages::*;

const NOT_CONTROLLER: i16 = ErrorCode::NotController.code();

fn retention(value: &str) -> IncrementalAlterConfigsRequest {
    let config = AlterableConfig::default()
        .with_name(text(RETENTION))
        .with_value(Some(text(value)));
    let resource = AlterConfigsResource::default()
        .with_resource_type(ResourceKind::Topic as i8)
        .with_resource_name(text(TOPIC))
        .with_configs(vec![config]);
    IncrementalAlterConfigsRequest::default().with_resources(vec![resource])
}

fn deletion() -> DeleteTopicsRequest {
    DeleteTopicsRequest::default().with_topic_names(vec![name(TOPIC)])
}

/// Returns a cluster with `TOPIC`, its controller and another node.
fn with_roles(seed: u64) -> (Cluster, usize, usize) {
    let (mut cluster, _) = with_topic(seed);
    let controller = cluster.controller_node();
    (cluster, controller, (controller + 1) % NODES)
}

/// The network heals after the request's deadline, or before it.
#[test]
fn a_change_that_waited_in_a_cut_off_node_does_not_undo_a_later_one() {
    for wait in [Span::seconds(10), Span::millis(400)] {
        let (mut cluster, controller, cut_off) = with_roles(6701);
        cluster.isolate(cut_off);
        let sent = cluster.send_request(cut_off, &retention("1000"), 1);
        cluster.advance(wait);
        let later = cluster.call(controller, &retention("7000"), 1);
        assert_eq!(later.responses[0].error_code, 0);

        let value = cluster.retention_after_healing();

        let code = cluster.code_of_config_change(sent.expect("it listens"));
        assert_eq!((code, value), (NOT_CONTROLLER, Some("7000".to_owned())));
    }
}

#[test]
fn a_request_that_waited_in_the_socket_of_a_paused_node_is_refused() {
    let (mut cluster, _, paused) = with_roles(6702);
    let first = cluster.send_request(paused, &MetadataRequest::default(), 12);
    let first = first.expect("it listens");
    cluster.until("the connection is open", |cluster| {
        matches!(cluster.reply::<MetadataRequest>(first), Reply::Received(_))
    });
    cluster.net.world(paused).pause(Span::seconds(30));
    let sent = cluster.send_on(first.end, &retention("1000"), 1);
    cluster.advance(Span::seconds(30));

    let code = cluster.code_of_config_change(sent);

    assert_eq!(
        (code, cluster.retention_after_healing()),
        (NOT_CONTROLLER, None)
    );
}

#[test]
fn a_controller_that_has_just_lost_its_majority_deletes_no_topic_when_it_returns() {
    let (mut cluster, controller, other) = with_roles(6703);
    cluster.kill(other);
    cluster.kill((other + 1) % NODES);

    let response = cluster.call(controller, &deletion(), 5);
    cluster.boot(other);
    cluster.until("there is a controller", |cluster| cluster.serves(other));

    let known = cluster.metadata(other).expect("it is up");
    let exists = known.topic(TOPIC).is_some();
    assert_eq!(
        (response.responses[0].error_code, exists),
        (NOT_CONTROLLER, true)
    );
}

#[test]
fn a_request_during_the_election_of_a_controller_succeeds() {
    let (mut cluster, controller, other) = with_roles(6704);

    cluster.cut_power(controller);
    let response = cluster.call(other, &retention("1000"), 1);

    assert_eq!(response.responses[0].error_code, 0, "{response:?}");
    let leader = cluster.quorum_of(other).and_then(|it| it.leader());
    assert!(leader.is_some_and(|it| usize::from(it.0) != controller));
}

#[test]
fn a_request_is_answered_within_its_own_timeout() {
    let (mut cluster, _, cut_off) = with_roles(6705);
    cluster.isolate(cut_off);

    let request = deletion().with_timeout_ms(400);
    let response = cluster.call_within(Span::millis(400), cut_off, &request, 5);

    let code = response.map(|it| it.responses[0].error_code);
    assert_eq!(code, Some(NOT_CONTROLLER));
    assert_eq!(cluster.retention_after_healing(), None);
    cluster.place(TOPIC, 0);
}

/// Sends one request of each kind that changes topics, and returns the error codes.
fn change_topics(cluster: &mut Cluster, node: usize) -> [i16; 4] {
    let creation = create_topic_request("new", 1, &[]);
    let grown = CreatePartitionsTopic::default()
        .with_name(name(TOPIC))
        .with_assignments(None);
    let growth = CreatePartitionsRequest::default().with_topics(vec![grown.with_count(50)]);
    let replicas = vec![NodeId(0).broker_id().into()];
    let moved = ReassignableTopic::default()
        .with_name(name(TOPIC))
        .with_partitions(vec![
            ReassignablePartition::default().with_replicas(Some(replicas)),
        ]);
    let reassignment = AlterPartitionReassignmentsRequest::default().with_topics(vec![moved]);
    [
        cluster.call(node, &creation, 7).topics[0].error_code,
        cluster.call(node, &growth, 3).results[0].error_code,
        cluster.call(node, &reassignment, 0).error_code,
        cluster.call(node, &deletion(), 5).responses[0].error_code,
    ]
}

#[test]
fn a_cut_off_node_refuses_every_kind_of_change_and_makes_none_later() {
    let (mut cluster, _, node) = with_roles(6706);
    let before = cluster.metadata(node).cloned().expect("it is up");
    let entity = EntityData::default().with_entity_type(text("client-id"));
    let limit = OpData::default().with_key(text("producer_byte_rate"));
    let entry = EntryData::default()
        .with_entity(vec![entity.with_entity_name(Some(text("a")))])
        .with_ops(vec![limit.with_value(1e6)]);
    let quota = AlterClientQuotasRequest::default().with_entries(vec![entry]);
    let vote = RemoveRaftVoterRequest::default().with_cluster_id(None);
    let vote = vote.with_voter_id(NodeId(2).broker_id());
    let json = serde_json::to_vec(&BalanceRequest::Cordon(NodeId(2))).expect("it is JSON");
    let cordon = AlterPartitionReassignmentsRequest::default();
    let cordon = cordon.with_unknown_tagged_field(BALANCE, json.into());
    let wanted = MetadataRequestTopic::default().with_name(Some(name("automatic")));
    let lookup = MetadataRequest::default().with_topics(Some(vec![wanted]));
    cluster.isolate(node);

    let of_topics = change_topics(&mut cluster, node);
    let others = [
        cluster.call(node, &quota, 1).entries[0].error_code,
        cluster.call(node, &vote, 0).error_code,
    ];
    let cordoned = cluster.call(node, &cordon, 0).unknown_tagged_fields;
    let looked_up = cluster.call(node, &lookup.with_allow_auto_topic_creation(true), 12);

    assert_eq!(
        (of_topics, others),
        ([NOT_CONTROLLER; 4], [NOT_CONTROLLER; 2])
    );
    let cordoned = serde_json::from_slice(&cordoned[&BALANCE]).ok();
    assert_eq!(cordoned, Some(BalanceResponse::Unavailable));
    let code = looked_up.topics[0].error_code;
    assert_eq!(code, ErrorCode::LeaderNotAvailable.code());
    assert_eq!(cluster.retention_after_healing(), None);
    let after = cluster.metadata(node).expect("it is up");
    assert!(after.topics().eq(before.topics()));
    assert!(after.access() == before.access() && after.roster().is_empty());
}
