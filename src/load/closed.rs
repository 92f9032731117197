//! The closed loop: as fast as the broker answers. A window of requests is kept in flight; a reply
//! makes room for the next. Its latencies say how long a request took, not how long a user waited.
//!
//! One thread drives many connections: with one of its own for each of a hundred, the generator
//! took 7.9 processor seconds per GB of 1 KiB batches, and the broker paid for every wake-up.

use std::collections::VecDeque;
use std::io::{self, ErrorKind, Write};
use std::net::TcpStream;
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use mio::unix::SourceFd;
use mio::{Events, Interest, Poll, Token};

use super::LoadError;
use super::batch::ProducerId;
use super::follow::{LeaderConnection, connect_lane, find_leaders, goes_on, reply_within};
use super::frame::Encoder;
use super::measure::{Phase, Tally};
use super::places::Places;
use super::reader::Reader;
use super::replies::Frame;
use super::route::Lane;
use super::sender::{Job, ProducerEnd, encoder, producer_id, stamp};

const REPLY_BUFFER_BYTES: usize = 64 << 10;
const EVENTS_MAX: usize = 256;
/// How often a producer without a leader looks whether one was found.
const SEARCH_EVERY: Duration = Duration::from_millis(1);
/// How often a silent broker is looked for.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// Drives these lanes until the run stops or each has sent its quota. The failure of one ends the
/// run for all.
pub fn produce(job: &Job<'_>, lanes: &[Lane]) -> Vec<ProducerEnd> {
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
    let mut poll = Poll::new().map_err(LoadError::socket("making a poll"))?;
    let mut events = Events::with_capacity(EVENTS_MAX);
    for (number, producer) in producers.iter_mut().enumerate() {
        producer.begin(&poll, Token(number))?;
    }
    let mut looked_ns = job.shared.now_ns();
    while producers
        .iter()
        .any(|it| it.link.is_some() || it.search.is_some())
    {
        let searches = producers.iter().any(|it| it.search.is_some());
        let wait = if searches { SEARCH_EVERY } else { LOOK_EVERY };
        match poll.poll(&mut events, Some(wait)) {
            Err(error) if error.kind() != ErrorKind::Interrupted => {
                return Err(LoadError::socket("polling sockets")(error));
            }
            _ => {}
        }
        for event in &events {
            producers[event.token().0].go_on(event.is_read_closed());
        }
        for number in 0..producers.len() {
            let Some(parts) = producers[number].resume() else {
                continue;
            };
            let known = producers.len();
            producers.extend(parts);
            for number in [number].into_iter().chain(known..producers.len()) {
                producers[number].begin(&poll, Token(number))?;
            }
        }
        let now = job.shared.now_ns();
        if now - looked_ns >= LOOK_EVERY.as_nanos() as u64 {
            looked_ns = now;
            producers.iter_mut().for_each(|it| it.check_silence(now));
        }
    }
    Ok(())
}

/// A lane, or the part of it that has one leader, and its results.
struct Producer<'a> {
    job: Job<'a>,
    places: Places<'a>,
    tally: Tally<'a>,
    /// None once it has ended, or while it looks for another leader.
    link: Option<Link<'a>>,
    search: Option<Search<'a>>,
    failure: Option<LoadError>,
}

/// The search for the leaders of a producer's partitions, and the state of its last link.
struct Search<'a> {
    found: JoinHandle<Result<Vec<LeaderConnection>, LoadError>>,
    frames: Encoder<'a>,
    owed: VecDeque<u64>,
    measured: u64,
}

/// The requests that a former leader did not answer.
struct Unanswered {
    /// The position in the lane after their last batch.
    end: u64,
    /// When each of them was first sent.
    sent_ns: VecDeque<u64>,
    /// `Link::measured`, which includes them.
    measured: u64,
}

struct Link<'a> {
    job: Job<'a>,
    stream: TcpStream,
    reader: Reader,
    frames: Encoder<'a>,
    /// The most requests in flight.
    window: usize,
    /// The bytes of `frames` that the socket has not taken yet.
    unsent: Range<usize>,
    /// When each request that is not answered yet was sent.
    in_flight: VecDeque<u64>,
    /// The same of those that an earlier leader did not answer: they are sent again before others.
    owed: VecDeque<u64>,
    replied_ns: u64,
    sent_id: i32,
    reply_id: i32,
    /// How much of the quota was sent in the measured part.
    measured: u64,
}

