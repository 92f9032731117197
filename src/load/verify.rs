//! After a produce run: reads everything back and compares it with what was acknowledged.

use std::thread;
use std::time::Duration;

use super::LoadError;
use super::consumer::{Assignment, ConsumerResult, PartitionCursor, consume};
use super::follow::{ends, offsets, with_current_leaders};
use super::interrupt::wait_until;
use super::ledger::{Ledger, ReadHistory, Verdict};
use super::measure::{Phase, Shared, Side};
use super::observer::Observer;
use super::responses::Depth;
use super::sender::Job;
use thalweg_client::EARLIEST;
use thalweg_wire::ErrorCode;

/// Maximum verification attempts while retention is deleting records.
const ATTEMPTS_MAX: u32 = 10;
/// The time from an interruption after which reading is given up.
const INTERRUPTED_TIMEOUT: Duration = Duration::from_secs(15);

/// The result of a complete read.
pub struct Verified {
    pub verdict: Verdict,
    pub side: Side,
    /// The number of records of other writers.
    pub foreign: u64,
}

/// The number of consumers, their fetches in flight on each connection, and what they check.
#[derive(Clone, Copy)]
pub struct Readers {
    pub count: usize,
    pub window: u32,
    pub depth: Depth,
}

impl Readers {
    /// The readers of an unmeasured read. They are few, since they may share the broker's machine.
    pub fn of(job: &Job<'_>) -> Self {
        Self {
            count: 2,
            depth: Depth::Whole,
            window: job.plan.in_flight,
        }
    }
}

/// Reads the retained records from `cursors` on at their current leaders, and verifies them against
/// `ledger`. Restarts from the log start if that overtakes a reader. Unless the plan has retention,
/// the records before it are lost.
pub fn verify(
    job: &Job<'_>,
    ledger: &mut Ledger,
    cursors: &[PartitionCursor],
    readers: Readers,
    observer: &mut dyn Observer,
) -> Result<Verified, LoadError> {
    let mut attempts = 1;
    loop {
        let checked = with_current_leaders(job.plan, job.route, |route| {
            let mut starts = Vec::new();
            if job.plan.expires() || attempts > 1 {
                starts = offsets(job.plan, route, EARLIEST)?;
            }
            if job.plan.expires() {
                ledger.log_starts.clone_from(&starts);
            }
            let ends = ends(job.plan, route)?;
            let mut cursors = cursors.to_vec();
            for cursor in &mut cursors {
                let at = cursor.partition as usize;
                cursor.next = (cursor.next).max(starts.get(at).map_or(0, |it| *it));
                cursor.end = ends[at];
            }
            read(&Job { route, ..*job }, ledger, &cursors, readers, observer)
        });
        ledger.log_starts.clear();
        let is_gone = matches!(
            checked,
            Err(LoadError::Refused { code, .. }) if code == ErrorCode::OffsetOutOfRange as i16
        );
        if !(is_gone && attempts < ATTEMPTS_MAX) {
            return checked;
        }
        attempts += 1;
    }
}

fn read(
    job: &Job<'_>,
    ledger: &Ledger,
    cursors: &[PartitionCursor],
    readers: Readers,
    observer: &mut dyn Observer,
) -> Result<Verified, LoadError> {
    let (of_run, shared) = (job.shared, Shared::new());
    shared.enter(Phase::Measure);
    let job = &Job {
        shared: &shared,
        rate: None,
        quota: None,
        ..*job
    };
    // Before the measurement, an interrupted run has nothing to report.
    let grace = match of_run.phase() {
        Phase::Stop => INTERRUPTED_TIMEOUT,
        _ => Duration::ZERO,
    };
    let ends = thread::scope(|scope| {
        let start = |share| {
            let assignment = Assignment {
                depth: readers.depth,
                to_the_end: true,
                window: readers.window,
                ..share
            };
            scope.spawn(move || consume(job, assignment))
        };
        let shares = Assignment::distribute(job.route, cursors, readers.count);
        let readers = Vec::from_iter(shares.into_iter().map(start));
        let is_done = || readers.iter().all(|it| it.is_finished());
        if !wait_until(of_run, observer, grace, is_done) {
            shared.enter(Phase::Stop);
            return Err(LoadError::Interrupted);
        }
        Ok(Vec::from_iter(
            readers.into_iter().map(ConsumerResult::join),
        ))
    })?;
    let mut reading = ReadHistory::default();
    let mut side = Side::default();
    for end in ends {
        if let Some(failure) = end.failure {
            return Err(failure);
        }
        reading.absorb(end.reading);
        side.absorb(&end.side);
    }
    Ok(Verified {
        foreign: reading.foreign,
        verdict: reading.verify(ledger, true),
        side,
    })
}
