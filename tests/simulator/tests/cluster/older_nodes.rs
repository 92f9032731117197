//! Tests of nodes that run a release before `OLDEST_PEER`: their refusal, and both ways to upgrade.

use super::scripted::TOPIC;
use super::{Cluster, NODES};
use thalweg_base::{NodeId, Span};
use thalweg_cluster::{MetadataVersion, OLDEST_PEER};
use thalweg_runtime::sim::logged;

const OLDEST: u16 = OLDEST_PEER.version.level();
const OLDER: u16 = OLDEST - 1;
const LATEST: u16 = MetadataVersion::LATEST.level();

fn older_cluster(seed: u64) -> Cluster {
    let mut cluster = Cluster::down(seed, 2);
    (0..NODES).for_each(|node| boot_at_level(&mut cluster, node, OLDER));
    cluster.until_healthy();
    cluster.create_topic(0, TOPIC, 1);
    cluster.produce("one");
    cluster.until_healthy();
    cluster
}

fn boot_at_level(cluster: &mut Cluster, node: usize, level: u16) {
    cluster.deployment.older_version = (level < LATEST).then_some(level);
    cluster.boot(node);
}

fn level_of(cluster: &mut Cluster, node: usize, known_by: usize) -> Option<u16> {
    let member = cluster.metadata(known_by)?.member(NodeId(node as u16));
    member.map(|it| it.level)
}

/// Checks that this release exits on the node, and that the node then runs its former one again.
#[track_caller]
fn check_upgrade_is_refused(cluster: &mut Cluster, node: usize) {
    let other = (node + 1) % NODES;
    cluster.may_exit.push(node);

    let lines = logged(|| {
        boot_at_level(cluster, node, LATEST);
        cluster.until("the node exits", |it| !it.is_up(node));
    });

    assert_eq!(cluster.exit_codes.get(&node), Some(&78));
    let is_named = |other| lines.iter().any(|it| it.contains(&refusal_of(other)));
    assert!((0..NODES).any(is_named) && !is_named(node), "{lines:#?}");
    cluster.produce("two");
    assert_eq!(level_of(cluster, node, other), Some(OLDER));
    boot_at_level(cluster, node, OLDER);
    cluster.until_healthy();
    cluster.check_everywhere(&["one", "two"]);
}

fn refusal_of(node: usize) -> String {
    let release = OLDEST_PEER.name;
    format!("node {node} is refused: it runs a release before {release}")
}

#[test]
fn a_node_that_skips_the_oldest_peer_exits_and_its_cluster_runs_on() {
    for node in 0..NODES {
        let mut cluster = older_cluster(11_300);
        cluster.kill(node);

        check_upgrade_is_refused(&mut cluster, node);
    }
}

#[test]
fn older_nodes_are_refused_although_they_have_restarted_since() {
    let mut cluster = older_cluster(11_301);
    (0..NODES).for_each(|node| cluster.kill(node));
    (1..NODES).for_each(|node| boot_at_level(&mut cluster, node, OLDER));

    check_upgrade_is_refused(&mut cluster, 0);
}

#[test]
fn an_empty_node_exits_before_it_registers_in_an_older_cluster() {
    for node in 0..NODES {
        let mut cluster = older_cluster(11_302);
        cluster.kill(node);
        cluster.wipe(node);

        check_upgrade_is_refused(&mut cluster, node);
    }
}

#[test]
fn an_older_cluster_upgrades_by_a_full_stop_although_a_node_starts_late() {
    let mut cluster = older_cluster(11_303);
    (0..NODES).for_each(|node| cluster.kill(node));

    (0..2).for_each(|node| boot_at_level(&mut cluster, node, LATEST));
    cluster.produce("two");
    cluster.create_topic(0, "new", 1);
    boot_at_level(&mut cluster, 2, LATEST);

    cluster.until_healthy();
    cluster.check_everywhere(&["one", "two"]);
    assert_eq!(level_of(&mut cluster, 2, 0), Some(LATEST));
}

#[test]
fn an_older_cluster_upgrades_node_by_node_through_the_oldest_peer() {
    let mut cluster = older_cluster(11_304);

    for level in [OLDEST, LATEST] {
        for node in 0..NODES {
            cluster.kill(node);
            boot_at_level(&mut cluster, node, level);
            cluster.until_healthy();
            assert_eq!(level_of(&mut cluster, node, 0), Some(level));
        }
    }

    cluster.check_everywhere(&["one"]);
}

/// The second case is a downgrade.
#[test]
fn an_upgraded_cluster_refuses_an_older_node_and_goes_on_without_it() {
    for was_upgraded in [false, true] {
        let mut cluster = older_cluster(11_305);
        (0..NODES).for_each(|node| cluster.kill(node));
        let upgraded = if was_upgraded { NODES } else { 2 };
        (0..upgraded).for_each(|node| boot_at_level(&mut cluster, node, LATEST));
        cluster.produce("two");
        if was_upgraded {
            cluster.until_healthy();
            cluster.kill(2);
        }
        let before = level_of(&mut cluster, 2, 0);

        let lines = logged(|| {
            boot_at_level(&mut cluster, 2, OLDER);
            cluster.advance(Span::seconds(10));
        });

        assert!(
            lines.iter().any(|it| it.contains(&refusal_of(2))),
            "{lines:#?}"
        );
        assert_eq!(level_of(&mut cluster, 2, 0), before);
        assert!(!cluster.serves(2));
        cluster.kill(0);
        boot_at_level(&mut cluster, 0, LATEST);
        cluster.produce("three");
        cluster.kill(2);
        boot_at_level(&mut cluster, 2, LATEST);
        cluster.until_healthy();
        cluster.check_everywhere(&["one", "two", "three"]);
    }
}
