//! Unclean elections, recovery and large reassignments that an operator requests.
//!
//! Each partition gets the replica with the longest log, and a large request takes few changes.

use super::Cluster;
use super::elections::{kill_and_wait, leader, set_of, write};
use super::placement::MIN_ISR;
use super::reassignment::reassignment_of;
use simulator::broker::{create_topic_request, name, text};
use thalweg_base::limits::REASSIGNED_AT_ONCE_MAX;
use thalweg_base::{ByteCount, NodeId, ShardId, WallMs};
use thalweg_cluster::quorum_log::BootJournal;
use thalweg_cluster::{MetadataError, MetadataLog, QuorumLog, Recovery};
use thalweg_journal::JournalError;
use thalweg_txn::TRANSACTIONS_TOPIC;
use thalweg_wire::messages::create_topics_request::CreatableReplicaAssignment;
use thalweg_wire::messages::elect_leaders_request::TopicPartitions;
use thalweg_wire::messages::{
    BrokerId, ElectLeadersRequest, InitProducerIdRequest, ListPartitionReassignmentsRequest,
};

const TOPIC: &str = "t";
const SMALL: u32 = 0;
const LARGE: u32 = 1;
const LARGE_RECORDS: usize = 100;
/// Every second of these partitions takes three steps.
const MANY: i32 = 5 * REASSIGNED_AT_ONCE_MAX as i32;

/// Boots the cluster, and creates a topic with a min ISR of one on these nodes.
fn with_topic(mut cluster: Cluster, partitions: i32, nodes: &[u16]) -> Cluster {
    (0..cluster.nodes).for_each(|node| cluster.boot(node));
    cluster.until_healthy();
    let brokers = Vec::from_iter(nodes.iter().map(|it| BrokerId(NodeId(*it).broker_id())));
    let assignment = |index| {
        CreatableReplicaAssignment::default()
            .with_partition_index(index)
            .with_broker_ids(brokers.clone())
    };
    let mut request = create_topic_request(TOPIC, -1, &[(MIN_ISR, "1")]);
    request.topics[0].assignments = (0..partitions).map(assignment).collect();
    request.topics[0].replication_factor = -1;
    cluster.create(&request).expect("it is created");
    cluster.until_healthy();
    cluster
}

fn records(cluster: &mut Cluster, node: usize, partition: u32) -> usize {
    let stream = cluster.place(TOPIC, partition).stream;
    cluster.values_on_disk(node, stream).len()
}

/// Loses the leader, node 2, during a move from node 3 to node 4. Node 4 has the only record of the
/// small partition, which is the newest of all. Node 3 has all of the large partition.
fn with_crossed_logs(seed: u64) -> Cluster {
    let mut cluster = Cluster::down_of(seed, &[1; 5]);
    let throttle = ("follower.replication.throttled.rate", "100000".to_owned());
    cluster.broker_configs.push(throttle);
    let mut cluster = with_topic(cluster, 2, &[2, 3]);
    (0..LARGE_RECORDS).for_each(|_| write(&mut cluster, LARGE, &"x".repeat(20_000)));
    kill_and_wait(&mut cluster, 3);
    cluster.reassign_all(TOPIC, Some(&[2, 4]));
    write(&mut cluster, SMALL, "newest");
    // The next catch-up begins with the small partition.
    kill_and_wait(&mut cluster, 4);
    cluster.boot(4);
    cluster.until("node 4 has the record", |it| {
        it.serves(4) && records(it, 4, SMALL) == 1
    });
    kill_and_wait(&mut cluster, 2);
    cluster.boot(3);
    cluster.until("node 3 is back", |it| it.serves(3));
    assert!(records(&mut cluster, 4, LARGE) < LARGE_RECORDS);
    cluster
}

/// Returns how many records the leaders have, once both partitions have one.
fn records_of_leaders(cluster: &mut Cluster) -> [usize; 2] {
    cluster.until("both have leaders", |it| {
        (0..2).all(|partition| leader(it, partition).is_some())
    });
    [SMALL, LARGE].map(|partition| {
        write(cluster, partition, "later");
        let node = leader(cluster, partition).expect("it has one");
        records(cluster, node, partition) - 1
    })
}

/// Requests unclean elections, and returns true if all succeed.
fn elect_unclean(cluster: &mut Cluster, partitions: Vec<i32>) -> bool {
    let partitions = TopicPartitions::default()
        .with_topic(name(TOPIC))
        .with_partitions(partitions);
    let request = ElectLeadersRequest::default()
        .with_election_type(1)
        .with_topic_partitions(Some(vec![partitions]));
    let response = cluster.call(0, &request, 2);
    let results = &response.replica_election_results[0].partition_result;
    results.iter().all(|it| it.error_code == 0)
}

