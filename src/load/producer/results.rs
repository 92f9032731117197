//! Records what happens to the batches of one thread's producers.

use std::time::Duration;

use super::accumulator::Batch;
use crate::batch_pool::BatchSizes;
use crate::ledger::{BatchLog, StoredBatch};
use crate::measure::{Phase, Side, Tally};
use crate::rate::{late_after, overdue_after};
use crate::responses::Produced;
use crate::route::Numbering;
use crate::sender::Job;
use crate::stamp::waited_ns;
use crate::{LoadError, Transactions};
use thalweg_base::IdMap;

/// The results of some producers, even if they failed.
#[derive(Default)]
pub struct ProducerResult {
    pub side: Side,
    /// The acknowledged batches of each stream to which any batch was sent. With transactions,
    /// only the committed ones.
    pub streams: IdMap<u32, BatchLog>,
    /// The batches of each stream whose transaction was aborted.
    pub aborted: IdMap<u32, BatchLog>,
    pub transactions: Transactions,
    pub totals: Totals,
    pub failure: Option<LoadError>,
}

/// Counts over all phases of a run.
#[derive(Clone, Copy, Debug, Default)]
pub struct Totals {
    /// The acknowledged batches, and their records and bytes.
    pub batches: u64,
    pub records: u64,
    pub bytes: u64,
    pub uncompressed_bytes: u64,
    /// Those of the records whose transaction was aborted.
    pub aborted: u64,
    /// The records that were unacknowledged for longer than `late_after` when the run stopped.
    pub late: u64,
    /// When the last producer was connected and began to be measured.
    pub started_ns: u64,
}

impl ProducerResult {
    pub fn failed(error: LoadError) -> Self {
        Self {
            failure: Some(error),
            ..Self::default()
        }
    }

    /// Returns the number of records that consumers must read.
    pub fn readable(&self) -> u64 {
        self.totals.records - self.totals.aborted
    }

    /// Adds the results of other producers.
    pub fn absorb(&mut self, other: Self) {
        self.side.absorb(&other.side);
        self.streams.extend(other.streams);
        self.totals.batches += other.totals.batches;
        self.totals.records += other.totals.records;
        self.totals.bytes += other.totals.bytes;
        self.totals.uncompressed_bytes += other.totals.uncompressed_bytes;
        self.totals.aborted += other.totals.aborted;
        self.aborted.extend(other.aborted);
        self.transactions.committed += other.transactions.committed;
        self.transactions.aborted += other.transactions.aborted;
        self.transactions
            .commit_latencies
            .add(&other.transactions.commit_latencies);
        self.totals.late += other.totals.late;
        self.totals.started_ns = self.totals.started_ns.max(other.totals.started_ns);
        self.failure = self.failure.take().or(other.failure);
    }
}

pub struct Recorder<'a> {
    job: Job<'a>,
    pub tally: Tally<'a>,
    pub totals: Totals,
    streams: IdMap<u32, BatchLog>,
    aborted: IdMap<u32, BatchLog>,
    /// The acknowledged batches of each producer's open transaction, with their streams. If its
    /// outcome stays unknown, readers may or may not see them.
    uncommitted: IdMap<u32, Vec<(u32, StoredBatch)>>,
    transactions: Transactions,
}

impl<'a> Recorder<'a> {
    pub fn new(job: &Job<'a>) -> Self {
        Self {
            job: *job,
            tally: Tally::new(job.shared, &job.shared.produced),
            totals: Totals::default(),
            streams: IdMap::default(),
            aborted: IdMap::default(),
            uncommitted: IdMap::default(),
            transactions: Transactions::default(),
        }
    }

