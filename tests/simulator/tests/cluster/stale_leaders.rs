//! Tests of how a leader that does not know it was replaced responds to clients that are ahead of
//! it.

use super::chance::{FULL, cluster_of};
use super::planted::{code_of, numbered};
use super::scripted::{TOPIC, with_topic};
use super::{Cluster, NODES};
use simulator::broker::{create_topic_request, fetch_of, name};
use simulator::clients::requests::offset_commit;
use thalweg_base::{NodeId, ShardId, Span};
use thalweg_groups::{OFFSETS_TOPIC, partition_of};
use thalweg_wire::ErrorCode;
use thalweg_wire::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use thalweg_wire::messages::metadata_request::MetadataRequestTopic;
use thalweg_wire::messages::{ListOffsetsRequest, MetadataRequest, OffsetCommitResponse};

/// The leader resumes without links, and waits one session timeout for its peers.
#[test]
fn a_stale_leader_returns_not_leader_to_clients_that_are_ahead() {
    let (mut cluster, old) = with_topic(441);
    assert_eq!(
        code_of(&cluster.call(old, &numbered(0), 9)),
        ErrorCode::None
    );
    let resumed = cluster.net.now() + Span::seconds(4);
    cluster.net.world(old).pause(Span::seconds(4));
    cluster.isolate(old);
    let next = cluster.until_replaced(old);
    let written = cluster.call(next, &numbered(1), 9);
    assert_eq!(code_of(&written), ErrorCode::None);
    // Wait out the 200 ms after a pause in which all produces are rejected.
    cluster.advance((resumed + Span::millis(300)).since(cluster.net.now()));

    // A sequence gap gets a fatal error only when the same batch is retried.
    let [_, produced] = cluster.pipeline(old, [2, 2].map(numbered));
    let fetched = cluster.call(old, &fetch_of(&[(TOPIC, 0, 2)], 100, 1), 11);

    let fetched = ErrorCode::from_i16(fetched.responses[0].partitions[0].error_code);
    assert_eq!(
        [produced, fetched.expect("a known code")],
        [ErrorCode::NotLeaderOrFollower; 2]
    );
}

#[test]
fn a_paused_leader_does_not_report_a_stale_end_offset() {
    let (mut cluster, old) = with_topic(443);
    cluster.advance(Span::seconds(1));
    let resumed = cluster.net.now() + Span::seconds(4);
    cluster.net.world(old).pause(Span::seconds(4));
    cluster.isolate(old);
    let next = cluster.until_replaced(old);
    assert_eq!(
        code_of(&cluster.call(next, &numbered(0), 9)),
        ErrorCode::None
    );
    let latest = ListOffsetsPartition::default().with_timestamp(-1);
    let topic = ListOffsetsTopic::default()
        .with_name(name(TOPIC))
        .with_partitions(vec![latest]);
    let request = ListOffsetsRequest::default()
        .with_replica_id((-1).into())
        .with_topics(vec![topic]);

    for after in [Span::millis(1), Span::millis(300)] {
        cluster.advance((resumed + after).since(cluster.net.now()));
        let response = cluster.call(old, &request, 3);

        let code = response.topics[0].partitions[0].error_code;
        assert_eq!(code, ErrorCode::NotLeaderOrFollower.code());
    }
}

/// Another program has used up even the disk space reserved for metadata.
#[test]
fn a_node_that_cannot_persist_metadata_reports_no_leader() {
    // This cluster's segments are small, so they fill up quickly.
    let mut cluster = cluster_of(442);
    let old = cluster.leader(0, TOPIC, 0).expect("it is led");
    cluster.set_faults(old, 0, FULL);
    let large = ".".repeat(20_000);
    cluster.until("another leads", |cluster| {
        cluster.produce_within(Span::millis(100), old, &large);
        cluster.leader((old + 1) % NODES, TOPIC, 0) != Some(old)
    });
    let (other, mut created) = ((old + 1) % NODES, 0);
    cluster.until("it does not follow", |cluster| {
        created += 1;
        let topic = format!("{created:0>200}");
        cluster.call(other, &create_topic_request(&topic, 1, &[]), 7);
        cluster.advance(Span::millis(100));
        let known = cluster.metadata(old).expect("it is up");
        known.topic(&topic).is_none()
    });

    let topic = MetadataRequestTopic::default().with_name(Some(name(TOPIC)));
    let request = MetadataRequest::default().with_topics(Some(vec![topic]));
    let response = cluster.call(old, &request, 12);

    assert!(response.topics[0].partitions[0].leader_id.0 < 0);
}

/// The second shards of the nodes 0 and 1 notice the exit of node 2, but get no link to its next
/// process, because it has only one shard.
#[test]
fn a_new_coordinator_waits_also_on_a_shard_that_the_former_one_lacks() {
    let mut cluster = Cluster::down_with(444, [2, 2, 1]);
    (cluster.broker_configs).push(("offsets.topic.num.partitions", "6".to_owned()));
    (0..NODES).for_each(|node| cluster.boot(node));
    cluster.until_healthy();
    cluster.create_topic(0, TOPIC, 1);
    let code = |it: &OffsetCommitResponse| it.topics[0].partitions[0].error_code;
    cluster.call_coordinator((0, "a"), &offset_commit("a", TOPIC, 1), 7, code);
    cluster.kill(2);
    cluster.advance(Span::seconds(3));
    cluster.boot(2);
    let coordinator = |it: &mut Cluster, group| it.leader(0, OFFSETS_TOPIC, partition_of(group, 6));
    let mut group = None;
    cluster.until("node 2 coordinates a group", |it| {
        let mut groups = ["a", "b", "c", "d", "e", "f"].into_iter();
        group = groups.find(|group| coordinator(it, group) == Some(2));
        group.is_some() && it.is_healthy()
    });
    let group = group.expect("it was found");

    cluster.isolate(2);
    for node in 0..2 {
        let shard = cluster.net.world(node).machine_mut(ShardId::ZERO);
        let state = shard.and_then(|it| it.parts_mut().cluster);
        state.expect("it is up").peers.disconnect(NodeId(2));
    }
    cluster.until("another leads", |it| coordinator(it, group) != Some(2));
    let next = coordinator(&mut cluster, group).expect("it is led");
    cluster.advance(Span::millis(200));

    // Each connection is accepted by any shard.
    let commit = offset_commit(group, TOPIC, 2);
    let codes = [(); 12].map(|()| code(&cluster.call(next, &commit, 7)));
    assert_eq!(codes, [ErrorCode::CoordinatorLoadInProgress.code(); 12]);
    cluster.call_coordinator((0, group), &commit, 7, code);
}
