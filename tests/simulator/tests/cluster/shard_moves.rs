//! Tests of the moves between the shards of a node that was restarted with more of them.

mod reports;

use super::Cluster;
use super::chance::HANGS;
use super::reassignment::Clients;
use super::scripted::TOPIC;
use super::transactions::{self, Transactor};
use simulator::broker::configs::{BROKER, SET, edit_of};
use simulator::broker::{batch_of, fetch_of, produce_of, values_in};
use thalweg_base::random::Random;
use thalweg_base::{ByteCount, ShardId, Span};
use thalweg_cluster::balance::{ENABLE_KEY, RATE_KEY};
use thalweg_shard::testing::EXIT_STORAGE;

/// Returns a standalone node whose two partitions are on its first shard, just after a restart with
/// a second one.
fn enlarged_single_node(seed: u64) -> (Cluster, Clients) {
    let mut cluster = Cluster::down_of(seed, &[1]);
    cluster.boot_as(0, false);
    cluster.advance(Span::millis(100));
    cluster.create_topic(0, TOPIC, 2);
    let mut clients = Clients::new(seed);
    clients.run_for(&mut cluster, Span::millis(500));
    cluster.kill(0);
    cluster.enlarge(0, 2);
    cluster.boot_as(0, false);
    (cluster, clients)
}

/// Returns such a node `wait` half milliseconds after the start of its move, and whether that has
/// ended.
fn single_node_during_a_move(seed: u64, wait: u32) -> (Cluster, Clients, bool) {
    let (mut cluster, mut clients) = enlarged_single_node(seed);
    clients.run_for(&mut cluster, Span::millis(450));
    while !cluster.has_shard_move() {
        cluster.advance(Span::micros(100));
        clients.step(&mut cluster);
    }
    for _ in 0..wait {
        cluster.advance(Span::micros(500));
        clients.step(&mut cluster);
    }
    let has_ended = !cluster.has_shard_move();
    (cluster, clients, has_ended)
}

fn run_until(cluster: &mut Cluster, clients: &mut Clients, condition: fn(&mut Cluster) -> bool) {
    cluster.until("the move gets on", |cluster| {
        clients.step(cluster);
        condition(cluster)
    });
}

fn is_spread(cluster: &mut Cluster) -> bool {
    cluster.shards_of_topic(0) == [0, 1]
}

#[test]
fn a_single_node_moves_a_partition_to_its_new_shard_while_clients_use_it() {
    let (mut cluster, mut clients) = enlarged_single_node(440);

    run_until(&mut cluster, &mut clients, is_spread);

    clients.make_progress(&mut cluster);
    clients.check_on(&mut cluster, &[0]);
    cluster.until("the old replica is gone", |it| !it.has_former_replica());
    cluster.until("the moves end", Cluster::has_even_shards);
}

#[test]
fn a_power_cut_at_any_moment_of_a_move_loses_nothing() {
    for wait in 0.. {
        let (mut cluster, mut clients, has_ended) = single_node_during_a_move(441, wait);

        cluster.cut_power(0);
        cluster.boot_as(0, false);

        run_until(&mut cluster, &mut clients, is_spread);
        clients.make_progress(&mut cluster);
        clients.check_on(&mut cluster, &[0]);
        if has_ended {
            return;
        }
    }
}

/// Returns whether a partition moves to a shard whose disk hangs from the start of the move.
fn moves_to_a_hung_disk() -> bool {
    let (mut cluster, mut clients) = enlarged_single_node(445);
    clients.run_for(&mut cluster, Span::millis(400));
    cluster.set_faults(0, 1, HANGS);
    clients.run_for(&mut cluster, Span::seconds(2));
    if is_spread(&mut cluster) {
        return true;
    }
    clients.make_progress(&mut cluster);
    cluster.clear_disk_faults(0);
    run_until(&mut cluster, &mut clients, is_spread);
    clients.check_on(&mut cluster, &[0]);
    false
}

#[test]
fn a_partition_stays_in_use_on_its_shard_until_the_copy_is_flushed() {
    assert!(!moves_to_a_hung_disk());
}

