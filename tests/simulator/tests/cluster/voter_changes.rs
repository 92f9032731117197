//! Clusters that shrink, grow again, or lose the disks of their controllers.
//!
//! The quorum stays available, and no other cluster takes over its brokers.

use super::clients::Committer;
use super::planted::check;
use super::scripted::TOPIC;
use super::{Cluster, NODES};
use simulator::broker::{create_topic_request, name, text};
use thalweg_base::random::Random;
use thalweg_base::{NodeId, ShardId, Span};
use thalweg_groups::OFFSETS_TOPIC;
use thalweg_runtime::sim::{DiskFaults, logged};
use thalweg_shard::JoinProgress;
use thalweg_shard::testing::EXIT_REMOVED;
use thalweg_wire::codes::{DISK_IN_TROUBLE, METADATA_STALLED, WITH_CONTROLLERS};
use thalweg_wire::messages::offset_fetch_request::OffsetFetchRequestTopic;
use thalweg_wire::messages::*;

const GROUP: &str = "group";

/// Returns a healthy cluster of the `listed` nodes, with one more machine.
fn formed(seed: u64, listed: usize) -> Cluster {
    let mut cluster = Cluster::elastic(seed, &vec![1; listed + 1], listed);
    (0..listed).for_each(|node| cluster.boot(node));
    cluster.until_healthy();
    cluster
}

/// Returns a healthy cluster of separate controllers and one broker, which is the last node.
fn separate(seed: u64, controllers: usize) -> Cluster {
    let mut cluster = Cluster::elastic(seed, &vec![1; controllers + 2], controllers);
    cluster.separate_first(controllers);
    (0..controllers).for_each(|node| cluster.boot(node));
    cluster.admit_broker(controllers);
    cluster.nodes += 1;
    cluster.boot(controllers);
    cluster.until_healthy();
    cluster
}

#[test]
fn a_disk_can_be_replaced_after_three_nodes_have_shrunk_to_two() {
    let mut cluster = formed(6710, 3);
    cluster.create_assigned(&[0, 1]);
    cluster.produce("one");
    assert_eq!(cluster.unregister(0, 2).0, 0);
    cluster.kill(2);
    cluster.nodes = 2;
    let (voters, other) = (cluster.voters(0).len(), 1 - cluster.controller_node());

    cluster.kill(other);
    cluster.wipe(other);
    cluster.boot(other);
    cluster.advance(Span::seconds(8));

    let stream = cluster.place(TOPIC, 0).stream;
    let has_healed = cluster.is_healthy() && cluster.values_on_disk(other, stream) == [b"one"];
    assert_eq!((voters, has_healed), (1, true));
}

/// The node is in the list of the others, and sends no join request.
#[test]
fn an_empty_node_takes_a_removed_id_and_the_removed_disk_stays_refused() {
    let mut cluster = formed(6711, 3);
    cluster.kill(2);
    let removed_disk = cluster.snapshot_disk(2);
    assert_eq!(cluster.unregister(0, 2).0, 0);

    cluster.wipe(2);
    cluster.boot(2);
    cluster.until_healthy();
    cluster.create_topic(2, TOPIC, 1);
    cluster.produce("one");
    cluster.check_everywhere(&["one"]);
    cluster.kill(2);
    cluster.boot(2);
    cluster.until_healthy();
    assert_eq!(cluster.exit_codes.get(&2), None);

    cluster.kill(2);
    let (new_disk, new_journal) = (cluster.snapshot_disk(2), cluster.wiped[2]);
    *cluster.net.world(2).disk(ShardId::ZERO) = removed_disk;
    // The manifest of that disk names its own journal.
    cluster.wiped[2] = 0;
    cluster.boot(2);
    cluster.until("the removed node exits", |cluster| !cluster.is_up(2));
    assert_eq!(cluster.exit_codes.remove(&2), Some(EXIT_REMOVED));
    // With a link it would have got the new generation, and so pass for the new node now.
    cluster.boot(2);
    cluster.advance(Span::seconds(5));
    assert_eq!(cluster.exit_codes.remove(&2), Some(EXIT_REMOVED));

    *cluster.net.world(2).disk(ShardId::ZERO) = new_disk;
    cluster.wiped[2] = new_journal;
    cluster.boot(2);
    cluster.until_healthy();
    cluster.check_everywhere(&["one"]);
}

