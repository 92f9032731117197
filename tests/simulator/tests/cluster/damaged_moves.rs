//! Tests that a move keeps the replica that has the only good copy of a record.

use super::Cluster;
use super::moves::cluster_with;
use super::scripted::TOPIC;
use thalweg_base::scale::{Limit, scale_down_only};
use thalweg_base::{ShardId, Span};

const VALUE: &str = "a rare value";

fn stop(cluster: &mut Cluster, node: usize) {
    cluster.stop(node);
    cluster.until("the node stops", |cluster| !cluster.is_up(node));
}

/// Returns a cluster whose leader, node 1, has damage that it has not found. Node 2, which has the
/// other replica, is down.
fn cluster_with_damage(seed: u64) -> Cluster {
    let mut cluster = cluster_with(seed, 5, &[1, 2], &[("min.insync.replicas", "1")]);
    cluster.produce(VALUE);
    // A restart replays only the last segments, and must not find the damage there.
    for _ in 0..40 {
        cluster.produce(&"x".repeat(30_000));
    }
    stop(&mut cluster, 2);
    stop(&mut cluster, 1);
    let disk = cluster.net.world(1).disk(ShardId::ZERO);
    assert!(disk.rot_bytes(VALUE.as_bytes()));
    cluster.boot(1);
    cluster.until("it leads", |it| it.leader(0, TOPIC, 0) == Some(1));
    cluster
}

/// Moves the topic, restarts a node meanwhile, and starts node 2 much later. Returns true if all
/// replicas then have the record.
fn keeps_the_record(seed: u64, target: &[usize], restarted: Option<usize>) -> bool {
    let mut cluster = cluster_with_damage(seed);

    cluster.reassign_all(TOPIC, Some(target));
    cluster.advance(Span::seconds(3));
    if let Some(node) = restarted {
        stop(&mut cluster, node);
        cluster.boot(node);
        cluster.advance(Span::seconds(5));
    }
    cluster.boot(2);
    cluster.until("the move ends", |cluster| cluster.is_on(TOPIC, target));
    cluster.advance(Span::seconds(2));

    let stream = cluster.place(TOPIC, 0).stream;
    (target.iter()).all(|node| {
        cluster
            .values_on_disk(*node, stream)
            .contains(&VALUE.into())
    })
}

#[track_caller]
fn check(target: &[usize], restarted: Option<usize>) {
    for seed in 5_217..5_227 {
        assert!(keeps_the_record(seed, target, restarted), "seed {seed}");
    }
}

#[test]
fn a_move_waits_for_the_repair_of_damage_that_its_copy_has_found() {
    check(&[1, 0], None);
}

#[test]
fn a_move_waits_for_the_repair_after_a_restart_of_the_damaged_replica() {
    check(&[1, 3], Some(1));
}

#[test]
fn a_move_waits_for_the_repair_after_a_restart_of_the_replica_with_the_gap_marker() {
    check(&[3], Some(3));
}

#[test]
fn a_smaller_replication_factor_waits_for_the_repair_of_damage_that_nobody_has_read() {
    check(&[1], None);
}

#[test]
fn a_move_stops_waiting_for_a_lost_copy_when_its_node_returns_with_an_empty_disk() {
    let mut cluster = cluster_with_damage(5_217);
    cluster.reassign_all(TOPIC, Some(&[1]));
    cluster.advance(Span::seconds(10));
    assert!(!cluster.is_on(TOPIC, &[1]));

    cluster.wipe(2);
    cluster.boot(2);

    cluster.until("the move ends", |cluster| cluster.is_on(TOPIC, &[1]));
}

#[test]
fn a_former_replica_sets_its_log_aside_if_the_leader_has_lost_a_record_since_the_move() {
    let mut cluster = cluster_with(5_217, 5, &[1, 2], &[("min.insync.replicas", "1")]);
    cluster.produce(VALUE);
    stop(&mut cluster, 2);
    cluster.reassign_all(TOPIC, Some(&[1]));
    cluster.until("the move ends", |cluster| cluster.is_on(TOPIC, &[1]));
    // These records evict the first one from the cache.
    for _ in 0..600 {
        cluster.produce(&"x".repeat(30_000));
    }
    let disk = cluster.net.world(1).disk(ShardId::ZERO);
    assert!(disk.rot_bytes(VALUE.as_bytes()));
    // The copy to a new replica finds the damage.
    cluster.reassign_all(TOPIC, Some(&[1, 3]));
    cluster.until("the move ends", |cluster| cluster.is_on(TOPIC, &[1, 3]));

    cluster.boot(2);
    cluster.advance(Span::seconds(10));

    assert_eq!(cluster.set_aside_on(2).len(), 1);
}

#[test]
fn a_move_reads_damage_again_that_a_full_table_could_not_record() {
    let values = [VALUE, "intact", "another value that is rare"];
    scale_down_only([Limit::DamagedRanges]);
    let mut cluster = cluster_with(5_217, 5, &[1, 2], &[("min.insync.replicas", "1")]);
    for value in values {
        cluster.produce(value);
    }
    stop(&mut cluster, 2);
    let disk = cluster.net.world(1).disk(ShardId::ZERO);
    assert!(disk.rot_bytes(values[0].as_bytes()) && disk.rot_bytes(values[2].as_bytes()));

    cluster.reassign_all(TOPIC, Some(&[1]));
    cluster.until("it overflows", |_| Limit::DamagedRanges.has_overflowed());
    cluster.boot(2);
    cluster.until("the move ends", |cluster| cluster.is_on(TOPIC, &[1]));

    let stream = cluster.place(TOPIC, 0).stream;
    assert_eq!(cluster.values_on_disk(1, stream), values.map(str::as_bytes));
}

#[test]
fn a_move_retries_a_gap_that_a_start_without_the_disk_has_confirmed() {
    let mut cluster = cluster_with_damage(5_217);
    let (disk, number) = (cluster.snapshot_disk(2), cluster.wiped[2]);
    cluster.wipe(2);
    cluster.boot(2);
    cluster.until_healthy();
    stop(&mut cluster, 2);
    *cluster.net.world(2).disk(ShardId::ZERO) = disk;
    cluster.wiped[2] = number;
    cluster.boot(2);
    cluster.until_healthy();

    cluster.reassign_all(TOPIC, Some(&[1]));
    cluster.until("the move ends", |cluster| cluster.is_on(TOPIC, &[1]));

    let stream = cluster.place(TOPIC, 0).stream;
    assert!(cluster.values_on_disk(1, stream).contains(&VALUE.into()));
}

#[test]
fn a_cancelled_move_of_a_single_replica_repairs_it_from_the_incomplete_copy() {
    let mut cluster = cluster_with(5_217, 5, &[1], &[]);
    cluster.produce(VALUE);
    let stream = cluster.place(TOPIC, 0).stream;
    stop(&mut cluster, 4);
    cluster.reassign_all(TOPIC, Some(&[4, 2]));
    cluster.until("it is copied", |it| it.set_of(TOPIC, 0).in_sync.len() == 2);
    stop(&mut cluster, 2);
    let disk = cluster.net.world(1).disk(ShardId::ZERO);
    assert!(disk.rot_bytes(VALUE.as_bytes()));

    cluster.reassign_all(TOPIC, None);
    cluster.advance(Span::seconds(5));
    cluster.boot(2);
    cluster.until("the move ends", |cluster| cluster.is_on(TOPIC, &[1]));

    assert!(cluster.values_on_disk(1, stream).contains(&VALUE.into()));
}
