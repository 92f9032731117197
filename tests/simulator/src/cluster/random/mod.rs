//! Randomized cluster simulation: each seed draws nodes, shards, links, topics, workload and
//! faults, runs them, heals everything, and checks the guarantees given to clients.
//!
//!     cargo test --profile sim -p simulator cluster::random      a few seeds
//!     THALWEG_SIM_FIRST=500 THALWEG_SIM_SEEDS=500 cargo test ...     seeds 500 to 999
//!     THALWEG_SIM_SEED=17 cargo test ...                             one seed, with its events
//!     THALWEG_SIM_SEED=17 THALWEG_SIM_LOG=1 cargo test ...           also the brokers' logs
//!     THALWEG_SIM_SEED=17 THALWEG_SIM_LOG=trace cargo test ...       also the clients' requests
//!     THALWEG_SIM_PLANT='stale ISR elected' cargo test ...           seeds that catch a bug
//!     THALWEG_SIM_SECURED=1 THALWEG_SIM_FIRST=500 ...                only a range's secured seeds
//!     THALWEG_SIM_STANDALONE=1 THALWEG_SIM_FIRST=11000000 ...        only single nodes that grow
//!
//! `scenario` has the parameters that a seed draws. `sim` holds the cluster, and `ledger` what
//! clients sent and received. The clients are in `producer`, `transactions`, `consumer`, `groups`,
//! `deleted_offsets`, `tombstones`, `admin` and `unclean`. Faults are injected by `faults`,
//! `focused_faults`, `damaged_compaction`, `fewer_shards` and `outage`. `run` combines them, and
//! `checks` and `tolerated` end each run. `coverage` lists the events that many runs must reach.
//! `secured` adds logins, ACLs and quotas to one run in four, and `lag` reads the metrics of one
//! in three. `moves` reassigns partitions, `members` adds, readdresses and removes nodes, and
//! `racks` lets consumers read from followers. `balance` lets the controller move replicas,
//! `separate` adds separate controllers, `mixed_shards` uses all shards of unequal nodes,
//! `shard_moves` restarts nodes with more shards, and `restored_metadata` starts a standalone node
//! with a backup from before that.

mod admin;
mod balance;
mod checks;
mod consumer;
mod coverage;
mod damaged_compaction;
mod deleted_offsets;
mod faults;
mod fewer_shards;
mod flushed;
mod focus;
mod focused_faults;
mod groups;
mod lag;
mod ledger;
mod members;
mod mixed_shards;
mod moves;
mod outage;
mod producer;
mod racks;
mod relaxed;
mod restored_metadata;
mod run;
mod scenario;
mod secured;
mod sender;
mod separate;
mod shard_moves;
mod sim;
mod tolerated;
mod tombstones;
mod transactional_offsets;
mod transactions;
mod unclean;

use super::chance::env_number;
use run::run;
pub(super) use scenario::pick;
use secured::Secured;
use thalweg_base::plant::plant;
use thalweg_runtime::sim::Tally;

/// Seeds that have found a bug, and the first ones with relaxed topics. They are added whenever
/// `THALWEG_SIM_SEEDS` is set without `THALWEG_SIM_FIRST`. They run without encryption and logins,
/// so a seed that needs either belongs in a test of its own.
const REGRESSION_SEEDS: &[u64] = &[
    0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 13, 14, 15, 16, 17, 18, 19, 20, 22, 23, 25, 26, 27, 28, 29,
    30, 31, 32, 33, 41, 119, 297, 344, 508, 545, 1003, 1012, 1149, 1151, 1204, 1262, 1398, 2143,
    2238, 2549, 3089, 3181, 3211, 5679, 5974, 6220, 10087, 10179, 21008, 22032, 22081, 22087,
    22204, 25078, 25120, 25229, 25330, 30115, 30182, 31362, 32058, 33930, 35403, 35728, 36691,
    37183, 38281, 38381, 38453, 38563, 39415, 39750, 39802, 50298, 52381, 100050, 100721, 1000004,
    1000006, 1000010, 1000016, 1000041, 1000079, 1500006, 1500240, 1500246, 1500265, 1500511,
    1500584, 1600000, 1700000, 1700001, 1700002, 1700003, 1700004, 1700005, 1700006, 1700007,
    1700008, 1700009, 1700010, 1700011, 1700028, 1700033, 1700034, 3100028, 5004070,
];

