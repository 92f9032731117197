//! The closed-loop producer: keeps a window of requests in flight, and sends the next on each
//! response. Its latencies measure service time, not the delay that a user would see.
//!
//! One thread drives many connections. With a thread for each of a hundred, the generator used 7.9
//! CPU seconds per GB of 1 KiB batches, and the broker paid for every wake-up.

use std::collections::VecDeque;
use std::io::{self, ErrorKind, Write};
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use mio::unix::SourceFd;
use mio::{Events, Interest, Poll, Token};

use super::LoadError;
use super::batch::ProducerId;
use super::follow::{LeaderConnection, connect_lane, response_timeout, should_retry};
use super::frame::Encoder;
use super::measure::{Phase, Tally};
use super::progress::LaneProgress;
use super::reader::Reader;
use super::route::Lane;
use super::sender::{Job, ProducerResult, producer_id, stamp};
use thalweg_client::Stream;

const REPLY_BUFFER_BYTES: usize = 64 << 10;
const EVENTS_MAX: usize = 256;
/// How often a producer without a leader polls the leader search.
const SEARCH_POLL_INTERVAL: Duration = Duration::from_millis(1);
/// How often connections are checked for a response timeout.
const TIMEOUT_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Produces on `lanes` until the run stops or each has sent its quota. Any failure stops the run.
pub fn produce(job: &Job<'_>, lanes: &[Lane]) -> Vec<ProducerResult> {
    let mut producers: Vec<_> = lanes.iter().map(|it| Producer::new(job, *it)).collect();
    if let Err(error) = drive(job, &mut producers) {
        job.shared.enter(Phase::Stop);
        if let Some(first) = producers.first_mut() {
            first.failure.get_or_insert(error);
        }
    }
    producers.into_iter().map(Producer::end).collect()
}

fn drive(job: &Job<'_>, producers: &mut Vec<Producer<'_>>) -> Result<(), LoadError> {
    let mut poll = Poll::new().map_err(LoadError::socket("creating a poll"))?;
    let mut events = Events::with_capacity(EVENTS_MAX);
    for (number, producer) in producers.iter_mut().enumerate() {
        producer.register(&poll, Token(number))?;
    }
    let mut checked_ns = job.shared.now_ns();
    while producers
        .iter()
        .any(|it| it.link.is_some() || it.search.is_some())
    {
        let searches = producers.iter().any(|it| it.search.is_some());
        let wait = if searches {
            SEARCH_POLL_INTERVAL
        } else {
            TIMEOUT_CHECK_INTERVAL
        };
        match poll.poll(&mut events, Some(wait)) {
            Err(error) if error.kind() != ErrorKind::Interrupted => {
                return Err(LoadError::socket("polling sockets")(error));
            }
            _ => {}
        }
        for event in &events {
            producers[event.token().0].advance(event.is_read_closed());
        }
        for number in 0..producers.len() {
            let Some(parts) = producers[number].resume() else {
                continue;
            };
            let known = producers.len();
            producers.extend(parts);
            for number in [number].into_iter().chain(known..producers.len()) {
                producers[number].register(&poll, Token(number))?;
            }
        }
        let now = job.shared.now_ns();
        if now - checked_ns >= TIMEOUT_CHECK_INTERVAL.as_nanos() as u64 {
            checked_ns = now;
            producers.iter_mut().for_each(|it| it.check_timeout(now));
        }
    }
    Ok(())
}

/// The producer for one lane, or for the part of a lane that shares a leader, with its results.
struct Producer<'a> {
    job: Job<'a>,
    progress: LaneProgress<'a>,
    tally: Tally<'a>,
    /// The connection; `None` after finishing or during a leader search.
    link: Option<Connection<'a>>,
    search: Option<LeaderSearch<'a>>,
    failure: Option<LoadError>,
}

/// A background search for a producer's new leaders, with the state of its lost connection.
struct LeaderSearch<'a> {
    found: JoinHandle<Result<Vec<LeaderConnection>, LoadError>>,
    frames: Encoder<'a>,
    resend: VecDeque<u64>,
    measured: u64,
}

/// The requests that a former leader did not acknowledge.
struct Unacked {
    /// The lane position after the last unacknowledged batch.
    end: u64,
    /// The original send time of each request.
    sent_ns: VecDeque<u64>,
    /// The value of `Connection::measured`, which includes these requests.
    measured: u64,
}

struct Connection<'a> {
    job: Job<'a>,
    stream: Stream,
    reader: Reader,
    frames: Encoder<'a>,
    /// The maximum number of requests in flight.
    window: usize,
    /// The byte range of `frames` not yet written to the socket.
    unsent: Range<usize>,
    /// The send time of each request in flight.
    in_flight: VecDeque<u64>,
    /// The original send times of requests to resend after a leader change, ahead of new ones.
    resend: VecDeque<u64>,
    replied_ns: u64,
    sent_id: i32,
    reply_id: i32,
    /// The part of the record quota sent during the measurement phase.
    measured: u64,
}

