//! A consumer connection: fetches its partitions round-robin and records the batches for
//! verification.

use std::collections::{BTreeMap, VecDeque};
use std::io::Write;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, ScopedJoinHandle};
use std::time::{Duration, Instant};

use super::consumer_group::ConsumerGroup;
use super::encoding::Encoding;
use super::error::check_code;
use super::fetch_session::Session;
use super::follow::{connect_leader, should_retry};
use super::frame::{push_header, set_length};
use super::ledger::ReadHistory;
use super::measure::{Phase, Side, Tally};
use super::reader::Reader;
use super::responses::{Depth, Frame};
use super::route::{Leader, Numbering, Route};
use super::sender::Job;
use super::sink::Sink;
use super::{Batching, LoadError};
use thalweg_client::Stream;
use thalweg_wire::ErrorCode;
use thalweg_wire::batch::Codec;

const FETCH: i16 = 1;
const TAIL_WAIT_MS: i32 = 500;
/// The fetch wait when reading to known end offsets, where an empty response means lost records.
const END_WAIT_MS: i32 = 100; // Also lets group members notice a rebalance.
const RECEIVE_BUFFER_BYTES: usize = 1 << 20;
/// Maximum partitions per Fetch without a session, where every request lists all its partitions.
const REQUEST_PARTITIONS_MAX: usize = 512;
/// How long consumers may keep reading after a fixed-rate run ends.
const DRAIN_TIMEOUT_NS: u64 = 5_000_000_000;
/// How long an end-to-end run waits for its batch among those of other writers.
const RECEIVE_TIMEOUT: Duration = Duration::from_secs(60);
/// The number of consecutive empty fetches after which a consumer stops expecting missing records.
const EMPTY_POLLS_MAX: u32 = 20;
/// The same with transactions, whose markers are written after the response to their commit.
const TRANSACTIONAL_EMPTY_POLLS_MAX: u32 = 10 * EMPTY_POLLS_MAX;
/// The same for a tiered topic, whose fetches are empty while records load from the object store.
/// It lasts for the 60 s after which the broker repeats a request to the store.
const TIERED_EMPTY_POLLS_MAX: u32 = 60_000 / END_WAIT_MS as u32 + EMPTY_POLLS_MAX;

/// The partitions that a consumer reads, and how it reads them.
#[derive(Clone)]
pub struct Assignment<'a> {
    /// The partitions with their start offsets, all led by one broker.
    pub partitions: Vec<PartitionCursor>,
    /// The index of that broker in `Route::leaders`.
    pub leader: u32,
    pub depth: Depth,
    /// Whether to stop at the end offsets instead of tailing.
    pub to_the_end: bool,
    /// The maximum number of requests in flight.
    pub window: u32,
    /// The group member that controls this consumer; `None` if the run's phase does.
    pub member: Option<MemberHandle<'a>>,
}

impl Assignment<'_> {
    /// Returns the assignment of a consumer that tails `partitions` until the run stops.
    pub fn tailing(leader: u32, partitions: Vec<PartitionCursor>) -> Self {
        Self {
            partitions,
            leader,
            depth: Depth::Head,
            to_the_end: false,
            // A second fetch would only queue behind the one that long-polls at the log end.
            window: 1,
            member: None,
        }
    }

    /// Distributes the partitions round-robin over `readers`. Returns a tailing assignment for each
    /// reader and leader.
    pub fn distribute(route: &Route, cursors: &[PartitionCursor], readers: usize) -> Vec<Self> {
        let readers = readers.min(cursors.len());
        let mut assignments = Vec::new();
        for reader in 0..readers {
            let assigned = || cursors.iter().skip(reader).step_by(readers);
            for leader in 0..route.leaders.len() as u32 {
                let led = assigned().filter(|it| route.leader_of(it.partition) == leader);
                let partitions: Vec<PartitionCursor> = led.copied().collect();
                if !partitions.is_empty() {
                    assignments.push(Self::tailing(leader, partitions));
                }
            }
        }
        assignments
    }
}