#[test]
fn random_clusters_keep_their_promises() {
    let _planted = std::env::var("THALWEG_SIM_PLANT").map(|bug| plant(bug.leak()));
    if let Some(seed) = env_number("THALWEG_SIM_SEED") {
        let outcome = run(seed);
        println!("{}\n{}", outcome.events.join("\n"), outcome.tally);
        for (check, detail) in &outcome.violations {
            println!("{check}: {detail}");
        }
        return assert!(outcome.violations.is_empty());
    }
    let first = env_number("THALWEG_SIM_FIRST");
    let count = env_number("THALWEG_SIM_SEEDS");
    let kept = REGRESSION_SEEDS
        .iter()
        .filter(|_| first.is_none() && count.is_some());
    let (first, count) = (first.unwrap_or(0), count.unwrap_or(4));
    let mut seeds: Vec<u64> = (first..first + count).chain(kept.copied()).collect();
    seeds.sort_unstable();
    seeds.dedup();
    if env_number("THALWEG_SIM_SECURED").is_some() {
        seeds.retain(|seed| Secured::of(*seed).is_some());
    }
    if env_number("THALWEG_SIM_STANDALONE").is_some() {
        seeds.retain(|seed| shard_moves::is_enlarged_standalone(*seed));
    }

    let (mut tally, mut failed) = (Tally::default(), Vec::new());
    for seed in seeds.iter().copied() {
        println!("seed {seed}");
        let outcome = run(seed);
        for (check, detail) in &outcome.violations {
            let detail: String = detail.chars().take(300).collect();
            println!("seed {seed}: {check}: {}", detail.replace('\n', " "));
        }
        failed.extend((!outcome.violations.is_empty()).then_some(seed));
        tally.merge(&outcome.tally);
    }

    println!("{} seeds\n{tally}", seeds.len());
    assert!(failed.is_empty(), "THALWEG_SIM_SEED = one of {failed:?}");
    let mut missed = coverage::expected_events(&seeds);
    missed.retain(|event| tally.count(event) == 0);
    assert!(missed.is_empty(), "never occurred: {missed:?}");
}

/// Runs a seed that must violate nothing, and counts its events.
fn run_clean(seed: u64, tally: &mut Tally) {
    let outcome = run(seed);
    let violations = outcome.violations;
    assert!(violations.is_empty(), "seed {seed}: {violations:?}");
    tally.merge(&outcome.tally);
}

/// Runs seeds until all `events` have occurred, and fails if they do not.
#[track_caller]
fn check_reached(mut seeds: impl Iterator<Item = u64>, events: &[&str]) {
    let mut tally = Tally::default();
    let is_reached = seeds.any(|seed| {
        run_clean(seed, &mut tally);
        events.iter().all(|event| tally.count(event) > 0)
    });
    assert!(is_reached, "{tally}");
}

/// Returns the secured seeds, in order.
fn secured_seeds() -> impl Iterator<Item = u64> {
    (0..).filter(|seed| Secured::of(*seed).is_some())
}

#[test]
fn a_few_secured_runs_reach_logins_denials_and_throttling() {
    check_reached(secured_seeds().take(12), secured::EVENTS);
}

#[test]
fn an_observed_run_reports_the_lag_that_its_clients_find() {
    let seeds = (0..).filter(|seed| lag::Metrics::of(*seed, 1).is_some());

    let is_checked = seeds.take(3).any(|seed| {
        let outcome = run(seed);
        let violations = outcome.violations;
        assert!(violations.is_empty(), "seed {seed}: {violations:?}");
        outcome.tally.count(lag::CHECKED) > 0
    });

    assert!(is_checked);
}

