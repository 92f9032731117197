//! The open loop: records are due by a schedule, whatever the broker does, and their latency
//! counts from when they were due. A stall therefore shows in every record that had to wait, also
//! in those that the end of the run finds waiting.

use std::collections::VecDeque;
use std::fs;
use std::io::ErrorKind;
use std::net::TcpStream;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::thread;
use std::time::Duration;

use super::follow::{IN_FLIGHT_MAX, connect_lane, find_leaders, goes_on, reply_within};
use super::frame::Encoder;
use super::measure::{Latencies, Phase, Tally, latencies};
use super::places::Places;
use super::reader::Reader;
use super::replies::Frame;
use super::route::{Lane, Route, Turn};
use super::sender::{Job, ProducerEnd, encoder, producer_id, send};
use super::{LoadError, Plan};

const REPLY_BUFFER_BYTES: usize = 64 << 10;
/// How often a waiting reader looks whether the run is over.
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// How often a sender with a full window looks for room.
const ROOM_EVERY: Duration = Duration::from_micros(100);
/// The longest sleep of a sender, so that it sees the end of the run.
const SLEEP_MAX: Duration = Duration::from_millis(100);
/// The first record is due after this time, when all threads have started.
const START_AFTER_NS: u64 = 50_000_000;

/// When every record of every lane is due.
pub struct Schedule<'a> {
    /// Changed once, before any record is sent, if consumers had to join first.
    start_ns: AtomicU64,
    /// Between two records of all lanes together.
    record_ns: f64,
    /// Between the first records of two neighbouring producers.
    stagger_ns: f64,
    batch_records: u64,
    request_records: f64,
    /// Between two records of a batch, if a producer fills one batch after the other.
    sticky_ns: Option<f64>,
    route: &'a Route,
}

impl<'a> Schedule<'a> {
    pub fn new(plan: &Plan, route: &'a Route, rate: u64, batch_records: u32, now_ns: u64) -> Self {
        let record_ns = 1e9 / rate as f64;
        // The route's shares are for all producers, also those that send no more.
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

    /// With `is_sticky`, a batch has consecutive records of its producer, so the time in which it
    /// fills does not depend on the number of lanes. The times of sending stay the same.
    pub fn sticky(self, plan: &Plan, is_sticky: bool) -> Self {
        let sticky_ns = is_sticky.then_some(self.record_ns * f64::from(plan.all_producers()));
        Self { sticky_ns, ..self }
    }

    pub fn start_at(&self, now_ns: u64) {
        self.start_ns
            .store(now_ns + START_AFTER_NS, Ordering::Relaxed);
    }

    /// When the `record`-th record of `lane` is due.
    pub fn due_ns(&self, lane: Lane, record: u64) -> u64 {
        let Some(each_ns) = self.sticky_ns else {
            return self.evenly_due_ns(lane, record);
        };
        let later = self.batch_records - 1 - record % self.batch_records;
        self.evenly_due_ns(lane, record + later) - (each_ns * later as f64) as u64
    }

    fn evenly_due_ns(&self, lane: Lane, record: u64) -> u64 {
        let each = self.interval_ns(lane);
        // A producer's lanes take turns: all at once, and few requests a second, would be a burst
        // at the beginning and less than the rate after it.
        let turn = f64::from(lane.leader) / self.route.leaders.len() as f64;
        let stagger = self.stagger_ns * f64::from(lane.producer);
        let stagger = stagger + turn * each * self.request_records;
        self.start_ns.load(Ordering::Relaxed) + (stagger + each * record as f64) as u64
    }

    /// When the `record`-th record of the producer at `places` is due.
    fn own_due_ns(&self, places: &Places<'_>, record: u64) -> u64 {
        self.due_ns(places.lane, places.record_in_lane(record))
    }

    /// How many records of `lane` are due at `at_ns`. If sticky, only whole batches are exact.
    pub fn records_due(&self, lane: Lane, at_ns: u64) -> u64 {
        let since_first = at_ns.checked_sub(self.evenly_due_ns(lane, 0));
        since_first.map_or(0, |ns| (ns as f64 / self.interval_ns(lane)) as u64 + 1)
    }

    /// The time between two records of `lane`.
    fn interval_ns(&self, lane: Lane) -> f64 {
        self.record_ns / self.route.share(lane)
    }

    /// Which record of its lane a producer's batch begins with.
    pub fn first_record(&self, producer: u32, turn: Turn) -> (Lane, u64) {
        let (lane, sent) = self.route.sent_before(producer, turn);
        (lane, sent * self.batch_records)
    }
}

/// What the sending and the receiving half of one producer share.
#[derive(Default)]
struct Halves {
    /// The first record of each request that is not answered yet.
    in_flight: Mutex<VecDeque<u64>>,
    sender_done: AtomicBool,
    receiver_failed: AtomicBool,
}

/// Drives a lane until the run stops or the lane has sent its quota. A failure ends the run.
pub fn produce(job: &Job<'_>, schedule: &Schedule<'_>, lane: Lane) -> ProducerEnd {
    let tally = Tally::new(job.shared, &job.shared.produced);
    let promised = Places::new(job, lane);
    match connect_lane(job, lane).and_then(|stream| Ok((stream, producer_id(job)?))) {
        Ok((stream, id)) => {
            let producer = Producer {
                job: *job,
                frames: encoder(job, &promised, id, 1),
                promised,
                tally,
                measured: 0,
            };
            producer.run(schedule, stream)
        }
        Err(error) => {
            job.shared.enter(Phase::Stop);
            ProducerEnd {
                failure: Some(error),
                ..ProducerEnd::default()
            }
        }
    }
}

/// A lane, or the part of it that has one leader.
struct Producer<'a> {
    job: Job<'a>,
    frames: Encoder<'a>,
    /// The receiving half records acknowledgements here. The sending half has a copy.
    promised: Places<'a>,
    tally: Tally<'a>,
    /// How much of the quota was sent in the measured part.
    measured: u64,
}

