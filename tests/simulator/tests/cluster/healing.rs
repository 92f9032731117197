//! Stops and crashes leave no copy, and make no replica fetch its log again.

use super::cleanup_defaults::holds;
use super::elections::{check, kill_and_wait, leader, set_of, with_configs, write};
use super::placement::MIN_ISR;
use super::{Cluster, NODES};
use simulator::broker::{batch_of, fetch_of, produce_of};
use simulator::cluster::compaction;
use simulator::cluster::set_aside::TOPIC;
use thalweg_base::{ShardId, Span};

fn stop(cluster: &mut Cluster, nodes: &[usize]) {
    nodes.iter().for_each(|node| cluster.stop(*node));
    cluster.until("the nodes stop", |it| {
        nodes.iter().all(|node| !it.is_up(*node))
    });
}

#[test]
fn a_compacted_replica_keeps_its_log_after_the_others_have_restarted() {
    let mut cluster = Cluster::formed(8_901);
    cluster.create_compacted("86400000");
    cluster.write(0..20);
    stop(&mut cluster, &[2]);
    cluster.write(20..40);
    cluster.advance(Span::seconds(40));
    for nodes in [&[0, 1][..], &[0], &[1]] {
        stop(&mut cluster, nodes);
        nodes.iter().for_each(|node| cluster.boot(*node));
        cluster.advance(Span::seconds(8));
    }

    cluster.boot(2);
    cluster.until_healthy();

    for node in 0..NODES {
        assert_eq!(cluster.set_aside_on(node), []);
        let shard = cluster.net.world(node).machine(ShardId::ZERO);
        assert_eq!(
            shard
                .expect("it is up")
                .parts()
                .replicas
                .partitions
                .truncated,
            0
        );
    }
}

#[test]
fn an_outage_leaves_no_copy_of_an_unacknowledged_tail() {
    let mut cluster = with_configs(8_906, 1, &[&[2, 3]], &[(MIN_ISR, "1")]);
    write(&mut cluster, 0, "both");
    cluster.isolate(2);
    cluster.send_request(2, &produce_of(TOPIC, 0, -1, batch_of(b"tail")), 9);
    cluster.until("node 3 leads", |it| leader(it, 0) == Some(3));
    cluster.kill(2);
    cluster.net.heal();
    kill_and_wait(&mut cluster, 3);
    cluster.boot(3);
    cluster.until("node 3 leads again", |it| leader(it, 0) == Some(3));

    cluster.boot(2);
    cluster.until_healthy();

    check(&mut cluster, 0, &["both"]);
    assert_eq!(cluster.set_aside_on(2), []);
}

/// In a relaxed set a crash leads to an unclean election, which the replica has not missed.
#[test]
fn an_idle_replica_that_moves_off_a_stopped_node_after_a_restart_is_deleted() {
    for flush_messages in ["1", "1000"] {
        let mut cluster = with_configs(8_907, 1, &[&[2, 3]], &[("flush.messages", flush_messages)]);
        write(&mut cluster, 0, "one");
        [2, 3].into_iter().for_each(|node| cluster.kill(node));
        [2, 3].into_iter().for_each(|node| cluster.boot(node));
        cluster.until_healthy();
        cluster.advance(Span::seconds(1));
        stop(&mut cluster, &[3]);
        cluster.move_all(TOPIC, &[2, 4]);

        cluster.boot_and_serve(3);
        cluster.until("the replica is gone", |it| !it.has_former_replica());

        assert_eq!(cluster.set_aside_on(3), [], "{flush_messages}");
        assert_eq!(cluster.unregister(0, 3).0, 0);
    }
}

#[test]
fn a_relaxed_replica_that_has_missed_a_restart_is_set_aside_only_after_a_crash() {
    for (has_crashed, copies) in [(false, 0), (true, 1)] {
        let configs = [(MIN_ISR, "1"), ("flush.messages", "1000")];
        let mut cluster = with_configs(8_908, 1, &[&[2, 3]], &configs);
        write(&mut cluster, 0, "one");
        stop(&mut cluster, &[3]);
        cluster.move_all(TOPIC, &[2]);
        if has_crashed {
            cluster.kill(2);
        } else {
            stop(&mut cluster, &[2]);
        }

        cluster.boot_and_serve(2);
        cluster.boot_and_serve(3);
        cluster.until("the replica is gone", |it| !it.has_former_replica());

        assert_eq!(cluster.set_aside_on(3).len(), copies);
    }
}

#[test]
fn a_clean_shutdown_does_not_hide_an_earlier_power_cut() {
    for (loses_power, reaches_controller) in [(false, true), (true, true), (true, false)] {
        let configs = [(MIN_ISR, "2"), ("flush.messages", "1000")];
        let mut cluster = with_configs(8_909, 1, &[&[2, 3]], &configs);
        write(&mut cluster, 0, "one");
        cluster.advance(Span::seconds(2));
        kill_and_wait(&mut cluster, 3);
        if loses_power {
            cluster.cut_power(2);
        } else {
            stop(&mut cluster, &[2]);
        }
        cluster.until_fenced(2);
        if reaches_controller {
            cluster.net.heal();
        }

        cluster.boot(2);
        cluster.advance(Span::seconds(3));
        stop(&mut cluster, &[2]);
        cluster.net.heal();
        [2, 3].into_iter().for_each(|node| cluster.boot(node));
        cluster.until_healthy();

        let set = set_of(&mut cluster, 0).expect("it is replicated");
        assert_eq!(set.unclean_epoch.is_some(), loses_power, "{set:?}");
    }
}

#[test]
fn damage_is_a_cleanup_hold_until_a_replica_returns_and_repairs_it() {
    let mut cluster = Cluster::formed(8_910);
    cluster.create_compacted_on(2, "86400000");
    cluster.write_one("a key", Some("the only value"));
    cluster.advance(Span::seconds(1));
    let nodes = cluster.set_of(compaction::TOPIC, 0).nodes.clone();
    let [damaged, intact] = [0, 1].map(|index| usize::from(nodes[index].0));
    let is_held = |it: &mut Cluster| holds(it, damaged).contains(&"damage".to_owned());
    assert!(!is_held(&mut cluster));

    stop(&mut cluster, &[intact]);
    stop(&mut cluster, &[damaged]);
    let disk = cluster.net.world(damaged).disk(ShardId::ZERO);
    assert!(disk.rot_bytes(b"the only value"));
    cluster.boot_and_serve(damaged);
    cluster.advance(Span::seconds(8));
    cluster.call(damaged, &fetch_of(&[(compaction::TOPIC, 0, 0)], 0, 0), 11);
    cluster.until("the hold shows", is_held);

    cluster.boot(intact);
    cluster.until("the hold ends", |it| !is_held(it));
}
