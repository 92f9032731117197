//! Detects from outside that a broker has begun to sort a segment.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

const TIMEOUT: Duration = Duration::from_secs(120);

/// Waits until another sorted file is created in the data directory `dir`.
pub fn await_sorted_file(dir: &Path) -> Result<(), String> {
    let (known, until) = (sorted_files(dir), Instant::now() + TIMEOUT);
    while sorted_files(dir).is_subset(&known) {
        if Instant::now() > until {
            return Err(format!("no segment was sorted in {TIMEOUT:?}"));
        }
        thread::sleep(Duration::from_millis(2));
    }
    Ok(())
}

/// Lists the journal files that, unlike segments and the superblock, have an irregular length.
fn sorted_files(dir: &Path) -> BTreeSet<PathBuf> {
    let list = |dir: PathBuf| {
        fs::read_dir(dir)
            .into_iter()
            .flatten()
            .flatten()
            .map(|it| it.path())
    };
    let is_sorted = |file: &PathBuf| {
        let length = file.metadata().map_or(0, |it| it.len());
        let is_irregular = !length.is_power_of_two() && !length.is_multiple_of(1 << 20);
        is_irregular && file.extension().is_some_and(|it| it == "journal")
    };
    list(dir.to_owned())
        .flat_map(list)
        .filter(is_sorted)
        .collect()
}