impl Producer<'_> {
    /// Produces to the end. The result includes that of the parts which were split off meanwhile.
    fn run(mut self, schedule: &Schedule<'_>, stream: TcpStream) -> ProducerEnd {
        thread::scope(|scope| {
            let mut parts = Vec::new();
            let ran = self.follow(schedule, stream, |part, stream| {
                parts.push(scope.spawn(move || part.run(schedule, stream)));
            });
            if ran.is_err() {
                self.job.shared.enter(Phase::Stop);
            }
            let mut end = ProducerEnd {
                side: self.tally.finish(),
                streams: self.promised.into_streams(),
                failure: ran.err(),
            };
            for part in parts {
                end.absorb(part.join().unwrap_or_else(|_| ProducerEnd::panicked()));
            }
            end
        })
    }

    /// Produces to one leader after the other, if the plan follows them. Partitions that get
    /// another leader than the rest are given to `start`.
    fn follow(
        &mut self,
        schedule: &Schedule<'_>,
        mut stream: TcpStream,
        mut start: impl FnMut(Self, TcpStream),
    ) -> Result<(), LoadError> {
        let job = self.job;
        while self.produce_to(schedule, stream)? {
            let partitions = self.promised.partitions();
            let mut leaders = find_leaders(job.plan, &job.route.brokers, &partitions)?;
            stream = leaders.remove(0).stream;
            let (id, is_split) = (self.frames.producer(), !leaders.is_empty());
            for leader in leaders {
                let promised = self.promised.split_off(&leader.partitions);
                let part = Self {
                    job,
                    frames: encoder(&job, &promised, id, 1),
                    promised,
                    tally: self.tally.fork(),
                    measured: self.measured,
                };
                start(part, leader.stream);
            }
            if is_split {
                self.frames = encoder(&job, &self.promised, id, 1);
            }
        }
        Ok(())
    }

    /// Produces on one connection. Returns true if the producer is to continue on another.
    fn produce_to(
        &mut self,
        schedule: &Schedule<'_>,
        stream: TcpStream,
    ) -> Result<bool, LoadError> {
        let (job, promised, tally) = (&self.job, &mut self.promised, &mut self.tally);
        let halves = Halves::default();
        let sending = Sending {
            stream,
            frames: &mut self.frames,
            places: promised.again(),
            measured: &mut self.measured,
        };
        match run_halves(job, schedule, sending, &halves, promised, tally) {
            Err(error) if goes_on(job.plan, &error, tally.silence()) => {}
            ran => return ran.map(|()| false),
        }
        if job.shared.phase() == Phase::Stop && job.quota.is_none() {
            let first = promised.answers() * u64::from(job.cargo.records);
            let unsent = (first, promised.request_records());
            tally.silent_until(job.shared.now_ns());
            let due_ns = |record| schedule.own_due_ns(promised, record);
            count_unsent(due_ns, unsent, job.shared.stopped_ns(), tally);
            return Ok(false);
        }
        let unanswered = lock(&halves.in_flight).len() as u64;
        tally.repeat((unanswered * promised.request_batches()) as usize);
        self.measured -= self.measured.min(unanswered * promised.request_quota());
        Ok(true)
    }
}

