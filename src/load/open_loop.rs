//! The open-loop producer: records are due on a fixed schedule regardless of the broker, and
//! latency counts from the due time, which avoids coordinated omission. A stall shows in every
//! record that had to wait, including those still waiting when the run ends.

use std::collections::VecDeque;
use std::fs;
use std::io::ErrorKind;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Condvar, Mutex, PoisonError};
use std::thread;
use std::time::Duration;

use super::follow::{IN_FLIGHT_MAX, connect_lane, response_timeout, should_retry};
use super::frame::Encoder;
use super::measure::{Latencies, Phase, Tally, latencies};
use super::progress::LaneProgress;
use super::reader::Reader;
use super::route::{BatchSlot, Lane, Route};
use super::sender::{Job, ProducerResult, producer_id, send};
use super::{LoadError, Plan};
use thalweg_client::{Stream, lock};

const REPLY_BUFFER_BYTES: usize = 64 << 10;
/// How often a blocked receiver or sender checks whether the run is over.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The longest that a sender sleeps before checking whether the run has stopped.
const SLEEP_MAX: Duration = Duration::from_millis(100);
/// The delay before the first record is due, which lets all threads start.
const START_AFTER_NS: u64 = 50_000_000;

/// Consecutive records share one latency sample if their latencies differ by at most 1/128.
const SAMPLE_PRECISION: f64 = 128.0;

/// The due time of every record of every lane.
pub struct Schedule<'a> {
    /// The schedule's start time. Reset once, before any send, if consumers had to join first.
    start_ns: AtomicU64,
    /// The interval between two records, across all lanes.
    record_ns: f64,
    /// The offset between the first records of two consecutive producers.
    stagger_ns: f64,
    batch_records: u64,
    request_records: f64,
    /// The interval between two records of a batch, with sticky partitioning.
    sticky_ns: Option<f64>,
    route: &'a Route,
}

impl<'a> Schedule<'a> {
    pub fn new(plan: &Plan, route: &'a Route, rate: u64, batch_records: u32, now_ns: u64) -> Self {
        let record_ns = 1e9 / rate as f64;
        // The route's shares include the backlog producers, which no longer send.
        let idle = f64::from(plan.producers) / f64::from(plan.all_producers());
        let record_ns = record_ns * idle;
        let batches = plan.batches_per_request(route.leaders.len());
        let request_records = f64::from(batch_records) * batches;
        Self {
            start_ns: AtomicU64::new(now_ns + START_AFTER_NS),
            record_ns,
            stagger_ns: record_ns / idle * request_records,
            batch_records: u64::from(batch_records),
            request_records,
            sticky_ns: None,
            route,
        }
    }

    /// Enables sticky partitioning if `is_sticky`: a batch takes consecutive records of its
    /// producer, so its fill time does not depend on the number of lanes. Send times are unchanged.
    pub fn sticky(self, plan: &Plan, is_sticky: bool) -> Self {
        let sticky_ns = is_sticky.then_some(self.record_ns * f64::from(plan.all_producers()));
        Self { sticky_ns, ..self }
    }

    pub fn start_at(&self, now_ns: u64) {
        self.start_ns
            .store(now_ns + START_AFTER_NS, Ordering::Relaxed);
    }

    /// Returns the due time of record number `record` of `lane`.
    pub fn due_ns(&self, lane: Lane, record: u64) -> u64 {
        let Some(each_ns) = self.sticky_ns else {
            return self.evenly_due_ns(lane, record);
        };
        let later = self.batch_records - 1 - record % self.batch_records;
        self.evenly_due_ns(lane, record + later) - (each_ns * later as f64) as u64
    }

    fn evenly_due_ns(&self, lane: Lane, record: u64) -> u64 {
        let each = self.interval_ns(lane);
        // Stagger a producer's lanes. At low request rates, starting them together would cause an
        // initial burst followed by less than the target rate.
        let turn = f64::from(lane.leader) / self.route.leaders.len() as f64;
        let stagger = self.stagger_ns * f64::from(lane.producer);
        let stagger = stagger + turn * each * self.request_records;
        self.start_ns.load(Ordering::Relaxed) + (stagger + each * record as f64) as u64
    }

