//! Tests of compaction in a cluster. Each replica compacts independently, and an empty replica
//! copies the leader's compacted log.

use super::{Cluster, NODES};
use simulator::broker::configs::edit_of;
use simulator::broker::{fetch_of, produce_of};
pub use simulator::cluster::compaction::*;
use thalweg_base::plant::plant;
use thalweg_base::{ByteCount, ShardId, Span};
use thalweg_log::Offset;
use thalweg_runtime::sim::{LinkSpeed, logged};
use thalweg_wire::batch::{BatchBuilder, NewRecord};
use thalweg_wire::codes::DEBUGGING_REPLICA_ID;
use thalweg_wire::messages::MetadataRequest;
use thalweg_wire::messages::metadata_request::MetadataRequestTopic;

#[test]
fn a_replica_that_catches_up_after_compaction_has_the_compacted_log_and_can_lead() {
    let mut cluster = Cluster::formed(91);
    cluster.create_compacted("86400000");
    cluster.write(0..300);
    let newest: Vec<Found> = (295..300).map(|it| (it, it.to_string())).collect();

    cluster.advance(Span::seconds(40));

    cluster.check_one_record_per_key();
    assert_eq!(cluster.consume(), newest);
    cluster.replace_all();
    cluster.write(300..302);

    let mut expected = newest;
    expected.extend((300..302).map(|it| (it, it.to_string())));
    assert_eq!(cluster.consume(), expected);
}

#[test]
fn a_round_of_compaction_logs_nothing_at_info() {
    let mut cluster = Cluster::formed(96);
    cluster.create_compacted("86400000");

    let lines = logged(|| {
        cluster.write(0..50);
        cluster.advance(Span::seconds(40));
    });

    cluster.check_one_record_per_key();
    assert!(lines.is_empty(), "{lines:#?}");
}

#[test]
fn a_compacted_topic_of_one_node_is_copied_as_it_is() {
    let mut cluster = Cluster::formed(94);
    cluster.create_compacted_on(1, "86400000");
    cluster.write(0..300);
    cluster.advance(Span::seconds(40));
    let mut expected = cluster.consume();
    assert_eq!(expected.len(), KEYS);
    let leader = cluster.leads();

    cluster.add_replicas(TOPIC, &[(0, &[0, 1000, 2000])]);
    cluster.until("the others have it", Cluster::is_healthy);
    cluster.kill(leader);
    // Once this write is acknowledged, the new leader's high watermark covers all earlier records.
    cluster.write(300..301);

    expected.push((300, "300".to_owned()));
    assert_eq!(cluster.consume(), expected);
}

/// Returns the offsets and error codes for a producer that retries its five in-flight batches,
/// after compaction has removed their records on all nodes.
fn results_of_resent_batches() -> Vec<(i64, i16)> {
    let mut cluster = Cluster::formed(93);
    cluster.create_compacted("86400000");
    let record = NewRecord {
        timestamp: 1_000,
        key: Some(b"key 0"),
        value: Some(b"once"),
        headers: &[],
    };
    let batch = |sequence| {
        BatchBuilder::new()
            .producer(7, 0, sequence)
            .record(record)
            .build()
    };
    for sequence in 0..5 {
        assert_eq!(cluster.send(&batch(sequence)), i64::from(sequence));
    }
    cluster.write(0..50);
    cluster.advance(Span::seconds(40));
    cluster.replace_all();
    cluster.write(50..51);

    let leader = cluster.leads();
    let resend = |sequence| {
        let reply = cluster.call(leader, &produce_of(TOPIC, 0, -1, batch(sequence)), 9);
        let part = &reply.responses[0].partition_responses[0];
        (part.base_offset, part.error_code)
    };
    (0..5).map(resend).collect()
}

#[test]
fn rebuilt_replicas_still_deduplicate_compacted_batches() {
    assert_eq!(
        results_of_resent_batches(),
        [0, 1, 2, 3, 4].map(|it| (it, 0))
    );
}

/// The replica had the tombstone before the rollback, so the others have already dropped it.
#[test]
fn a_deleted_key_does_not_reappear_after_a_disk_rollback() {
    check_disk_rollback(|_, _| {});
}

#[test]
fn a_leader_that_was_restarted_still_knows_that_it_has_dropped_tombstones() {
    check_disk_rollback(|cluster, victim| {
        for node in (0..NODES).filter(|it| *it != victim) {
            cluster.kill(node);
            cluster.boot(node);
        }
        cluster.advance(Span::seconds(10));
    });
}

