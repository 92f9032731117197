//! Watches the free space of a run. Below their reserve, brokers serve but acknowledge no record,
//! and clients retry without a message.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use thalweg_base::ByteCount;
use thalweg_base::limits::{RESERVE_SEGMENTS, SMALL_SEGMENT_BYTES};
use thalweg_runtime::probe;

use crate::Failure;

/// The segments that a node allocates at its start: the open one and the prepared one.
const SEGMENTS_PER_NODE: u64 = 2;
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct Space {
    /// The parent of the run's directory.
    parent: PathBuf,
    checked: Instant,
    is_low: bool,
}

impl Space {
    pub(super) fn of(parent: &Path) -> Self {
        Self {
            parent: parent.to_owned(),
            checked: Instant::now(),
            is_low: false,
        }
    }

    /// Checks that the brokers could accept records after `new_nodes` more have started.
    pub(super) fn check(&self, new_nodes: u16) -> Result<(), Failure> {
        // If the free space is unknown, leave the check to the brokers.
        probe::free(&self.parent).map_or(Ok(()), |free| check_free(&self.parent, free, new_nodes))
    }

    /// Prints a warning whenever the space has become too low.
    pub(super) fn watch(&mut self) {
        if self.checked.elapsed() < CHECK_INTERVAL {
            return;
        }
        self.checked = Instant::now();
        let failure = self.check(0).err();
        let was_low = std::mem::replace(&mut self.is_low, failure.is_some());
        if let Some(failure) = failure.filter(|_| !was_low) {
            super::print(&failure.message);
        }
    }
}

fn check_free(parent: &Path, free: ByteCount, new_nodes: u16) -> Result<(), Failure> {
    // A new segment must fit above the reserve.
    let segments = RESERVE_SEGMENTS + 1 + SEGMENTS_PER_NODE * u64::from(new_nodes);
    let needed = ByteCount(segments * SMALL_SEGMENT_BYTES.0);
    if free >= needed {
        return Ok(());
    }
    Err(Failure::unavailable(format!(
        "the brokers need {needed} of free space to accept records, and {} has {free}; free some, \
         or name another directory with TMPDIR",
        parent.display()
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn too_little_space_for_the_nodes_is_refused_with_both_amounts() {
        let check = |mib, nodes| check_free(Path::new("/small"), ByteCount::mib(mib), nodes);

        let message = check(64, 1).expect_err("too small").message;

        for part in ["need 112", "/small has 64", "TMPDIR"] {
            assert!(message.contains(part), "{message}");
        }
        assert!(check(128, 1).is_ok());
        assert!(check(128, 3).is_err());
    }
}