impl<'a> Producer<'a> {
    fn new(job: &Job<'a>, lane: Lane) -> Self {
        let mut producer = Self {
            job: *job,
            progress: LaneProgress::new(job, lane),
            tally: Tally::new(job.shared, &job.shared.produced),
            link: None,
            search: None,
            failure: None,
        };
        match Connection::first(job, &producer.progress) {
            Ok(link) => producer.link = Some(link),
            Err(error) => producer.fail(error),
        }
        producer
    }

    fn end(self) -> ProducerResult {
        ProducerResult {
            side: self.tally.finish(),
            streams: self.progress.into_streams(),
            failure: self.failure,
        }
    }

    fn fail(&mut self, error: LoadError) {
        self.link = None;
        self.failure = Some(error);
        self.job.shared.enter(Phase::Stop);
    }

    /// Drops the connection and starts a leader search, or fails the run if `error` is not
    /// retriable.
    fn on_error(&mut self, error: LoadError) {
        let retries = should_retry(self.job.plan, &error, self.tally.silence());
        let Some(mut link) = self.link.take().filter(|_| retries) else {
            return self.fail(error);
        };
        self.progress.rewind();
        self.tally
            .repeat(link.in_flight.len() * self.progress.request_batches() as usize);
        link.in_flight.append(&mut link.resend);
        let (plan, route) = (self.job.plan.clone(), self.job.route);
        let (brokers, partitions) = (route.brokers.clone(), self.progress.partitions());
        self.search = Some(LeaderSearch {
            // Search on another thread, so that this thread's other lanes are not blocked.
            found: thread::spawn(move || brokers.find_leaders(&plan, &partitions)),
            frames: link.frames,
            resend: link.in_flight,
            measured: link.measured,
        });
    }

    /// Resumes with the leaders that a finished search found, and returns a new producer for each
    /// additional leader. Returns `None` if no search has finished.
    fn resume(&mut self) -> Option<Vec<Self>> {
        let search = self.search.take_if(|it| it.found.is_finished())?;
        let found = search.found.join().unwrap_or(Err(LoadError::Panicked));
        let mut leaders = found.map_err(|error| self.fail(error)).ok()?.into_iter();
        let first = leaders.next()?;
        let unacked = search.resend.len() as u64 * self.progress.request_batches();
        let unacked = Unacked {
            end: self.progress.position(self.progress.completed() + unacked),
            sent_ns: search.resend,
            measured: search.measured,
        };
        let id = search.frames.producer();
        let split_off = |leader: LeaderConnection| {
            let mut part = Self {
                job: self.job,
                progress: self.progress.split_off(&leader.partitions),
                tally: self.tally.fork(),
                link: None,
                search: None,
                failure: None,
            };
            part.connect(leader.stream, part.encoder(id), &unacked);
            part
        };
        let parts: Vec<Self> = leaders.map(split_off).collect();
        let frames = if parts.is_empty() {
            search.frames
        } else {
            self.encoder(id)
        };
        self.connect(first.stream, frames, &unacked);
        Some(parts)
    }

    fn encoder(&self, id: Option<ProducerId>) -> Encoder<'a> {
        Encoder::new(&self.job, &self.progress, id, self.job.plan.in_flight)
    }

    /// Sets up the connection to a new leader, which first resends its share of `unacked`.
    fn connect(&mut self, stream: Stream, frames: Encoder<'a>, unacked: &Unacked) {
        let batches = self.progress.batches_before(unacked.end) - self.progress.completed();
        let requests = batches.div_ceil(self.progress.request_batches());
        let mut resend = unacked.sent_ns.clone();
        resend.resize(
            requests as usize,
            resend.back().copied().unwrap_or_default(),
        );
        match Connection::new(&self.job, self.progress.lane, stream, frames) {
            Ok(link) => {
                self.link = Some(Connection {
                    resend,
                    measured: unacked.measured,
                    ..link
                });
            }
            Err(error) => self.fail(error),
        }
    }

    fn register(&mut self, poll: &Poll, token: Token) -> Result<(), LoadError> {
        if let Some(link) = &self.link {
            let socket = link.stream.socket().as_raw_fd();
            let interest = Interest::READABLE | Interest::WRITABLE;
            poll.registry()
                .register(&mut SourceFd(&socket), token, interest)
                .map_err(LoadError::socket("polling a socket"))?;
        }
        self.advance(false);
        Ok(())
    }

    fn check_timeout(&mut self, now_ns: u64) {
        let timeout = response_timeout(self.job.plan);
        let silence = self.link.as_ref().map(|it| now_ns - it.replied_ns);
        if silence.is_some_and(|ns| ns > timeout.as_nanos() as u64) {
            let error = ErrorKind::TimedOut.into();
            self.on_error(LoadError::socket("awaiting a reply")(error));
        }
    }

    /// Sends and receives until the socket would block. `is_closed` means that the broker closed
    /// its side, which the poll reports only once.
    fn advance(&mut self, is_closed: bool) {
        let Some(link) = &mut self.link else {
            return;
        };
        match link.advance(is_closed, &mut self.progress, &mut self.tally) {
            Ok(true) => {}
            Ok(false) => self.link = None,
            Err(error) => self.on_error(error),
        }
    }
}