fn run_halves(
    job: &Job<'_>,
    schedule: &Schedule<'_>,
    sending: Sending<'_, '_>,
    halves: &Halves,
    promised: &mut Places<'_>,
    tally: &mut Tally<'_>,
) -> Result<(), LoadError> {
    let receiving = sending
        .stream
        .try_clone()
        .map_err(LoadError::socket("sharing a socket"))?;
    thread::scope(|scope| {
        let sender = scope.spawn(|| send_by_schedule(job, schedule, sending, halves));
        let received = receive(job, schedule, receiving, halves, promised, tally);
        if received.is_err() {
            halves.receiver_failed.store(true, Ordering::Release);
        }
        let sent = sender.join().map_err(|_| LoadError::Panicked)?;
        received?;
        let sent = sent?;
        tally.slips(&sent.slips);
        if job.quota.is_none() {
            let unsent = (sent.next, promised.request_records());
            let due_ns = |record| schedule.own_due_ns(promised, record);
            count_unsent(due_ns, unsent, job.shared.stopped_ns(), tally);
        }
        Ok(())
    })
}

/// All that the sending half owns, and what it hands on to the next.
struct Sending<'s, 'a> {
    stream: TcpStream,
    frames: &'s mut Encoder<'a>,
    places: Places<'a>,
    measured: &'s mut u64,
}

/// What the sending half leaves behind.
struct Sent {
    /// How late requests left.
    slips: Latencies,
    /// The first record that was not sent.
    next: u64,
}

/// A broker that takes no bytes keeps records from being sent at all. At the end of the run they
/// have waited since they were due, and that counts. `unsent` is the first of them, and how many
/// leave together.
fn count_unsent(
    due_ns: impl Fn(u64) -> u64,
    unsent: (u64, u64),
    stopped_ns: u64,
    tally: &mut Tally<'_>,
) {
    let (mut first, together) = unsent;
    while due_ns(first + together - 1) < stopped_ns {
        for record in first..first + together {
            tally.unacknowledged(due_ns(record), stopped_ns);
        }
        first += together;
    }
}

fn send_by_schedule(
    job: &Job<'_>,
    schedule: &Schedule<'_>,
    sending: Sending<'_, '_>,
    halves: &Halves,
) -> Result<Sent, LoadError> {
    ask_for_exact_sleep();
    let Sending {
        mut stream,
        frames,
        mut places,
        measured,
    } = sending;
    let mut slips = latencies(2);
    let mut next_id = 0;
    let records = places.request_records();
    let mut first = places.answers() * u64::from(job.cargo.records);
    let result = loop {
        // A request leaves when its last record is due: filling a batch is part of waiting.
        let due = schedule.own_due_ns(&places, first + records - 1);
        if !sleep_until(job, due) || job.quota.is_some_and(|quota| *measured >= quota) {
            break Ok(());
        }
        if !wait_for_room(job, halves) {
            break Ok(());
        }
        slips.saturating_record(job.shared.now_ns().saturating_sub(due));
        if job.shared.phase() == Phase::Measure {
            *measured += places.request_quota();
        }
        lock(&halves.in_flight).push_back(first);
        let sent = send(&mut stream, frames, &mut places, &mut next_id);
        if sent.is_err() {
            break sent;
        }
        first += records;
    };
    halves.sender_done.store(true, Ordering::Release);
    result.map(|()| Sent { slips, next: first })
}