/// A group member's control over its consumer: a stop flag, and the group to report positions to.
#[derive(Clone, Copy)]
pub struct MemberHandle<'a> {
    pub stop: &'a AtomicBool,
    /// Whether the stop imitates a crash, which acknowledges nothing.
    pub is_crashing: &'a AtomicBool,
    pub group: &'a ConsumerGroup,
}

/// A consumer's position in one partition.
#[derive(Clone, Copy, Debug)]
pub struct PartitionCursor {
    pub partition: u32,
    pub next: i64,
    /// The offset to stop at. Ignored while tailing.
    pub end: i64,
}

/// The result of a finished consumer.
#[derive(Default)]
pub struct ConsumerResult {
    pub side: Side,
    pub reading: ReadHistory,
    /// Whether every partition was read to its end.
    pub complete: bool,
    pub failure: Option<LoadError>,
}

impl ConsumerResult {
    pub fn panicked() -> Self {
        Self {
            failure: Some(LoadError::Panicked),
            ..Self::default()
        }
    }

    /// Waits for the result of a consumer's thread.
    pub fn join(thread: ScopedJoinHandle<'_, Self>) -> Self {
        thread.join().unwrap_or_else(|_| Self::panicked())
    }

    /// Adds the results of a consumer that took over some of this one's partitions.
    fn absorb(&mut self, other: Self) {
        self.side.absorb(&other.side);
        self.reading.absorb(other.reading);
        self.complete &= other.complete;
        self.failure = self.failure.take().or(other.failure);
    }
}

/// Consumes up to the end offsets, or until the run stops.
pub fn consume(job: &Job<'_>, assignment: Assignment<'_>) -> ConsumerResult {
    let tally = Tally::new(job.shared, &job.shared.consumed);
    match Consumer::new(job, assignment) {
        Ok(consumer) => consumer.follow(tally),
        Err(error) => ConsumerResult {
            failure: Some(error),
            ..ConsumerResult::default()
        },
    }
}

pub struct Consumer<'a> {
    job: Job<'a>,
    leader: &'a Leader,
    stream: Stream,
    reader: Reader,
    pub sink: Sink<'a>,
    to_the_end: bool,
    depth: Depth,
    window: usize,
    member: Option<MemberHandle<'a>>,
    numbering: Numbering,
    /// The fetch session, used as by Java's consumer, or if one Fetch cannot list all partitions.
    session: Option<Session>,
    /// The partitions of each upcoming request, as indices into the sink's cursors.
    groups: VecDeque<Vec<usize>>,
    in_flight: VecDeque<PendingFetch>,
}

/// A fetch in flight.
struct PendingFetch {
    group: Vec<usize>,
    /// The send time. Latency counts from here, even if the fetch queues behind others.
    at_ns: u64,
}

impl<'a> Consumer<'a> {
    pub fn new(job: &Job<'a>, assignment: Assignment<'a>) -> Result<Self, LoadError> {
        let leader = job.route.leaders.get(assignment.leader as usize);
        let leader = leader.ok_or(LoadError::Reply("a partition without a leader"))?;
        let first = assignment.partitions.first().map_or(0, |it| it.partition);
        let stream = connect_leader(job, leader.address(), first)?;
        let mut consumer = Self {
            job: *job,
            leader,
            reader: Reader::of(&stream, RECEIVE_BUFFER_BYTES)?,
            stream,
            sink: Sink::new(job, assignment.partitions),
            to_the_end: assignment.to_the_end,
            // A compressed batch must be decompressed to find its stream, and an open loop needs
            // the due time of every record.
            depth: match job.plan.compression {
                Codec::None if job.rate.is_none() => assignment.depth,
                _ => Depth::Whole,
            },
            window: assignment.window as usize,
            member: assignment.member,
            numbering: Numbering::of(job.plan),
            session: None,
            groups: VecDeque::new(),
            in_flight: VecDeque::new(),
        };
        consumer.plan_requests();
        Ok(consumer)
    }

