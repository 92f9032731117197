//! Tests that damaged records are repaired from other replicas, and no intact copy is discarded.

use super::clients::Committer;
use super::scripted::{TOPIC, with_topic};
use super::transactions::{self, Transactor};
use super::{Cluster, NODES};
use simulator::broker::configs::edit_of;
use simulator::broker::{batch_of, create_topic_request, produce_of};
use thalweg_base::random::Random;
use thalweg_base::{ShardId, Span};
use thalweg_groups::OFFSETS_TOPIC;
use thalweg_journal::StreamId;
use thalweg_runtime::sim::logged;
use thalweg_wire::ErrorCode;
use thalweg_wire::codes::DISK_USE;
use thalweg_wire::disk_use::DiskReport;
use thalweg_wire::messages::DescribeLogDirsRequest;

/// A byte position in a write group's header, where damage also loses the group's rows. `IN_BATCH`
/// is one in its first batch.
pub const IN_HEADER: u64 = 20;
pub const IN_BATCH: u64 = 64 + 63;
const VALUES: [&str; 5] = ["value 0", "value 1", "value 2", "value 3", "value 4"];
const REPAIRED: &str = "thalweg_repaired_ranges_total";

/// Returns a cluster whose topic has `VALUES`, one per write group, and the topic's leader.
fn with_values(seed: u64) -> (Cluster, usize) {
    let (mut cluster, leader) = with_topic(seed);
    for value in VALUES {
        cluster.advance(Span::millis(300));
        cluster.produce(value);
    }
    cluster.write_metadata();
    (cluster, leader)
}

/// Each node in turn loses the last record; with a damaged header, that is a lost tail.
/// Returns the reason and the message of each fault that a node reports to the status.
fn faults(cluster: &mut Cluster, node: usize) -> Vec<String> {
    let request = DescribeLogDirsRequest::default();
    let request = request.with_unknown_tagged_field(DISK_USE, Default::default());
    let json = &cluster.call(node, &request, 4).unknown_tagged_fields[&DISK_USE];
    let report: DiskReport = serde_json::from_slice(json).expect("a report");
    let faults = report.faults.iter();
    Vec::from_iter(faults.map(|it| format!("{}: {}", it.reason, it.message)))
}

#[test]
fn three_disks_with_different_damage_repair_each_other_and_truncate_nothing() {
    for at in [IN_BATCH, IN_HEADER] {
        for shift in 0..NODES {
            let (mut cluster, _) = with_values(700 + shift as u64);
            cluster.kill_all();
            for node in 0..NODES {
                let value = VALUES[(node + shift) % NODES * 2];
                cluster.flip_bit(node, value.as_bytes(), at);
            }

            cluster.boot_all();
            cluster.until_repaired();

            cluster.check_everywhere(&VALUES);
            for node in 0..NODES {
                let truncated = cluster.metric_of(node, "thalweg_truncated_records_total");
                assert_eq!(truncated, 0);
            }
            cluster.kill_all();
            cluster.boot_all();
            cluster.produce("value 5");
            cluster.until_repaired();
            cluster.check_everywhere(&[&VALUES[..], &["value 5"]].concat());
            cluster.check_replicas();
        }
    }
}

#[test]
fn consecutive_damaged_batches_are_repaired_in_one_piece() {
    let (mut cluster, leader) = with_topic(705);
    let values = Vec::from_iter((10..70).map(|it| format!("value {it};")));
    values.iter().for_each(|it| cluster.produce(it));
    cluster.write_metadata();
    cluster.kill_all();
    for value in &values[5..55] {
        let disk = cluster.net.world(leader).disk(ShardId::ZERO);
        assert!(disk.rot_bytes(value.as_bytes()));
    }

    cluster.boot_all();
    cluster.until_repaired();

    cluster.check_everywhere(&Vec::from_iter(values.iter().map(String::as_str)));
    assert_eq!(cluster.metric_of(leader, REPAIRED), 1);
}

