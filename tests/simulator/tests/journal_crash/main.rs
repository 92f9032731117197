//! Crash tests of the journal. A seed drives one journal through several incarnations. After each,
//! the disk is copied and crashed in many ways. Every copy must recover all flushed data, and
//! nothing that was never staged.
//!
//!     cargo test --profile sim -p simulator --test journal_crash    a small number of states
//!     THALWEG_CRASH_STATES=50000 cargo test ...                     more states
//!     tests/replay journal 17                                       one seed

mod damage;
mod expected;
mod harness;
mod model;
mod sorting;

use std::collections::BTreeMap;

use expected::panic_of;
use harness::{Harness, Replayed, START, check_head, check_slice, open, settings};
use model::{Model, RecoveredStream};
use thalweg_base::random::Random;
use thalweg_base::{Now, Span as Wait, Ticks};
use thalweg_journal::{Index, Journal, JournalError, Settings, StreamId};
use thalweg_runtime::sim::{DiskFaults, Plant, SimDisk, Tally};
use thalweg_runtime::{BlockPool, DiskError};

const INCARNATIONS: u64 = 6;
const CRASHES_PER_INCARNATION: u64 = 12;

/// The start of the failure message for lost durable data.
const LOST: &str = "no group explains what survived";

/// The event kinds that must each occur `KIND_COUNT_MIN` times in a full run.
const KINDS: &[&str] = &[
    "crash inside recovery",
    "cut",
    "cut, then an older term",
    "disk: flush error",
    "disk: read error",
    "disk: short write",
    "disk: write error",
    "error inside recovery",
    "kill",
    "rewritten",
    "power cut",
    "torn write",
];
const KIND_COUNT_MIN: u64 = 100;
const FULL_STATES: u64 = 50_000;
/// The number of seeds within which a planted bug must be caught.
const SEEDS_PER_BUG_MAX: u64 = 60;

fn number_from(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok()?;
    Some(
        text.parse()
            .unwrap_or_else(|_| panic!("{name} is not a number: {text}")),
    )
}

/// A guard that prints the command to replay the seed if the test panics.
struct ReplayHint {
    simulation: &'static str,
    seed: u64,
}

impl Drop for ReplayHint {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("replay: tests/replay {} {}", self.simulation, self.seed);
        }
    }
}

/// The state of one seed's run.
struct History {
    random: Random,
    settings: Settings,
    tally: Tally,
    states: u64,
    /// The number of crash states tested at the end of each incarnation.
    crashes: u64,
    plant: Option<Plant>,
    truncates_during_reads: bool,
}

/// The disk, journal and model after recovery from a crash.
struct Recovered {
    disk: SimDisk,
    journal: Journal,
    model: Model,
}

/// The journal's state at the time of a crash.
struct CrashPoint<'a> {
    model: &'a Model,
    flushed: u64,
    written: u64,
    staged: u64,
    now: Now,
    power: bool,
}

impl History {
    fn with_seed(seed: u64) -> Self {
        let mut random = Random::with_seed(seed);
        Self {
            settings: settings(&mut random),
            random,
            tally: Tally::default(),
            states: 0,
            crashes: CRASHES_PER_INCARNATION,
            plant: None,
            truncates_during_reads: false,
        }
    }

    fn faults(&mut self) -> DiskFaults {
        let mut faults = DiskFaults::NONE;
        match self.random.below(6) {
            0 => faults.short_write = 30,
            1 => faults.write_error = 60,
            2 => faults.flush_error = 10,
            3 => faults.read_error = 20,
            _ => {}
        }
        faults
    }

    fn run(&mut self) {
        let mut disk = SimDisk::new(self.random.next_u64(), DiskFaults::NONE);
        disk.set_plant(self.plant);
        let opened = open(&mut disk, self.settings, START, None).expect("an empty disk opens");
        let (journal, _) = opened.expect("nothing crashed");
        let mut recovered = Recovered {
            disk,
            journal,
            model: Model::default(),
        };
        for incarnation in 0..INCARNATIONS {
            recovered = self.run_incarnation(recovered, incarnation);
        }
    }

    /// Runs a random workload, crashes it in many ways, and returns the last recovered state.
    fn run_incarnation(&mut self, recovered: Recovered, incarnation: u64) -> Recovered {
        let Recovered {
            mut disk,
            journal,
            model,
        } = recovered;
        disk.set_faults(self.faults());
        let ticks = Ticks(START.ticks.0 + incarnation * Wait::seconds(100).0);
        let now = Now { ticks, ..START };
        let mut harness = Harness::new(disk, journal, model, self.random.next_u64(), now);
        harness.truncates_during_reads = self.truncates_during_reads;
        for _ in 0..self.random.below(1_500) {
            harness.step();
        }
        self.tally.merge(&harness.disk.tally);
        harness.disk.tally = Tally::default();
        harness.disk.set_faults(DiskFaults::NONE);
        let mut last = None;
        let flushed = harness.journal.flushed().0;
        let failure = harness.journal.failure();
        for _ in 0..self.crashes {
            let point = CrashPoint {
                model: &harness.model,
                flushed,
                // After a failed flush, the device may have dropped the unflushed writes.
                written: if failure.is_some_and(|error| is_flush(&error)) {
                    flushed
                } else {
                    harness.journal.written().0
                },
                staged: harness.journal.staged().0,
                now: harness.now,
                power: !self.random.one_in(4),
            };
            let disk = harness.disk.copy_with_crash_seed(self.random.next_u64());
            last = Some(self.crash(disk, &point));
        }
        last.expect("at least one crash")
    }

