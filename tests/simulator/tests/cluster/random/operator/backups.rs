//! Runs the procedures of `operator::backups` in fixed outlines.

use super::super::features::Feature;
use super::super::outline::Outline;
use super::super::stored::{check_noticed, check_reached};
pub use simulator::cluster::random::operator::backups::*;
use thalweg_base::scale::Limit;

#[test]
fn a_leader_gets_back_what_the_backup_of_one_shard_lacks() {
    let outline = Outline::of(&[2; 3]).with(&[Feature::OldDirectory]);
    check_reached(&outline.with_faults(&[]), &[ONE_SHARD]);
}

#[test]
fn a_learner_keeps_what_the_backup_of_the_only_voter_lacks() {
    let outline = Outline::of(&[1; 2]).with(&[Feature::RestoredVoter]);
    let outline = outline.with_faults(&[]);
    check_reached(&outline, &[STREAM_REUSED]);
    check_noticed(&outline, "the only voter repeats its term", DIVERGED);
}

/// The voter keeps so few entries that the learner gets a snapshot.
#[test]
fn a_learner_refuses_a_snapshot_from_the_backup_of_the_only_voter() {
    let outline = Outline::of(&[1; 2]).with(&[Feature::RestoredVoter]);
    let outline = outline.with_faults(&[]).with_small(&[Limit::RaftEntries]);
    check_reached(&outline, &[STREAM_REUSED]);
    let bug = "a snapshot is not compared + records are not tied to a history";
    check_noticed(&outline, bug, DIVERGED);
}