#[test]
fn a_range_that_no_replica_has_is_one_reported_gap_and_a_new_replica_catches_up_past_it() {
    for at in [IN_BATCH, IN_HEADER] {
        let (mut cluster, leader) = with_values(710);
        let replaced = (leader + 1) % NODES;
        cluster.kill_all();
        (0..NODES).for_each(|node| cluster.flip_bit(node, VALUES[2].as_bytes(), at));

        let lines = logged(|| {
            cluster.boot_all();
            cluster.until_repaired();
            cluster.kill(replaced);
            cluster.wipe(replaced);
            cluster.boot(replaced);
            cluster.until_repaired();
        });

        let gaps = lines.iter().filter(|it| it.contains("no replica has an"));
        let gaps: Vec<&String> = gaps.collect();
        assert_eq!(gaps.len(), NODES + 1, "{lines:#?}");
        assert!(gaps.iter().all(|it| it.contains("first=2 last=2")));
        cluster.produce("value 5");
        let leader = cluster.leader(replaced, TOPIC, 0).expect("it is led");
        if leader != replaced {
            cluster.kill(leader);
        }
        cluster.produce("value 6");
        assert_eq!(cluster.leader(replaced, TOPIC, 0), Some(replaced));
        let mut fetch = |offset| {
            cluster
                .fetch_from_leader(replaced, offset)
                .expect("an answer")
        };
        assert_eq!(fetch(0).1.len(), 2);
        assert_eq!(fetch(2).0, ErrorCode::CorruptMessage.code());
        assert_eq!(fetch(3).1.len(), 4);
        let lost = format!("lost_records: has damaged records in {TOPIC}-0 at 2 to 2");
        assert_eq!(faults(&mut cluster, replaced), [lost]);
    }
}

#[test]
fn while_the_only_good_copy_is_away_readers_retry_and_the_replica_set_takes_writes() {
    let (mut cluster, leader) = with_values(720);
    let (away, behind) = ((leader + 1) % NODES, (leader + 2) % NODES);
    cluster.kill(behind);
    cluster.produce("missed by one");
    cluster.advance(Span::millis(300));
    cluster.produce("the last");
    cluster.advance(Span::millis(300));
    cluster.kill(leader);
    cluster.kill(away);
    cluster.flip_bit(leader, b"missed by one", IN_BATCH);

    cluster.boot(leader);
    cluster.boot(behind);
    cluster.produce("without the good copy");

    let fetched = cluster.fetch_from_leader(leader, 5).expect("an answer");
    assert_eq!(fetched.0, ErrorCode::NotLeaderOrFollower.code());
    let damaged = format!("damaged_records: has damaged records in {TOPIC}-0 at 5 to 5");
    assert_eq!(faults(&mut cluster, leader), [damaged]);
    cluster.boot(away);
    cluster.until_repaired();
    assert_eq!(faults(&mut cluster, leader), [""; 0]);
    let more = ["missed by one", "the last", "without the good copy"];
    cluster.check_everywhere(&[&VALUES[..], &more].concat());
}

/// Two replicas lose the row of one batch or marker, and restart again before the third is back.
#[test]
fn transaction_state_is_right_after_a_repair_of_rows_that_recovery_has_missed() {
    for lost in 3..7 {
        let mut cluster = Cluster::formed(730 + lost as u64);
        cluster.create_topic(0, transactions::TOPIC, transactions::PARTITIONS);
        let mut transactor = Transactor::new(Random::with_seed(5), false);
        cluster.until("transactions have ended", |cluster| {
            transactor.step(cluster);
            transactor.ended() >= 10
        });
        cluster.until("their markers are written", transactions::are_ended);
        cluster.write_metadata();
        let committed = transactor.check(&mut cluster);
        assert!(committed.len() < 10, "some were aborted: {committed:?}");
        let stream = cluster.place(transactions::TOPIC, 0).stream;
        let batches = cluster.stored_batches(0, stream);
        let aborted = (0..).find(|it| !committed.contains(it)).expect("one");
        let needle = &batches[(2 * aborted as usize + lost).saturating_sub(4)];
        cluster.kill_all();
        (0..2).for_each(|node| cluster.flip_bit(node, needle, IN_HEADER));

        for _ in 0..2 {
            (0..2).for_each(|node| cluster.boot(node));
            cluster.advance(Span::seconds(3));
            (0..2).for_each(|node| cluster.kill(node));
        }
        cluster.boot_all();
        cluster.until_repaired();

        assert_eq!(transactor.check(&mut cluster), committed);
        cluster.check_replicas();
    }
}