impl<'a> Producer<'a> {
    fn new(job: &Job<'a>, lane: Lane) -> Self {
        let mut producer = Self {
            job: *job,
            places: Places::new(job, lane),
            tally: Tally::new(job.shared, &job.shared.produced),
            link: None,
            search: None,
            failure: None,
        };
        match Link::first(job, &producer.places) {
            Ok(link) => producer.link = Some(link),
            Err(error) => producer.fail(error),
        }
        producer
    }

    fn end(self) -> ProducerEnd {
        ProducerEnd {
            side: self.tally.finish(),
            streams: self.places.into_streams(),
            failure: self.failure,
        }
    }

    fn fail(&mut self, error: LoadError) {
        self.link = None;
        self.failure = Some(error);
        self.job.shared.enter(Phase::Stop);
    }

    /// The end of the link, and of the run if this is not to be repeated.
    fn lose(&mut self, error: LoadError) {
        let goes_on = goes_on(self.job.plan, &error, self.tally.silence());
        let Some(mut link) = self.link.take().filter(|_| goes_on) else {
            return self.fail(error);
        };
        self.places.rewind();
        self.tally
            .repeat(link.in_flight.len() * self.places.request_batches() as usize);
        link.in_flight.append(&mut link.owed);
        let (plan, route) = (self.job.plan.clone(), self.job.route);
        let (brokers, partitions) = (route.brokers.clone(), self.places.partitions());
        self.search = Some(Search {
            // Beside the other lanes of this thread, which need not wait for it.
            found: thread::spawn(move || find_leaders(&plan, &brokers, &partitions)),
            frames: link.frames,
            owed: link.in_flight,
            measured: link.measured,
        });
    }

    /// Continues with the leaders that the search has found. Returns a new producer for each leader
    /// but one. None if no search has ended.
    fn resume(&mut self) -> Option<Vec<Self>> {
        let search = self.search.take_if(|it| it.found.is_finished())?;
        let found = search.found.join().unwrap_or(Err(LoadError::Panicked));
        let mut leaders = found.map_err(|error| self.fail(error)).ok()?.into_iter();
        let own = leaders.next()?;
        let unanswered = search.owed.len() as u64 * self.places.request_batches();
        let unanswered = Unanswered {
            end: self.places.position(self.places.answers() + unanswered),
            sent_ns: search.owed,
            measured: search.measured,
        };
        let id = search.frames.producer();
        let split_off = |leader: LeaderConnection| {
            let mut part = Self {
                job: self.job,
                places: self.places.split_off(&leader.partitions),
                tally: self.tally.fork(),
                link: None,
                search: None,
                failure: None,
            };
            part.connect(leader.stream, part.encoder(id), &unanswered);
            part
        };
        let parts: Vec<Self> = leaders.map(split_off).collect();
        let frames = match parts.is_empty() {
            true => search.frames,
            false => self.encoder(id),
        };
        self.connect(own.stream, frames, &unanswered);
        Some(parts)
    }

    fn encoder(&self, id: Option<ProducerId>) -> Encoder<'a> {
        encoder(
            &self.job,
            &self.places,
            id,
            self.job.plan.in_flight as usize,
        )
    }

    /// Makes the link to a new leader, which first resends its share of `unanswered`.
    fn connect(&mut self, stream: TcpStream, frames: Encoder<'a>, unanswered: &Unanswered) {
        let batches = self.places.batches_before(unanswered.end) - self.places.answers();
        let requests = batches.div_ceil(self.places.request_batches());
        let mut owed = unanswered.sent_ns.clone();
        owed.resize(requests as usize, owed.back().copied().unwrap_or_default());
        match Link::new(&self.job, self.places.lane, stream, frames) {
            Ok(link) => {
                self.link = Some(Link {
                    owed,
                    measured: unanswered.measured,
                    ..link
                });
            }
            Err(error) => self.fail(error),
        }
    }

    fn begin(&mut self, poll: &Poll, token: Token) -> Result<(), LoadError> {
        if let Some(link) = &self.link {
            let socket = link.stream.as_raw_fd();
            let interest = Interest::READABLE | Interest::WRITABLE;
            poll.registry()
                .register(&mut SourceFd(&socket), token, interest)
                .map_err(LoadError::socket("polling a socket"))?;
        }
        self.go_on(false);
        Ok(())
    }

    fn check_silence(&mut self, now_ns: u64) {
        let within = reply_within(self.job.plan);
        let silence = self.link.as_ref().map(|it| now_ns - it.replied_ns);
        if silence.is_some_and(|ns| ns > within.as_nanos() as u64) {
            let error = ErrorKind::TimedOut.into();
            self.lose(LoadError::socket("awaiting a reply")(error));
        }
    }

    /// Sends and receives until it would have to wait. `ends`: the broker has closed its side,
    /// which is reported only once.
    fn go_on(&mut self, ends: bool) {
        let Some(link) = &mut self.link else {
            return;
        };
        match link.go_on(ends, &mut self.places, &mut self.tally) {
            Ok(true) => {}
            Ok(false) => self.link = None,
            Err(error) => self.lose(error),
        }
    }
}

