//! Exact sizes, for retention by size.
//!
//! A part that was truncated, split or partly rewritten has an estimated size, which may be far too
//! high. Such a part counts as empty until its rows have been summed up from the segments' indexes.
//! That writes nothing, so it works on a full disk.

use std::collections::BTreeMap;

use crate::entry::{Index, StreamId};
use crate::index::catalog::Catalog;
use crate::index::parts::Part;
use crate::read::plan::Query;
use crate::read::reads::Reads;
use crate::requests::{RECOUNT, ReadDone, ReadRequest};
use crate::write::writer::Writer;
use thalweg_base::ByteCount;

/// Rows counted per turn.
const ROWS_PER_TURN: usize = 1_024;

/// The requested recounts. One part is counted at a time.
#[derive(Debug, Default)]
pub struct Recount {
    /// The streams to recount, each with the index from which its parts are yet to be examined.
    requested: BTreeMap<StreamId, Index>,
    current: Option<Count>,
    is_reading: bool,
}

/// The sum of a part's rows below `next`.
#[derive(Debug)]
struct Count {
    stream: StreamId,
    /// The part as it was at the start. The count is discarded if it changes.
    part: Part,
    next: Index,
    bytes: u64,
    rows: u32,
}

impl Recount {
    /// Queues the stream if it has a part to count.
    pub fn request(&mut self, stream: StreamId, writer: &Writer) {
        if next_estimated(stream, Index(0), writer).is_some() {
            self.requested.entry(stream).or_insert(Index(0));
        }
    }

    #[inline]
    pub fn is_active(&self) -> bool {
        !self.requested.is_empty()
    }

    /// Returns whether `step` has work that does not wait for the disk.
    #[inline]
    pub fn wants_turn(&self, reads: &Reads) -> bool {
        self.is_active() && (!self.is_reading || reads.recounted.is_some())
    }

    /// Selects the next part, or counts the next rows of the current one.
    #[cold]
    pub fn step(&mut self, writer: &mut Writer, reads: &mut Reads) {
        let Some(count) = &mut self.current else {
            self.current = self.select(writer);
            return;
        };
        let done = match self.is_reading {
            true => reads.recounted.take(),
            false => reads.start(&mut writer.read_view(), Query::Read(count.request())),
        };
        self.is_reading = done.is_none();
        if done.is_some_and(|done| !count.add(done)) {
            count.store(&mut writer.catalog);
            self.current = None;
        }
    }

    fn select(&mut self, writer: &Writer) -> Option<Count> {
        let mut request = self.requested.first_entry()?;
        let stream = *request.key();
        let Some(part) = next_estimated(stream, *request.get(), writer) else {
            request.remove();
            return None;
        };
        request.insert(part.end);
        Some(Count {
            stream,
            part: part.clone(),
            next: part.first,
            bytes: 0,
            rows: 0,
        })
    }
}

impl Count {
    fn request(&self) -> ReadRequest {
        ReadRequest {
            token: RECOUNT,
            stream: self.stream,
            from: self.next,
            until: self.part.end,
            bytes_max: ByteCount(u64::MAX),
            first_whole: true,
            entries_max: ROWS_PER_TURN,
        }
    }

    /// Adds the rows of a read. Returns false at the part's end, or if its rows cannot be read.
    fn add(&mut self, done: ReadDone) -> bool {
        let slices = done.result.unwrap_or_default();
        for slice in &slices {
            self.bytes += u64::from(slice.head.length);
            self.rows = self.rows.saturating_add(1);
            self.next = slice.head.end();
        }
        !slices.is_empty() && self.next < self.part.end
    }

    /// Replaces the part's estimate, if the count is complete and the part is unchanged.
    fn store(&self, catalog: &mut Catalog) {
        let stream = catalog.streams.get(self.stream);
        let number = stream.and_then(|it| it.parts.iter().position(|part| *part == self.part));
        if let Some(number) = number.filter(|_| self.next == self.part.end) {
            let exact = Part {
                bytes: self.bytes,
                rows: self.rows,
                is_exact: true,
                ..self.part.clone()
            };
            catalog.replace(self.stream, number, vec![exact]);
        }
    }
}

/// Returns the parts of `stream` other than the oldest, which alone may be partly trimmed.
pub fn later_parts(stream: StreamId, catalog: &Catalog) -> impl Iterator<Item = &Part> {
    let stream = catalog.streams.get(stream);
    stream.into_iter().flat_map(|it| &it.parts).skip(1)
}

/// Returns the next part to count. One in the open segment waits, because its rows may change.
fn next_estimated(stream: StreamId, from: Index, writer: &Writer) -> Option<&Part> {
    let mut parts = later_parts(stream, &writer.catalog);
    parts.find(|it| !it.is_exact && it.first >= from && it.segment != writer.open_segment())
}