/// Who may have to repeat batches has few in flight: brokers remember no more. False: there is no
/// use in sending.
fn wait_for_room(job: &Job<'_>, halves: &Halves) -> bool {
    while job.plan.follows() && lock(&halves.in_flight).len() >= IN_FLIGHT_MAX {
        if halves.receiver_failed.load(Ordering::Acquire) || job.shared.phase() == Phase::Stop {
            return false;
        }
        thread::sleep(ROOM_EVERY);
    }
    !halves.receiver_failed.load(Ordering::Acquire)
}

fn receive(
    job: &Job<'_>,
    schedule: &Schedule<'_>,
    stream: TcpStream,
    halves: &Halves,
    places: &mut Places<'_>,
    tally: &mut Tally<'_>,
) -> Result<(), LoadError> {
    stream
        .set_read_timeout(Some(LOOK_EVERY))
        .map_err(LoadError::socket("setting a time-out"))?;
    let mut reader = Reader::new(stream, REPLY_BUFFER_BYTES);
    let mut reply_id = 0;
    let mut waiting_since = job.shared.now_ns();
    loop {
        let over = halves.sender_done.load(Ordering::Acquire);
        if over && lock(&halves.in_flight).is_empty() {
            return Ok(());
        }
        match wait_for_frame(&mut reader) {
            Ok(true) => {}
            Ok(false) => {
                let silence = job.shared.now_ns() - waiting_since;
                let idle = lock(&halves.in_flight).is_empty();
                if !idle && silence > reply_within(job.plan).as_nanos() as u64 {
                    let error = ErrorKind::TimedOut.into();
                    return Err(LoadError::Socket {
                        doing: "awaiting a reply",
                        error,
                    });
                }
                continue;
            }
            Err(error) => {
                return Err(LoadError::Socket {
                    doing: "awaiting a reply",
                    error,
                });
            }
        }
        let frame = Frame::begin(&mut reader, job.form);
        let frame = frame.map_err(LoadError::socket("awaiting a reply"))?;
        let good = places.read_answers(frame, reply_id, tally)?;
        reply_id = reply_id.wrapping_add(1);
        let Some(first) = lock(&halves.in_flight).pop_front() else {
            return Err(LoadError::Reply("an answer without a request"));
        };
        let now = job.shared.now_ns();
        waiting_since = now;
        let records = good * u64::from(job.cargo.records);
        let bytes = good * job.cargo.batch_bytes;
        if tally.reply(now, records, bytes) {
            count_latencies(job, schedule, places, first..first + records, now, tally);
        }
    }
}

/// Counts the latencies of a producer's `records`, whole batches acknowledged at `now_ns`.
fn count_latencies(
    job: &Job<'_>,
    schedule: &Schedule<'_>,
    places: &Places<'_>,
    records: Range<u64>,
    now_ns: u64,
    tally: &mut Tally<'_>,
) {
    let each = job.cargo.records;
    for first in records.step_by(each as usize) {
        let first = places.record_in_lane(first);
        for record in first..first + u64::from(each) {
            let due = schedule.due_ns(places.lane, record);
            tally.latency(now_ns.saturating_sub(due), 1);
        }
    }
}

/// Waits for the whole of a frame, so that nothing after it can time out. False: not yet.
fn wait_for_frame(reader: &mut Reader) -> std::io::Result<bool> {
    match reader.await_frame() {
        Ok(()) => Ok(true),
        Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {
            Ok(false)
        }
        Err(error) => Err(error),
    }
}

/// Sleeps until `due`; false if the run stopped first.
fn sleep_until(job: &Job<'_>, due_ns: u64) -> bool {
    loop {
        if job.shared.phase() == Phase::Stop {
            return false;
        }
        let now = job.shared.now_ns();
        if now >= due_ns {
            return true;
        }
        thread::sleep(Duration::from_nanos(due_ns - now).min(SLEEP_MAX));
    }
}