impl<'a> Link<'a> {
    fn first(job: &Job<'a>, places: &Places<'_>) -> Result<Self, LoadError> {
        let stream = connect_lane(job, places.lane)?;
        let frames = encoder(job, places, producer_id(job)?, job.plan.in_flight as usize);
        Self::new(job, places.lane, stream, frames)
    }

    fn new(
        job: &Job<'a>,
        lane: Lane,
        stream: TcpStream,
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
            owed: VecDeque::new(),
            replied_ns: job.shared.now_ns(),
            sent_id: 0,
            reply_id: 0,
            measured: 0,
        })
    }

    /// False once everything is sent and answered.
    fn go_on(
        &mut self,
        ends: bool,
        places: &mut Places<'_>,
        tally: &mut Tally<'_>,
    ) -> Result<bool, LoadError> {
        let mut more = true;
        loop {
            self.fill_window(places)?;
            if self.in_flight.is_empty() {
                return Ok(false);
            }
            if !more {
                return Ok(true);
            }
            more = match self.reader.receive_once() {
                Ok(more) => more || ends,
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(true),
                Err(error) => return Err(LoadError::socket("awaiting a reply")(error)),
            };
            // Replies that have come together have come at one time.
            let now = self.job.shared.now_ns();
            while self.reader.has_frame() {
                self.take_reply(now, places, tally)?;
            }
        }
    }

    fn is_done(&self) -> bool {
        self.job.shared.phase() == Phase::Stop
            || self.job.quota.is_some_and(|quota| self.measured >= quota)
    }

    /// How many more requests a run with a fixed number of records has to send: never more than
    /// asked for, however many replies came at once.
    fn requests_left(&self, request_quota: u64) -> usize {
        let Some(quota) = self.job.quota else {
            return usize::MAX;
        };
        let records = quota.saturating_sub(self.measured);
        usize::try_from(records.div_ceil(request_quota)).unwrap_or(usize::MAX)
    }

    /// Sends requests until the window is full or the socket takes no more.
    fn fill_window(&mut self, places: &mut Places<'_>) -> Result<(), LoadError> {
        let window = self.window;
        let request_quota = places.request_quota();
        loop {
            if !self
                .send()
                .map_err(LoadError::socket("sending a request"))?
            {
                return Ok(());
            }
            let owed = self.owed.len();
            if self.in_flight.len() >= window || (owed == 0 && self.is_done()) {
                return Ok(());
            }
            let room = window - self.in_flight.len();
            let left = match owed {
                0 => self.requests_left(request_quota),
                _ => owed,
            };
            let count = self.frames.capacity().min(room).min(left);
            let now = self.job.shared.now_ns();
            stamp(&mut self.frames, places, &mut self.sent_id, count);
            self.unsent = 0..self.frames.bytes(count).len();
            if owed == 0 && self.job.shared.phase() == Phase::Measure {
                self.measured += request_quota * count as u64;
            }
            if self.in_flight.is_empty() {
                self.replied_ns = now;
            }
            let again = self.owed.drain(..count.min(owed));
            self.in_flight.extend(again);
            let new = count - count.min(owed);
            self.in_flight.extend(std::iter::repeat_n(now, new));
        }
    }

    /// True once the socket has taken everything.
    fn send(&mut self) -> io::Result<bool> {
        while !self.unsent.is_empty() {
            match self.stream.write(self.frames.made(self.unsent.clone())) {
                Ok(count) => self.unsent.start += count,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(false),
                Err(error) => return Err(error),
            }
        }
        Ok(true)
    }

    fn take_reply(
        &mut self,
        now: u64,
        places: &mut Places<'_>,
        tally: &mut Tally<'_>,
    ) -> Result<(), LoadError> {
        let frame = Frame::begin(&mut self.reader, self.job.form);
        let frame = frame.map_err(LoadError::socket("awaiting a reply"))?;
        let good = places.read_answers(frame, self.reply_id, tally)?;
        self.reply_id = self.reply_id.wrapping_add(1);
        self.replied_ns = now;
        let sent = self.in_flight.pop_front().unwrap_or_default();
        let records = good * u64::from(self.job.cargo.records);
        let bytes = good * self.job.cargo.batch_bytes;
        if tally.reply(now, records, bytes) {
            tally.latency(now - sent, records);
        }
        Ok(())
    }
}
