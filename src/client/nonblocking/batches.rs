//! Splits fetched bytes into batches, and reads a range of one partition.

use std::collections::VecDeque;

use bytes::Bytes;

use super::network::{Channel, Side};
use super::partitions::{Bound, FetchLimits, Fetched, fetch, offset_of};
use super::routing::Route;
use super::tasks::Context;
use thalweg_base::Span;
use thalweg_base::crc::crc32c;
use thalweg_base::failure::Failure;
use thalweg_base::limits::BATCH_BYTES_MAX;
use thalweg_wire::batch::{BATCH_HEAD_BYTES, BatchHeader, Record, records};

/// The position of the magic byte, which is the same in all message formats.
const MAGIC_AT: usize = 16;
/// The size of the offset and the length with which a batch begins.
const PREFIX_BYTES: usize = 12;
/// The most bytes that a `Reader` fetches at once.
const READ_BYTES: usize = 1 << 20;

/// A batch whose format and checksum are valid.
#[derive(Clone, Debug)]
pub struct Batch {
    pub header: BatchHeader,
    pub bytes: Bytes,
}

/// A batch that Thalweg cannot store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InvalidBatch {
    pub offset: i64,
    pub reason: &'static str,
}

impl Batch {
    /// Splits the first batch off `bytes`. Returns `None` at their end, where Kafka may send a part
    /// of a further batch.
    pub fn take(bytes: &mut Bytes) -> Option<Result<Self, InvalidBatch>> {
        let offset = i64::from_be_bytes(*bytes.first_chunk()?);
        let length = i32::from_be_bytes(*bytes.get(8..)?.first_chunk()?);
        let invalid = |reason| Some(Err(InvalidBatch { offset, reason }));
        if *bytes.get(MAGIC_AT)? != 2 {
            return invalid("has a message format from before Kafka 0.11");
        }
        let size = usize::try_from(length).map_or(0, |it| it + PREFIX_BYTES);
        if size > BATCH_BYTES_MAX.as_usize() {
            return invalid("is larger than 64 MiB");
        }
        let Ok(header) = BatchHeader::parse(bytes.get(..size)?) else {
            return invalid("is shorter than a batch header");
        };
        if crc32c(&bytes[BATCH_HEAD_BYTES..size]) != header.crc {
            return invalid("fails its checksum");
        }
        let span = i64::from(header.last_offset_delta) + 1;
        let is_in_range = offset >= 0 && span > 0 && offset.checked_add(span).is_some();
        if !is_in_range || !(0..=span).contains(&i64::from(header.count)) {
            return invalid("has invalid offsets");
        }
        let bytes = bytes.split_to(size);
        Some(Ok(Self { header, bytes }))
    }

    pub fn start(&self) -> i64 {
        self.header.base_offset
    }

    /// Returns the offset after the last one that the batch covers.
    pub fn end(&self) -> i64 {
        self.header.last_offset() + 1
    }

    pub fn is_empty(&self) -> bool {
        self.header.count == 0
    }

    /// Returns whether compaction has removed any of the batch's records.
    pub fn lacks_records(&self) -> bool {
        self.header.count <= self.header.last_offset_delta
    }

    /// Returns whether two batches are equal, except for the leader epoch, which is not copied.
    pub fn equals(&self, other: &Self) -> bool {
        self.start() == other.start() && self.bytes[MAGIC_AT..] == other.bytes[MAGIC_AT..]
    }

    /// Decodes the records, or returns `None` if they are malformed.
    pub fn records(&self) -> Option<Vec<Record>> {
        let all = records(&self.bytes, BATCH_BYTES_MAX.as_usize());
        all.and_then(Iterator::collect).ok()
    }
}

/// Returns the bytes of a batch with another header, and the checksum that belongs to it.
pub fn with_header(mut header: BatchHeader, records: &[u8]) -> Bytes {
    header.batch_length = (header.encode().len() + records.len() - PREFIX_BYTES) as i32;
    let mut bytes = [&header.encode()[..], records].concat();
    let crc = crc32c(&bytes[BATCH_HEAD_BYTES..]);
    bytes[MAGIC_AT + 1..BATCH_HEAD_BYTES].copy_from_slice(&crc.to_be_bytes());
    bytes.into()
}

impl std::fmt::Display for InvalidBatch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "the batch at offset {} {}", self.offset, self.reason)
    }
}

