//! Detects CPU pauses with a real-time thread on each core, like `cyclictest`.
//!
//! Each thread wakes once a millisecond and preempts everything else. A broker could not avoid the
//! delays that it still sees: hypervisor pauses and non-preemptible kernel code.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, SystemTime};

const PERIOD: Duration = Duration::from_millis(1);

/// Minimum delay that counts as a pause. A normal wake-up takes tens of microseconds.
const LATE_MIN: Duration = Duration::from_micros(200);

/// A CPU pause: from when the real-time thread was due until it ran.
pub type Pause = (SystemTime, SystemTime);

pub struct PauseDetector {
    stop: Arc<AtomicBool>,
    threads: Vec<thread::JoinHandle<Option<Vec<Pause>>>>,
}

impl PauseDetector {
    pub fn start() -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let cores = 0..thread::available_parallelism().map_or(1, usize::from);
        let watcher = |core| {
            let until = stop.clone();
            thread::spawn(move || pin_real_time(core).then(|| watch(&until)))
        };
        let threads = cores.map(watcher).collect();
        Self { stop, threads }
    }

    /// Stops and returns the merged pauses in order, or `None` if real-time threads are denied.
    pub fn end(self) -> Option<Vec<Pause>> {
        self.stop.store(true, Ordering::Relaxed);
        let mut all = Vec::new();
        for thread in self.threads {
            all.extend(thread.join().expect("a control thread does not panic")?);
        }
        all.sort_unstable();
        let mut merged: Vec<Pause> = Vec::new();
        for (paused, resumed) in all {
            match merged.last_mut() {
                Some(last) if paused <= last.1 => last.1 = last.1.max(resumed),
                Some(_) | None => merged.push((paused, resumed)),
            }
        }
        Some(merged)
    }
}

fn watch(stop: &AtomicBool) -> Vec<Pause> {
    let mut pauses = Vec::new();
    while !stop.load(Ordering::Relaxed) {
        let due = SystemTime::now() + PERIOD;
        thread::sleep(PERIOD);
        let woken = SystemTime::now();
        if woken.duration_since(due).unwrap_or_default() > LATE_MIN {
            pauses.push((due, woken));
        }
    }
    pauses
}

/// Returns how much of the time from `begin` to `end` overlaps the sorted `pauses`.
pub fn paused_between(pauses: &[Pause], begin: SystemTime, end: SystemTime) -> Duration {
    let first = pauses.partition_point(|(_, resumed)| *resumed <= begin);
    let during = pauses[first..]
        .iter()
        .take_while(|(paused, _)| *paused < end);
    during
        .map(|(paused, resumed)| {
            let overlap = (*resumed).min(end).duration_since((*paused).max(begin));
            overlap.unwrap_or_default()
        })
        .sum()
}

fn pin_real_time(core: usize) -> bool {
    // SAFETY: an all zero set is a valid one; both calls only read what they are given, and 0 is
    // the calling thread.
    unsafe {
        let mut set: libc::cpu_set_t = std::mem::zeroed();
        libc::CPU_SET(core, &mut set);
        let urgent = libc::sched_param { sched_priority: 50 };
        libc::sched_setaffinity(0, size_of::<libc::cpu_set_t>(), &set) == 0
            && libc::sched_setscheduler(0, libc::SCHED_FIFO, &raw const urgent) == 0
    }
}
