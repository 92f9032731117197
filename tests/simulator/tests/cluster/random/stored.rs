//! Stored scenarios. Each spells out the nodes, features and faults of its runs, and asserts that
//! they reach its case.
//!
//! No test depends on one seed, because any change of the broker's timing changes what a seed does.
//! Each runs seeds until its case has occurred, which takes a few.

use super::coverage::OVERFLOWS;
use super::faults::Fault;
use super::features::{Feature, stream};
use super::focus::Focus;
use super::outline::{DiskLoss, Outline};
use super::run::{Outcome, run_until};
use super::scenario::Scenario;
use super::{
    balance, consumer, copies, dead_nodes, flushed, healing, lag, members, mirrored, mixed_shards,
    moves, racks, restored_metadata, secured, separate, shard_moves, tombstones,
};
use thalweg_base::plant::plant;
use thalweg_base::scale::Limit;
use thalweg_runtime::sim::Tally;

/// The number of seeds within which a stored scenario must reach its case.
const SEEDS_MAX: u64 = 100;

fn outcomes(
    outline: &Outline,
    last_check: Option<&'static str>,
) -> impl Iterator<Item = (u64, Outcome)> {
    (0..SEEDS_MAX).map(move |seed| {
        println!("seed {seed}");
        (
            seed,
            run_until(Scenario::of(seed, outline.clone()), last_check),
        )
    })
}

/// Runs seeds until all `events` have occurred. No run may violate anything.
#[track_caller]
pub fn check_reached(outline: &Outline, events: &[&str]) {
    let mut tally = Tally::default();
    for (seed, outcome) in outcomes(outline, None) {
        let (violations, log) = (outcome.violations, outcome.events.join("\n"));
        assert!(violations.is_empty(), "{log}\nseed {seed}: {violations:?}");
        tally.merge(&outcome.tally);
        if events.iter().all(|event| tally.count(event) > 0) {
            return;
        }
    }
    let missed = Vec::from_iter(events.iter().filter(|it| tally.count(it) == 0));
    panic!("never occurred: {missed:?}");
}

/// Runs seeds with `bug` planted until one violates `check`.
#[track_caller]
pub fn check_noticed(outline: &Outline, bug: &'static str, check: &'static str) {
    let _planted = plant(bug);
    let is_noticed =
        outcomes(outline, Some(check)).any(|(_, it)| it.violations.contains_key(check));
    assert!(is_noticed, "not noticed: {bug}");
}

/// Returns the outline of three nodes with one shard each.
pub fn three_nodes(features: &[Feature]) -> Outline {
    Outline::of(&[1; 3]).with(features)
}

fn four_nodes(features: &[Feature]) -> Outline {
    Outline::of(&[1; 4]).with(features)
}

fn single_node(features: &[Feature]) -> Outline {
    Outline::of(&[1]).with(features)
}

#[test]
fn a_few_secured_runs_reach_logins_denials_and_throttling() {
    check_reached(&three_nodes(&[Feature::Security]), secured::EVENTS);
}

#[test]
fn secured_runs_notice_a_permission_that_outlives_its_acl() {
    let (outline, bug) = (
        three_nodes(&[Feature::Security]),
        "a revoked permission stays cached",
    );
    check_noticed(&outline, bug, secured::WRONG_DECISION);
}

#[test]
fn an_observed_run_reports_the_lag_that_its_clients_find() {
    check_reached(&three_nodes(&[Feature::Metrics]), &[lag::CHECKED]);
}

#[test]
fn observed_runs_notice_a_lag_that_is_right_only_after_a_while() {
    let outline = three_nodes(&[Feature::Metrics]);
    check_noticed(&outline, "lag is measured late", lag::WRONG_REPORT);
}

#[test]
fn consumers_in_racks_read_from_followers_through_all_faults() {
    check_reached(&three_nodes(&[Feature::Racks]), &racks::EVENTS[..3]);
}

#[test]
fn runs_with_racks_notice_a_follower_that_serves_what_is_not_committed() {
    let outline = three_nodes(&[Feature::Racks, Feature::SlowLinks]);
    let bug = "a follower that serves what is not committed";
    check_noticed(&outline, bug, flushed::NOT_FLUSHED);
}

#[test]
fn a_run_stores_its_metadata_in_fragments() {
    let outline = three_nodes(&[Feature::Fragments]).with_small_limits();
    check_reached(&outline, &["event: snapshot on a running node"]);
}

