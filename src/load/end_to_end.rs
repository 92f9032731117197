//! The end-to-end workload: each batch is sent, acknowledged and consumed before the next.
//!
//! The fetch is already long-polling when the batch is sent, as with a tailing consumer.

use super::LoadError;
use super::consumer::{Assignment, Consumer, ConsumerResult, PartitionCursor};
use super::follow::{connect_lane, should_retry};
use super::frame::Encoder;
use super::measure::{Phase, Tally};
use super::progress::LaneProgress;
use super::reader::Reader;
use super::responses::Depth;
use super::route::Lane;
use super::sender::{Job, ProducerResult, producer_id, send};
use thalweg_client::Stream;

const REPLY_BUFFER_BYTES: usize = 64 << 10;

/// Runs the end-to-end workload. Produce latency ends at the acknowledgement, and consume latency
/// when the batch has also been fetched.
pub fn end_to_end(
    job: &Job<'_>,
    cursors: Vec<PartitionCursor>,
) -> (ProducerResult, ConsumerResult) {
    // Use one leader's partitions only, since a single batch is in flight at a time.
    let lane = Lane {
        producer: 0,
        leader: cursors
            .first()
            .map_or(0, |it| job.route.leader_of(it.partition)),
    };
    let cursors = cursors
        .into_iter()
        .filter(|it| job.route.leader_of(it.partition) == lane.leader)
        .collect();
    let mut producer = LaneProgress::new(job, lane);
    let mut sent = Tally::new(job.shared, &job.shared.produced);
    let mut received = Tally::new(job.shared, &job.shared.consumed);
    let assignment = Assignment {
        depth: Depth::Whole,
        ..Assignment::tailing(lane.leader, cursors)
    };
    let mut end = ConsumerResult::default();
    let ran = Consumer::new(job, assignment).and_then(|mut consumer| {
        let ran = run(job, &mut producer, &mut consumer, &mut sent, &mut received);
        end.reading = std::mem::take(&mut consumer.sink.reading);
        ran
    });
    let produced = ProducerResult {
        side: sent.finish(),
        streams: producer.into_streams(),
        failure: ran.err(),
    };
    end.side = received.finish();
    (produced, end)
}

fn run(
    job: &Job<'_>,
    progress: &mut LaneProgress<'_>,
    consumer: &mut Consumer<'_>,
    sent: &mut Tally<'_>,
    received: &mut Tally<'_>,
) -> Result<(), LoadError> {
    let mut producer = Producer::new(job, progress)?;
    let records = progress.request_records();
    let mut measured = 0;
    while job.shared.phase() != Phase::Stop && job.quota.is_none_or(|quota| measured < quota) {
        consumer.fetch()?;
        let measuring = job.shared.phase() == Phase::Measure;
        let started = job.shared.now_ns();
        let good = producer.produce(progress, sent)?;
        let now = job.shared.now_ns();
        let wanted = good * u64::from(job.batches.records);
        let bytes = good * job.batches.batch_bytes;
        if sent.reply(now, wanted, bytes) {
            sent.latency(now - started, 1);
        }

        let got = consumer.receive(wanted)?;
        let now = job.shared.now_ns();
        if received.reply(now, got, bytes) {
            received.latency(now - started, 1);
        }
        measured += if measuring { records } else { 0 };
    }
    Ok(())
}

/// A producer with one request in flight.
struct Producer<'a> {
    job: Job<'a>,
    stream: Stream,
    reader: Reader,
    frames: Encoder<'a>,
    next_id: i32,
}

impl<'a> Producer<'a> {
    fn new(job: &Job<'a>, progress: &LaneProgress<'_>) -> Result<Self, LoadError> {
        let stream = connect_lane(job, progress.lane)?;
        Ok(Self {
            job: *job,
            reader: Reader::of(&stream, REPLY_BUFFER_BYTES)?,
            stream,
            frames: Encoder::new(job, progress, producer_id(job)?, 1),
            next_id: 0,
        })
    }

    /// Sends the next request, again to a new leader if necessary. Returns how many of its batches
    /// were accepted.
    fn produce(
        &mut self,
        progress: &mut LaneProgress<'_>,
        sent: &mut Tally<'_>,
    ) -> Result<u64, LoadError> {
        let Job { plan, route, .. } = self.job;
        loop {
            match self.exchange(progress, sent) {
                Err(error) if should_retry(plan, &error, sent.silence()) => {}
                result => return result,
            }
            // An end-to-end run that follows leaders has a lane for each partition.
            progress.rewind();
            sent.repeat(1);
            self.stream = route.brokers.find_leader(plan, progress.lane.leader)?;
            self.reader = Reader::of(&self.stream, REPLY_BUFFER_BYTES)?;
        }
    }

    fn exchange(
        &mut self,
        progress: &mut LaneProgress<'_>,
        sent: &mut Tally<'_>,
    ) -> Result<u64, LoadError> {
        self.stream.renew_login()?;
        let id = self.next_id;
        send(
            &mut self.stream,
            &mut self.frames,
            progress,
            &mut self.next_id,
        )?;
        // Buffer the whole response first: a batch must not be counted as acknowledged and then
        // resent.
        let arrived = self.reader.await_frame();
        arrived.map_err(LoadError::socket("awaiting a reply"))?;
        progress.read_response(&mut self.reader, id, sent)
    }
}
