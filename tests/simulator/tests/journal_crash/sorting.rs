//! Crashes at every disk operation of the sorter, beside trims, truncations, rewrites, repairs,
//! readers and a disk that fills up.

use thalweg_base::plant::plant;
use thalweg_runtime::sim::{DiskFaults, SimDisk};

use crate::harness::{Harness, START, open};
use crate::model::Model;
use crate::{CrashPoint, History, ReplayHint, is_caught, number_from};

const STEPS: u64 = 4_000;

/// Runs a seed. Now and then it continues from a crash, so that what one leaves is sorted too.
fn run(seed: u64, crashes: bool) -> History {
    let mut history = History::with_seed(seed);
    let mut disk = SimDisk::new(seed, DiskFaults::NONE);
    let opened = open(&mut disk, history.settings, START, None).expect("an empty disk opens");
    let (journal, _) = opened.expect("nothing crashed");
    let mut harness = Harness::new(disk, journal, Model::default(), seed, START);
    for _ in 0..STEPS {
        harness.sorts = true;
        harness.is_disk_fast = true;
        harness.reads_must_succeed = true;
        if history.random.one_in(800) {
            let is_low = history.random.one_in(3);
            let segments = is_low.then(|| history.random.below(8));
            harness.limit_free_space(segments.map(|it| it * history.settings.segment_bytes.0));
        }
        harness.step();
        // A sorted file is cached only for a few steps, in which a read must hit it.
        harness.read();
        if !std::mem::take(&mut harness.has_sorter_acted) || !crashes {
            continue;
        }
        history.tally.hit("crash while sorting");
        let point = CrashPoint {
            model: &harness.model,
            flushed: harness.journal.flushed().0,
            written: harness.journal.written().0,
            staged: harness.journal.staged().0,
            now: harness.now,
            power: true,
        };
        let disk = harness.disk.copy_with_crash_seed(history.random.next_u64());
        let recovered = history.crash(disk, &point);
        if history.random.one_in(100) {
            history.tally.merge(&harness.disk.tally);
            let (seed, now) = (history.random.next_u64(), harness.now);
            harness = Harness::new(
                recovered.disk,
                recovered.journal,
                recovered.model,
                seed,
                now,
            );
            harness.disk.tally = Default::default();
        }
    }
    history.tally.merge(&harness.disk.tally);
    history
}

#[test]
fn a_power_cut_at_any_operation_of_the_sorter_loses_nothing() {
    if let Some(seed) = number_from("THALWEG_SIM_SEED") {
        return println!("{}", run(seed, true).tally);
    }
    let first = number_from("THALWEG_SIM_FIRST_SEED").unwrap_or(1);
    let count = (number_from("THALWEG_CRASH_STATES").unwrap_or(0) / 160).max(2);
    let mut tally = thalweg_runtime::sim::Tally::default();
    for seed in first..first + count {
        let _replayable = ReplayHint {
            simulation: "journal_sorting",
            seed,
        };
        tally.merge(&run(seed, true).tally);
    }
    println!("{tally}{count} seeds");
    for kind in [
        "crash while sorting",
        "cut",
        "repaired",
        "rewritten",
        "packed file",
    ] {
        assert!(tally.count(kind) > 0, "{kind} never happened");
    }
}

fn check_planted(bug: &'static str, expected: &str, crashes: bool) {
    let _planted = plant(bug);
    is_caught(bug, expected, |seed| drop(run(seed, crashes)));
}

#[test]
fn an_original_that_is_released_early_is_caught() {
    check_planted("original released early", "it reads", true);
}

#[test]
fn an_omitted_live_run_is_caught() {
    check_planted("live run omitted", "Lost", false);
}
