//! The waits of a run's main thread, during which the observer may interrupt the run.

use std::thread;
use std::time::{Duration, SystemTime};

use super::measure::{Phase, Shared};
use super::observer::Observer;
use super::sender::Job;

pub const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Waits until `is_done` holds. Returns false if the run has been interrupted for `grace` before.
pub fn wait_until(
    shared: &Shared,
    observer: &mut dyn Observer,
    grace: Duration,
    mut is_done: impl FnMut() -> bool,
) -> bool {
    loop {
        let interrupted_for = poll(shared, observer);
        if is_done() {
            return true;
        }
        if interrupted_for.is_some_and(|it| it >= grace) {
            return false;
        }
        thread::sleep(POLL_INTERVAL);
    }
}

/// Asks the observer whether the run is interrupted, and returns for how long it has been.
pub fn poll(shared: &Shared, observer: &mut dyn Observer) -> Option<Duration> {
    if observer.is_interrupted() {
        shared.interrupt();
    }
    shared.interrupted_for()
}

/// Waits for `Plan::start_at`. Stops the run if it is interrupted.
pub fn await_start(job: &Job<'_>, observer: &mut dyn Observer) {
    let has_come = || job.plan.start_at.is_none_or(|it| SystemTime::now() >= it);
    if !has_come() {
        observer.stage("waiting for the start");
    }
    wait_until(job.shared, observer, Duration::ZERO, || {
        has_come() || job.shared.phase() == Phase::Stop
    });
    if job.shared.is_interrupted() {
        job.shared.enter(Phase::Stop);
    }
}
