//! Random runs in which a dead node has a failed disk, a vote, or replicas that cannot move.

use super::stored::{check_noticed, check_reached};
use simulator::cluster::random::dead_nodes;
use simulator::cluster::random::features::Feature;
use simulator::cluster::random::outline::Outline;

fn outline(shards: &[u16], features: &[Feature]) -> Outline {
    let features = [&[Feature::Balancing, Feature::DeadNodes], features].concat();
    Outline::of(shards).with(&features).with_faults(&[])
}

#[test]
fn random_runs_replace_a_node_with_a_failed_disk_and_notice_if_that_stays() {
    let outline = outline(&[2; 4], &[Feature::DiskFaults]);
    check_reached(&outline, &[dead_nodes::DISK_FAILS]);
    let bug = "a failed disk is not replaced";
    check_noticed(&outline, bug, dead_nodes::NOT_REPLACED);
}

#[test]
fn random_runs_replace_a_node_in_part_and_notice_if_one_replica_prevents_that() {
    let outline = outline(&[1; 4], &[]);
    check_reached(&outline, &[dead_nodes::PARTLY_REPLACED]);
    let bug = "one replica prevents a replacement";
    check_noticed(&outline, bug, dead_nodes::NOT_REPLACED);
}

#[test]
fn random_runs_notice_a_dead_node_that_keeps_its_vote() {
    let bug = "a dead node keeps its vote";
    check_noticed(&outline(&[1; 5], &[]), bug, dead_nodes::KEEPS_VOTE);
}