#[test]
fn transactional_producers_outlive_the_epochs_of_their_producer_ids() {
    let outline = three_nodes(&[]).with_small(&[Limit::ProducerEpochs]);
    check_reached(&outline, &["transaction: epochs used up"]);
}

#[test]
fn a_few_runs_overflow_the_tables_of_refusals_and_damaged_ranges() {
    let outline = three_nodes(&[]).losing(DiskLoss::RecordBits);
    let events = OVERFLOWS.map(|(_, event)| event);
    check_reached(&outline.with_small(&Limit::TABLES), &events);
}

#[test]
fn a_cluster_of_the_last_release_is_upgraded_during_the_faults() {
    let outline = three_nodes(&[Feature::LastRelease, Feature::Moves]);
    check_reached(&outline, &[super::upgrade::UPGRADED]);
}

#[test]
fn a_few_runs_with_moves_reach_each_kind_of_move() {
    check_reached(&four_nodes(&[Feature::Moves]), moves::EVENTS);
}

#[test]
fn runs_with_moves_notice_a_replica_that_is_dropped_early() {
    let outline = four_nodes(&[Feature::Moves]);
    check_noticed(
        &outline,
        "a replica dropped early",
        flushed::MOVED_UNFLUSHED,
    );
}

#[test]
fn random_runs_notice_the_deletion_of_a_last_copy() {
    let outline = three_nodes(&[Feature::ScatteredElection]).with_small_limits();
    let bugs = "elections compare only sums + records are removed without proof";
    check_noticed(&outline.with_faults(&[]), bugs, copies::LAST_COPY_DELETED);
}

#[test]
fn a_few_runs_balance_and_empty_nodes() {
    let outline = four_nodes(&[Feature::Balancing]).with_faults(&[Fault::Kill]);
    check_reached(&outline, balance::EVENTS);
}

fn with_dead_nodes() -> Outline {
    Outline::of(&[1; 5]).with(&[Feature::Balancing, Feature::DeadNodes])
}

#[test]
fn a_few_runs_replace_a_node_that_returns_at_any_step() {
    let outline = with_dead_nodes().losing(DiskLoss::Replaced);
    check_reached(&outline.with_faults(&[]), dead_nodes::EVENTS);
}

#[test]
fn random_runs_notice_a_replacement_during_a_larger_outage_or_after_a_return() {
    let outline = with_dead_nodes().with_faults(&[Fault::Kill]);
    check_noticed(
        &outline,
        "a lost rack is replaced",
        dead_nodes::DURING_OUTAGE,
    );
    check_noticed(
        &outline,
        "a node that returns stays dead",
        dead_nodes::STAYS_DEAD,
    );
}

/// Of two nodes, the third that joins gets a vote.
fn changing_members() -> Outline {
    let outline = Outline::of(&[1; 2]).with(&[Feature::Members]);
    outline.with_faults(&[Fault::LinkReset])
}

#[test]
fn a_few_runs_add_move_and_remove_nodes() {
    check_reached(&changing_members(), members::EVENTS);
}

#[test]
fn random_runs_notice_a_removed_node_that_votes() {
    let bug = "a removed node votes";
    check_noticed(&changing_members(), bug, members::REMOVED_VOTER);
}

#[test]
fn a_few_runs_replicate_between_shards_with_different_numbers() {
    check_reached(&Outline::of(&[1, 2, 3]), &[mixed_shards::MIXED]);
}

#[test]
fn a_few_runs_move_replicas_between_the_shards_of_a_node() {
    let outline = Outline::of(&[1; 2]).with(&[Feature::Balancing, Feature::AddedShards]);
    check_reached(&outline, shard_moves::EVENTS);
}

#[test]
fn random_runs_notice_a_replica_that_is_written_during_its_switch() {
    let _planted = plant("a moving replica is not frozen");

    let outline = single_node(&[Feature::AddedShards]).with_small_limits();

    assert!(outcomes(&outline, None).any(|(_, it)| !it.violations.is_empty()));
}

#[test]
fn a_few_runs_start_a_standalone_node_with_restored_metadata() {
    let outline = single_node(&[Feature::AddedShards]);
    check_reached(&outline, restored_metadata::EVENTS);
}

#[test]
fn random_runs_notice_a_start_with_metadata_that_has_lost_a_move() {
    let outline = single_node(&[Feature::AddedShards]);
    let bug = "switches are not counted";
    check_noticed(&outline, bug, restored_metadata::MOVE_MISSED);
}