/// Recovers the cluster from the first survivor, and wipes the nodes that are none.
fn order_recovery(cluster: &mut Cluster, survivors: &[usize]) -> Recovery {
    let known = cluster.metadata(survivors[0]).expect("it is up");
    let order = Recovery {
        from: known.cluster_id().to_owned(),
        to: "recovered".to_owned(),
        survivors: survivors[1..].iter().map(|it| NodeId(*it as u16)).collect(),
        joins: false,
    };
    for node in 0..cluster.nodes {
        cluster.kill(node);
        if !survivors.contains(&node) {
            cluster.wipe(node);
        }
    }
    cluster.recovery = Some((survivors[0], order.clone()));
    order
}

/// Checks that `elect` keeps all records of the running replicas.
fn check_keeps_longest_logs(elect: impl Fn(&mut Cluster)) {
    let mut cluster = with_crossed_logs(1);

    elect(&mut cluster);

    assert_eq!(records_of_leaders(&mut cluster), [1, LARGE_RECORDS]);
}

#[test]
fn an_unclean_election_keeps_the_longest_log_of_each_partition() {
    check_keeps_longest_logs(|cluster| {
        cluster.until("both are elected", |it| elect_unclean(it, vec![0, 1]));
    });
}

#[test]
fn a_recovery_from_two_survivors_keeps_the_longest_log_of_each_partition() {
    check_keeps_longest_logs(|cluster| {
        let order = order_recovery(cluster, &[3, 4]);
        cluster.boot(3);
        cluster.recovery = Some((
            4,
            Recovery {
                joins: true,
                ..order
            },
        ));
        [4, 0, 1, 2].into_iter().for_each(|node| cluster.boot(node));
        cluster.until("the nodes serve", |it| (0..5).all(|node| it.serves(node)));
    });
}

/// Returns true if a recovery from node 0 does not fit into the open segment of its journal.
fn needs_a_segment(cluster: &mut Cluster, order: &Recovery) -> bool {
    cluster.with_journal_of(0, ShardId::ZERO, |journal, directory, _| {
        let log = MetadataLog::open(journal, directory).expect("it is intact");
        let Ok(Ok(quorum)) = QuorumLog::open(NodeId(0), log, journal, directory, 0) else {
            panic!("the node has no quorum state");
        };
        let directory = None;
        let mut to = BootJournal { journal, directory };
        let recovered = quorum.into_archive_at_boot(&mut to).and_then(|log| {
            QuorumLog::recover_at_boot(NodeId(0), log, order, &mut to, WallMs(0), 0)
        });
        matches!(recovered, Err(MetadataError::Journal(JournalError::Busy)))
    })
}

#[test]
fn a_recovery_starts_although_the_open_segment_is_full() {
    let full_after = |records: usize| {
        let mut cluster = Cluster::down(2, 1);
        cluster.journal.segment_bytes = ByteCount::kib(256);
        cluster.journal.chunk_bytes = ByteCount::kib(64);
        cluster.journal.reserve_bytes = cluster.journal.segment_bytes;
        let mut cluster = with_topic(cluster, 1, &[0]);
        (0..records).for_each(|_| write(&mut cluster, 0, "record"));
        let order = order_recovery(&mut cluster, &[0]);
        // The probe sees the disk as a power cut leaves it.
        cluster.net.world(0).disk(ShardId::ZERO).cut_power();
        needs_a_segment(&mut cluster, &order).then_some((cluster, records))
    };
    let full = (0..64).find_map(full_after);
    let (mut cluster, records) = full.expect("some number of records fills the segment");

    cluster.boot_at(0, 0, true).expect("it starts");

    (1..3).for_each(|node| cluster.boot(node));
    cluster.until_healthy();
    assert_eq!(self::records(&mut cluster, 0, 0), records);
}

/// Runs a request, and checks that it takes only a few metadata changes.
#[track_caller]
fn check_few_changes(cluster: &mut Cluster, request: impl FnOnce(&mut Cluster)) {
    let version = |cluster: &mut Cluster| cluster.metadata(0).expect("it is up").version();
    let before = version(cluster);
    request(cluster);
    let changes = version(cluster) - before;
    assert!((2..30).contains(&changes), "{changes}");
}

fn reassign_every_second(cluster: &mut Cluster, brokers: Option<&[i32]>) {
    let lists = (0..MANY)
        .step_by(2)
        .map(|it| (it, brokers.unwrap_or_default()));
    let mut request = reassignment_of(TOPIC, &Vec::from_iter(lists));
    if brokers.is_none() {
        (request.topics[0].partitions.iter_mut()).for_each(|it| it.replicas = None);
    }
    check_few_changes(cluster, |cluster| {
        let response = cluster.call(0, &request, 1);
        assert!((response.responses[0].partitions.iter()).all(|it| it.error_code == 0));
    });
}