    /// Returns the latencies at `now_ns` of `records`, which are in one batch of `lane`, each with
    /// its number of records. A sample has the latency of its oldest record, so none is too low.
    /// One sample per record took a fifth of a core at 2 M records/s, and delayed later responses.
    pub(crate) fn latencies(
        &self,
        lane: Lane,
        mut records: Range<u64>,
        now_ns: u64,
    ) -> impl Iterator<Item = (u64, u64)> {
        let each_ns = self.sticky_ns.unwrap_or_else(|| self.interval_ns(lane));
        let records_per_ns = 1.0 / (each_ns * SAMPLE_PRECISION);
        std::iter::from_fn(move || {
            let latency = now_ns.saturating_sub(self.due_ns(lane, records.next()?));
            let more = ((latency as f64 * records_per_ns) as u64).min(records.end - records.start);
            records.start += more;
            Some((latency, 1 + more))
        })
    }

    /// Returns the `latencies` of whole batches. `in_lane` converts the record numbers of their
    /// producer to those of `lane`, which differ after a split.
    fn batch_latencies(
        &self,
        lane: Lane,
        in_lane: impl Fn(u64) -> u64,
        records: Range<u64>,
        now_ns: u64,
    ) -> impl Iterator<Item = (u64, u64)> {
        let each = self.batch_records;
        let firsts = records.step_by(each as usize).map(in_lane);
        firsts.flat_map(move |first| self.latencies(lane, first..first + each, now_ns))
    }

    /// Returns how many records of `lane` are due by `at_ns`. If sticky, only whole batches are
    /// exact.
    pub fn records_due(&self, lane: Lane, at_ns: u64) -> u64 {
        let since_first = at_ns.checked_sub(self.evenly_due_ns(lane, 0));
        since_first.map_or(0, |ns| (ns as f64 / self.interval_ns(lane)) as u64 + 1)
    }

    /// Returns the interval between two records of `lane`.
    fn interval_ns(&self, lane: Lane) -> f64 {
        self.record_ns / self.route.share(lane)
    }

    /// Returns the lane of a producer's batch, and the number of its first record in that lane.
    pub fn first_record(&self, producer: u32, turn: BatchSlot) -> (Lane, u64) {
        let (lane, sent) = self.route.sent_before(producer, turn);
        (lane, sent * self.batch_records)
    }
}

/// The state shared by a producer's sending and receiving threads.
#[derive(Default)]
struct Pipeline {
    /// The number of the first record of each request in flight.
    in_flight: Mutex<VecDeque<u64>>,
    /// Wakes a sender whose window was full. Polling would take CPU time from a slow broker.
    has_free_slot: Condvar,
    sender_done: AtomicBool,
    receiver_failed: AtomicBool,
}

/// Drives a lane until the run stops or the lane has sent its quota. A failure ends the run.
pub fn produce(job: &Job<'_>, schedule: &Schedule<'_>, lane: Lane) -> ProducerResult {
    let tally = Tally::new(job.shared, &job.shared.produced);
    let acked = LaneProgress::new(job, lane);
    match connect_lane(job, lane).and_then(|stream| Ok((stream, producer_id(job)?))) {
        Ok((stream, id)) => {
            let producer = Producer {
                job: *job,
                frames: Encoder::new(job, &acked, id, 1),
                acked,
                tally,
                measured: 0,
            };
            producer.run(schedule, stream)
        }
        Err(error) => {
            job.shared.enter(Phase::Stop);
            ProducerResult {
                failure: Some(error),
                ..ProducerResult::default()
            }
        }
    }
}