/// Asserts that a disk rollback restores no deleted key. `meanwhile` runs while the node is down.
fn check_disk_rollback(meanwhile: impl FnOnce(&mut Cluster, usize)) {
    let mut cluster = Cluster::formed(93);
    cluster.create_compacted("0");
    let stream = cluster.place(TOPIC, 0).stream;
    cluster.write_one("a key", Some("deleted"));
    cluster.advance(Span::seconds(1));
    let victim = (cluster.leads() + 1) % NODES;
    let former = cluster.snapshot_disk(victim);
    cluster.write_one("a key", None);
    for round in 0..3 {
        cluster.write(100 * round..100 * (round + 1));
        cluster.advance(Span::seconds(40));
    }
    let left = cluster.consume();
    assert_eq!(left.len(), KEYS, "nothing is left of the key: {left:?}");

    cluster.kill(victim);
    meanwhile(&mut cluster, victim);
    *cluster.net.world(victim).disk(ShardId::ZERO) = former;
    cluster.boot(victim);
    cluster.until("the replica has caught up", Cluster::is_healthy);
    cluster.advance(Span::seconds(40));

    let found = cluster.values_on_disk(victim, stream);
    assert!(!found.contains(&b"deleted".to_vec()), "{found:?}");
}

#[test]
fn a_deleted_key_does_not_come_back_with_a_repair_from_a_replica_that_has_compacted_further() {
    assert!(!is_key_back_after_repair(false));
}

#[test]
fn a_deleted_key_does_not_come_back_from_the_compacted_part_of_a_repaired_replica() {
    assert!(!is_key_back_after_repair(true));

    let _planted = plant("compacted records are not resynced");
    assert!(is_key_back_after_repair(true), "the bug is noticed");
}

/// Damages a tombstone that the other replicas have dropped, together with its key. If
/// `compacts_value`, the damaged replica has compacted its log past the key's value before.
fn is_key_back_after_repair(compacts_value: bool) -> bool {
    let mut cluster = Cluster::formed(95);
    cluster.create_compacted("0");
    let stream = cluster.place(TOPIC, 0).stream;
    let victim = (cluster.leads() + 1) % NODES;
    cluster.write_one("a key", Some("deleted"));
    if compacts_value {
        cluster.advance(Span::seconds(40));
    }
    let machine = cluster.net.world(victim).machine_mut(ShardId::ZERO);
    let owner = machine.expect("it is up").parts_mut().replicas;
    let state = (owner.partitions).compaction_state(&owner.journal, stream, &[]);
    assert_eq!(state.until.0, i64::from(compacts_value));
    // Without its clock the shard compacts nothing.
    owner.retention.clock = None;
    cluster.advance(Span::seconds(1));
    cluster.write_one("a key", None);
    for round in 0..3 {
        cluster.advance(Span::seconds(1));
        cluster.write(20 * round..20 * (round + 1));
        cluster.advance(Span::seconds(40));
    }
    assert_eq!(cluster.consume().len(), KEYS, "the tombstone was dropped");
    let batches = cluster.stored_batches(victim, stream);
    cluster.kill(victim);
    cluster.flip_bit(victim, &batches[1], super::repair::IN_BATCH);

    cluster.boot(victim);
    cluster.until_repaired();

    let found = cluster.values_on_disk(victim, stream);
    assert!(!found.is_empty());
    found.contains(&b"deleted".to_vec())
}

/// Compaction can rewrite a damaged batch from the cache while the repair of another copies the
/// records around it. Here the flipped bit is restored instead.
#[test]
fn a_resync_is_completed_although_the_damaged_batch_has_become_readable() {
    let (mut cluster, victim) = with_tombstone_dropped_by_one_replica();
    let place = cluster.place(TOPIC, 0);
    let batches = cluster.stored_batches(victim, place.stream);
    let batch_of = |value: &[u8]| {
        let batch = batches.iter().find(|it| it.ends_with(value));
        batch.expect("compaction keeps it").to_vec()
    };
    let (mut first, mut batch) = (batch_of(b"first\0"), batch_of(b"permanent\0"));
    // The restart empties the cache, and must not find the damage itself.
    cluster.kill(victim);
    cluster.boot(victim);
    cluster.until_healthy();
    let flip = |cluster: &mut Cluster, batch: &mut Vec<u8>| {
        assert!((cluster.net.world(victim).disk(ShardId::ZERO)).rot_bytes(batch));
        *batch.last_mut().expect("it has bytes") ^= 1 << 3;
    };
    flip(&mut cluster, &mut first);
    flip(&mut cluster, &mut batch);
    let delay = Span::millis(50);
    for source in (0..NODES).filter(|it| *it != victim) {
        (cluster.net).set_link(
            source,
            victim,
            LinkSpeed {
                delay,
                ..LinkSpeed::default()
            },
        );
    }

    let damage_at = |cluster: &mut Cluster, offset| {
        let read = fetch_of(&[(TOPIC, 0, offset)], 0, 0);
        let read = read.with_replica_id(DEBUGGING_REPLICA_ID.into());
        cluster.send_request(victim, &read, 12);
        let shard = cluster.owner_of(victim, place).expect("it is up");
        (shard.parts().replicas.partitions).damaged_at(place.stream, Offset(offset))
    };
    // The first batch needs a resync only if the repair of the later one has begun before.
    cluster.until("the later batch is damaged", |it| {
        damage_at(it, 3).is_some()
    });
    cluster.advance(Span::millis(10));
    cluster.until("the first batch's resync begins", |it| {
        damage_at(it, 3).is_some() && damage_at(it, 0).is_some_and(|it| it.resync.is_some())
    });
    flip(&mut cluster, &mut batch);
    cluster.until_repaired();

    let (keys, _) = cluster.keys_on_disk(victim, place).expect("it is repaired");
    assert!(!keys.contains_key(b"a key".as_slice()));
}