#[test]
fn a_copy_that_the_new_shards_disk_has_damaged_does_not_replace_the_original() {
    const VALUE: &str = "a rare value";
    let mut cluster = Cluster::down_of(449, &[1]);
    cluster.broker_configs.push((RATE_KEY, "200000".into()));
    cluster.boot_as(0, false);
    cluster.advance(Span::millis(100));
    cluster.create_topic(0, TOPIC, 2);
    let filler = "x".repeat(5_000);
    for value in [VALUE].into_iter().chain([&filler[..]; 20]) {
        for partition in 0..2 {
            let request = produce_of(TOPIC, partition, -1, batch_of(value.as_bytes()));
            cluster.call(0, &request, 9);
        }
    }
    cluster.kill(0);
    cluster.enlarge(0, 2);
    cluster.boot_as(0, false);
    cluster.until("the copy has begun", |it| {
        let machine = it.net.world(0).machine(ShardId(1)).expect("it runs");
        machine.parts().replicas.partitions.count() > 0
    });
    cluster.advance(Span::millis(200));
    let disk = cluster.net.world(0).disk(ShardId(1));
    assert!(disk.rot_bytes(VALUE.as_bytes()));

    cluster.until("the partition has moved", is_spread);
    cluster.until("the old replica is gone", |it| !it.has_former_replica());

    cluster.cut_power(0);
    cluster.boot_as(0, false);
    cluster.advance(Span::millis(500));
    let readable = (0..2).filter(|partition| {
        let response = cluster.call(0, &fetch_of(&[(TOPIC, *partition, 0)], 0, 0), 11);
        let values = values_in(response.responses[0].partitions[0].records.as_ref());
        values.first().is_some_and(|it| it == VALUE.as_bytes())
    });
    assert_eq!(readable.count(), 2);
}

#[test]
fn a_disk_that_hangs_at_any_moment_of_a_move_holds_up_no_other_shard() {
    for wait in 0.. {
        let (mut cluster, mut clients, has_ended) = single_node_during_a_move(446, wait);

        cluster.set_faults(0, 1, HANGS);
        clients.run_for(&mut cluster, Span::millis(1_500));

        if !is_spread(&mut cluster) {
            clients.make_progress(&mut cluster);
        }
        if has_ended {
            return;
        }
    }
}

#[test]
fn a_start_with_metadata_from_before_a_move_fails_and_deletes_nothing() {
    let cases = [1, 2].map(|shards| [false, true].map(|is_live| (shards, is_live)));
    let cases = cases.into_iter().flatten();
    for ((shards, is_live), is_written) in cases.flat_map(|it| [(it, false), (it, true)]) {
        let mut cluster = Cluster::down_of(442, &[shards]);
        cluster.boot_as(0, false);
        cluster.advance(Span::millis(100));
        cluster.create_topic(0, TOPIC, 8);
        let produce = |cluster: &mut Cluster, partition: i32| {
            let request = produce_of(TOPIC, partition, -1, batch_of(b"a record"));
            let response = cluster.call(0, &request, 9);
            response.responses[0].partition_responses[0].base_offset
        };
        (0..8).for_each(|partition| _ = produce(&mut cluster, partition));
        cluster.kill(0);
        let mut backup = cluster.snapshot_disk(0);
        cluster.enlarge(0, 4);
        cluster.boot_as(0, false);
        cluster.advance(Span::millis(100));
        if is_live {
            backup = cluster.snapshot_disk(0);
        }
        cluster.advance(Span::seconds(3));
        assert_eq!(cluster.metadata(0).map(|it| it.load(ShardId(3))), Some(2));
        let written = (0..8).filter(|it| is_written && it % 2 == 0);
        written.for_each(|partition| _ = produce(&mut cluster, partition));
        cluster.kill(0);

        let present = std::mem::replace(cluster.net.world(0).disk(ShardId::ZERO), backup);
        cluster.may_exit.push(0);
        // Each failed start may add to the restored metadata.
        for _ in 0..5 {
            cluster.boot_as(0, false);
            cluster.advance(Span::millis(500));
            assert_eq!(cluster.exit_codes.remove(&0), Some(EXIT_STORAGE));
        }
        *cluster.net.world(0).disk(ShardId::ZERO) = present;
        cluster.boot_as(0, false);
        cluster.advance(Span::millis(100));

        for partition in 0..8 {
            let expected = 1 + i64::from(is_written && partition % 2 == 0);
            assert_eq!(produce(&mut cluster, partition), expected);
        }
    }
}

