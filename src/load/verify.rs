//! After a produce run: reads everything back and compares it with what was acknowledged.

use std::thread;

use super::LoadError;
use super::consumer::{Assignment, ConsumerResult, PartitionCursor, consume};
use super::ledger::{Ledger, ReadHistory, Verdict};
use super::measure::{Phase, Shared};
use super::responses::Depth;
use super::route::Route;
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
    let job = Job {
        shared: &shared,
        schedule: None,
        quota: None,
        ..*job
    };
    let ends = consume_all(&job, cursors, READERS, Depth::Whole, true);
    let mut reading = ReadHistory::default();
    for end in ends {
        if let Some(failure) = end.failure {
            return Err(failure);
        }
        reading.absorb(end.reading);
    }
    Ok(reading.verify(ledger, true))
}

/// Consumes the partitions with `readers` parallel readers, and returns their results.
pub fn consume_all(
    job: &Job<'_>,
    cursors: &[PartitionCursor],
    readers: usize,
    depth: Depth,
    to_the_end: bool,
) -> Vec<ConsumerResult> {
    thread::scope(|scope| {
        let workers: Vec<_> = shares(job.route, cursors, readers)
            .into_iter()
            .map(|Share { leader, partitions }| {
                let assignment = Assignment {
                    partitions,
                    leader,
                    depth,
                    to_the_end,
                    window: job.plan.in_flight,
                    member: None,
                };
                scope.spawn(move || consume(job, assignment))
            })
            .collect();
        workers
            .into_iter()
            .map(|worker| worker.join().unwrap_or_else(|_| ConsumerResult::panicked()))
            .collect()
    })
}

/// The partitions that one reader reads from one leader.
pub struct Share {
    pub leader: u32,
    pub partitions: Vec<PartitionCursor>,
}

/// Distributes the partitions round-robin over `readers`, with one `Share` per reader and leader.
pub fn shares(route: &Route, cursors: &[PartitionCursor], readers: usize) -> Vec<Share> {
    let readers = readers.min(cursors.len());
    let mut shares = Vec::new();
    for reader in 0..readers {
        let assigned = || cursors.iter().skip(reader).step_by(readers);
        for leader in 0..route.leaders.len() as u32 {
            let led = assigned().filter(|it| route.leader_of(it.partition) == leader);
            let partitions: Vec<PartitionCursor> = led.copied().collect();
            if !partitions.is_empty() {
                shares.push(Share { leader, partitions });
            }
        }
    }
    shares
}