/// Returns a cluster and the only replica that has compacted. It has dropped a key and its
/// tombstone, and has kept another record of the tombstone's batch.
fn with_tombstone_dropped_by_one_replica() -> (Cluster, usize) {
    let mut cluster = Cluster::formed(98);
    cluster.create_compacted("0");
    let victim = (cluster.leads() + 1) % NODES;
    for source in (0..NODES).filter(|it| *it != victim) {
        let machine = cluster.net.world(source).machine_mut(ShardId::ZERO);
        machine
            .expect("it is up")
            .parts_mut()
            .replicas
            .retention
            .clock = None;
    }
    cluster.write_one("first", Some("first"));
    cluster.write_one("a key", Some("deleted"));
    let record = |key: &'static str, value: Option<&'static str>| NewRecord {
        timestamp: 1_000,
        key: Some(key.as_bytes()),
        value: value.map(str::as_bytes),
        headers: &[],
    };
    let batch = BatchBuilder::new().record(record("a key", None));
    cluster.send(&batch.record(record("other", Some("permanent"))).build());
    for round in 0..3 {
        cluster.write(20 * round..20 * (round + 1));
        cluster.advance(Span::seconds(40));
    }
    (cluster, victim)
}

/// The follower has missed a tombstone that the leader may have dropped, so it has to truncate its
/// whole log.
#[test]
fn a_follower_keeps_the_only_good_copy_until_the_leader_has_repaired_its_own() {
    // The leader tries a repair every 500 ms, so one of these returns comes just after an attempt.
    for away_ms in [600, 770, 940] {
        check_repair_from_a_returning_follower(|cluster, leader| {
            cluster.kill(leader);
            damage_the_only_value(cluster, leader);
            cluster.boot(leader);
            cluster.advance(Span::seconds(5));
            cluster.call(leader, &fetch_of(&[(TOPIC, 0, 0)], 0, 0), 11);
            cluster.advance(Span::millis(away_ms));
        });
    }
}

#[test]
fn a_follower_keeps_the_only_good_copy_of_a_record_whose_damage_was_not_known() {
    check_repair_from_a_returning_follower(|cluster, leader| {
        cluster.kill(leader);
        cluster.boot(leader);
        cluster.advance(Span::seconds(5));
        damage_the_only_value(cluster, leader);
    });
}

fn damage_the_only_value(cluster: &mut Cluster, node: usize) {
    let disk = cluster.net.world(node).disk(ShardId::ZERO);
    assert!(disk.rot_bytes(b"the only value"));
    // Compaction may have left several copies.
    while disk.rot_bytes(b"the only value") {}
}

/// Asserts that the leader repairs a record from a returning follower. `damage` is called with the
/// leader just before the follower restarts.
fn check_repair_from_a_returning_follower(damage: impl FnOnce(&mut Cluster, usize)) {
    let mut cluster = Cluster::formed(97);
    cluster.create_compacted_on(2, "0");
    let stream = cluster.place(TOPIC, 0).stream;
    let request = edit_of(2, TOPIC, &[("min.insync.replicas", 0, Some("1"))]);
    assert_eq!(cluster.call(0, &request, 1).responses[0].error_code, 0);
    cluster.write_one("a key", Some("the only value"));
    cluster.advance(Span::seconds(1));
    let leader = cluster.leads();
    let nodes = cluster.set_of(TOPIC, 0).nodes.clone();
    let follower = nodes
        .iter()
        .map(|it| usize::from(it.0))
        .find(|it| *it != leader);
    let follower = follower.expect("there are two");
    let set = cluster.set_of(TOPIC, 0).id;
    cluster.kill(follower);
    cluster.advance(Span::seconds(3));
    cluster.write_one("another key", None);
    for round in 0..3 {
        cluster.write(20 * round..20 * (round + 1));
        cluster.advance(Span::seconds(40));
    }
    damage(&mut cluster, leader);
    let shard = cluster.net.world(leader).machine_mut(ShardId::ZERO);
    (shard.expect("it is up").parts_mut().replicas.partitions).filled(set);

    cluster.boot(follower);
    cluster.until_healthy();
    cluster.until_repaired();

    for node in [leader, follower] {
        let found = cluster.values_on_disk(node, stream);
        assert!(found.contains(&b"the only value".to_vec()), "node {node}");
    }
}