#[test]
fn consumers_in_racks_read_from_followers_through_all_faults() {
    let mut tally = Tally::default();

    (racks::RACK_SEEDS.take(6)).for_each(|seed| run_clean(seed, &mut tally));

    assert!(
        racks::EVENTS[..3].iter().all(|it| tally.count(it) > 0),
        "{tally}"
    );
}

#[test]
fn runs_with_racks_notice_a_follower_that_serves_what_is_not_committed() {
    let _planted = plant("a follower that serves what is not committed");

    let is_noticed = |seed| run(seed).violations.contains_key(flushed::NOT_FLUSHED);

    assert!(racks::RACK_SEEDS.take(20).any(is_noticed));
}

#[test]
fn a_transaction_whose_first_batch_was_deleted_aborts_under_a_new_leader() {
    // The seed reaches this case only with the timing that these two cause.
    let _planted = plant("a coordinator outlives its epoch + unacknowledged batches are deleted");
    let outcome = run(51_000_565);

    let is_refused = |event: &String| event.ends_with("transaction: failed: Produce: 45");
    assert!(outcome.events.iter().any(is_refused));
    assert!(outcome.violations.is_empty(), "{:?}", outcome.violations);
}

/// Asserts that a seed passes, and that it fails `check` if `bug` is planted. Returns the message
/// of that failure.
fn check_seed_depends_on(seed: u64, bug: &'static str, check: &str) -> String {
    let violations = run(seed).violations;
    assert!(violations.is_empty(), "{violations:?}");

    let _planted = plant(bug);
    let message = run(seed).violations.remove(check);
    message.unwrap_or_else(|| panic!("not noticed: {bug}"))
}

#[test]
fn a_resync_is_completed_although_compaction_has_rewritten_the_damaged_batch() {
    let bug = "a resync ends with its damage";
    check_seed_depends_on(1_500_394, bug, tombstones::KEY_IS_BACK);
}

#[test]
fn the_second_of_two_nodes_reports_no_stale_offset_after_losing_its_link() {
    let bug = "a single voter deposes nobody";
    check_seed_depends_on(3_100_028, bug, transactional_offsets::WENT_BACK);
}

#[test]
fn a_member_keeps_its_partitions_although_its_uncommitted_leave_survives_elsewhere() {
    let message = check_seed_depends_on(29_001_136, "a rejoin writes nothing", "panic");
    assert!(message.contains("owned twice"), "{message}");
}

#[test]
fn a_follower_does_not_distrust_a_former_leader_for_a_partition_that_has_moved_on() {
    // The seed reaches this case only with the timing that these bugs cause.
    let timing =
        "a change of the set fails appends + runs keep unused entries + a move does not scrub";
    let violations_with = |bug| {
        let _planted = plant(format!("{timing} + {bug}").leak());
        Vec::from_iter(run(10_001_011).violations.into_keys())
    };

    assert_eq!(violations_with(""), [""; 0]);
    assert_eq!(
        violations_with("a moved partition is compared"),
        [run::ERROR_LOGGED]
    );
}

#[test]
fn a_few_runs_store_their_metadata_in_fragments() {
    let seeds = scenario::MIXED_SEEDS.filter(|seed| scenario::fragment_bytes(*seed).is_some());

    (seeds.take(2)).for_each(|seed| run_clean(seed, &mut Tally::default()));
}

#[test]
fn a_topic_is_created_although_its_replica_sets_were_deleted_meanwhile() {
    let bug = "deleted sets stay missing";
    check_seed_depends_on(11_000_163, bug, admin::ASSIGNMENT_REFUSED);
}

