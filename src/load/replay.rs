//! Reads a run's records once more from the start, as a batch job does: one partition, then all.

use std::time::Duration;

use super::LoadError;
use super::consumer::PartitionCursor;
use super::ledger::{Ledger, Verdict};
use super::observer::Observer;
use super::responses::Depth;
use super::sender::Job;
use super::verify::{Readers, Verified, verify};

/// One consumer with one fetch in flight to each leader, as Kafka's clients have.
const ONE_CONSUMER: Readers = Readers {
    count: 1,
    window: 1,
    // Every record was verified just before, and doing so again would slow the read down.
    depth: Depth::Head,
};

/// One read from the log start to the log end.
#[derive(Clone, Copy, Debug)]
pub struct Replay {
    pub partitions: u32,
    pub records: u64,
    /// The size of the batches on the wire.
    pub bytes: u64,
    /// The time from connecting until the last response was read.
    pub elapsed: Duration,
}

/// Runs both reads, and returns the violations that they found.
pub fn replay(
    job: &Job<'_>,
    ledger: &Ledger,
    cursors: &[PartitionCursor],
    observer: &mut dyn Observer,
) -> Result<Verdict, LoadError> {
    let mut wrongs = Verdict::default();
    let all = job.plan.all_partitions() as u32;
    let first = ledger.streams.keys().map(|it| it % all).min();
    let first = PartitionCursor::select(cursors, &[first.unwrap_or(cursors[0].partition)]);
    for cursors in [&first, cursors] {
        let partitions = cursors.iter().map(|it| it.partition);
        let mut ledger = ledger.of_partitions(partitions, all);
        let prepared = observer.before_replay();
        prepared.map_err(LoadError::socket("emptying the broker's caches"))?;
        observer.stage("replaying");
        let Verified { verdict, side, .. } =
            verify(job, &mut ledger, cursors, ONE_CONSUMER, observer)?;
        observer.replayed(&Replay {
            partitions: cursors.len() as u32,
            records: side.records,
            bytes: side.bytes,
            elapsed: Duration::from_nanos(side.last_ns),
        });
        wrongs.add_wrongs(verdict);
    }
    Ok(wrongs)
}
