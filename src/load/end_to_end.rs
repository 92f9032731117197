//! End to end, one batch at a time: sent, acknowledged, received, and only then the next.
//!
//! The fetch waits at the broker before the batch is sent, as a consumer at the tail does.

use std::net::TcpStream;

use super::LoadError;
use super::consumer::{Assignment, Consumer, ConsumerEnd, Place};
use super::follow::{connect_lane, find_leader, goes_on};
use super::frame::Encoder;
use super::measure::{Phase, Tally};
use super::places::Places;
use super::reader::Reader;
use super::replies::{Depth, Frame};
use super::route::Lane;
use super::sender::{Job, ProducerEnd, encoder, producer_id, send};

const REPLY_BUFFER_BYTES: usize = 64 << 10;

/// Latencies of the produced side end with the acknowledgement, those of the consumed side when
/// the batch has been received too.
pub fn end_to_end(job: &Job<'_>, places: Vec<Place>) -> (ProducerEnd, ConsumerEnd) {
    // Partitions of one leader: the next batch is sent only when this one has arrived.
    let lane = Lane {
        producer: 0,
        leader: places
            .first()
            .map_or(0, |it| job.route.leader_of(it.partition)),
    };
    let places = places
        .into_iter()
        .filter(|it| job.route.leader_of(it.partition) == lane.leader)
        .collect();
    let mut producer = Places::new(job, lane);
    let mut sent = Tally::new(job.shared, &job.shared.produced);
    let mut received = Tally::new(job.shared, &job.shared.consumed);
    let assignment = Assignment {
        partitions: places,
        leader: lane.leader,
        depth: Depth::Whole,
        to_the_end: false,
        window: 1,
        leash: None,
    };
    let mut end = ConsumerEnd::default();
    let ran = Consumer::new(job, assignment).and_then(|mut consumer| {
        let ran = run(job, &mut producer, &mut consumer, &mut sent, &mut received);
        end.reading = std::mem::take(&mut consumer.sink.reading);
        ran
    });
    let streams = producer.into_streams();
    let produced = ProducerEnd {
        side: sent.finish(),
        streams,
        failure: ran.err(),
    };
    (
        produced,
        ConsumerEnd {
            side: received.finish(),
            ..end
        },
    )
}

fn run(
    job: &Job<'_>,
    places: &mut Places<'_>,
    consumer: &mut Consumer<'_>,
    sent: &mut Tally<'_>,
    received: &mut Tally<'_>,
) -> Result<(), LoadError> {
    let mut producer = Producer::new(job, places)?;
    let records = places.request_records();
    let mut measured = 0;
    while job.shared.phase() != Phase::Stop && job.quota.is_none_or(|quota| measured < quota) {
        consumer.ask()?;
        let measuring = job.shared.phase() == Phase::Measure;
        let begun = job.shared.now_ns();
        let good = producer.produce(places, sent)?;
        let now = job.shared.now_ns();
        let batch_bytes = job.cargo.batch_bytes;
        if sent.reply(now, good * u64::from(job.cargo.records), good * batch_bytes) {
            sent.latency(now - begun, 1);
        }

        let wanted = good * u64::from(job.cargo.records);
        let got = consumer.receive(wanted)?;
        let now = job.shared.now_ns();
        if received.reply(now, got, good * batch_bytes) {
            received.latency(now - begun, 1);
        }
        measured += if measuring { records } else { 0 };
    }
    Ok(())
}

/// A producer with one request in flight.
struct Producer<'a> {
    job: Job<'a>,
    stream: TcpStream,
    reader: Reader,
    frames: Encoder<'a>,
    next_id: i32,
}

impl<'a> Producer<'a> {
    fn new(job: &Job<'a>, places: &Places<'_>) -> Result<Self, LoadError> {
        let stream = connect_lane(job, places.lane)?;
        Ok(Self {
            job: *job,
            reader: Reader::of(&stream, REPLY_BUFFER_BYTES)?,
            stream,
            frames: encoder(job, places, producer_id(job)?, 1),
            next_id: 0,
        })
    }

    /// Sends the next request, again to a new leader if necessary. Returns how many of its batches
    /// were accepted.
    fn produce(&mut self, places: &mut Places<'_>, sent: &mut Tally<'_>) -> Result<u64, LoadError> {
        let Job { plan, route, .. } = self.job;
        loop {
            match self.exchange(places, sent) {
                Err(error) if goes_on(plan, &error, sent.silence()) => {}
                answered => return answered,
            }
            // An end-to-end run that follows leaders has a lane for each partition.
            places.rewind();
            sent.repeat(1);
            self.stream = find_leader(plan, &route.brokers, places.lane.leader)?;
            self.reader = Reader::of(&self.stream, REPLY_BUFFER_BYTES)?;
        }
    }

    fn exchange(
        &mut self,
        places: &mut Places<'_>,
        sent: &mut Tally<'_>,
    ) -> Result<u64, LoadError> {
        let id = self.next_id;
        send(
            &mut self.stream,
            &mut self.frames,
            places,
            &mut self.next_id,
        )?;
        // The whole response first: a batch must not count as answered and then be resent.
        let arrived = self.reader.await_frame();
        let frame = arrived.and_then(|()| Frame::begin(&mut self.reader, self.job.form));
        let frame = frame.map_err(LoadError::socket("awaiting a reply"))?;
        places.read_answers(frame, id, sent)
    }
}