#[test]
fn the_copy_of_an_interrupted_move_is_set_aside_only_if_its_partition_lacks_records() {
    for is_restored in [false, true] {
        let mut cluster = Cluster::down_of(451, &[2]);
        cluster.broker_configs.push((RATE_KEY, "20".into()));
        cluster.boot_as(0, false);
        cluster.advance(Span::millis(100));
        cluster.create_topic(0, TOPIC, 6);
        cluster.kill(0);
        let backup = cluster.net.world(0).disk(ShardId(1)).clone();
        cluster.boot_as(0, false);
        cluster.advance(Span::millis(100));
        for partition in 0..6 {
            if cluster.place(TOPIC, partition).shard == ShardId(1) {
                let request = produce_of(TOPIC, partition as i32, -1, batch_of(b"a record"));
                cluster.call(0, &request, 9);
            }
        }
        cluster.kill(0);
        cluster.enlarge(0, 3);
        cluster.boot_as(0, false);
        cluster.advance(Span::seconds(3));
        assert!(cluster.has_shard_move());
        cluster.kill(0);

        if is_restored {
            *cluster.net.world(0).disk(ShardId(1)) = backup;
        }
        cluster.boot_as(0, false);
        cluster.advance(Span::millis(100));
        cluster.until("the moves end", Cluster::has_even_shards);

        assert_eq!(cluster.set_aside_on(0).len(), usize::from(is_restored));
    }
}

#[test]
fn a_partition_waits_for_space_on_its_new_shard() {
    let (mut cluster, mut clients) = enlarged_single_node(447);
    cluster.advance(Span::millis(100));
    let machine = cluster.net.world(0).machine_mut(ShardId(1));
    let journal = &mut machine.expect("it runs").parts_mut().config.journal;
    let reserve = std::mem::replace(&mut journal.reserve_bytes, ByteCount(u64::MAX / 2));

    clients.run_for(&mut cluster, Span::seconds(2));
    let has_moved_early = is_spread(&mut cluster);
    let machine = cluster.net.world(0).machine_mut(ShardId(1));
    machine
        .expect("it runs")
        .parts_mut()
        .config
        .journal
        .reserve_bytes = reserve;

    assert!(!has_moved_early);
    run_until(&mut cluster, &mut clients, is_spread);
}

#[test]
fn turning_the_balancer_off_stops_a_copy_in_progress() {
    let (mut cluster, mut clients) = enlarged_single_node(448);
    let configure = |cluster: &mut Cluster, key, value| {
        let request = edit_of(BROKER, "", &[(key, SET, Some(value))]);
        assert_eq!(cluster.call(0, &request, 1).responses[0].error_code, 0);
    };
    cluster.advance(Span::millis(100));
    configure(&mut cluster, RATE_KEY, "500");
    run_until(&mut cluster, &mut clients, Cluster::has_shard_move);

    configure(&mut cluster, ENABLE_KEY, "false");

    cluster.until("the move ends", |it| !it.has_shard_move());
    assert_eq!(cluster.shards_of_topic(0), [0, 0]);
    assert!(!cluster.has_former_replica());
}

#[test]
fn the_switch_of_the_balancer_keeps_replicas_on_their_shards() {
    let (mut cluster, mut clients) = enlarged_single_node(443);
    cluster.kill(0);
    cluster.broker_configs.push((ENABLE_KEY, "false".into()));
    cluster.boot_as(0, false);

    clients.run_for(&mut cluster, Span::seconds(3));

    assert_eq!(cluster.shards_of_topic(0), [0, 0]);
}

#[test]
fn three_nodes_get_more_shards_in_turn_under_transactions() {
    let mut cluster = Cluster::down(444, 1);
    cluster.broker_configs.push((ENABLE_KEY, "true".into()));
    (0..3).for_each(|node| cluster.boot(node));
    cluster.until_healthy();
    cluster.create_topic(0, TOPIC, 2);
    cluster.create_topic(0, transactions::TOPIC, transactions::PARTITIONS);
    let mut clients = Clients::new(444);
    let mut transactor = Transactor::new(Random::with_seed(444), false);

    for node in 0..3 {
        cluster.kill(node);
        cluster.enlarge(node, 2);
        cluster.boot(node);
        cluster.until("the node has spread its replicas", |cluster| {
            clients.step(cluster);
            transactor.step(cluster);
            cluster.is_healthy() && cluster.has_even_shards()
        });
    }

    cluster.until("the transaction ends", |cluster| {
        transactor.step(cluster);
        transactor.is_idle()
    });
    cluster.advance(Span::millis(200));
    assert!(!transactor.check(&mut cluster).is_empty());
    clients.check_on(&mut cluster, &[0, 1, 2]);
    cluster.check_replicas();
    let known = cluster.metadata(0).expect("it is up");
    assert!(known.load(ShardId(1)) >= 2);
    assert!(
        known
            .sets_with_partitions()
            .all(|it| !it.has_mixed_shards())
    );
}
