//! The batches that an idempotent producer has in flight behind one that is refused.

use super::moves::cluster_with;
use super::planted::{code_of, numbered};
use super::scripted::{TOPIC, with_topic};
use super::{Cluster, NODES};
use simulator::broker::admin_apis::deletion_of;
use simulator::broker::{create_topic_request, produce_of};
use thalweg_base::{ByteCount, ShardId, Span};
use thalweg_runtime::sim::DiskFaults;
use thalweg_wire::ErrorCode;
use thalweg_wire::batch::BatchBuilder;

const OK: ErrorCode = ErrorCode::None;
const NOT_LEADER: ErrorCode = ErrorCode::NotLeaderOrFollower;

#[test]
fn a_batch_at_the_leader_does_not_overtake_one_that_another_node_refused() {
    // In the first round the partition has no state for the producer; in the second it has.
    let (mut cluster, leader) = with_topic(4_601);
    for first in [0, 3] {
        let refused = cluster.pipeline((leader + 1) % NODES, [numbered(first)]);
        let behind = cluster.pipeline(leader, [first + 1, first + 2].map(numbered));
        let resent = cluster.pipeline(leader, [first, first + 1, first + 2].map(numbered));

        assert_eq!((refused, behind), ([NOT_LEADER], [NOT_LEADER; 2]));
        assert_eq!(resent, [OK; 3]);
    }

    cluster.check_everywhere(&["0", "1", "2", "3", "4", "5"]);
}

#[test]
fn a_gap_that_the_producer_does_not_fill_is_out_of_order() {
    let (mut cluster, leader) = with_topic(4_602);
    // A leader returns fatal errors only once its peers have responded to it.
    cluster.advance(Span::millis(400));

    let codes = cluster.pipeline(leader, [0, 2, 2, 1].map(numbered));

    let out_of_order = ErrorCode::OutOfOrderSequenceNumber;
    assert_eq!(codes, [OK, NOT_LEADER, out_of_order, OK]);
}

#[test]
fn javas_retry_of_a_batch_before_the_last_five_is_confirmed_once_it_is_committed() {
    let (mut cluster, leader) = with_topic(4_604);
    cluster.advance(Span::millis(400));
    let java = cluster.connect_as_java(leader);

    let uncommitted = cluster.pipeline_on(java, [0, 1, 2, 3, 4, 5, 0].map(numbered));
    let committed = cluster.pipeline_on(java, [0, 1, 7].map(numbered));
    let of_another_client = cluster.pipeline(leader, [numbered(0)]);

    assert_eq!(uncommitted[6], ErrorCode::RequestTimedOut);
    assert_eq!(
        committed,
        [ErrorCode::DuplicateSequenceNumber, OK, NOT_LEADER]
    );
    assert_eq!(of_another_client, [ErrorCode::OutOfOrderSequenceNumber]);
    cluster.check_everywhere(&["0", "1", "2", "3", "4", "5"]);
}

#[test]
fn a_batch_behind_one_that_the_full_disk_refused_gets_the_same_error() {
    let mut cluster = Cluster::down(4_603, 1);
    cluster.boot_as(0, false);
    cluster.advance(Span::seconds(1));
    assert_eq!(
        cluster
            .call(0, &create_topic_request(TOPIC, 1, &[]), 7)
            .topics[0]
            .error_code,
        0
    );
    let capacity = ByteCount(cluster.net.world(0).disk(ShardId::ZERO).used().0);
    cluster.set_faults(
        0,
        0,
        DiskFaults {
            capacity,
            ..DiskFaults::NONE
        },
    );
    let large = |sequence| {
        let batch = BatchBuilder::new().producer(9, 0, sequence);
        let batch = batch.value(1_760_000_000_000, &vec![0; 900_000]).build();
        produce_of(TOPIC, 0, -1, batch)
    };
    let full = ErrorCode::KafkaStorageError;
    let refused = (0..100).find(|it| cluster.pipeline(0, [large(*it)]) == [full]);
    let refused = refused.expect("the disk becomes full");

    let behind = cluster.pipeline(0, [numbered(refused + 1)]);
    cluster.clear_disk_faults(0);
    cluster.until("the disk has space", |it| {
        it.pipeline(0, [large(refused)]) == [OK]
    });

    assert_eq!(behind, [full]);
    assert_eq!(cluster.pipeline(0, [numbered(refused + 1)]), [OK]);
}

#[test]
fn a_deleted_batch_is_recognised_only_by_replicas_that_had_stored_it() {
    let mut cluster = cluster_with(4_610, 4, &[1], &[]);
    let offset_on = |cluster: &mut Cluster, node| {
        cluster.advance(Span::millis(400));
        let response = cluster.call(node, &numbered(0), 9);
        assert_eq!(code_of(&response), OK);
        response.responses[0].partition_responses[0].base_offset
    };
    assert_eq!(offset_on(&mut cluster, 1), 0);
    cluster.move_all(TOPIC, &[1, 2]);

    let response = cluster.call(1, &deletion_of(TOPIC, &[(0, 1)]), 2);
    assert_eq!(response.topics[0].partitions[0].low_watermark, 1);

    assert_eq!(offset_on(&mut cluster, 1), 0);
    cluster.move_all(TOPIC, &[2]);
    assert_eq!(offset_on(&mut cluster, 2), 0);
    cluster.move_all(TOPIC, &[3]);
    assert_eq!(offset_on(&mut cluster, 3), 1);
}
