//! Stops and crashes leave no copy, and make no replica fetch its log again.

use super::elections::{check, kill_and_wait, leader, with_configs, write};
use super::placement::MIN_ISR;
use super::{Cluster, NODES};
use simulator::broker::{batch_of, produce_of};
use simulator::cluster::set_aside::TOPIC;
use thalweg_base::{ShardId, Span};
use thalweg_cluster::MetadataVersion;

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
fn an_outage_leaves_no_copy_of_an_unacknowledged_tail_once_all_nodes_are_upgraded() {
    for (version, copies) in [
        (MetadataVersion::FaultModel, 0),
        (MetadataVersion::Mirror, 1),
    ] {
        let mut cluster = with_configs(8_906, 1, &[&[2, 3]], &[(MIN_ISR, "1")]);
        write(&mut cluster, 0, "both");
        cluster.deployment.older_version = Some(version.level());
        kill_and_wait(&mut cluster, 4);
        cluster.boot(4);
        cluster.until_healthy();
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
        assert_eq!(cluster.values_set_aside_on(2), vec![["tail"]; copies]);
    }
}

/// In a relaxed set the restart counts as an unclean election, which the replica has not missed.
#[test]
fn an_idle_replica_that_moves_off_a_stopped_node_after_a_restart_is_deleted() {
    for flush_messages in ["1", "1000"] {
        let mut cluster = with_configs(8_907, 1, &[&[2, 3]], &[("flush.messages", flush_messages)]);
        write(&mut cluster, 0, "one");
        stop(&mut cluster, &[2, 3]);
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