fn reassigning(cluster: &mut Cluster) -> Vec<i32> {
    let request = ListPartitionReassignmentsRequest::default().with_topics(None);
    let response = cluster.call(0, &request, 0);
    let partitions = response.topics.iter().flat_map(|it| &it.partitions);
    partitions.map(|it| it.partition_index).collect()
}

#[test]
fn scattered_partitions_are_moved_listed_cancelled_and_completed_in_few_changes() {
    let mut cluster = with_topic(Cluster::down(3, 1), MANY, &[0, 1]);
    let last = MANY as u32 - 2;
    write(&mut cluster, last, "moves");
    kill_and_wait(&mut cluster, 2);

    reassign_every_second(&mut cluster, Some(&[0, 2000]));
    assert_eq!(
        reassigning(&mut cluster),
        Vec::from_iter((0..MANY).step_by(2))
    );
    reassign_every_second(&mut cluster, None);
    assert_eq!(reassigning(&mut cluster), [0; 0]);
    reassign_every_second(&mut cluster, Some(&[0, 2000]));
    check_few_changes(&mut cluster, |cluster| {
        cluster.boot(2);
        cluster.until("the moves end", |it| reassigning(it).is_empty());
    });

    let nodes = [last, last + 1].map(|it| cluster.set_of(TOPIC, it).nodes);
    assert_eq!(nodes, [[0, 2], [0, 1]].map(|ids| ids.map(NodeId).to_vec()));
    assert_eq!(records(&mut cluster, 2, last), 1);
}

#[test]
fn scattered_partitions_are_elected_in_steps_that_share_the_reports_of_their_replicas() {
    let mut cluster = with_topic(Cluster::down_of(4, &[1; 5]), MANY, &[2, 3, 4]);
    let last = MANY as u32 - 2;
    kill_and_wait(&mut cluster, 3);
    write(&mut cluster, last, "only on 2 and 4");
    kill_and_wait(&mut cluster, 4);
    // Node 3 returns first, or the quorum would be lost.
    cluster.net.cut(2, 3);
    cluster.boot(3);
    cluster.until("node 3 is back", |it| it.serves(3));
    kill_and_wait(&mut cluster, 2);
    cluster.boot(4);
    cluster.until("the replicas are compared", |it| {
        set_of(it, 0).is_some_and(|set| {
            set.nodes
                .iter()
                .filter_map(|it| set.positions_of(*it))
                .count()
                == 2
        })
    });

    check_few_changes(&mut cluster, |cluster| {
        assert!(elect_unclean(cluster, (0..MANY).step_by(2).collect()));
    });

    assert_eq!(
        [0, last].map(|it| leader(&mut cluster, it)),
        [Some(3), Some(4)]
    );
    assert_eq!(leader(&mut cluster, 1), None);
}

/// Starts a transactional producer at its coordinator, and returns its producer id and epoch.
pub fn init_producer(cluster: &mut Cluster, coordinator: usize) -> (i64, i16) {
    let request = InitProducerIdRequest::default()
        .with_transactional_id(Some(text("tx").into()))
        .with_transaction_timeout_ms(20_000);
    let mut producer = (-1, -1);
    cluster.until("the coordinator has loaded", |it| {
        let response = it.call(coordinator, &request, 4);
        producer = (response.producer_id.0, response.producer_epoch);
        response.error_code == 0
    });
    producer
}

#[test]
fn a_coordinator_that_was_elected_uncleanly_repeats_no_producer_epoch() {
    let mut cluster = with_topic(Cluster::down_of(5, &[1; 5]), 1, &[0]);
    let mut request = create_topic_request(TRANSACTIONS_TOPIC, -1, &[(MIN_ISR, "1")]);
    let brokers = [2, 3].map(|it| BrokerId(NodeId(it).broker_id()));
    let assignment = CreatableReplicaAssignment::default().with_broker_ids(brokers.into());
    request.topics[0].assignments = vec![assignment];
    cluster.create(&request).expect("it is created");
    let (id, _) = init_producer(&mut cluster, 2);
    kill_and_wait(&mut cluster, 3);
    assert_eq!(init_producer(&mut cluster, 2), (id, 1));
    kill_and_wait(&mut cluster, 2);
    cluster.boot(3);
    let partitions = TopicPartitions::default()
        .with_topic(name(TRANSACTIONS_TOPIC))
        .with_partitions(vec![0]);
    let election = ElectLeadersRequest::default()
        .with_election_type(1)
        .with_topic_partitions(Some(vec![partitions]));

    cluster.until("node 3 leads", |it| {
        it.call(0, &election, 2);
        it.serves(3) && it.leader(0, TRANSACTIONS_TOPIC, 0) == Some(3)
    });

    let (new_id, _) = init_producer(&mut cluster, 3);
    assert_ne!(new_id, id);
    assert_eq!(init_producer(&mut cluster, 3), (new_id, 2));
}
