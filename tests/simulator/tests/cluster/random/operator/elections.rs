//! Runs the procedures of `operator::elections` in fixed outlines.

use super::super::features::Feature;
use super::super::stored::{check_reached, three_nodes};
pub use simulator::cluster::random::operator::elections::*;

#[test]
fn an_unclean_election_gives_each_partition_the_longest_running_log() {
    let outline = three_nodes(&[Feature::ScatteredElection]).with_small_limits();
    check_reached(&outline.with_faults(&[]), &[SCATTERED]);
}

#[test]
fn a_recovered_cluster_keeps_all_records_of_its_survivor() {
    check_reached(
        &three_nodes(&[Feature::Recovery]).with_faults(&[]),
        &[RECOVERED],
    );
}
