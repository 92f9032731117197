//! A producer's non-blocking connection to one leader, with its requests in flight.

use std::collections::VecDeque;
use std::io::{self, ErrorKind, Write};
use std::os::fd::AsRawFd;

use mio::unix::SourceFd;
use mio::{Interest, Registry, Token};

use super::accumulator::Batch;
use super::results::Recorder;
use crate::LoadError;
use crate::batch_pool::{BatchContent, BatchEncoder, BatchSizes};
use crate::error::is_retriable_code;
use crate::follow::response_timeout;
use crate::frame::{CORRELATION_AT, push_produce_head, set_length};
use crate::reader::Reader;
use crate::responses::{Frame, Produced};
use crate::route::Numbering;
use crate::sender::Job;
use thalweg_client::Stream;

const RESPONSE_BUFFER_BYTES: usize = 16 << 10;
/// The size up to which small requests are combined into one write.
const WRITE_BYTES: usize = 128 << 10;

pub struct Connection<'a> {
    job: Job<'a>,
    producer: u32,
    transactional_id: Option<String>,
    stream: Stream,
    reader: Reader,
    /// Encoded requests, of which the socket has taken the first `written` bytes.
    out: Vec<u8>,
    written: usize,
    /// The batches of each request without a response, with their sizes.
    in_flight: VecDeque<Vec<(Batch, BatchSizes)>>,
    /// The correlation id of the oldest request in flight.
    response_id: i32,
    /// The time of the last response, or of a later request that ended an idle period.
    progress_ns: u64,
    /// The results in the response that is being read.
    results: Vec<Produced>,
}

impl<'a> Connection<'a> {
    pub fn new(job: &Job<'a>, producer: u32, mut stream: Stream) -> Result<Self, LoadError> {
        let reader = Reader::of(&stream, RESPONSE_BUFFER_BYTES)?;
        let prepared = stream.set_nonblocking(true);
        prepared.map_err(LoadError::socket("preparing a socket"))?;
        Ok(Self {
            job: *job,
            producer,
            transactional_id: job.plan.transaction.map(|_| job.transactional_id(producer)),
            stream,
            reader,
            out: Vec::new(),
            written: 0,
            in_flight: VecDeque::new(),
            response_id: 0,
            progress_ns: job.shared.now_ns(),
            results: Vec::new(),
        })
    }

    pub fn register(&self, registry: &Registry, token: Token) -> Result<(), LoadError> {
        let socket = self.stream.socket().as_raw_fd();
        let interest = Interest::READABLE | Interest::WRITABLE;
        let registered = registry.register(&mut SourceFd(&socket), token, interest);
        registered.map_err(LoadError::socket("polling a socket"))
    }

    pub fn is_idle(&self) -> bool {
        self.in_flight.is_empty()
    }

    pub fn progress_ns(&self) -> u64 {
        self.progress_ns
    }

    /// Returns true if another request may be pushed.
    pub fn has_capacity(&self, window: usize) -> bool {
        // An expiring login is renewed once no response is outstanding.
        self.in_flight.len() < window
            && self.out.len() < WRITE_BYTES
            && (self.is_idle() || !self.stream.is_login_due())
    }

    /// Encodes a request with `batches`, which are ordered by partition.
    pub fn push(
        &mut self,
        batches: Vec<Batch>,
        encoder: &mut BatchEncoder<'_>,
        now_ns: u64,
    ) -> Result<(), LoadError> {
        let was_idle = self.is_idle();
        let mut request = Vec::from_iter(batches.into_iter().map(|it| (it, BatchSizes::default())));
        self.encode(&mut request, encoder);
        self.in_flight.push_back(request);
        if was_idle {
            self.progress_ns = now_ns;
            self.stream.renew_login()?;
        }
        Ok(())
    }