/// The producer for one lane, or for the part of a lane that shares a leader.
struct Producer<'a> {
    job: Job<'a>,
    frames: Encoder<'a>,
    /// The acknowledged offsets, updated by the receiving thread. The sending thread has a copy.
    acked: LaneProgress<'a>,
    tally: Tally<'a>,
    /// The part of the record quota sent during the measurement phase.
    measured: u64,
}

impl Producer<'_> {
    /// Produces until done. The result includes those of producers split off for other leaders.
    fn run(mut self, schedule: &Schedule<'_>, stream: Stream) -> ProducerResult {
        thread::scope(|scope| {
            let mut parts = Vec::new();
            let ran = self.follow(schedule, stream, |part, stream| {
                parts.push(scope.spawn(move || part.run(schedule, stream)));
            });
            if ran.is_err() {
                self.job.shared.enter(Phase::Stop);
            }
            let mut end = ProducerResult {
                side: self.tally.finish(),
                streams: self.acked.into_streams(),
                failure: ran.err(),
            };
            for part in parts {
                end.absorb(part.join().unwrap_or_else(|_| ProducerResult::panicked()));
            }
            end
        })
    }

    /// Produces, reconnecting after leader changes if the plan allows. Partitions that move to a
    /// different leader than the rest are split off and passed to `start`.
    fn follow(
        &mut self,
        schedule: &Schedule<'_>,
        mut stream: Stream,
        mut start: impl FnMut(Self, Stream),
    ) -> Result<(), LoadError> {
        let job = self.job;
        while self.produce_to(schedule, stream)? {
            let partitions = self.acked.partitions();
            let mut leaders = job.route.brokers.find_leaders(job.plan, &partitions)?;
            stream = leaders.remove(0).stream;
            let (id, is_split) = (self.frames.producer(), !leaders.is_empty());
            for leader in leaders {
                let acked = self.acked.split_off(&leader.partitions);
                let part = Self {
                    job,
                    frames: Encoder::new(&job, &acked, id, 1),
                    acked,
                    tally: self.tally.fork(),
                    measured: self.measured,
                };
                start(part, leader.stream);
            }
            if is_split {
                self.frames = Encoder::new(&job, &self.acked, id, 1);
            }
        }
        Ok(())
    }

    /// Produces on one connection. Returns true if the producer must reconnect and continue.
    fn produce_to(
        &mut self,
        schedule: &Schedule<'_>,
        mut stream: Stream,
    ) -> Result<bool, LoadError> {
        let (job, acked, tally) = (&self.job, &mut self.acked, &mut self.tally);
        let pipeline = loop {
            let pipeline = Pipeline::default();
            let sending = Sending {
                stream: &mut stream,
                frames: &mut self.frames,
                progress: acked.for_sender(),
                measured: &mut self.measured,
            };
            match run_pipeline(job, schedule, sending, &pipeline, acked, tally) {
                Ok(Ended::ForLogin) => {}
                Err(error) if should_retry(job.plan, &error, tally.silence()) => break pipeline,
                ran => return ran.map(|_| false),
            }
        };
        if job.shared.phase() == Phase::Stop && job.quota.is_none() {
            let first = acked.completed() * u64::from(job.batches.records);
            let unsent = first..first + acked.request_records();
            let stopped_ns = job.shared.stopped_ns();
            tally.silent_until(job.shared.now_ns());
            let in_lane = |record| acked.record_in_lane(record);
            count_unsent(schedule, acked.lane, in_lane, unsent, stopped_ns, tally);
            return Ok(false);
        }
        let unacked = lock(&pipeline.in_flight).len() as u64;
        tally.repeat((unacked * acked.request_batches()) as usize);
        self.measured -= self.measured.min(unacked * acked.request_quota());
        Ok(true)
    }
}

/// Why a pipeline has drained.
#[derive(Clone, Copy, PartialEq)]
enum Ended {
    Done,
    /// The login is about to expire, and the next pipeline renews it.
    ForLogin,
}