    /// Divides the partitions among the requests of a new connection.
    fn plan_requests(&mut self) {
        let count = self.sink.cursors.len();
        let is_like_java = self.job.plan.batching == Batching::Java && self.window == 1;
        let has_session = !self.to_the_end && (is_like_java || count > REQUEST_PARTITIONS_MAX);
        let share = if has_session {
            count
        } else {
            count.div_ceil(self.window).clamp(1, REQUEST_PARTITIONS_MAX)
        };
        let indices: Vec<usize> = (0..count).collect();
        self.session = has_session.then(Session::default);
        self.groups = indices.chunks(share).map(<[usize]>::to_vec).collect();
        self.in_flight.clear();
    }

    /// Consumes to completion, following leader changes. The result includes those of consumers
    /// split off for other leaders.
    fn follow(mut self, mut tally: Tally<'a>) -> ConsumerResult {
        thread::scope(|scope| {
            let mut parts = Vec::new();
            let mut read = || {
                while let Err(error) = self.run(&mut tally) {
                    for part in self.recover(error, tally.silence())? {
                        let tally = tally.fork();
                        parts.push(scope.spawn(move || part.follow(tally)));
                    }
                }
                Ok(())
            };
            let failure = read().err();
            if failure.is_some() {
                self.job.shared.enter(Phase::Stop);
            }
            let mut end = ConsumerResult {
                side: tally.finish(),
                complete: self.sink.is_complete(),
                reading: self.sink.reading,
                failure,
            };
            for part in parts {
                end.absorb(ConsumerResult::join(part));
            }
            end
        })
    }

    /// Connects to the current leaders after `error`, or returns the error if it ends the run.
    /// `silence` is the time since the last good response. Returns a new consumer for each leader
    /// but one.
    fn recover(&mut self, error: LoadError, silence: Duration) -> Result<Vec<Self>, LoadError> {
        let Job { plan, route, .. } = self.job;
        if !should_retry(plan, &error, silence) {
            return Err(error);
        }
        let mut partitions: Vec<_> = self.sink.cursors.iter().map(|it| it.partition).collect();
        partitions.sort_unstable();
        let mut leaders = route.brokers.find_leaders(plan, &partitions)?;
        self.stream = leaders.remove(0).stream;
        if let Ok(address) = self.stream.socket().peer_addr() {
            self.leader.set_address(address);
        }
        self.reader = Reader::of(&self.stream, RECEIVE_BUFFER_BYTES)?;
        self.sink.refused = None;
        let mut parts = Vec::new();
        for leader in leaders {
            let mut part = Self {
                reader: Reader::of(&leader.stream, RECEIVE_BUFFER_BYTES)?,
                stream: leader.stream,
                sink: self.sink.split_off(&leader.partitions),
                groups: VecDeque::new(),
                in_flight: VecDeque::new(),
                ..*self
            };
            part.plan_requests();
            parts.push(part);
        }
        self.plan_requests();
        Ok(parts)
    }

    /// Reconnects like `recover`, for an end-to-end run, which has one partition if it is
    /// replicated.
    fn reconnect(&mut self, error: LoadError, silence: Duration) -> Result<(), LoadError> {
        let parts = self.recover(error, silence)?;
        assert!(parts.is_empty(), "one partition has one leader");
        Ok(())
    }

    pub fn run(&mut self, tally: &mut Tally<'_>) -> Result<(), LoadError> {
        let mut empty_polls = 0;
        let empty_polls_max = match (self.job.plan.is_tiered(), self.job.plan.transaction) {
            (true, _) => TIERED_EMPTY_POLLS_MAX,
            (false, Some(_)) => TRANSACTIONAL_EMPTY_POLLS_MAX,
            (false, None) => EMPTY_POLLS_MAX,
        };
        loop {
            let stopped = self.is_stopped();
            while !stopped && self.in_flight.len() < self.window {
                // An expiring login is renewed once no response is outstanding.
                let must_drain = self.stream.is_login_due() && !self.in_flight.is_empty();
                if must_drain || !self.fetch_next()? {
                    break;
                }
            }
            let Some(PendingFetch { mut group, at_ns }) = self.in_flight.pop_front() else {
                return Ok(());
            };
            self.take_reply(at_ns, tally)?;
            self.report_positions(&group);
            self.report_positions(&self.sink.moved);
            empty_polls = if self.sink.has_batches {
                0
            } else {
                empty_polls + 1
            };
            if self.to_the_end && empty_polls > empty_polls_max {
                let is_blocked =
                    self.sink.has_open_transaction && self.job.plan.transaction.is_some();
                return if is_blocked {
                    Err(LoadError::OpenTransaction)
                } else {
                    Ok(())
                };
            }
            if let Some(session) = self.session {
                let moved = std::mem::take(&mut self.sink.moved);
                group = match session.id {
                    0 => (0..self.sink.cursors.len()).collect(),
                    _ => moved,
                };
            } else {
                // Kafka fills a response in request order, so rotate the partitions for fairness.
                group.rotate_left(1);
            }
            self.groups.push_back(group);
        }
    }