#[test]
fn small_runs_with_one_controller_and_with_three_keep_their_promises() {
    let outline = three_nodes(&[Feature::SeparateControllers]);
    check_reached(&outline, separate::EVENTS);
}

#[test]
fn random_runs_notice_a_broker_in_a_new_cluster_with_the_same_id() {
    let outline = three_nodes(&[Feature::SeparateControllers]).with_faults(&[]);
    let bug = "a cluster is named by its id";
    check_noticed(&outline, bug, separate::JOINS_NEW_CLUSTER);
}

#[test]
fn random_runs_notice_an_acknowledgement_before_the_flush() {
    check_noticed(&three_nodes(&[]), "ack before flush", flushed::NOT_FLUSHED);
}

#[test]
fn relaxed_runs_notice_an_acknowledgement_of_a_copy_that_was_only_sent() {
    let outline = three_nodes(&[Feature::RelaxedTopics, Feature::SlowLinks]);
    check_noticed(&outline, "sent copies count", flushed::NOT_FLUSHED);
}

#[test]
fn relaxed_runs_notice_a_topic_that_becomes_flushed_before_its_records_are() {
    let outline = three_nodes(&[Feature::RelaxedTopics]);
    let bug = "topics move before the flush";
    check_noticed(&outline, bug, flushed::MOVED_UNFLUSHED);
}

#[test]
fn random_runs_notice_a_read_of_an_open_transaction() {
    let bug = "open transactions are read";
    check_noticed(&single_node(&[]), bug, consumer::UNCOMMITTED_READ);
}

#[test]
fn random_runs_notice_a_deleted_key_that_returns_with_a_repair() {
    let outline = Outline::focused(Focus::DamagedCompaction, &mut stream(0, "stored"));
    let outline = outline.losing(DiskLoss::RecordBits);
    let bug = "compacted records are not resynced";
    check_noticed(&outline, bug, tombstones::KEY_IS_BACK);
}

#[track_caller]
fn check_focus(focus: Focus, events: &[&str]) {
    check_reached(&Outline::focused(focus, &mut stream(0, "stored")), events);
}

#[test]
fn transactions_end_although_a_coordinator_gets_the_metadata_late() {
    check_focus(
        Focus::LateMetadata,
        &["fault: metadata delayed", "admin: topic created"],
    );
}

#[test]
fn messages_that_overtake_each_other_cost_no_record() {
    check_focus(
        Focus::UnevenConnections,
        &["admin: preferred leaders elected"],
    );
}

#[test]
fn divergent_logs_are_truncated_while_records_are_deleted() {
    check_focus(
        Focus::DivergentLogs,
        &["event: records truncated", "admin: records deleted"],
    );
}

#[test]
fn rolled_back_disks_that_return_last_cost_no_record() {
    check_focus(Focus::LateReturns, &["fault: disk rolled back"]);
}

#[test]
fn a_node_that_returns_with_fewer_shards_answers_every_request() {
    check_focus(
        Focus::FewerShards,
        &["fault: node returns with fewer shards"],
    );
}

#[test]
fn runs_notice_a_failed_start_that_keeps_the_present_shard_0_from_returning() {
    let outline = Outline::of(&[3]).with(&[Feature::AddedShards]);
    let outline = outline.with_small_limits();
    let _planted = plant("a failed start counts as a start");
    let has_exited = |it: Outcome| it.violations.values().any(|it| it.contains("ended: 74"));

    assert!(outcomes(&outline, None).any(|(_, it)| has_exited(it)));
}

#[test]
fn a_mirrored_partition_equals_its_source_through_all_faults() {
    let outline = three_nodes(&[Feature::MirrorAppends]);
    check_reached(&outline, mirrored::EVENTS);
}

#[test]
fn runs_with_mirror_appends_notice_copied_producer_state_epochs_and_a_missing_check_of_the_end() {
    let outline = three_nodes(&[Feature::MirrorAppends]);
    check_noticed(&outline, "copied producer state", mirrored::TAKEN_FOR_COPY);
    check_noticed(&outline, "copied leader epoch", mirrored::FOREIGN_EPOCH);
    check_noticed(&outline, "no expected end", mirrored::DIFFERS);
}

#[test]
fn a_copy_that_only_crashes_have_caused_is_noticed() {
    let outline = three_nodes(&[Feature::SlowLinks]).with_faults(&[Fault::Kill, Fault::PowerCut]);
    check_noticed(&outline, "a restart counts as unclean", healing::SET_ASIDE);
}