fn run_pipeline(
    job: &Job<'_>,
    schedule: &Schedule<'_>,
    sending: Sending<'_, '_>,
    pipeline: &Pipeline,
    acked: &mut LaneProgress<'_>,
    tally: &mut Tally<'_>,
) -> Result<Ended, LoadError> {
    sending.stream.renew_login()?;
    let receiving = sending
        .stream
        .try_clone()
        .map_err(LoadError::socket("sharing a socket"))?;
    thread::scope(|scope| {
        let sender = scope.spawn(|| send_by_schedule(job, schedule, sending, pipeline));
        let received = receive(job, schedule, receiving, pipeline, acked, tally);
        if received.is_err() {
            pipeline.receiver_failed.store(true, Ordering::Release);
        }
        let sent = sender.join().map_err(|_| LoadError::Panicked)?;
        received?;
        let sent = sent?;
        tally.slips(&sent.slips);
        if job.quota.is_none() && sent.ended == Ended::Done {
            let unsent = sent.next..sent.next + acked.request_records();
            let stopped_ns = job.shared.stopped_ns();
            let in_lane = |record| acked.record_in_lane(record);
            count_unsent(schedule, acked.lane, in_lane, unsent, stopped_ns, tally);
        }
        Ok(sent.ended)
    })
}

/// The state of the sending thread. The borrowed fields outlive a reconnect.
struct Sending<'s, 'a> {
    stream: &'s mut Stream,
    frames: &'s mut Encoder<'a>,
    progress: LaneProgress<'a>,
    measured: &'s mut u64,
}

/// The result of the sending thread.
struct Sent {
    /// The delay of each request behind its schedule.
    slips: Latencies,
    /// The first record that was not sent.
    next: u64,
    ended: Ended,
}

/// Records the wait of records that were due but never sent because the broker stopped reading.
/// `request` has the records of the first request that was not sent.
fn count_unsent(
    schedule: &Schedule<'_>,
    lane: Lane,
    in_lane: impl Fn(u64) -> u64,
    mut request: Range<u64>,
    stopped_ns: u64,
    tally: &mut Tally<'_>,
) {
    let length = request.end - request.start;
    while schedule.due_ns(lane, in_lane(request.end - 1)) < stopped_ns {
        let waits = schedule.batch_latencies(lane, &in_lane, request.clone(), stopped_ns);
        waits.for_each(|(ns, count)| tally.unacknowledged(ns, count, stopped_ns));
        request = request.end..request.end + length;
    }
}

fn send_by_schedule(
    job: &Job<'_>,
    schedule: &Schedule<'_>,
    sending: Sending<'_, '_>,
    pipeline: &Pipeline,
) -> Result<Sent, LoadError> {
    minimize_timer_slack();
    let Sending {
        stream,
        frames,
        mut progress,
        measured,
    } = sending;
    let mut slips = latencies(2);
    let mut next_id = 0;
    let records = progress.request_records();
    let mut first = progress.completed() * u64::from(job.batches.records);
    let result = loop {
        // A request is sent when its last record is due, so batching time counts as latency.
        let due = schedule.due_ns(progress.lane, progress.record_in_lane(first + records - 1));
        if sleep_until(job, due).is_err() || job.quota.is_some_and(|quota| *measured >= quota) {
            break Ok(Ended::Done);
        }
        if wait_for_window(job, pipeline).is_err() {
            break Ok(Ended::Done);
        }
        slips.saturating_record(job.shared.now_ns().saturating_sub(due));
        if job.shared.phase() == Phase::Measure {
            *measured += progress.request_quota();
        }
        lock(&pipeline.in_flight).push_back(first);
        // Set before the last send, so that its response ends the receiver without a poll timeout.
        let is_last = stream.is_login_due();
        pipeline.sender_done.store(is_last, Ordering::Release);
        let sent = send(stream, frames, &mut progress, &mut next_id);
        first += records;
        if sent.is_err() || is_last {
            break sent.map(|()| Ended::ForLogin);
        }
    };
    pipeline.sender_done.store(true, Ordering::Release);
    let next = first;
    result.map(|ended| Sent { slips, next, ended })
}

