//! Tells the user what a command is waiting for, also in a script.
//!
//! A wait often blocks its thread in a system call, so another thread does the printing. Only the
//! waits of the thread that has called `report_waits` count: other threads may still wait for a
//! broker that the command has given up on, and a console must print nothing.

use std::collections::BTreeMap;
use std::sync::{Mutex, OnceLock};
use std::thread::{self, ThreadId};
use std::time::{Duration, Instant};

use crate::lock;

/// The length from which a wait is reported.
const REPORTED_AFTER: Duration = Duration::from_secs(5);
/// The least time until the next report, if it has another reason and if it has the same.
const NEW_REASON_AFTER: Duration = Duration::from_secs(15);
const SAME_REASON_AFTER: Duration = Duration::from_secs(300);
/// Shorter than the backoff of a retry, which is a wait of its own.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The thread whose waits are reported. Like standard error, it is one for the process.
static REPORTED: OnceLock<(ThreadId, Mutex<Waits>)> = OnceLock::new();

/// The current waits of a thread.
#[derive(Debug, Default)]
struct Waits {
    /// The start and the reason of each. An inner wait has a higher number.
    open: BTreeMap<u64, (Instant, String)>,
    last_report: Option<(Instant, String)>,
}

/// A wait, which ends when this is dropped.
#[derive(Debug)]
#[must_use]
pub struct Waiting(Option<(&'static Mutex<Waits>, u64)>);

/// Reports this thread's long waits on standard error from now on.
pub fn report_waits() {
    let (_, waits) = REPORTED.get_or_init(|| (thread::current().id(), Mutex::default()));
    // Without the thread, the command still works.
    let _ = thread::Builder::new().spawn(move || {
        loop {
            thread::sleep(POLL_INTERVAL);
            let report = lock(waits).take_report(Instant::now());
            if let Some(report) = report {
                eprintln!("thalweg: {}", thalweg_base::escape::lines(&report));
            }
        }
    });
}

/// Replaces the reason of the innermost wait, such as that of `Retry::run`.
pub fn explain_wait(reason: &str) {
    if let Some(waits) = reported()
        && let Some(mut innermost) = lock(waits).open.last_entry()
    {
        reason.clone_into(&mut innermost.get_mut().1);
    }
}

fn reported() -> Option<&'static Mutex<Waits>> {
    let (reported, waits) = REPORTED.get()?;
    (*reported == thread::current().id()).then_some(waits)
}

impl Waiting {
    /// Begins a wait. `reason` is called only if this thread's waits are reported.
    pub fn begin(reason: impl FnOnce() -> String) -> Self {
        Self::since(Instant::now(), reason)
    }

    /// Continues a wait that has begun at `start`.
    pub fn since(start: Instant, reason: impl FnOnce() -> String) -> Self {
        Self(reported().map(|waits| {
            let number = lock(waits).add(start, reason());
            (waits, number)
        }))
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        if let Some((waits, number)) = self.0 {
            lock(waits).open.remove(&number);
        }
    }
}

impl Waits {
    fn add(&mut self, start: Instant, reason: String) -> u64 {
        let number = self.open.last_key_value().map_or(0, |(last, _)| last + 1);
        self.open.insert(number, (start, reason));
        number
    }

    /// Describes the innermost long wait, if a report is due.
    fn take_report(&mut self, now: Instant) -> Option<String> {
        let mut waits = self.open.values().rev();
        let (start, reason) = waits.find(|(start, _)| now - *start >= REPORTED_AFTER)?;
        let is_due = |(at, last): &(Instant, String)| match last == reason {
            true => now - *at >= SAME_REASON_AFTER,
            false => now - *at >= NEW_REASON_AFTER,
        };
        self.last_report.as_ref().is_none_or(is_due).then(|| {
            self.last_report = Some((now, reason.clone()));
            format!("waiting for {} s: {reason}", (now - *start).as_secs())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_innermost_long_wait_is_reported_and_rarely_repeated() {
        let (start, mut waits) = (Instant::now(), Waits::default());
        let at = |seconds| start + Duration::from_secs(seconds);
        waits.add(at(0), "outer".to_owned());
        waits.add(at(4), "inner".to_owned());

        let reports = (0..400).filter_map(|second| waits.take_report(at(second)));

        let expected = ["5 s: outer", "16 s: inner", "316 s: inner"];
        assert_eq!(
            Vec::from_iter(reports),
            expected.map(|it| format!("waiting for {it}"))
        );
    }
}