    fn is_stopped(&self) -> bool {
        match self.member {
            Some(member) => member.stop.load(Ordering::Relaxed),
            None => self.job.shared.phase() == Phase::Stop && !self.is_draining(),
        }
    }

    /// Returns true while a fixed-rate run must keep draining, so that stopping does not hide
    /// delayed records: until producers are done and a fetch is empty, or `DRAIN_TIMEOUT_NS`
    /// expires.
    fn is_draining(&self) -> bool {
        let shared = self.job.shared;
        let until = shared.stopped_ns().saturating_add(DRAIN_TIMEOUT_NS);
        let reads_on = self.job.rate.is_some() && !self.to_the_end;
        let more = self.sink.has_batches || !shared.is_settled();
        reads_on && more && shared.now_ns() < until
    }

    fn report_positions(&self, group: &[usize]) {
        let Some(member) = self.member else {
            return;
        };
        for cursor in group.iter().map(|at| &self.sink.cursors[*at]) {
            member.group.set_position(cursor.partition, cursor.next);
        }
    }

    /// Sends a Fetch for the next set of unfinished partitions. Returns false if there is none.
    fn fetch_next(&mut self) -> Result<bool, LoadError> {
        while let Some(mut group) = self.groups.pop_front() {
            if self.to_the_end {
                group.retain(|at| !self.sink.cursors[*at].is_done());
            }
            if group.is_empty() && self.session.is_none() {
                continue;
            }
            if self.in_flight.is_empty() {
                self.stream.renew_login()?;
            }
            let request = self.request(&group);
            let at_ns = self.job.shared.now_ns();
            self.stream
                .write_all(&request)
                .map_err(LoadError::socket("sending a fetch"))?;
            self.in_flight.push_back(PendingFetch { group, at_ns });
            return Ok(true);
        }
        Ok(false)
    }

    fn request(&self, group: &[usize]) -> Vec<u8> {
        let (plan, form) = (self.job.plan, self.job.encoding);
        let mut out = vec![0; 4];
        push_header(&mut out, form, FETCH, form.fetch());
        out.extend_from_slice(&(-1_i32).to_be_bytes());
        let wait_ms = if self.to_the_end || self.member.is_some() {
            END_WAIT_MS
        } else {
            TAIL_WAIT_MS
        };
        out.extend_from_slice(&wait_ms.to_be_bytes());
        // `min_bytes`.
        out.extend_from_slice(&1_i32.to_be_bytes());
        out.extend_from_slice(&(plan.fetch_bytes.0 as i32).to_be_bytes());
        // The isolation level: 1 is `read_committed`.
        out.push(u8::from(plan.transaction.is_some()));
        let session = self.session.unwrap_or(Session::NONE);
        out.extend_from_slice(&session.id.to_be_bytes());
        out.extend_from_slice(&session.epoch.to_be_bytes());
        let mut by_topic: BTreeMap<u32, Vec<&PartitionCursor>> = BTreeMap::new();
        for at in group {
            let cursor = &self.sink.cursors[*at];
            let topic = self.numbering.topic_of(cursor.partition);
            by_topic.entry(topic).or_default().push(cursor);
        }
        form.push_count(&mut out, by_topic.len() as u32);
        for (topic, cursors) in by_topic {
            form.push_text(&mut out, &plan.topic_name(topic));
            form.push_count(&mut out, cursors.len() as u32);
            for cursor in cursors {
                self.push_partition(&mut out, cursor);
            }
            form.push_no_tags(&mut out);
        }
        // No forgotten topics, no rack.
        form.push_count(&mut out, 0);
        form.push_text(&mut out, "");
        form.push_no_tags(&mut out);
        set_length(&mut out);
        out
    }