/// Lets a follower's disk return with a record that has become a gap while that disk was away.
/// Returns whether the leader has the record afterwards, and whether the follower has a copy.
fn after_a_refill_over_a_gap(is_copy_intact: bool) -> (bool, bool) {
    // Without a cache, the leader finds the damage while it runs.
    let mut cluster = Cluster::down(97, 1);
    cluster.journal.cache_bytes = ByteCount(0);
    (0..NODES).for_each(|node| cluster.boot(node));
    cluster.until_healthy();
    cluster.create_compacted_on(2, "0");
    let request = edit_of(2, TOPIC, &[("min.insync.replicas", 0, Some("1"))]);
    assert_eq!(cluster.call(0, &request, 1).responses[0].error_code, 0);
    cluster.write_one("a key", Some("the only value"));
    cluster.advance(Span::seconds(1));
    let (leader, nodes) = (cluster.leads(), cluster.set_of(TOPIC, 0).nodes.clone());
    let mut nodes = nodes.iter().map(|it| usize::from(it.0));
    let follower = nodes.find(|it| *it != leader).expect("there are two");
    cluster.kill(follower);
    let (disk, number) = (cluster.snapshot_disk(follower), cluster.wiped[follower]);
    // The leader drops a tombstone only if all replicas have it.
    cluster.wipe(follower);
    cluster.boot(follower);
    cluster.until_healthy();
    cluster.write_one("another key", None);
    for round in 0..3 {
        cluster.write(20 * round..20 * (round + 1));
        cluster.advance(Span::seconds(40));
    }
    cluster.kill(follower);
    damage_the_only_value(&mut cluster, leader);
    cluster.wipe(follower);
    cluster.boot(follower);
    let lines = logged(|| cluster.until_repaired());
    let is_gap = |line: &String| line.contains("no replica has an intact copy");
    assert!(lines.iter().any(is_gap), "{lines:#?}");
    cluster.kill(follower);
    cluster.advance(Span::seconds(3));

    *cluster.net.world(follower).disk(ShardId::ZERO) = disk;
    cluster.wiped[follower] = number;
    if !is_copy_intact {
        damage_the_only_value(&mut cluster, follower);
    }
    cluster.boot(follower);
    cluster.until_healthy();
    cluster.advance(Span::seconds(2));

    let reply = cluster.call(leader, &fetch_of(&[(TOPIC, 0, 0)], 0, 0), 11);
    let is_repaired = reply.responses[0].partitions[0].error_code == 0;
    (is_repaired, !cluster.set_aside_on(follower).is_empty())
}

#[test]
fn a_gap_is_repaired_from_a_returning_disk_or_its_log_is_set_aside_before_the_refill() {
    // The repair would keep the run from reaching the second safeguard.
    let without_repair = after_a_refill_over_a_gap(false);
    let (is_repaired, _) = after_a_refill_over_a_gap(true);

    assert_eq!(without_repair, (false, true));
    assert!(is_repaired);
}

/// Clients reach the other nodes just as those detect the leader's failure.
#[test]
fn metadata_does_not_name_a_leader_that_has_just_failed() {
    let mut cluster = Cluster::formed(92);
    cluster.create_topic(0, TOPIC, 1);
    let leader = cluster.leads();
    let other = (leader + 1) % NODES;
    let topic = MetadataRequestTopic::default().with_name(Some(simulator::broker::name(TOPIC)));
    let request = MetadataRequest::default().with_topics(Some(vec![topic]));
    let reported_leader = |cluster: &mut Cluster| {
        let reply = cluster.call(other, &request, 9);
        let part = &reply.topics[0].partitions[0];
        (part.leader_id.0, part.error_code)
    };
    let before = reported_leader(&mut cluster);

    cluster.kill(leader);
    let mut next = before;
    for _ in 0..200 {
        next = reported_leader(&mut cluster);
        if next != before {
            break;
        }
    }

    assert_eq!(next, (-1, 5), "no leader for now");
    cluster.advance(Span::seconds(2));
    let (after, error) = reported_leader(&mut cluster);
    assert!(error == 0 && after != before.0 && after > 0);
}