    /// Crashes the disk, recovers (sometimes crashing again during recovery), and checks the
    /// result.
    fn crash(&mut self, mut disk: SimDisk, point: &CrashPoint<'_>) -> Recovered {
        self.crash_disk(&mut disk, point.power);
        let mut power = point.power;
        loop {
            let ops_left = self.random.one_in(2).then(|| self.random.below(60));
            let fails = ops_left.is_some() && self.random.one_in(4);
            if fails {
                disk.set_faults(DiskFaults {
                    read_error: 30,
                    write_error: 4,
                    flush_error: 4,
                    at_boot: true,
                    ..DiskFaults::NONE
                });
            }
            let opened = open(&mut disk, self.settings, point.now, ops_left);
            disk.set_faults(DiskFaults::NONE);
            match opened {
                Ok(Some((journal, replayed))) => {
                    self.states += 1;
                    let model = check(&mut disk, journal, replayed, point, power);
                    return self.reopen_once(disk, point.now, model);
                }
                Ok(None) => self.tally.hit("crash inside recovery"),
                Err(error) => {
                    assert!(fails, "recovery refused: {error:?}");
                    self.tally.hit("error inside recovery");
                    power |= matches!(error, JournalError::Device(error) if is_flush(&error));
                }
            }
            self.states += 1;
            let cut = self.random.one_in(2);
            power |= cut;
            self.crash_disk(&mut disk, cut);
        }
    }

    /// Checks that the recovered data survives an immediate power cut.
    fn reopen_once(&mut self, mut disk: SimDisk, now: Now, model: Model) -> Recovered {
        disk.cut_power();
        self.states += 1;
        let point = CrashPoint {
            model: &model,
            flushed: 0,
            written: 0,
            staged: 0,
            now,
            power: true,
        };
        let opened = open(&mut disk, self.settings, now, None).expect("recovery after recovery");
        let (journal, replayed) = opened.expect("nothing crashed");
        check(&mut disk, journal, replayed, &point, true);
        let opened = open(&mut disk, self.settings, now, None).expect("it opens again");
        let (journal, _) = opened.expect("nothing crashed");
        Recovered {
            disk,
            journal,
            model,
        }
    }

    fn crash_disk(&mut self, disk: &mut SimDisk, power: bool) {
        if power {
            self.tally.hit("power cut");
            disk.cut_power();
        } else {
            self.tally.hit("kill");
            disk.kill();
        }
    }
}

fn is_flush(error: &DiskError) -> bool {
    error.call == "flush"
}

/// Compares a recovered journal with the model; returns the model of what survived.
fn check(
    disk: &mut SimDisk,
    mut journal: Journal,
    replayed: Replayed,
    point: &CrashPoint<'_>,
    power: bool,
) -> Model {
    let promised = if power { point.flushed } else { point.written };
    let mut directory = disk.directory(BlockPool::default(), None);
    let (mut seen, mut kept) = (BTreeMap::new(), BTreeMap::new());
    for id in point.model.streams.keys().copied() {
        let range = journal.range(id);
        seen.insert(
            id,
            range.map(|(first, end)| {
                let slices = journal.read_at_boot(&mut directory, id, first);
                let slices = slices.expect("it reads");
                let newest = slices.last().map(|slice| slice.head);
                kept.insert(id, slices);
                RecoveredStream { first, end, newest }
            }),
        );
    }
    let groups = promised..=point.staged;
    let last = point.model.last_group(groups, &seen);
    let last = last.unwrap_or_else(|| {
        let max = point.staged;
        panic!("{LOST}: at least {promised}, at most {max}: {seen:?}")
    });
    assert_eq!(journal.damage(), [], "a crash is no damage");
    let mut model = point.model.clone();
    model.keep(last);
    check_replay(&replayed, &model);
    for (id, stream) in &model.streams {
        let (first, end) = journal.range(*id).expect("a stream that survived");
        assert_eq!(end, Index(stream.end()), "{id:?}");
        let slices = &kept[id];
        let mut next = None;
        for slice in slices {
            assert!(
                next.is_none_or(|next| next == slice.head.first),
                "a hole in {id:?}"
            );
            check_slice(&model, &slice.head, &slice.payload);
            next = Some(slice.head.end());
        }
        let start = slices.first().map_or(end, |slice| slice.head.first);
        assert!(
            start <= first,
            "{id:?} lacks {first:?}; it begins at {start:?}"
        );
        assert_eq!(next.unwrap_or(end), end, "{id:?} ends early");
    }
    model
}