    fn push_partition(&self, out: &mut Vec<u8>, cursor: &PartitionCursor) {
        let index = self.numbering.within_topic(cursor.partition);
        out.extend_from_slice(&index.to_be_bytes());
        // Current leader epoch unknown, fetch offset, last fetched epoch, log start offset.
        out.extend_from_slice(&(-1_i32).to_be_bytes());
        out.extend_from_slice(&cursor.next.to_be_bytes());
        if self.job.encoding == Encoding::Flexible {
            out.extend_from_slice(&(-1_i32).to_be_bytes());
        }
        out.extend_from_slice(&(-1_i64).to_be_bytes());
        let bytes = self.job.plan.fetch_partition_bytes.0 as i32;
        out.extend_from_slice(&bytes.to_be_bytes());
        self.job.encoding.push_no_tags(out);
    }

    /// Sends the next Fetch, which long-polls at the broker. Reconnects on retriable errors.
    pub fn fetch(&mut self) -> Result<(), LoadError> {
        let started = Instant::now();
        while let Err(error) = self.fetch_next() {
            self.reconnect(error, started.elapsed())?;
        }
        Ok(())
    }

    /// Reads responses and fetches again until `wanted` records have arrived.
    pub fn receive(&mut self, wanted: u64) -> Result<u64, LoadError> {
        let started = Instant::now();
        let (mut got, mut polls) = (0, 0);
        while polls < EMPTY_POLLS_MAX && started.elapsed() < RECEIVE_TIMEOUT {
            let read = self.read_reply();
            // Batches count even if the rest of their response was lost: the position has moved.
            got += self.sink.reply_records;
            match read {
                Ok(()) => polls += u32::from(!self.sink.has_batches),
                Err(error) => self.reconnect(error, started.elapsed())?,
            }
            self.groups
                .extend(self.in_flight.pop_front().map(|pending| pending.group));
            if got >= wanted {
                return Ok(got);
            }
            self.fetch()?;
        }
        Err(LoadError::Reply("acknowledged records cannot be fetched"))
    }

    fn take_reply(&mut self, sent_ns: u64, tally: &mut Tally<'_>) -> Result<(), LoadError> {
        let read = self.read_reply();
        // Records count even if another partition of their response has an error.
        if read.is_ok() || self.sink.reply_records > 0 {
            self.sink.count_reply(sent_ns, tally);
        }
        read
    }

    fn read_reply(&mut self) -> Result<(), LoadError> {
        self.sink.begin();
        let frame = Frame::begin(&mut self.reader, self.job.encoding);
        let frame = frame.map_err(LoadError::socket("awaiting a fetch"))?;
        let (code, session) = frame.fetched(self.numbering, self.depth, &mut self.sink)?;
        // A broker with many consumers evicts sessions. The next fetch then asks for a new one.
        let is_evicted = self.session.is_some() && code == ErrorCode::FetchSessionIdNotFound as i16;
        if !is_evicted {
            check_code("Fetch", code)?;
        }
        if let Some(current) = &mut self.session {
            let opened = current.on_response(if is_evicted { 0 } else { session });
            // Fewer partitions can do without a session.
            if self.sink.cursors.len() > REQUEST_PARTITIONS_MAX {
                opened?;
            }
        }
        check_code("Fetch", self.sink.refused.take().unwrap_or(0))
    }
}

impl PartitionCursor {
    /// Returns those of the ascending `cursors` that belong to `partitions`.
    pub fn select(cursors: &[Self], partitions: &[u32]) -> Vec<Self> {
        let find = |partition| {
            cursors
                .binary_search_by_key(partition, |it| it.partition)
                .ok()
        };
        partitions
            .iter()
            .filter_map(find)
            .map(|at| cursors[at])
            .collect()
    }

    pub fn is_done(&self) -> bool {
        self.next >= self.end
    }
}