#[test]
fn a_single_node_creates_its_quorum_although_its_journal_is_busy_at_the_start() {
    run_clean(25_000_475, &mut Tally::default());
}

#[test]
fn a_few_runs_with_moves_reach_each_kind_of_move() {
    check_reached(4_000_000..4_000_012, moves::EVENTS);
}

#[test]
fn a_few_runs_balance_and_empty_nodes() {
    check_reached(balance::SEEDS[0].clone().take(20), balance::EVENTS);
}

#[test]
fn runs_with_moves_notice_a_replica_that_is_dropped_early() {
    let _planted = plant("a replica dropped early");

    let is_noticed = |seed| run(seed).violations.contains_key(flushed::MOVED_UNFLUSHED);

    assert!((4_000_000..4_000_012).any(is_noticed));
}

#[test]
fn a_few_runs_add_move_and_remove_nodes() {
    check_reached((members::TEST_SEEDS_FROM..).take(40), members::EVENTS);
}

#[test]
fn a_few_runs_replicate_between_shards_with_different_numbers() {
    let mut tally = Tally::default();

    (mixed_shards::UNEQUAL_SEEDS.take(3)).for_each(|seed| run_clean(seed, &mut tally));

    assert!(tally.count(mixed_shards::MIXED) > 0, "{tally}");
}

#[test]
fn a_few_runs_move_replicas_between_the_shards_of_a_node() {
    check_reached(shard_moves::small_seeds().take(20), shard_moves::EVENTS);
}

#[test]
fn random_runs_notice_a_replica_that_is_written_during_its_switch() {
    let _planted = plant("a moving replica is not frozen");

    let is_noticed = |seed| !run(seed).violations.is_empty();

    assert!(shard_moves::small_seeds().take(40).any(is_noticed));
}

#[test]
fn a_few_runs_start_a_standalone_node_with_restored_metadata() {
    let seeds = shard_moves::standalone_seeds().take(20);
    check_reached(seeds, restored_metadata::EVENTS);
}

#[test]
fn random_runs_notice_a_start_with_metadata_that_has_lost_a_move() {
    let _planted = plant("switches are not counted");

    let is_noticed = |seed| {
        run(seed)
            .violations
            .contains_key(restored_metadata::MOVE_MISSED)
    };

    assert!(shard_moves::standalone_seeds().take(20).any(is_noticed));
}

#[test]
fn random_runs_notice_a_removed_node_that_votes() {
    let _planted = plant("a removed node votes");

    let is_noticed = |seed| run(seed).violations.contains_key(members::REMOVED_VOTER);

    assert!((members::TEST_SEEDS_FROM..).take(40).any(is_noticed));
}

#[test]
fn secured_runs_notice_a_permission_that_outlives_its_acl() {
    let _planted = plant("a revoked permission stays cached");

    let is_noticed = |seed| run(seed).violations.contains_key(secured::WRONG_DECISION);

    assert!(secured_seeds().take(12).any(is_noticed));
}

#[test]
fn the_checks_notice_planted_bugs_within_a_few_seeds() {
    for (bug, check, mut seeds) in [
        ("ack before flush", flushed::NOT_FLUSHED, 0..12),
        (
            "sent copies count",
            flushed::NOT_FLUSHED,
            1_700_000..1_700_020,
        ),
        (
            "topics move before the flush",
            flushed::MOVED_UNFLUSHED,
            1_700_028..1_700_050,
        ),
        (
            "open transactions are read",
            consumer::UNCOMMITTED_READ,
            0..12,
        ),
        (
            "an old retry is out of order",
            producer::OUT_OF_ORDER,
            0..100,
        ),
        (
            "compacted records are not resynced",
            tombstones::KEY_IS_BACK,
            1_500_000..1_500_100,
        ),
    ] {
        let _planted = plant(bug);
        let is_noticed = |seed| run(seed).violations.contains_key(check);
        assert!(seeds.any(is_noticed), "not noticed: {bug}");
    }
}
