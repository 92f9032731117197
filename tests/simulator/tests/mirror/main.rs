//! Two clusters and the mirror between them.
//!
//!     cargo test --profile sim -p simulator --test mirror random_    a few seeds
//!     THALWEG_SIM_FIRST=500 THALWEG_SIM_SEEDS=500 cargo test ...     seeds 500 to 999
//!     tests/replay mirror 17                                         one seed, with its events
//!     THALWEG_SIM_LOG=1 tests/replay mirror 17                       also the brokers' logs
//!     THALWEG_SIM_PLANT='no expected end' cargo test ...             seeds that catch a bug
//!
//! `world` has the clusters, with the faults of `cluster::random`, and polls the tasks. `network`
//! is the mirror's driver, and `operator` runs its commands. The applications are in `producers`,
//! `consumers`, `admin` and `access`, and `ledger` has what they sent. A seed draws a `plan`, which
//! `run`, `settle`, `cutover` and `restore` follow. `checks` compares the logs, and `claims` what
//! the commands say about them. `agreement` compares the commands with each other, and `resets`
//! changes a group without members. `scripted` has one scenario per test.

mod access;
mod admin;
mod agreement;
mod checks;
mod claims;
mod client;
mod consumers;
mod cutover;
mod ledger;
mod network;
mod operator;
mod plan;
mod producers;
mod resets;
mod restore;
mod run;
mod scripted;
mod settle;
mod world;

use plan::{Ending, Plan};
use run::run;
use simulator::cluster::chance::env_number;
use thalweg_base::plant::plant;
use thalweg_runtime::sim::Tally;

/// The broker's allocator, which is faster than the C library's.
#[global_allocator]
static ALLOCATOR: thalweg_runtime::Allocator = thalweg_runtime::Allocator;

/// A run of fewer seeds need not reach any event.
const COVERING_SEEDS_MIN: u64 = 2_000;
/// The number of seeds within which a planted bug must be noticed.
const PLANTED_SEEDS_MAX: usize = 100;

/// The faults and events that any long range of seeds must reach.
const EVENTS: &[&str] = &[
    access::ACCESS_COPIED,
    access::STAYS_REVOKED,
    admin::CONFIG_CHANGED,
    admin::PARTITIONS_ADDED,
    admin::RECORDS_DELETED,
    admin::TOPIC_DELETED,
    admin::UNCLEAN_ELECTION,
    agreement::ALL_ACCEPT,
    agreement::ALL_REFUSE,
    resets::GROUP_DELETED,
    resets::GROUP_RESET,
    resets::OFFSETS_DELETED,
    checks::EQUAL_PRODUCER_IDS,
    claims::DIFFERENCE_FOUND,
    claims::RESTARTED,
    claims::STOPPED_BACKUP,
    claims::STOPPED_CREATED_AGAIN,
    claims::STOPPED_RESTORED,
    claims::STOPPED_TOMBSTONE,
    claims::STOPPED_TRUNCATED,
    cutover::COPIED_BACK,
    cutover::FAILED_BACK,
    cutover::GROUP_RETURNED,
    cutover::MOVED_EARLY,
    cutover::PROMOTED,
    cutover::SOURCE_READ_ONLY,
    run::FORCED,
    run::REFUSED_EARLY,
    settle::BACKUP_KEEPS,
    settle::CAUGHT_UP,
    settle::REFUSED_COMPACTED,
    "check: a lag of 0",
    "check: verified as equal",
    "consumer: position validated",
    "fault: bit flipped anywhere",
    "fault: disk emptied",
    "fault: disk full",
    "fault: disk hangs",
    "fault: disk rolled back",
    "fault: kill",
    "fault: link cut",
    "fault: pause",
    "fault: planned stop",
    "fault: power cut",
    "fault: two mirrors",
    "mirror: cut off",
    "mirror: killed",
    "mirror: paused",
    "mirror: request delayed",
    "mirror: response lost",
    "transaction: aborted",
    "transaction: committed",
    "transaction: left open",
];

#[test]
fn random_migrations_keep_their_promises() {
    let _planted = std::env::var("THALWEG_SIM_PLANT").map(|bug| plant(bug.leak()));
    if let Some(seed) = env_number("THALWEG_SIM_SEED") {
        let outcome = run(Plan::draw(seed));
        println!("{}\n{}", outcome.events.join("\n"), outcome.tally);
        return assert!(outcome.violations.is_empty(), "{:?}", outcome.violations);
    }
    let first = env_number("THALWEG_SIM_FIRST").unwrap_or(0);
    let count = env_number("THALWEG_SIM_SEEDS").unwrap_or(6);

    let (mut tally, mut failures) = (Tally::default(), Vec::new());
    for seed in first..first + count {
        println!("seed {seed}");
        let outcome = run(Plan::draw(seed));
        for (check, detail) in &outcome.violations {
            let detail: String = detail.chars().take(300).collect();
            let failure = format!("seed {seed}: {check}: {}", detail.replace('\n', " "));
            println!("{failure}");
            failures.push(failure);
        }
        tally.merge(&outcome.tally);
    }

    println!("{count} seeds\n{tally}");
    let failures = failures.join("\n");
    assert!(
        failures.is_empty(),
        "`tests/replay mirror SEED` repeats one of these:\n{failures}"
    );
    let missed = Vec::from_iter(EVENTS.iter().filter(|it| tally.count(it) == 0));
    assert!(
        count < COVERING_SEEDS_MIN || missed.is_empty(),
        "never occurred: {missed:?}"
    );
}

/// Runs the seeds that `is_selected` accepts with `bug` planted, until one violates `check`.
#[track_caller]
fn check_noticed(bug: &'static str, check: &str, is_selected: fn(&Plan) -> bool) {
    let _planted = plant(bug);
    let mut plans = (0..)
        .map(Plan::draw)
        .filter(is_selected)
        .take(PLANTED_SEEDS_MAX);
    let is_noticed = plans.any(|plan| {
        let (seed, violations) = (plan.seed, run(plan).violations);
        println!("seed {seed}: {violations:?}");
        violations.contains_key(check)
    });
    assert!(is_noticed, "not noticed: {bug}");
}

#[test]
fn random_runs_notice_copied_producer_state() {
    check_noticed("copied producer state", producers::FINAL_ERROR, |it| {
        it.ending == Ending::Cutover
    });
}

#[test]
fn random_runs_notice_a_copied_leader_epoch() {
    check_noticed("copied leader epoch", consumers::FOREIGN_EPOCH, |_| true);
}

#[test]
fn random_runs_notice_appends_without_an_expected_end() {
    check_noticed("no expected end", checks::MISPLACED, |it| {
        it.has_two_mirrors
    });
}
