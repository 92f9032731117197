//! Runs seeds of `cluster::random`.
//!
//!     cargo test --profile sim -p simulator --test random_clusters   a few seeds
//!     THALWEG_SIM_FIRST=500 THALWEG_SIM_SEEDS=500 cargo test ...     seeds 500 to 999
//!     THALWEG_SIM_PLANT='ack before flush' cargo test ...            seeds that catch a bug
//!     THALWEG_SIM_WITH=Racks,Moves THALWEG_SIM_SEEDS=50 ...          only those with both features
//!     tests/replay cluster 17                                        one seed, with its events
//!     THALWEG_SIM_LOG=1 tests/replay cluster 17                      also the brokers' logs
//!     THALWEG_SIM_LOG=trace tests/replay cluster 17                  also the clients' requests

use simulator::cluster::chance::env_number;
use simulator::cluster::random::coverage;
use simulator::cluster::random::features::Feature;
use simulator::cluster::random::run::run;
use simulator::cluster::random::scenario::Scenario;
use thalweg_base::plant::plant;
use thalweg_runtime::sim::Tally;

/// The broker's allocator, which is faster than the C library's.
#[global_allocator]
static ALLOCATOR: thalweg_runtime::Allocator = thalweg_runtime::Allocator;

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
        "`tests/replay cluster SEED` repeats one of these:\n{failures}"
    );
    if runs == count && runs >= coverage::SEEDS_MIN {
        let missed = coverage::missed_events(&tally);
        assert!(missed.is_empty(), "never occurred: {missed:?}");
    }
}
