//! The end-to-end workload: each batch is sent, acknowledged and consumed before the next.
//!
//! The fetch is already long-polling when the batch is sent, as with a tailing consumer.

use super::LoadError;
use super::consumer::{Assignment, Consumer, ConsumerResult, PartitionCursor};
use super::measure::{Phase, Tally};
use super::producer::{ProducerResult, Totals, Worker};
use super::responses::Depth;
use super::sender::Job;

/// Runs the end-to-end workload. Produce latency ends at the acknowledgement, and consume latency
/// when the batch has also been fetched.
pub fn end_to_end(job: &Job<'_>, cursors: &[PartitionCursor]) -> (ProducerResult, ConsumerResult) {
    let partitions = job.partitioner.partitions();
    let cursors = PartitionCursor::select(cursors, partitions);
    let assignment = Assignment {
        depth: Depth::Whole,
        ..Assignment::tailing(job.route.leader_of(partitions[0]), cursors)
    };
    let mut received = Tally::new(job.shared, &job.shared.consumed);
    let mut end = ConsumerResult::default();
    let produced = Worker::with(job, 0..1, |worker| {
        let mut consumer = Consumer::new(job, assignment)?;
        let ran = run(job, worker, &mut consumer, &mut received);
        end.reading = std::mem::take(&mut consumer.sink.reading);
        ran
    });
    end.side = received.finish();
    (produced, end)
}

fn run(
    job: &Job<'_>,
    worker: &mut Worker<'_>,
    consumer: &mut Consumer<'_>,
    received: &mut Tally<'_>,
) -> Result<(), LoadError> {
    let mut before = Totals::default();
    let mut measured = 0;
    while job.shared.phase() != Phase::Stop && job.quota.is_none_or(|quota| measured < quota) {
        consumer.fetch()?;
        let measuring = job.shared.phase() == Phase::Measure;
        let started = job.shared.now_ns();
        let totals = worker.exchange()?;
        let records = totals.records - before.records;
        if records == 0 {
            // The run has stopped meanwhile, or the batch was refused.
            break;
        }
        let got = consumer.receive(records)?;
        let now = job.shared.now_ns();
        if received.reply(now, got, totals.bytes - before.bytes) {
            received.latency(now - started, 1);
        }
        measured += if measuring { records } else { 0 };
        before = totals;
    }
    Ok(())
}