/// The kernel rounds sleeps up by up to 50 us unless a thread asks for less. A sender that may not
/// ask is late by that much, and its slips show it.
fn ask_for_exact_sleep() {
    let Ok(thread) = fs::read_link("/proc/thread-self") else {
        return;
    };
    if let Some(id) = thread.file_name() {
        let file = std::path::Path::new("/proc").join(id).join("timerslack_ns");
        let _ = fs::write(file, "1");
    }
}

fn lock<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load::measure::Shared;
    use crate::load::route::Numbering;

    #[test]
    fn records_are_due_at_the_rate_of_all_lanes_together() {
        let mut plan = Plan::new(([127, 0, 0, 1], 1).into(), "t");
        plan.producers = 4;
        // The second leader has twice as many partitions as the first.
        let leaders = [0, 1, 1, 0, 1, 1];
        let addresses = [plan.address; 2];
        let route = Route::new(4, &addresses, &leaders, None, Numbering::of(&plan));
        let schedule = Schedule::new(&plan, &route, 1_200, 10, 0);

        let second_of = |leader, records| {
            let lane = Lane {
                producer: 1,
                leader,
            };
            schedule.due_ns(lane, records) - schedule.due_ns(lane, 0)
        };

        // 100 and 200 records/s from each of four producers.
        assert_eq!(second_of(0, 100), 1_000_000_000);
        assert_eq!(second_of(1, 200), 1_000_000_000);
    }

    #[test]
    fn what_was_due_and_never_sent_has_waited_until_the_end() {
        let plan = Plan::new(([127, 0, 0, 1], 1).into(), "t");
        let route = Route::new(1, &[plan.address], &[0; 6], None, Numbering::of(&plan));
        let schedule = Schedule::new(&plan, &route, 1_000, 10, 0);
        let shared = Shared::new();
        let mut tally = Tally::new(&shared, &shared.produced);
        let lane = route.lanes()[0];
        let stopped = schedule.due_ns(lane, 0) + 1_005_500_000;

        // Requests of ten: the last that was due whole ended with record 999.
        count_unsent(
            |it| schedule.due_ns(lane, it),
            (500, 10),
            stopped,
            &mut tally,
        );

        let side = tally.finish();
        assert_eq!(side.overdue, 406, "those that have waited for over 100 ms");
        assert!(side.silence_ns_max > 1_000_000_000, "no reply has come");
        let latencies = side.latencies;
        assert_eq!(latencies.len(), 500);
        let ms = |quantile| latencies.value_at_quantile(quantile) / 1_000_000;
        assert_eq!((ms(0.0), ms(1.0)), (6, 505));
    }

    #[test]
    fn a_batch_fills_for_the_whole_linger_however_many_leaders_share_the_partitions() {
        let mut plan = Plan::new(([127, 0, 0, 1], 1).into(), "t");
        (plan.producers, plan.partitions, plan.request_batches) = (2, 6, 6);
        (plan.rate, plan.linger) = (Some(120_000), Duration::from_millis(5));

        let records = [1, 2, 6].map(|leaders| plan.batch_records_max(leaders));

        // Each producer has 10,000 records a second for each partition.
        assert_eq!(records, [50; 3]);
    }

    #[test]
    fn many_producers_of_little_keep_the_rate_from_the_first_second_on() {
        let mut plan = Plan::new(([127, 0, 0, 1], 1).into(), "t");
        (plan.producers, plan.request_batches) = (500, 1);
        let leaders = [0, 1, 0, 1, 0, 1];
        let addresses = [plan.address; 2];
        let route = Route::new(500, &addresses, &leaders, None, Numbering::of(&plan));
        let schedule = Schedule::new(&plan, &route, 500, 1, 0);

        let mut seconds = [0; 4];
        for lane in route.lanes() {
            for record in 0..4 {
                let due = schedule.due_ns(lane, record) - START_AFTER_NS;
                if let Some(second) = seconds.get_mut((due / 1_000_000_000) as usize) {
                    *second += 1;
                }
            }
        }

        assert_eq!(seconds, [500; 4]);
    }
}
