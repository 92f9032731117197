//! Keeps the load generator's threads, and the processes that they start, on given CPUs.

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
    sched_setaffinity(Pid::from_raw(0), &set)
        .map_err(|error| format!("none of the cores {cores:?} is available: {error}"))?;
    Ok(Some(Pinned(previous)))
}

/// Fails unless all `cpus` can be used. The kernel silently leaves out the others.
pub fn check_available(cpus: &[usize]) -> Result<(), String> {
    let _pinned = pin(Some(cpus))?;
    let given = cpus_of(0).unwrap_or_default();
    match cpus.iter().find(|cpu| !given.contains(cpu)) {
        Some(cpu) => Err(format!("CPU {cpu} is not available")),
        None => Ok(()),
    }
}

/// Returns the CPUs on which a process may run, or this thread if `pid` is 0.
pub fn cpus_of(pid: u32) -> Option<Vec<usize>> {
    let set = sched_getaffinity(Pid::from_raw(pid.try_into().ok()?)).ok()?;
    let cpus = (0..CpuSet::count()).filter(|cpu| set.is_set(*cpu) == Ok(true));
    Some(cpus.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cpu_that_does_not_exist_is_refused_also_beside_one_that_does() {
        let (known, unknown) = (cpus_of(0).unwrap()[0], CpuSet::count() - 1);

        assert_eq!(check_available(&[known]), Ok(()));
        let error = check_available(&[known, unknown]).unwrap_err();
        assert_eq!(error, format!("CPU {unknown} is not available"));
    }

    #[test]
    fn threads_that_are_started_later_are_kept_to_the_given_cores() {
        let allowed = || cpus_of(0).unwrap();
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