    /// Appends the request to `out`, and fills in the sizes of its batches.
    fn encode(&mut self, request: &mut [(Batch, BatchSizes)], encoder: &mut BatchEncoder<'_>) {
        let Job { plan, encoding, .. } = self.job;
        let numbering = Numbering::of(plan);
        let topic_of = |it: &(Batch, BatchSizes)| numbering.topic_of(it.0.partition);
        let same_topic =
            |one: &(Batch, BatchSizes), next: &(Batch, BatchSizes)| topic_of(one) == topic_of(next);
        let from = self.out.len();
        let out = &mut self.out;
        out.extend_from_slice(&[0; 4]);
        push_produce_head(out, encoding, plan.acks, self.transactional_id.as_deref());
        encoding.push_count(out, request.chunk_by(same_topic).count() as u32);
        for topic in request.chunk_by_mut(same_topic) {
            encoding.push_text(out, &plan.topic_name(topic_of(&topic[0])));
            encoding.push_count(out, topic.len() as u32);
            for (batch, size) in topic {
                out.extend_from_slice(&numbering.within_topic(batch.partition).to_be_bytes());
                let content = BatchContent {
                    stream: numbering.stream(self.producer, batch.partition),
                    first: batch.first,
                    count: batch.count,
                    due_us: &batch.due_us,
                };
                *size = encoder.push(out, encoding, content);
                encoding.push_no_tags(out);
            }
            encoding.push_no_tags(out);
        }
        encoding.push_no_tags(out);
        let id = self.response_id.wrapping_add(self.in_flight.len() as i32);
        out[from + CORRELATION_AT..][..4].copy_from_slice(&id.to_be_bytes());
        set_length(&mut out[from..]);
    }

    /// Writes the encoded requests until the socket would block.
    pub fn flush(&mut self) -> Result<(), LoadError> {
        match self.write_all() {
            Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(()),
            written => written.map_err(LoadError::socket("sending a request")),
        }
    }

    fn write_all(&mut self) -> io::Result<()> {
        while self.written < self.out.len() {
            match self.stream.write(&self.out[self.written..]) {
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                count => self.written += count?,
            }
        }
        self.out.clear();
        self.written = 0;
        self.stream.flush()
    }

    /// Reads responses until the socket would block. `is_closed` means that the broker closed its
    /// side, which the poll reports only once.
    pub fn receive(
        &mut self,
        is_closed: bool,
        recorder: &mut Recorder<'_>,
    ) -> Result<(), LoadError> {
        loop {
            let has_more = match self.reader.receive_once() {
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
                read => read.map_err(LoadError::socket("awaiting a reply"))?,
            };
            // Responses from the same read share one receive time.
            let now_ns = self.job.shared.now_ns();
            while self.reader.has_frame() {
                self.take_response(now_ns, recorder)?;
            }
            if !has_more && !is_closed {
                return Ok(());
            }
        }
    }

    /// Handles the response to the oldest request. If any of its batches must be retried, all stay
    /// in flight; leaders acknowledge the duplicates with their original offsets.
    fn take_response(&mut self, now_ns: u64, recorder: &mut Recorder<'_>) -> Result<(), LoadError> {
        let plan = self.job.plan;
        let frame = Frame::begin(&mut self.reader, self.job.encoding);
        let frame = frame.map_err(LoadError::socket("awaiting a reply"))?;
        self.results.clear();
        let id = frame.produced(Numbering::of(plan), |it| self.results.push(it))?;
        let Some(request) = self.in_flight.front().filter(|_| id == self.response_id) else {
            return Err(LoadError::Reply("replies out of order"));
        };
        self.results.sort_unstable_by_key(|it| it.partition);
        let partitions = self.results.iter().map(|it| it.partition);
        if !partitions.eq(request.iter().map(|it| it.0.partition)) {
            return Err(LoadError::Reply("other partitions than in the request"));
        }
        let mut errors = self.results.iter().map(|it| it.code).filter(|it| *it != 0);
        if let Some(code) = errors.find(|it| plan.follows() && is_retriable_code(*it)) {
            let request = "Produce";
            return Err(LoadError::Refused { request, code });
        }
        recorder.on_response(self.producer, request, &self.results, now_ns);
        recorder.tally.stall(now_ns - self.progress_ns);
        self.in_flight.pop_front();
        self.response_id = self.response_id.wrapping_add(1);
        self.progress_ns = now_ns;
        Ok(())
    }

    pub fn check_timeout(&self, now_ns: u64) -> Result<(), LoadError> {
        let timeout_ns = response_timeout(self.job.plan).as_nanos() as u64;
        if self.is_idle() || now_ns < self.progress_ns + timeout_ns {
            return Ok(());
        }
        let error = ErrorKind::TimedOut.into();
        Err(LoadError::socket("awaiting a reply")(error))
    }

    /// Closes the connection, and returns the batches without a response, oldest first.
    pub fn close(self) -> Vec<Batch> {
        let batches = self.in_flight.into_iter().flatten();
        batches.map(|it| it.0).collect()
    }
}
