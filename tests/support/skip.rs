//! Reports tests that cannot run on this machine. `tests/run` counts them in its summary.

use std::io::Write;

use super::system;

/// Returns whether the process is root, and reports the test as skipped if not.
pub fn is_root(test: &str, why: &str) -> bool {
    let is_root = system::is_root();
    if !is_root {
        lacks(test, &format!("only root may {why}"));
    }
    is_root
}

/// Skips a test that lacks a tool or privilege. Panics if THALWEG_TOOLS_REQUIRED is set.
pub fn lacks(test: &str, what: &str) {
    let required = std::env::var_os("THALWEG_TOOLS_REQUIRED").is_some();
    assert!(!required, "{test} cannot run: {what}");
    skipped(test, what);
}

/// Reports that a test, or part of it, does not apply to this machine.
pub fn skipped(test: &str, why: &str) {
    let line = format!("SKIPPED {test}: {why}\n");
    // Avoid `eprintln!`, which the test harness captures for passing tests.
    let _ = std::io::stderr().write_all(line.as_bytes());
    if let Some(list) = std::env::var_os("THALWEG_SKIPPED") {
        let file = std::fs::File::options()
            .create(true)
            .append(true)
            .open(list);
        let written = file.and_then(|mut file| file.write_all(line.as_bytes()));
        written.expect("the list of skipped tests can be written");
    }
}