/// The run stopped or the receiver failed, so nothing more may be sent.
struct Stopped;

/// Waits until fewer than `IN_FLIGHT_MAX` requests are in flight, if batches may need resending.
fn wait_for_window(job: &Job<'_>, pipeline: &Pipeline) -> Result<(), Stopped> {
    let mut in_flight = lock(&pipeline.in_flight);
    while job.plan.follows() && in_flight.len() >= IN_FLIGHT_MAX {
        if pipeline.receiver_failed.load(Ordering::Acquire) || job.shared.phase() == Phase::Stop {
            return Err(Stopped);
        }
        let woken = pipeline
            .has_free_slot
            .wait_timeout(in_flight, POLL_INTERVAL);
        in_flight = woken.unwrap_or_else(PoisonError::into_inner).0;
    }
    if pipeline.receiver_failed.load(Ordering::Acquire) {
        return Err(Stopped);
    }
    Ok(())
}

fn receive(
    job: &Job<'_>,
    schedule: &Schedule<'_>,
    stream: Stream,
    pipeline: &Pipeline,
    progress: &mut LaneProgress<'_>,
    tally: &mut Tally<'_>,
) -> Result<(), LoadError> {
    (stream.socket())
        .set_read_timeout(Some(POLL_INTERVAL))
        .map_err(LoadError::socket("setting a timeout"))?;
    let mut reader = Reader::new(stream, REPLY_BUFFER_BYTES);
    let mut reply_id = 0;
    let mut waiting_since = job.shared.now_ns();
    loop {
        let over = pipeline.sender_done.load(Ordering::Acquire);
        if over && lock(&pipeline.in_flight).is_empty() {
            return Ok(());
        }
        // Buffer a whole frame, so that parsing it cannot time out.
        match reader.await_frame() {
            Ok(()) => {}
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {
                let silence = job.shared.now_ns() - waiting_since;
                let idle = lock(&pipeline.in_flight).is_empty();
                if !idle && silence > response_timeout(job.plan).as_nanos() as u64 {
                    let error = ErrorKind::TimedOut.into();
                    return Err(LoadError::socket("awaiting a reply")(error));
                }
                continue;
            }
            Err(error) => return Err(LoadError::socket("awaiting a reply")(error)),
        }
        let good = progress.read_response(&mut reader, reply_id, tally)?;
        reply_id = reply_id.wrapping_add(1);
        let Some(first) = lock(&pipeline.in_flight).pop_front() else {
            return Err(LoadError::Reply("a response without a request"));
        };
        let now = job.shared.now_ns();
        if job.plan.follows() {
            pipeline.has_free_slot.notify_one();
        }
        waiting_since = now;
        let records = good * u64::from(job.batches.records);
        let bytes = good * job.batches.batch_bytes;
        if tally.reply(now, records, bytes) {
            let in_lane = |record| progress.record_in_lane(record);
            let waits =
                schedule.batch_latencies(progress.lane, in_lane, first..first + records, now);
            waits.for_each(|(ns, count)| tally.latency(ns, count));
        }
    }
}

/// Sleeps until `due_ns`.
fn sleep_until(job: &Job<'_>, due_ns: u64) -> Result<(), Stopped> {
    loop {
        if job.shared.phase() == Phase::Stop {
            return Err(Stopped);
        }
        let now = job.shared.now_ns();
        if now >= due_ns {
            return Ok(());
        }
        thread::sleep(Duration::from_nanos(due_ns - now).min(SLEEP_MAX));
    }
}

/// Minimizes this thread's timer slack, by default 50 us. If that is not permitted, the delay shows
/// up in the schedule slips.
fn minimize_timer_slack() {
    let Ok(thread) = fs::read_link("/proc/thread-self") else {
        return;
    };
    if let Some(id) = thread.file_name() {
        let file = std::path::Path::new("/proc").join(id).join("timerslack_ns");
        let _ = fs::write(file, "1");
    }
}

#[cfg(test)]
mod tests;
