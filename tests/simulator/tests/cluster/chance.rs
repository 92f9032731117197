//! Seeded random faults on three nodes with clients. With an odd seed each node has two shards.
//!
//! `cargo test --profile sim -p simulator --test cluster chance::` runs a few seeds.
//!
//! - `THALWEG_SIM_SEEDS=500` sets the number of seeds.
//! - `THALWEG_SIM_FIRST=500` sets the first seed.
//! - `tests/replay three_nodes 17` runs only that seed.

use std::panic::{AssertUnwindSafe, catch_unwind};

use super::clients::Committer;
use super::replicas::panic_message;
use super::{Cluster, NODES};
pub use simulator::cluster::chance::*;
use thalweg_base::Span;
use thalweg_base::plant::plant;
use thalweg_base::random::Random;
use thalweg_runtime::sim::DiskFaults;

#[test]
fn a_cluster_keeps_acknowledged_records_under_random_faults() {
    if let Some(seed) = env_number("THALWEG_SIM_SEED") {
        return Run::new(seed).run();
    }
    let first = env_number("THALWEG_SIM_FIRST").unwrap_or(0);
    let seeds = first..first + env_number("THALWEG_SIM_SEEDS").unwrap_or(3);
    let fails = |seed: &u64| {
        println!("seed {seed}");
        failure(*seed).is_some()
    };
    let failed: Vec<u64> = seeds.filter(fails).collect();
    assert!(
        failed.is_empty(),
        "`tests/replay three_nodes SEED` repeats one of {failed:?}"
    );
}

/// Runs a seed, and returns its panic message if it fails.
fn failure(seed: u64) -> Option<String> {
    let payload = catch_unwind(AssertUnwindSafe(|| Run::new(seed).run())).err()?;
    let text = payload.downcast_ref::<String>().cloned();
    let constant = || payload.downcast_ref::<&str>().map(|it| it.to_string());
    Some(text.or_else(constant).unwrap_or_default())
}

#[test]
fn clients_detect_planted_bugs_within_a_few_seeds() {
    for (bug, message) in [
        ("partition given away before it is free", "owned twice"),
        ("open transactions are read", "aborted or uncommitted read"),
    ] {
        let _planted = plant(bug);
        let is_noticed = |seed| failure(seed).is_some_and(|failure| failure.contains(message));
        assert!((0..40).any(is_noticed), "not noticed: {bug}");
    }
}

/// Only one seed in forty hits this race, so slow disks widen the window here.
#[test]
fn a_client_notices_a_coordinator_that_answers_before_it_has_loaded() {
    let scenario = || {
        let mut cluster = Cluster::formed(431);
        cluster.create_topic(0, TOPIC, 1);
        let mut committer = Committer::new(TOPIC, "a-group", Random::with_seed(431));
        committer.commit_up_to(&mut cluster, 1);
        let slow = DiskFaults {
            latency_max: Span::millis(200),
            ..DiskFaults::NONE
        };
        for node in 0..NODES {
            cluster.kill(node);
            cluster.set_faults(node, 0, slow);
        }
        (0..NODES).for_each(|node| cluster.boot(node));
        committer.commit_up_to(&mut cluster, 2);
    };
    scenario();

    let _planted = plant("coordinator answers before it has loaded");
    let found = panic_message(scenario).expect("it is noticed");

    assert!(found.contains("the offset of"), "{found}");
}
