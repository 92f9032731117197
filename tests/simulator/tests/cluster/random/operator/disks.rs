//! Runs the procedures of `operator::disks` in fixed outlines.

use super::super::copies::LAST_COPY_DELETED;
use super::super::features::Feature;
use super::super::outline::Outline;
use super::super::stored::{check_noticed, check_reached};
pub use simulator::cluster::random::operator::disks::*;

#[test]
fn a_start_on_an_empty_directory_with_fewer_shards_costs_the_real_disk_nothing() {
    let outline = Outline::of(&[2; 3]).with(&[Feature::EmptyDirectory]);
    let outline = outline.with_faults(&[]);
    check_reached(&outline, &[DISK_RETURNS]);
    let bugs = "a lost replica changes its shard + records are removed without proof";
    check_noticed(&outline, bugs, LAST_COPY_DELETED);
}

#[test]
fn the_partitions_of_a_replaced_founder_reuse_no_offset_before_an_election() {
    let outline = Outline::of(&[2; 3]).with(&[Feature::Growth, Feature::ReplacedMachine]);
    check_reached(
        &outline.with_faults(&[]),
        &[SMALLER_MACHINE, FOUNDER_REPLACED],
    );
}