#[test]
fn a_coordinator_serves_no_older_offset_while_a_replica_may_have_the_damaged_commit() {
    let (mut cluster, _) = with_topic(740);
    let mut committer = Committer::new(TOPIC, "a-group", Random::with_seed(740));
    committer.commit_up_to(&mut cluster, 1);
    cluster.advance(Span::millis(300));
    committer.commit_up_to(&mut cluster, 2);
    cluster.advance(Span::millis(300));
    let known = cluster.metadata(0).expect("it is up");
    let places = known.topic(OFFSETS_TOPIC).expect("it exists").partitions();
    let streams: Vec<StreamId> = places.map(|place| place.stream).collect();
    let mut stored = streams.iter().map(|it| cluster.stored_batches(0, *it));
    let newest = stored.find_map(|mut it| it.pop()).expect("a commit");
    cluster.kill_all();
    (0..2).for_each(|node| cluster.flip_bit(node, &newest, IN_BATCH));

    (0..2).for_each(|node| cluster.boot(node));
    // The committer fetches its offset first, and panics unless that is 2.
    for _ in 0..1_600 {
        committer.step(&mut cluster);
        cluster.advance(Span::millis(5));
    }

    assert_eq!(committer.acked, 2);
    cluster.boot(2);
    committer.commit_up_to(&mut cluster, 3);
}

#[test]
fn the_scrub_repairs_what_no_client_reads_on_leaders_and_followers() {
    let (mut cluster, leader) = with_values(750);
    let edits = [("log.scrub.interval.ms", 0, Some("10000"))];
    let response = cluster.call(0, &edit_of(4, "", &edits), 1);
    assert_eq!(response.responses[0].error_code, 0, "{response:?}");
    for (node, value) in (0..NODES).zip(VALUES) {
        cluster.flip_bit(node, value.as_bytes(), IN_BATCH);
    }

    cluster.until("each has repaired its record", |cluster| {
        (0..NODES).all(|node| cluster.metric_of(node, REPAIRED) == 1)
    });

    cluster.advance(Span::millis(200));
    cluster.check_everywhere(&VALUES);
    assert_eq!(cluster.leader(0, TOPIC, 0), Some(leader));
}

/// The record is in a sealed segment, which a start does not check.
#[test]
fn a_fetch_or_a_catch_up_read_that_finds_damage_has_it_repaired() {
    for is_fetched in [true, false] {
        let mut cluster = Cluster::formed(760);
        let response = cluster.call(0, &create_topic_request(TOPIC, 1, &[]), 7);
        assert_eq!(response.topics[0].error_code, 0);
        cluster.advance(Span::millis(300));
        cluster.produce(VALUES[0]);
        let leader = cluster.leader(0, TOPIC, 0).expect("it is led");
        let filler = produce_of(TOPIC, 0, -1, batch_of(&vec![7; 900_000]));
        (0..11).for_each(|_| drop(cluster.call(leader, &filler, 9)));
        cluster.advance(Span::seconds(1));
        cluster.kill_all();
        cluster.boot_all();
        cluster.until_repaired();
        let leader = cluster.leader(0, TOPIC, 0).expect("it is led");
        cluster.flip_bit(leader, VALUES[0].as_bytes(), IN_BATCH);

        if is_fetched {
            cluster.until("the record is served", |cluster| {
                let (code, values) = cluster.fetch_from_leader(0, 0).expect("an answer");
                assert_ne!(code, ErrorCode::CorruptMessage.code());
                !values.is_empty()
            });
        } else {
            let replaced = (leader + 1) % NODES;
            cluster.kill(replaced);
            cluster.wipe(replaced);
            cluster.boot(replaced);
        }
        cluster.until_repaired();

        assert_eq!(cluster.metric_of(leader, REPAIRED), 1);
        cluster.check_replicas();
    }
}