/// The node has no metadata by which it could be told from a new one.
#[test]
fn an_empty_node_that_runs_during_its_removal_exits_and_joins_only_after_a_new_start() {
    let mut cluster = formed(6719, 3);
    cluster.kill(2);
    cluster.wipe(2);
    cluster.isolate(2);
    cluster.boot(2);
    cluster.advance(Span::seconds(1));
    assert_eq!(cluster.unregister(0, 2).0, 0);

    cluster.net.heal();
    cluster.until("it exits or joins", |it| !it.is_up(2) || it.serves(2));

    assert_eq!(cluster.exit_codes.remove(&2), Some(EXIT_REMOVED));
    let roster = cluster.metadata(0).expect("it is up").roster();
    assert!(roster.removed.contains(&NodeId(2)));
    cluster.boot(2);
    cluster.until_healthy();
}

#[test]
fn a_broker_rejoins_under_its_removed_id_beside_a_controller_that_has_missed_that() {
    let (mut cluster, broker) = (separate(6712, 3), 4);
    for _ in 0..2 {
        let absent = (cluster.controller_node() + 1) % 3;
        cluster.kill(absent);
        cluster.admit_broker(broker);
        cluster.nodes = broker + 1;
        cluster.boot(broker);
        cluster.until("the broker serves", |cluster| cluster.serves(broker));

        cluster.boot(absent);
        cluster.until_healthy();
        cluster.advance(Span::seconds(2));

        assert!(cluster.serves(broker));
        cluster.kill(broker);
        assert_eq!(cluster.unregister(3, broker).0, 0);
        cluster.wipe(broker);
        cluster.advance(Span::millis(200));
    }
}

/// Wipes the listed nodes while the node `joined` is down. Returns true if it then keeps its
/// record.
fn survives_new_cluster(mut cluster: Cluster, start_listed: fn(&mut Cluster)) -> bool {
    let joined = cluster.nodes;
    cluster.join_next();
    cluster.create_assigned(&[joined]);
    assert_eq!(
        cluster.produce_within(Span::seconds(5), joined, "one"),
        Some(0)
    );
    let stream = cluster.place(TOPIC, 0).stream;
    (0..=joined).for_each(|node| cluster.kill(node));
    (0..joined).for_each(|node| cluster.wipe(node));
    cluster.nodes = joined;
    start_listed(&mut cluster);
    cluster.until_healthy();
    // Raft would replace the old metadata, as the new log is longer and its term is not lower.
    (0..60).for_each(|it| cluster.create_topic(0, &format!("new-{it}"), 1));

    cluster.boot(joined);
    cluster.advance(Span::seconds(5));

    let id = cluster.call(0, &MetadataRequest::default(), 12).cluster_id;
    assert_eq!(id.as_deref(), Some(super::separate::CLUSTER_ID));
    let quorum = cluster.quorum_of(0).expect("it is up");
    let is_member = quorum.voters().contains(NodeId(joined as u16));
    !is_member && cluster.values_on_disk(joined, stream) == [b"one"]
}

#[test]
fn a_new_cluster_with_the_same_fixed_id_takes_no_node_however_both_began() {
    let as_list = |cluster: &mut Cluster| (0..cluster.nodes).for_each(|node| cluster.boot(node));
    let as_single_node = |cluster: &mut Cluster| {
        cluster.boot_as(0, false);
        cluster.advance(Span::seconds(1));
        cluster.kill(0);
        cluster.boot(0);
    };
    let starts = [(3, as_list as fn(&mut Cluster)), (1, as_single_node)];
    for (listed, start) in starts {
        check("a cluster is named by its id", [true, false], || {
            let mut cluster = Cluster::elastic(6713, &[1; 4], listed);
            cluster.deployment.has_fixed_id = true;
            start(&mut cluster);
            cluster.until_healthy();
            survives_new_cluster(cluster, start)
        });
    }
}

/// The other nodes see their links close, and the coordinator sees only silence.
#[test]
fn a_fenced_coordinator_returns_no_offset_that_its_successor_has_overwritten() {
    check("a new coordinator does not wait", [None, Some(1)], || {
        let mut cluster = formed(6714, 3);
        cluster.create_topic(0, TOPIC, 1);
        let mut committer = Committer::new(TOPIC, GROUP, Random::with_seed(1));
        committer.commit_up_to(&mut cluster, 1);
        let former = committer.coordinator().expect("it has committed");
        let topic = OffsetFetchRequestTopic::default().with_name(name(TOPIC));
        let fetch = OffsetFetchRequest::default()
            .with_group_id(GroupId(text(GROUP)))
            .with_topics(Some(vec![topic.with_partition_indexes(vec![0])]));
        let part = offset_commit_request::OffsetCommitRequestPartition::default();
        let topic = offset_commit_request::OffsetCommitRequestTopic::default()
            .with_name(name(TOPIC))
            .with_partitions(vec![part.with_committed_offset(2)]);
        let commit = OffsetCommitRequest::default()
            .with_group_id(GroupId(text(GROUP)))
            .with_generation_id_or_member_epoch(-1)
            .with_topics(vec![topic]);
        cluster.advance(Span::seconds(1));

        cluster.isolate(former);
        let others = [1, 2].map(|step| (former + step) % NODES);
        for node in others {
            let shard = cluster.net.world(node).machine_mut(ShardId::ZERO);
            let nodes = shard
                .and_then(|it| it.parts_mut().cluster)
                .expect("it is up");
            nodes.peers.disconnect(NodeId(former as u16));
        }
        cluster.until("the successor accepts a commit", |cluster| {
            let mut responses = others.iter().map(|it| cluster.call(*it, &commit, 7));
            responses.any(|it| it.topics[0].partitions[0].error_code == 0)
        });

        let response = cluster.call(former, &fetch, 5);
        (response.error_code == 0).then(|| response.topics[0].partitions[0].committed_offset)
    });
}