/// Reads the batches of one partition that have records in a range of offsets.
pub struct Reader<'a> {
    context: Context<'a>,
    route: Route,
    /// The offset to fetch next.
    next: i64,
    /// The end of the range, which may be raised.
    pub end: i64,
    /// The highest log start offset that was seen. Batches below it are skipped.
    pub log_start: i64,
    /// The most bytes to fetch per second.
    pub rate: Option<u64>,
    /// The most bytes to fetch at once. The first batch is returned whatever its size.
    fetch_bytes: usize,
    /// Whether an offset at or above the log start had no record.
    pub has_skipped: bool,
    batches: VecDeque<Batch>,
}

impl<'a> Reader<'a> {
    pub fn new(context: Context<'a>, route: Route, offsets: std::ops::Range<i64>) -> Self {
        Self {
            context,
            route,
            next: offsets.start,
            end: offsets.end,
            log_start: 0,
            rate: None,
            // A range of one offset has one batch.
            fetch_bytes: match offsets.end - offsets.start {
                ..=1 => 1,
                _ => READ_BYTES,
            },
            has_skipped: false,
            batches: VecDeque::new(),
        }
    }

    /// Returns the next batch without consuming it. `fill` must have been called.
    pub fn peek(&self) -> Option<&Batch> {
        self.batches.front().filter(|it| it.start() < self.end)
    }

    /// Consumes the batch that `peek` returns.
    pub fn pop(&mut self) -> Option<Batch> {
        let end = self.end;
        self.batches.pop_front_if(|it| it.start() < end)
    }

    pub async fn next(&mut self) -> Result<Option<Batch>, Failure> {
        self.fill().await?;
        Ok(self.pop())
    }

    /// Fetches until there is a batch, or the range has ended. An end that is not readable within
    /// the timeout of a request is a failure, and is never taken for a gap.
    pub async fn fill(&mut self) -> Result<(), Failure> {
        let mut deadline = self.context.now() + self.context.timing.request;
        while self.batches.is_empty() && self.next < self.end {
            let offset = self.next;
            self.fetch_more().await?;
            if self.next > offset {
                deadline = self.context.now() + self.context.timing.request;
            } else if self.context.now() < deadline {
                self.context.sleep(self.context.timing.retry).await;
            } else {
                let message = format!("offset {offset} of {} is not readable", self.route);
                return Err(Failure::try_again(message));
            }
        }
        Ok(())
    }

    /// Fetches once, also if the range is empty.
    pub async fn fetch_more(&mut self) -> Result<(), Failure> {
        let wait = match self.route.peer.side {
            _ if self.next >= self.end => Span(0),
            Side::Source => self.context.timing.stored_wait(),
            // A long wait would hold up the target's other requests. Unlike Kafka, Thalweg goes on
            // loading remote records after it has responded.
            Side::Target => self.context.timing.retry,
        };
        let limits = FetchLimits {
            bytes: self.fetch_bytes,
            partition_bytes: self.fetch_bytes,
            wait,
        };
        let items = [(self.route.clone(), self.next)];
        let mut fetched = fetch(&self.context, Channel::Admin, &items, limits).await?;
        let (mut bytes, log_start) = match fetched.remove(0)? {
            Fetched::Records {
                bytes, log_start, ..
            } => (bytes, log_start),
            Fetched::OutOfRange => {
                let start = offset_of(&self.context, &self.route, Bound::LogStart).await?;
                (Bytes::new(), start)
            }
            Fetched::Omitted => return Ok(()),
        };
        if let Some(rate) = self.rate {
            self.context.sleep(time_for(bytes.len(), rate)).await;
        }
        let offset = self.next;
        self.log_start = self.log_start.max(log_start);
        self.next = self.next.max(log_start);
        while let Some(batch) = Batch::take(&mut bytes) {
            match batch {
                Ok(batch) if batch.end() <= offset => {}
                Ok(batch) => {
                    self.has_skipped |= batch.start() > self.next || batch.lacks_records();
                    self.next = self.next.max(batch.end());
                    self.batches.extend((!batch.is_empty()).then_some(batch));
                }
                Err(_) if self.next > offset => break,
                Err(invalid) => return Err(Failure::failed(format!("{}: {invalid}", self.route))),
            }
        }
        Ok(())
    }
}

/// Returns how long `bytes` take at `rate` bytes per second.
pub fn time_for(bytes: usize, rate: u64) -> Span {
    Span((bytes as u64).saturating_mul(1_000_000_000) / rate.max(1))
}
