//! A consuming connection: fetches its partitions in turn and feeds the ledger with what comes.

use std::collections::{BTreeMap, VecDeque};
use std::io::Write;
use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use super::LoadError;
use super::band::Band;
use super::follow::{connect_leader, find_leaders, goes_on};
use super::form::Form;
use super::frame::{push_header, set_length};
use super::ledger::Reading;
use super::measure::{Phase, Side, Tally};
use super::reader::Reader;
use super::replies::{Depth, Frame};
use super::route::{Leader, Numbering};
use super::sender::Job;
use super::sink::Sink;
use crate::wire::batch::Codec;

const FETCH: i16 = 1;
const TAIL_WAIT_MS: i32 = 500;
/// Below the end there are always records: a broker that has none there has lost them.
const END_WAIT_MS: i32 = 100; // And a group's member shall see a rebalance.
const RECEIVE_BUFFER_BYTES: usize = 1 << 20;
/// Without a fetch session every request names all partitions that it wants, so it wants at most
/// 512.
const REQUEST_PARTITIONS_MAX: usize = 512;
/// How long after the end of a run at a fixed rate its consumers go on at most.
const READ_ON_NS: u64 = 5_000_000_000;
/// A reader that gets nothing in 20 polls, though more is there, gives up.
const EMPTY_POLLS_MAX: u32 = 20;

/// What a consumer is to read.
#[derive(Clone)]
pub struct Assignment<'a> {
    /// All led by one broker.
    pub partitions: Vec<Place>,
    /// Its index among the leaders of the route.
    pub leader: u32,
    pub depth: Depth,
    /// Stop at the ends instead of following the tail.
    pub to_the_end: bool,
    /// Requests in flight.
    pub window: u32,
    /// A group's member holds this consumer; otherwise the run does.
    pub leash: Option<Leash<'a>>,
}

/// Tells a consumer when to stop, and hears its position.
#[derive(Clone, Copy)]
pub struct Leash<'a> {
    pub let_go: &'a AtomicBool,
    pub band: &'a Band,
}

/// A consumer's position in one partition.
#[derive(Clone, Copy, Debug)]
pub struct Place {
    pub partition: u32,
    pub next: i64,
    /// Where to stop. Ignored while following the tail.
    pub end: i64,
}

/// What a consumer leaves behind.
#[derive(Default)]
pub struct ConsumerEnd {
    pub side: Side,
    pub reading: Reading,
    /// Whether every partition was read to its end.
    pub complete: bool,
    pub failure: Option<LoadError>,
}

impl ConsumerEnd {
    pub fn panicked() -> Self {
        Self {
            failure: Some(LoadError::Panicked),
            ..Self::default()
        }
    }

    /// Adds the results of a consumer that took over some of this one's partitions.
    fn absorb(&mut self, other: Self) {
        self.side.absorb(&other.side);
        self.reading.absorb(other.reading);
        self.complete &= other.complete;
        self.failure = self.failure.take().or(other.failure);
    }
}

/// Reads until the end or until the run stops.
pub fn consume(job: &Job<'_>, assignment: Assignment<'_>) -> ConsumerEnd {
    let tally = Tally::new(job.shared, &job.shared.consumed);
    match Consumer::new(job, assignment) {
        Ok(consumer) => consumer.follow(tally),
        Err(error) => ConsumerEnd {
            failure: Some(error),
            ..ConsumerEnd::default()
        },
    }
}

pub struct Consumer<'a> {
    job: Job<'a>,
    leader: &'a Leader,
    stream: TcpStream,
    reader: Reader,
    pub sink: Sink<'a>,
    to_the_end: bool,
    depth: Depth,
    window: usize,
    leash: Option<Leash<'a>>,
    numbering: Numbering,
    /// Used when there are too many partitions to name in one Fetch.
    session: Option<Session>,
    /// The partitions that each request in turn asks for, as indices into the sink's places.
    groups: VecDeque<Vec<usize>>,
    asked: VecDeque<Asked>,
}

