//! Records whose values are the lines of a user's file.

use std::fmt;
use std::sync::Arc;

use super::batch::HEAD_BYTES;
use super::records::KEY_BYTES;
use super::stamp::STAMP_BYTES;
use super::{Keys, Plan};
use thalweg_base::crc::crc32c;

/// The most bytes that a record of up to 8 MiB needs beside its key and value.
const FRAMING_BYTES_MAX: usize = 15;

/// The lines that follow the stamps in the values of records. Clones share them.
#[derive(Clone)]
pub struct Payloads(Arc<Lines>);

struct Lines {
    bytes: Vec<u8>,
    /// Where each line starts in `bytes`, and then where the last one ends.
    starts: Vec<usize>,
    crcs: Vec<u32>,
    longest: usize,
}

/// The line of every record of a run. Each stream takes the lines in turn, from a start of its own.
#[derive(Clone, Copy)]
pub(crate) struct LineOrder<'a> {
    lines: &'a Lines,
    streams: u64,
    /// The most bytes of a record beside its line.
    overhead_bytes: usize,
    /// The bytes of a full batch after its header.
    capacity_bytes: usize,
}

impl Payloads {
    pub fn new(lines: impl IntoIterator<Item: AsRef<[u8]>>) -> Self {
        let mut all = Lines {
            bytes: Vec::new(),
            starts: vec![0],
            crcs: Vec::new(),
            longest: 0,
        };
        for line in lines {
            let line = line.as_ref();
            all.bytes.extend_from_slice(line);
            all.starts.push(all.bytes.len());
            all.crcs.push(crc32c(line));
            all.longest = all.longest.max(line.len());
        }
        Self(Arc::new(all))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.crcs.is_empty()
    }

    /// Returns the most bytes of a batch that has only the longest line.
    pub(crate) fn longest_batch_bytes(&self) -> usize {
        HEAD_BYTES + FRAMING_BYTES_MAX + KEY_BYTES + STAMP_BYTES + self.0.longest
    }
}

impl fmt::Debug for Payloads {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Payloads({} lines)", self.0.crcs.len())
    }
}

impl<'a> LineOrder<'a> {
    /// Returns the order of the plan's payloads, if it has any.
    pub fn of(plan: &'a Plan) -> Option<Self> {
        let key_bytes = usize::from(plan.keys != Keys::None) * KEY_BYTES;
        Some(Self {
            lines: &plan.payloads.as_ref()?.0,
            streams: u64::from(plan.all_producers()) * plan.all_partitions(),
            overhead_bytes: FRAMING_BYTES_MAX + STAMP_BYTES + key_bytes,
            capacity_bytes: plan.batch_bytes.as_usize().saturating_sub(HEAD_BYTES),
        })
    }

    /// Returns the line of the record at `position` of `stream`, and its CRC-32C.
    pub fn line(self, stream: u32, position: u64) -> (&'a [u8], u32) {
        let (lines, at) = (self.lines, self.index(stream, position));
        let line = &lines.bytes[lines.starts[at]..lines.starts[at + 1]];
        (line, lines.crcs[at])
    }

    /// Returns how many records from `first` of `stream` on fit a batch. As in Kafka's producer, a
    /// record that fits none has a batch to itself.
    pub fn batch_records(self, stream: u32, first: u64) -> u32 {
        let (lines, from) = (self.lines, self.index(stream, first));
        let all = lines.crcs.len();
        let start = |at: usize| at / all * lines.bytes.len() + lines.starts[at % all];
        let bytes = |count| start(from + count) - start(from) + count * self.overhead_bytes;
        let (mut fitting, mut too_many) = (1, self.capacity_bytes / self.overhead_bytes + 1);
        while fitting + 1 < too_many {
            match fitting.midpoint(too_many) {
                count if bytes(count) <= self.capacity_bytes => fitting = count,
                count => too_many = count,
            }
        }
        fitting as u32
    }

    /// Returns the mean size of a record.
    pub fn record_bytes(self) -> usize {
        self.lines.bytes.len() / self.lines.crcs.len() + self.overhead_bytes
    }

    /// Returns the records of a full batch whose lines have the mean length.
    pub fn mean_batch_records(self) -> u32 {
        (self.capacity_bytes / self.record_bytes()).max(1) as u32
    }

    fn index(self, stream: u32, position: u64) -> usize {
        let all = self.lines.crcs.len() as u64;
        ((u64::from(stream) * all / self.streams + position) % all) as usize
    }
}
