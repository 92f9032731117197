//! Keeps the load generator's threads on the cores of `--pin`.

use nix::sched::{CpuSet, sched_getaffinity, sched_setaffinity};
use nix::unistd::Pid;

/// A guard that restores the thread's previous CPU affinity when dropped.
pub struct Pinned(CpuSet);

impl Drop for Pinned {
    fn drop(&mut self) {
        // Restoring the previous affinity cannot fail.
        let _ = sched_setaffinity(Pid::from_raw(0), &self.0);
    }
}

/// Pins this thread, and the threads that it starts, to `cores` until the guard is dropped.
pub fn pin(cores: Option<&[usize]>) -> Result<Option<Pinned>, String> {
    let Some(cores) = cores else {
        return Ok(None);
    };
    let previous = sched_getaffinity(Pid::from_raw(0)).map_err(|e| format!("CPU affinity: {e}"))?;
    let mut set = CpuSet::new();
    for core in cores {
        set.set(*core).map_err(|e| format!("core {core}: {e}"))?;
    }
    sched_setaffinity(Pid::from_raw(0), &set).map_err(|e| format!("cores {cores:?}: {e}"))?;
    Ok(Some(Pinned(previous)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn threads_that_are_started_later_are_kept_to_the_given_cores() {
        let allowed = || {
            let set = nix::sched::sched_getaffinity(Pid::from_raw(0)).unwrap();
            let cores = (0..CpuSet::count()).filter(|it| set.is_set(*it) == Ok(true));
            cores.collect::<Vec<_>>()
        };
        let all = allowed();
        let last = *all.last().unwrap();
        // In a thread of its own, so that the other tests keep all cores.
        let worker = std::thread::spawn(move || {
            let pinned = pin(Some(&[last])).unwrap();
            let started = std::thread::spawn(allowed).join().unwrap();
            drop(pinned);
            (started, allowed())
        });

        assert_eq!(worker.join().unwrap(), (vec![last], all));
        let error = pin(Some(&[CpuSet::count()])).err().unwrap_or_default();
        assert!(error.starts_with("core "), "{error}");
    }
}
