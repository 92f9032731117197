//! Runs the procedures of `operator::cleanup` in fixed outlines.

use super::super::features::Feature;
use super::super::stored::{check_noticed, check_reached, three_nodes};
pub use simulator::cluster::random::operator::cleanup::*;

#[test]
fn no_replica_applies_a_retention_or_a_cleanup_policy_that_was_taken_back() {
    let outline = three_nodes(&[Feature::CleanupConfigs]).with_faults(&[]);
    check_reached(&outline, EVENTS);
}

#[test]
fn random_runs_notice_retention_on_a_node_that_has_just_been_cut_off() {
    let outline = three_nodes(&[Feature::CleanupConfigs]).with_faults(&[]);
    check_noticed(&outline, "cleanup trusts the session timeout", OUTDATED);
}

#[test]
fn a_recovered_cluster_does_not_apply_the_retention_that_its_survivor_knows() {
    let outline = three_nodes(&[Feature::CleanupConfigs, Feature::Recovery]);
    check_reached(&outline.with_faults(&[]), &[LOST_CHANGE]);
}