fn check_replay(replayed: &Replayed, model: &Model) {
    let mut next: BTreeMap<StreamId, Index> = BTreeMap::new();
    for (id, end, snapshot) in &replayed.restored {
        let Some(stream) = model.streams.get(id) else {
            continue;
        };
        let mut expected = end.0.to_le_bytes().to_vec();
        expected.extend_from_slice(&stream.checksum(end.0).to_le_bytes());
        let is_as_then = snapshot.is_empty() || *snapshot == expected;
        assert!(is_as_then, "the snapshot of {id:?} at {end:?}");
        next.insert(*id, *end);
    }
    for head in &replayed.heads {
        let Some(stream) = model.streams.get(&head.stream) else {
            continue;
        };
        check_head(stream, head);
        if let Some(next) = next.insert(head.stream, head.end()) {
            assert_eq!(head.first, next, "replay of {:?} skips", head.stream);
        }
    }
    for (id, stream) in &model.streams {
        if stream.first() < stream.end() {
            assert_eq!(next.get(id), Some(&Index(stream.end())), "replay of {id:?}");
        }
    }
}

fn run_seed(seed: u64) -> History {
    let _replayable = ReplayHint {
        simulation: "journal",
        seed,
    };
    let mut history = History::with_seed(seed);
    history.truncates_during_reads = seed.is_multiple_of(3);
    history.run();
    history
}

#[test]
fn every_crash_recovers_what_was_flushed_and_nothing_else() {
    let mut tally = Tally::default();
    let mut states = 0;
    if let Some(seed) = number_from("THALWEG_SIM_SEED") {
        let history = run_seed(seed);
        println!("{}{} crash states", history.tally, history.states);
        return;
    }
    let wanted = number_from("THALWEG_CRASH_STATES").unwrap_or(400);
    let mut seed = number_from("THALWEG_SIM_FIRST_SEED").unwrap_or(1);
    while states < wanted {
        let history = run_seed(seed);
        states += history.states;
        tally.merge(&history.tally);
        seed += 1;
    }
    println!("{tally}{states} crash states");
    if wanted >= FULL_STATES {
        for kind in KINDS {
            let count = tally.count(kind);
            assert!(
                count >= KIND_COUNT_MIN,
                "{kind} happened only {count} times"
            );
        }
    }
}

/// Runs seeds until one fails with a message that contains `expected`. Other failures do not count:
/// a planted bug must be caught by the invariant it breaks.
fn is_caught(bug: &str, expected: &str, run: impl Fn(u64)) {
    for seed in 1..=SEEDS_PER_BUG_MAX {
        let Some(message) = panic_of(|| run(seed)) else {
            continue;
        };
        if message.contains(expected) {
            println!("{bug}: caught by seed {seed}: {message}");
            return;
        }
        println!("{bug}: seed {seed} fails otherwise: {message}");
    }
    panic!("not caught: {bug}");
}

fn is_caught_on_disk(plant: Plant) {
    is_caught(&format!("{plant:?}"), LOST, |seed| {
        let mut history = History::with_seed(seed);
        history.plant = Some(plant);
        history.run();
    });
}

#[test]
fn a_planted_flush_that_is_reported_early_is_caught() {
    is_caught_on_disk(Plant::AckBeforeFlush);
}

#[test]
fn a_planted_missing_flush_is_caught() {
    is_caught_on_disk(Plant::NoFlush);
}

/// Tests that enable planted bugs in the journal code by name.
mod planted {
    use super::damage::{self, Corruption};
    use super::{History, LOST, is_caught};
    use thalweg_base::plant::plant;

    /// The start of the failure message for an entry that differs from what was staged.
    const CHANGED: &str = "an entry changed";

    fn is_caught_in_a_history(bug: &'static str, expected: &str) {
        let _planted = plant(bug);
        is_caught(bug, expected, |seed| {
            let mut history = History::with_seed(seed);
            // These bugs show in every crash state of an incarnation, so two are enough.
            history.crashes = 2;
            history.run();
        });
    }

    #[test]
    fn a_truncation_that_is_not_replayed_is_caught() {
        is_caught_in_a_history("cut not replayed", LOST);
    }

    #[test]
    fn a_run_that_a_truncation_does_not_shorten_is_caught() {
        is_caught_in_a_history("run not shortened", CHANGED);
    }

    #[test]
    fn a_truncated_entry_that_is_relocated_is_caught() {
        const BUG: &str = "moved row revives a cut entry";
        let _planted = plant(BUG);
        is_caught(BUG, CHANGED, |seed| {
            let mut history = History::with_seed(seed);
            (history.crashes, history.truncates_during_reads) = (2, true);
            history.run();
        });
    }

    #[test]
    fn a_part_that_loses_its_front_when_it_is_split_is_caught() {
        is_caught_in_a_history("front of a split part forgotten", "it reads: Lost");
    }

    #[test]
    fn a_lost_truncation_that_is_not_inferred_from_later_entries_is_caught() {
        const BUG: &str = "lost cut not implied";
        let _planted = plant(BUG);
        is_caught(BUG, "another was served", |seed| {
            damage::run(seed, Corruption::LostTruncation);
        });
    }
}
