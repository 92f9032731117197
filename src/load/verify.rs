//! After a produce run: reads everything back and compares it with what was acknowledged.

use std::thread;

use super::LoadError;
use super::consumer::{Assignment, ConsumerResult, PartitionCursor, consume};
use super::ledger::{Ledger, ReadHistory, Verdict};
use super::measure::{Phase, Shared};
use super::responses::Depth;
use super::sender::Job;

/// The number of verifying readers. Kept low, since they usually share a machine with the broker.
const READERS: usize = 2;

/// Reads every partition to its end and verifies every record against `ledger`.
pub fn verify(
    job: &Job<'_>,
    ledger: &Ledger,
    cursors: &[PartitionCursor],
) -> Result<Verdict, LoadError> {
    let shared = Shared::new();
    shared.enter(Phase::Measure);
    let job = &Job {
        shared: &shared,
        schedule: None,
        quota: None,
        ..*job
    };
    let ends: Vec<ConsumerResult> = thread::scope(|scope| {
        let start = |share| {
            let assignment = Assignment {
                depth: Depth::Whole,
                to_the_end: true,
                window: job.plan.in_flight,
                ..share
            };
            scope.spawn(move || consume(job, assignment))
        };
        let shares = Assignment::distribute(job.route, cursors, READERS);
        let readers = Vec::from_iter(shares.into_iter().map(start));
        readers.into_iter().map(ConsumerResult::join).collect()
    });
    let mut reading = ReadHistory::default();
    for end in ends {
        if let Some(failure) = end.failure {
            return Err(failure);
        }
        reading.absorb(end.reading);
    }
    Ok(reading.verify(ledger, true))
}