impl<'a> Connection<'a> {
    fn first(job: &Job<'a>, progress: &LaneProgress<'_>) -> Result<Self, LoadError> {
        let stream = connect_lane(job, progress.lane)?;
        let frames = Encoder::new(job, progress, producer_id(job)?, job.plan.in_flight);
        Self::new(job, progress.lane, stream, frames)
    }

    fn new(
        job: &Job<'a>,
        lane: Lane,
        mut stream: Stream,
        frames: Encoder<'a>,
    ) -> Result<Self, LoadError> {
        let reader = Reader::of(&stream, REPLY_BUFFER_BYTES)?;
        stream
            .set_nonblocking(true)
            .map_err(LoadError::socket("preparing a socket"))?;
        Ok(Self {
            job: *job,
            stream,
            reader,
            frames,
            window: job.window(lane),
            unsent: 0..0,
            in_flight: VecDeque::new(),
            resend: VecDeque::new(),
            replied_ns: job.shared.now_ns(),
            sent_id: 0,
            reply_id: 0,
            measured: 0,
        })
    }

    /// Sends and receives until the socket would block. Returns false when all is sent and
    /// acknowledged.
    fn advance(
        &mut self,
        is_closed: bool,
        progress: &mut LaneProgress<'_>,
        tally: &mut Tally<'_>,
    ) -> Result<bool, LoadError> {
        let mut more = true;
        loop {
            self.fill_window(progress)?;
            if self.in_flight.is_empty() {
                return Ok(false);
            }
            if !more {
                return Ok(true);
            }
            more = match self.reader.receive_once() {
                Ok(more) => more || is_closed,
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(true),
                Err(error) => return Err(LoadError::socket("awaiting a reply")(error)),
            };
            // Responses from the same read share one receive time.
            let now = self.job.shared.now_ns();
            while self.reader.has_frame() {
                self.take_reply(now, progress, tally)?;
            }
        }
    }

    fn is_done(&self) -> bool {
        self.job.shared.phase() == Phase::Stop
            || self.job.quota.is_some_and(|quota| self.measured >= quota)
    }

    /// Returns how many requests remain in a run with a fixed record count, so that a burst of
    /// responses cannot make it overshoot.
    fn requests_left(&self, request_quota: u64) -> usize {
        let Some(quota) = self.job.quota else {
            return usize::MAX;
        };
        let records = quota.saturating_sub(self.measured);
        usize::try_from(records.div_ceil(request_quota)).unwrap_or(usize::MAX)
    }

    /// Sends requests until the window is full or the socket would block.
    fn fill_window(&mut self, progress: &mut LaneProgress<'_>) -> Result<(), LoadError> {
        let window = self.window;
        let request_quota = progress.request_quota();
        loop {
            self.send()
                .map_err(LoadError::socket("sending a request"))?;
            if !self.unsent.is_empty() {
                return Ok(());
            }
            let resend = self.resend.len();
            if self.in_flight.len() >= window || (resend == 0 && self.is_done()) {
                return Ok(());
            }
            if self.stream.is_login_due() {
                // An expiring login is renewed once no response is outstanding.
                if !self.in_flight.is_empty() {
                    return Ok(());
                }
                self.stream.renew_login()?;
            }
            let free = window - self.in_flight.len();
            let left = match resend {
                0 => self.requests_left(request_quota),
                _ => resend,
            };
            let count = self.frames.capacity().min(free).min(left);
            let now = self.job.shared.now_ns();
            stamp(&mut self.frames, progress, &mut self.sent_id, count);
            self.unsent = 0..self.frames.bytes(count).len();
            if resend == 0 && self.job.shared.phase() == Phase::Measure {
                self.measured += request_quota * count as u64;
            }
            if self.in_flight.is_empty() {
                self.replied_ns = now;
            }
            let again = self.resend.drain(..count.min(resend));
            self.in_flight.extend(again);
            let new = count - count.min(resend);
            self.in_flight.extend(std::iter::repeat_n(now, new));
        }
    }

    /// Writes the unsent bytes until the socket would block.
    fn send(&mut self) -> io::Result<()> {
        while !self.unsent.is_empty() {
            match self.stream.write(self.frames.slice(self.unsent.clone())) {
                Ok(count) => self.unsent.start += count,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
                Err(error) => return Err(error),
            }
        }
        match self.stream.flush() {
            Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(()),
            flushed => flushed,
        }
    }

    fn take_reply(
        &mut self,
        now: u64,
        progress: &mut LaneProgress<'_>,
        tally: &mut Tally<'_>,
    ) -> Result<(), LoadError> {
        let good = progress.read_response(&mut self.reader, self.reply_id, tally)?;
        self.reply_id = self.reply_id.wrapping_add(1);
        self.replied_ns = now;
        let sent = self.in_flight.pop_front().unwrap_or_default();
        let records = good * u64::from(self.job.batches.records);
        let bytes = good * self.job.batches.batch_bytes;
        if tally.reply(now, records, bytes) {
            tally.latency(now - sent, records);
        }
        Ok(())
    }
}