/// Returns the nodes that a broker shows with offline storage, and whether it reports a stall, a
/// few seconds after a change was requested while the disks of `hung` hang.
fn status_with_hung_disks(cluster: &mut Cluster, hung: &[usize]) -> (Vec<i32>, bool) {
    let broker = cluster.nodes - 1;
    let hangs = DiskFaults {
        latency_max: Span::seconds(36_000),
        ..DiskFaults::NONE
    };
    hung.iter().for_each(|it| cluster.set_faults(*it, 0, hangs));
    cluster.send_request(broker, &create_topic_request(TOPIC, 1, &[]), 7);
    cluster.advance(Span::seconds(5));
    let request = DescribeClusterRequest::default().with_endpoint_type(1);
    let request = request.with_unknown_tagged_field(WITH_CONTROLLERS, Default::default());
    let response = cluster.call(broker, &request, 2);
    let nodes = response.brokers.iter();
    let offline = nodes.filter(|it| it.unknown_tagged_fields.contains_key(&DISK_IN_TROUBLE));
    let is_stalled = (response.unknown_tagged_fields).contains_key(&METADATA_STALLED);
    (offline.map(|it| it.broker_id.0).collect(), is_stalled)
}

#[test]
fn a_separate_controller_with_a_hung_disk_is_reported() {
    for step in [0, 1] {
        let mut cluster = separate(6715, 3);
        let hung = (cluster.controller_node() + step) % 3;

        let status = status_with_hung_disks(&mut cluster, &[hung]);

        assert_eq!(status, (vec![NodeId(hung as u16).broker_id()], false));
    }
}

#[test]
fn a_quorum_that_cannot_commit_because_of_hung_disks_is_reported() {
    for (controllers, hung, is_stalled) in
        [(1, &[][..], false), (1, &[0], true), (3, &[1, 2], true)]
    {
        let mut cluster = separate(6716, controllers);

        let status = status_with_hung_disks(&mut cluster, hung);

        assert_eq!(status, (Vec::new(), is_stalled), "{hung:?}");
    }
}

#[test]
fn committed_offsets_get_more_replicas_when_a_node_with_a_peer_port_grows_by_a_list() {
    let mut cluster = Cluster::elastic(6717, &[1; 3], 1);
    cluster.boot(0);
    cluster.until_healthy();
    cluster.create_topic(0, TOPIC, 1);
    Committer::new(TOPIC, GROUP, Random::with_seed(1)).commit_up_to(&mut cluster, 1);
    cluster.kill(0);

    (cluster.nodes, cluster.listed) = (3, 3);
    (0..3).for_each(|node| cluster.boot(node));
    cluster.until_healthy();
    cluster.advance(Span::seconds(3));

    assert!(cluster.metadata(0).is_some_and(|it| it.roster().is_empty()));
    let replication = cluster.replication_of(0, OFFSETS_TOPIC);
    assert_eq!(replication.expect("the topic exists").0, 3);
}

#[test]
fn a_node_whose_id_an_empty_machine_has_taken_is_not_advised_to_delete_its_records() {
    let mut cluster = formed(6718, 3);
    cluster.kill(2);
    assert_eq!(
        cluster.request_id(3, Some(2)),
        JoinProgress::Admitted(NodeId(2))
    );
    cluster.net.name("node-2", 3);
    cluster.boot_at(3, 2, true).expect("an empty disk opens");
    cluster.until("the empty machine serves", |cluster| cluster.serves(3));
    cluster.may_exit.push(2);

    let lines = logged(|| {
        cluster.boot(2);
        cluster.until("the node exits", |cluster| !cluster.is_up(2));
    });

    let advice = lines
        .iter()
        .find(|it| it.contains("another process runs as node 2"));
    assert!(
        advice.is_some_and(|it| it.contains("Keep this directory")),
        "{lines:#?}"
    );
}
