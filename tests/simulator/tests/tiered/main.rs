//! Tiered storage in simulated brokers and clusters, with tiny objects and paged listings, and
//! retention by the size of the disk.
//!
//! `run` draws the faults from a seed, and `ledger` holds what a plain log would answer.
//!
//! - `THALWEG_SIM_SEEDS=300` sets the number of seeds.
//! - `THALWEG_SIM_FIRST=500` sets the first seed.
//! - `tests/replay tiered 17` runs only that seed, and so do `small_disks` and `marks`.

mod absence;
mod clients;
mod configs;
mod disks;
mod faults;
mod ledger;
mod lies;
mod marks;
mod planted;
mod readers;
mod refusals;
mod restores;
mod run;
mod verify;
mod world;

use std::panic::{AssertUnwindSafe, catch_unwind};

use run::Run;
use simulator::cluster::chance::env_number;

/// Runs a scenario, and returns its panic message if it fails.
fn failure(scenario: impl FnOnce()) -> Option<String> {
    let payload = catch_unwind(AssertUnwindSafe(scenario)).err()?;
    let text = payload.downcast_ref::<String>().cloned();
    let constant = || payload.downcast_ref::<&str>().map(|it| (*it).to_owned());
    Some(text.or_else(constant).unwrap_or_default())
}

/// Runs the selected seeds of the simulation that `tests/replay` knows by `name`.
fn run_seeds(name: &str, run: fn(u64)) {
    if let Some(seed) = env_number("THALWEG_SIM_SEED") {
        return run(seed);
    }
    let first = env_number("THALWEG_SIM_FIRST").unwrap_or(0);
    let seeds = first..first + env_number("THALWEG_SIM_SEEDS").unwrap_or(5);
    let fails = |seed: &u64| {
        println!("seed {seed}");
        failure(|| run(*seed)).is_some()
    };
    let failed: Vec<u64> = seeds.filter(fails).collect();
    assert!(
        failed.is_empty(),
        "`tests/replay {name} SEED` repeats one of {failed:?}"
    );
}

#[test]
fn tiered_topics_keep_their_records_under_random_faults() {
    run_seeds("tiered", |seed| Run::new(seed).run());
}

#[test]
fn small_disks_lose_only_announced_records_under_random_faults() {
    run_seeds("small_disks", |seed| Run::with_small_disks(seed).run());
}

#[test]
fn disks_stay_near_their_marks_under_random_events() {
    run_seeds("marks", |seed| {
        marks::Run::start(seed, marks::Scenario::draw(seed)).run();
    });
}
