//! Counts the shards' instructions per batch with callgrind: from received bytes to bytes to send,
//! excluding the event loop, sockets and disk. Needs `valgrind`.
//!
//! `cargo bench --bench instructions` fails if the instructions of a load are more than 3 % above
//! the baseline in `benches/instructions/release.txt`. Append `-- --record` to update that.
//!
//! CI rarely has time for a release build. So the step `instruction_guard` counts the build of the
//! tests in each run, against `tested.txt`. `THALWEG_RECORD=1 tests/run instruction_guard` updates
//! that. Under a plain `cargo test`, the program only runs each load briefly.

mod instructions {
    pub mod broker;
    pub mod loads;
    mod pipeline;
    mod requests;
}
mod support;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use thalweg_runtime::Allocator;

use instructions::loads::{CROWDED, LOADS, ONE_IN_FLIGHT};

/// The broker's allocator, so that the cost of allocation is counted too.
#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

/// Both are multiples of each load's requests in flight.
const WARM_UP_BATCHES: usize = 128;
const COUNTED_BATCHES: usize = 512;
const RISE_MAX: f64 = 1.03;

/// The cost of one batch.
struct Count {
    name: &'static str,
    instructions: u64,
}

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    if let [flag, number] = &arguments[..]
        && flag == "--work"
    {
        let load = &LOADS[number.parse::<usize>().expect("the number of a load")];
        load.run(WARM_UP_BATCHES, COUNTED_BATCHES);
        return ExitCode::SUCCESS;
    }
    if !arguments.iter().any(|it| it == "--bench") {
        for load in LOADS {
            load.run(0, 5);
            assert!(recorded(load.name).is_some(), "{}: no baseline", load.name);
        }
        assert!(!has_risen(1_000, 1_030));
        assert!(has_risen(1_000, 1_031));
        return ExitCode::SUCCESS;
    }
    support::print_head(0);
    let counts: Vec<Count> = (0..LOADS.len()).map(count).collect();
    if arguments.iter().any(|it| it == "--record") {
        let lines = counts
            .iter()
            .map(|it| format!("{}: {}\n", it.name, it.instructions));
        fs::write(baseline_file(), String::from_iter(lines)).expect("the baseline can be written");
    }
    compare(&counts)
}

fn baseline_file() -> PathBuf {
    let build = if cfg!(debug_assertions) {
        "tested"
    } else {
        "release"
    };
    Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("benches/instructions/{build}.txt"))
}

fn compare(counts: &[Count]) -> ExitCode {
    let mut status = ExitCode::SUCCESS;
    for Count { name, instructions } in counts {
        let before = recorded(name).unwrap_or(0);
        let ratio = *instructions as f64 / before as f64;
        println!("{name}: {instructions} instructions per batch, {ratio:.3} times the baseline");
        if has_risen(before, *instructions) {
            eprintln!("{name}: more than 3 % above the baseline; see benches/instructions.rs");
            status = ExitCode::FAILURE;
        }
    }
    let of = |name| counts.iter().find(|it| it.name == name).expect("a load");
    if has_risen(
        of(ONE_IN_FLIGHT.name).instructions,
        of(CROWDED.name).instructions,
    ) {
        eprintln!("idle partitions or connections add more than 3 % to a request");
        status = ExitCode::FAILURE;
    }
    status
}

fn recorded(name: &str) -> Option<u64> {
    let text = fs::read_to_string(baseline_file()).ok()?;
    let mut lines = text.lines().filter_map(|it| it.split_once(": "));
    lines.find(|it| it.0 == name)?.1.parse().ok()
}

/// Returns true if `count` exceeds the baseline by too much, or the baseline is 0.
fn has_risen(before: u64, count: u64) -> bool {
    count as f64 / before as f64 > RISE_MAX
}

fn count(number: usize) -> Count {
    let profile = profile_of(number);
    let total = profile.lines().find_map(|it| it.strip_prefix("totals: "));
    let total: u64 = total.and_then(|it| it.parse().ok()).expect("a total");
    assert!(total > 0, "callgrind has counted nothing");
    Count {
        name: LOADS[number].name,
        instructions: total / LOADS[number].batches(COUNTED_BATCHES) as u64,
    }
}

/// Runs a load under callgrind. The profile stays in `target/tmp`, for `callgrind_annotate`.
fn profile_of(number: usize) -> String {
    let file = format!("{}/instructions-{number}.out", env!("CARGO_TARGET_TMPDIR"));
    let output = Command::new("valgrind")
        // Callgrind counts `rep movsb` once per byte, unlike a CPU. This makes glibc use vector
        // instructions instead.
        .env("GLIBC_TUNABLES", "glibc.cpu.hwcaps=-ERMS")
        .arg("--tool=callgrind")
        .arg(format!("--callgrind-out-file={file}"))
        .args([
            "--toggle-collect=*counted_event*",
            "--toggle-collect=*counted_end*",
        ])
        .arg(std::env::current_exe().expect("this program's file"))
        .args(["--work", &number.to_string()])
        .output()
        .expect("valgrind runs: install `valgrind`");
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{stderr}");
    fs::read_to_string(file).expect("callgrind has written its profile")
}
