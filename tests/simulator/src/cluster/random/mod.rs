//! Randomized cluster simulation: each seed draws nodes, shards, links, topics, workload and
//! faults, runs them, heals everything, and checks the guarantees given to clients.
//!
//!     cargo test --profile sim -p simulator random_clusters          a few seeds
//!     THALWEG_SIM_FIRST=500 THALWEG_SIM_SEEDS=500 cargo test ...     seeds 500 to 999
//!     THALWEG_SIM_SEED=17 cargo test ...                             one seed, with its events
//!     THALWEG_SIM_SEED=17 THALWEG_SIM_LOG=1 cargo test ...           also the brokers' logs
//!     THALWEG_SIM_SEED=17 THALWEG_SIM_LOG=trace cargo test ...       also the clients' requests
//!     THALWEG_SIM_PLANT='ack before flush' cargo test ...            seeds that catch a bug
//!     THALWEG_SIM_WITH=Racks,Moves THALWEG_SIM_SEEDS=50 ...          only those with both features
//!
//! A seed draws an `outline` with its `features`, and `scenario` adds the details. `stored` has
//! tests whose outlines are fixed. `sim` holds the cluster, and `ledger` what clients sent and
//! received. The clients are in `producer`, `transactions`, `consumer`, `groups`,
//! `deleted_offsets`, `tombstones`, `admin` and `unclean`. Faults are injected by `faults`,
//! `focused_faults`, `damaged_compaction`, `fewer_shards` and `outage`. `run` combines them, and
//! `checks` and `tolerated` end each run. `coverage` lists the events that many runs must reach.
//! `features` names the modules that belong to one feature.

mod admin;
mod balance;
mod checks;
mod consumer;
mod copies;
mod coverage;
mod damaged_compaction;
mod deleted_offsets;
pub mod faults;
pub mod features;
mod fewer_shards;
mod flushed;
mod focus;
mod focused_faults;
mod groups;
mod lag;
mod ledger;
mod little_memory;
mod members;
mod mirrored;
mod mirrored_source;
mod mixed_shards;
pub mod moves;
mod operator;
mod outage;
pub mod outline;
mod producer;
mod racks;
mod relaxed;
mod restored_metadata;
mod run;
pub mod scenario;
mod secured;
mod sender;
mod separate;
mod shard_moves;
pub mod sim;
mod stored;
mod tolerated;
mod tombstones;
mod transactional_offsets;
mod transactions;
mod unclean;
mod upgrade;

use super::chance::env_number;
use features::Feature;
use run::run;
use scenario::Scenario;
pub(super) use scenario::pick;
use thalweg_base::plant::plant;
use thalweg_runtime::sim::Tally;

/// Returns true unless the environment selects runs with features that this one lacks.
fn is_selected(scenario: &Scenario) -> bool {
    let names = std::env::var("THALWEG_SIM_WITH").unwrap_or_default();
    let named = |name| Feature::named(name).unwrap_or_else(|| panic!("no feature {name}"));
    let mut features = Vec::from_iter(names.split_terminator(',').map(named));
    features.extend(env_number("THALWEG_SIM_SECURED").map(|_| Feature::Security));
    let is_standalone = env_number("THALWEG_SIM_STANDALONE").is_some();
    features.extend(is_standalone.then_some(Feature::AddedShards));
    features.iter().all(|it| scenario.has(*it)) && (!is_standalone || scenario.nodes() == 1)
}

#[test]
fn random_clusters_keep_their_promises() {
    let _planted = std::env::var("THALWEG_SIM_PLANT").map(|bug| plant(bug.leak()));
    if let Some(seed) = env_number("THALWEG_SIM_SEED") {
        let outcome = run(Scenario::draw(seed));
        println!("{}\n{}", outcome.events.join("\n"), outcome.tally);
        for (check, detail) in &outcome.violations {
            println!("{check}: {detail}");
        }
        return assert!(outcome.violations.is_empty());
    }
    let first = env_number("THALWEG_SIM_FIRST").unwrap_or(0);
    let count = env_number("THALWEG_SIM_SEEDS").unwrap_or(4);

    let (mut tally, mut failures, mut runs) = (Tally::default(), Vec::new(), 0);
    for scenario in (first..first + count)
        .map(Scenario::draw)
        .filter(is_selected)
    {
        let seed = scenario.seed;
        println!("seed {seed}");
        let outcome = run(scenario);
        for (check, detail) in &outcome.violations {
            let detail: String = detail.chars().take(300).collect();
            let failure = format!("seed {seed}: {check}: {}", detail.replace('\n', " "));
            println!("{failure}");
            failures.push(failure);
        }
        tally.merge(&outcome.tally);
        runs += 1;
    }

    println!("{runs} seeds\n{tally}");
    let failures = failures.join("\n");
    assert!(
        failures.is_empty(),
        "THALWEG_SIM_SEED repeats one of these:\n{failures}"
    );
    if runs == count && runs >= coverage::SEEDS_MIN {
        let missed = coverage::missed_events(&tally);
        assert!(missed.is_empty(), "never occurred: {missed:?}");
    }
}