    /// Records a response, which has one of `results` for each batch of `request`.
    pub fn on_response(
        &mut self,
        producer: u32,
        request: &[(Batch, BatchSizes)],
        results: &[Produced],
        now_ns: u64,
    ) {
        let before = self.totals;
        let plan = self.job.plan;
        for ((batch, sizes), result) in request.iter().zip(results) {
            let log = self.log_of(producer, batch);
            if result.code != 0 {
                self.tally.error(result.code);
                continue;
            }
            let stored = StoredBatch {
                first: batch.first,
                count: batch.count.into(),
                offset: result.base_offset,
            };
            if plan.transaction.is_some() {
                let stream = Numbering::of(plan).stream(producer, batch.partition);
                self.uncommitted
                    .entry(producer)
                    .or_default()
                    .push((stream, stored));
            } else {
                log.push(stored);
            }
            self.totals.batches += 1;
            self.totals.records += u64::from(batch.count);
            self.totals.bytes += u64::from(sizes.wire);
            self.totals.uncompressed_bytes += u64::from(sizes.uncompressed);
        }
        let records = self.totals.records - before.records;
        let bytes = self.totals.bytes - before.bytes;
        if self.tally.reply(now_ns, records, bytes) {
            let accepted = request.iter().zip(results).filter(|it| it.1.code == 0);
            accepted.for_each(|((batch, _), _)| self.record_latencies(batch, now_ns));
        }
    }

    /// Adds the batches of the producer's transaction to the ledger.
    pub fn on_commit(&mut self, producer: u32, took: Duration) {
        let Some(batches) = self.uncommitted.remove(&producer) else {
            return;
        };
        for (stream, batch) in batches {
            self.streams.entry(stream).or_default().push(batch);
        }
        if self.job.shared.phase() >= Phase::Measure {
            self.transactions.committed += 1;
            self.transactions
                .commit_latencies
                .saturating_record(took.as_nanos() as u64);
        }
    }

    /// Records that no consumer may read the batches of the producer's transaction.
    pub fn on_abort(&mut self, producer: u32) {
        let Some(batches) = self.uncommitted.remove(&producer) else {
            return;
        };
        for (stream, batch) in batches {
            self.aborted.entry(stream).or_default().push(batch);
            self.totals.aborted += batch.count;
            self.tally.aborted(batch.count);
        }
        self.transactions.aborted += u64::from(self.job.shared.phase() >= Phase::Measure);
    }

    fn record_latencies(&mut self, batch: &Batch, now_ns: u64) {
        if batch.due_us.is_empty() {
            let sent_ns = batch.sent_ns.unwrap_or(now_ns);
            return self.tally.latency(now_ns - sent_ns, batch.count.into());
        }
        self.tally.latencies_since(&batch.due_us, now_ns);
        if let Some(since_stop_ns) = now_ns.checked_sub(self.job.shared.stopped_ns()) {
            let late_ns = since_stop_ns + late_after(self.job.plan).as_nanos() as u64;
            let is_late = |due_us: &u32| waited_ns(*due_us, now_ns) > late_ns;
            self.totals.late += batch.due_us.partition_point(is_late) as u64;
        }
    }

    /// Records a batch that will never be acknowledged. A broker may have it if it was sent.
    pub fn on_abandoned(&mut self, producer: u32, batch: &Batch, now_ns: u64) {
        if batch.sent_ns.is_some() {
            self.log_of(producer, batch);
        }
        for due_us in &batch.due_us {
            self.on_unacknowledged(waited_ns(*due_us, now_ns), 1);
        }
    }

    /// Records `count` records that had waited for `ns` when the run ended without them.
    pub fn on_unacknowledged(&mut self, ns: u64, count: u64) {
        if Duration::from_nanos(ns) > late_after(self.job.plan) {
            self.totals.late += count;
        }
        if Duration::from_nanos(ns) > overdue_after(self.job.plan) {
            self.tally.overdue(ns, count);
        }
    }

    fn log_of(&mut self, producer: u32, batch: &Batch) -> &mut BatchLog {
        let stream = Numbering::of(self.job.plan).stream(producer, batch.partition);
        self.streams.entry(stream).or_default()
    }

    pub fn finish(self, failure: Option<LoadError>) -> ProducerResult {
        ProducerResult {
            side: self.tally.finish(),
            streams: self.streams,
            aborted: self.aborted,
            transactions: self.transactions,
            totals: self.totals,
            failure,
        }
    }
}