/// A fetch in flight.
struct Asked {
    group: Vec<usize>,
    /// When it was sent: latency counts from here, also for one that waits behind others.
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
            // A compressed batch must be opened to see which stream it belongs to.
            depth: match job.plan.compression {
                Codec::None => assignment.depth,
                _ => Depth::Whole,
            },
            window: assignment.window as usize,
            leash: assignment.leash,
            numbering: Numbering::of(job.plan),
            session: None,
            groups: VecDeque::new(),
            asked: VecDeque::new(),
        };
        consumer.plan_requests();
        Ok(consumer)
    }

    /// Divides the partitions among the requests of a new connection.
    fn plan_requests(&mut self) {
        let count = self.sink.places.len();
        let has_session = !self.to_the_end && count > REQUEST_PARTITIONS_MAX;
        let share = match has_session {
            true => count,
            false => count.div_ceil(self.window).clamp(1, REQUEST_PARTITIONS_MAX),
        };
        let indices: Vec<usize> = (0..count).collect();
        self.session = has_session.then(Session::default);
        self.groups = indices.chunks(share).map(<[usize]>::to_vec).collect();
        self.asked.clear();
    }

    /// Reads to the end, from the next leaders when the last one is gone or leads no more. The
    /// result includes that of the consumers which were split off meanwhile.
    fn follow(mut self, mut tally: Tally<'a>) -> ConsumerEnd {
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
            let mut end = ConsumerEnd {
                side: tally.finish(),
                complete: self.sink.is_complete(),
                reading: self.sink.reading,
                failure,
            };
            for part in parts {
                end.absorb(part.join().unwrap_or_else(|_| ConsumerEnd::panicked()));
            }
            end
        })
    }

    /// Connects to the current leaders after `error`, or returns the error if it ends the run.
    /// `silence` is the time since the last good response. Returns a new consumer for each leader
    /// but one.
    fn recover(&mut self, error: LoadError, silence: Duration) -> Result<Vec<Self>, LoadError> {
        let Job { plan, route, .. } = self.job;
        if !goes_on(plan, &error, silence) {
            return Err(error);
        }
        let mut partitions: Vec<_> = self.sink.places.iter().map(|it| it.partition).collect();
        partitions.sort_unstable();
        let mut leaders = find_leaders(plan, &route.brokers, &partitions)?;
        self.stream = leaders.remove(0).stream;
        if let Ok(address) = self.stream.peer_addr() {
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
                asked: VecDeque::new(),
                ..*self
            };
            part.plan_requests();
            parts.push(part);
        }
        self.plan_requests();
        Ok(parts)
    }

    /// As `recover`, for an end-to-end run. If that follows leaders, it has only one partition.
    fn reconnect(&mut self, error: LoadError, silence: Duration) -> Result<(), LoadError> {
        let parts = self.recover(error, silence)?;
        assert!(parts.is_empty(), "one partition has one leader");
        Ok(())
    }

    pub fn run(&mut self, tally: &mut Tally<'_>) -> Result<(), LoadError> {
        let mut empty_polls = 0;
        loop {
            let stopped = self.is_stopped();
            while !stopped && self.asked.len() < self.window {
                if !self.ask_next()? {
                    break;
                }
            }
            let Some(Asked { mut group, at_ns }) = self.asked.pop_front() else {
                return Ok(());
            };
            let before = self.sink.bytes;
            self.take_reply(at_ns, tally)?;
            self.tell(&group);
            empty_polls = if self.sink.bytes > before {
                0
            } else {
                empty_polls + 1
            };
            if self.to_the_end && empty_polls > EMPTY_POLLS_MAX {
                return Ok(());
            }
            if let Some(session) = self.session {
                let moved = std::mem::take(&mut self.sink.moved);
                group = match session.id {
                    0 => (0..self.sink.places.len()).collect(),
                    _ => moved,
                };
            } else {
                // Kafka fills a reply in the order of the request. So partitions take turns at
                // being first.
                group.rotate_left(1);
            }
            self.groups.push_back(group);
        }
    }

    fn is_stopped(&self) -> bool {
        match self.leash {
            Some(leash) => leash.let_go.load(Ordering::Relaxed),
            None => self.job.shared.phase() == Phase::Stop && !self.has_more_that_was_due(),
        }
    }

    /// In a run at a fixed rate the end must not hide records that wait there. So the tail is read
    /// until all producers are answered and nothing more comes, or until it is clear that this
    /// takes long.
    fn has_more_that_was_due(&self) -> bool {
        let shared = self.job.shared;
        let until = shared.stopped_ns().saturating_add(READ_ON_NS);
        let reads_on = self.job.schedule.is_some() && !self.to_the_end;
        let more = self.sink.reply_records > 0 || !shared.is_settled();
        reads_on && more && shared.now_ns() < until
    }

    fn tell(&self, group: &[usize]) {
        let Some(leash) = self.leash else {
            return;
        };
        for place in group.iter().map(|at| &self.sink.places[*at]) {
            leash.band.note(place.partition, place.next);
        }
    }

    /// Sends the next group with partitions that still want records. False: none does.
    fn ask_next(&mut self) -> Result<bool, LoadError> {
        while let Some(mut group) = self.groups.pop_front() {
            if self.to_the_end {
                group.retain(|at| !self.sink.places[*at].is_done());
            }
            if group.is_empty() && self.session.is_none() {
                continue;
            }
            let request = self.request(&group);
            let at_ns = self.job.shared.now_ns();
            self.stream
                .write_all(&request)
                .map_err(LoadError::socket("sending a fetch"))?;
            self.asked.push_back(Asked { group, at_ns });
            return Ok(true);
        }
        Ok(false)
    }

    fn request(&self, group: &[usize]) -> Vec<u8> {
        let (plan, form) = (self.job.plan, self.job.form);
        let mut out = vec![0; 4];
        push_header(&mut out, form, FETCH, form.fetch());
        out.extend_from_slice(&(-1_i32).to_be_bytes());
        let wait_ms = if self.to_the_end || self.leash.is_some() {
            END_WAIT_MS
        } else {
            TAIL_WAIT_MS
        };
        out.extend_from_slice(&wait_ms.to_be_bytes());
        // At least one byte.
        out.extend_from_slice(&1_i32.to_be_bytes());
        out.extend_from_slice(&(plan.fetch_bytes.0 as i32).to_be_bytes());
        // Read uncommitted.
        out.push(0);
        let session = self.session.unwrap_or(Session::NONE);
        out.extend_from_slice(&session.id.to_be_bytes());
        out.extend_from_slice(&session.epoch.to_be_bytes());
        let mut by_topic: BTreeMap<u32, Vec<&Place>> = BTreeMap::new();
        for at in group {
            let place = &self.sink.places[*at];
            let topic = self.numbering.topic_of(place.partition);
            by_topic.entry(topic).or_default().push(place);
        }
        form.push_count(&mut out, by_topic.len() as u32);
        for (topic, places) in by_topic {
            form.push_text(&mut out, &plan.topic_name(topic));
            form.push_count(&mut out, places.len() as u32);
            for place in places {
                self.push_partition(&mut out, place);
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

    fn push_partition(&self, out: &mut Vec<u8>, place: &Place) {
        let index = self.numbering.within_topic(place.partition);
        out.extend_from_slice(&index.to_be_bytes());
        // Current leader epoch unknown, fetch offset, last fetched epoch, log start offset.
        out.extend_from_slice(&(-1_i32).to_be_bytes());
        out.extend_from_slice(&place.next.to_be_bytes());
        if self.job.form == Form::Flexible {
            out.extend_from_slice(&(-1_i32).to_be_bytes());
        }
        out.extend_from_slice(&(-1_i64).to_be_bytes());
        let bytes = self.job.plan.fetch_partition_bytes.0 as i32;
        out.extend_from_slice(&bytes.to_be_bytes());
        self.job.form.push_no_tags(out);
    }

    /// Asks for the first group; the answer waits at the broker until there is something.
    pub fn ask(&mut self) -> Result<(), LoadError> {
        let started = Instant::now();
        while let Err(error) = self.ask_next() {
            self.reconnect(error, started.elapsed())?;
        }
        Ok(())
    }

    /// Receives what was asked for, and asks again, until `wanted` records have come.
    pub fn receive(&mut self, wanted: u64) -> Result<u64, LoadError> {
        let started = Instant::now();
        let (mut got, mut polls) = (0, 0);
        while polls < EMPTY_POLLS_MAX {
            let read = self.read_reply();
            // Batches count even if the rest of their response was lost: the position has moved.
            got += self.sink.reply_records;
            match read {
                Ok(()) => polls += 1,
                Err(error) => self.reconnect(error, started.elapsed())?,
            }
            self.groups
                .extend(self.asked.pop_front().map(|asked| asked.group));
            if got >= wanted {
                return Ok(got);
            }
            self.ask()?;
        }
        Err(LoadError::Reply("what was acknowledged is not to be had"))
    }

    fn take_reply(&mut self, asked_ns: u64, tally: &mut Tally<'_>) -> Result<(), LoadError> {
        let read = self.read_reply();
        let now = self.job.shared.now_ns();
        let (records, bytes) = (self.sink.reply_records, self.sink.reply_bytes);
        // Records count even if another partition of their response has an error.
        if read.is_err() && records == 0 {
            return read;
        }
        if tally.reply(now, records, bytes) && records > 0 {
            if self.job.schedule.is_some() {
                self.sink.latencies(now, tally);
            } else if asked_ns < self.job.shared.stopped_ns() {
                tally.latency(now - asked_ns, records);
            }
        }
        read
    }

    fn read_reply(&mut self) -> Result<(), LoadError> {
        self.sink.begin();
        let frame = Frame::begin(&mut self.reader, self.job.form);
        let frame = frame.map_err(LoadError::socket("awaiting a fetch"))?;
        let (code, session) = frame.fetched(self.numbering, self.depth, &mut self.sink)?;
        if code != 0 {
            return Err(LoadError::Refused {
                request: "Fetch",
                code,
            });
        }
        if let Some(own) = &mut self.session {
            own.goes_on_as(session)?;
        }
        match self.sink.refused.take() {
            Some(code) => Err(LoadError::Refused {
                request: "Fetch",
                code,
            }),
            None => Ok(()),
        }
    }
}

/// An incremental fetch session (KIP-227): the first request names every partition, the later
/// ones those whose place has moved.
#[derive(Clone, Copy, Default)]
struct Session {
    /// 0: it has not begun.
    id: i32,
    epoch: i32,
    refused: u32,
}

/// A broker may have no session for a connection that is about to move, or no room for one just
/// now. After 20 refusals in a row the reader gives up.
const SESSION_TRIES: u32 = 20;

impl Session {
    const NONE: Self = Self {
        id: 0,
        epoch: -1,
        refused: 0,
    };

    fn goes_on_as(&mut self, id: i32) -> Result<(), LoadError> {
        if id == 0 {
            self.refused += 1;
            *self = Self {
                refused: self.refused,
                ..Self::default()
            };
            return match self.refused {
                SESSION_TRIES.. => Err(LoadError::Reply("no fetch session for all partitions")),
                _ => Ok(()),
            };
        }
        (self.id, self.refused) = (id, 0);
        self.epoch = self.epoch.checked_add(1).unwrap_or(1);
        Ok(())
    }
}

impl Place {
    pub fn is_done(&self) -> bool {
        self.next >= self.end
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_session_that_is_refused_begins_again_and_one_that_always_is_ends_the_run() {
        let mut session = Session::default();
        for _ in 1..SESSION_TRIES {
            session.goes_on_as(0).expect("another try");
            assert_eq!((session.id, session.epoch), (0, 0));
        }

        session.goes_on_as(7).expect("it has begun");
        session.goes_on_as(7).expect("it goes on");

        assert_eq!((session.id, session.epoch), (7, 2));
        for _ in 1..SESSION_TRIES {
            session.goes_on_as(0).expect("another try");
        }
        assert!(session.goes_on_as(0).is_err());
    }
}
