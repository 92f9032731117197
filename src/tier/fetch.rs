//! Serves a fetch below the local start from the cache, and completes a group's backlog there.
//!
//! A fetch never waits here. If its records are not loaded, it gets none, and is woken later.

use std::ops::Range;

use bytes::Bytes;

use super::downloads::Need;
use super::format::Chunk;
use super::index::Span;
use super::locate::{ChunkPlace, Located};
use super::tiering::{Tiering, state_of};
use thalweg_base::{Ticks, WallMs};
use thalweg_journal::{EntryHead, Index, Slice, StreamId, Term};
use thalweg_log::{
    Aborted, Backlog, Isolation, LogError, Offset, Partitions, ReadPlan, first_time,
};
use thalweg_wire::batch::{BATCH_HEADER_BYTES, BatchHeader};

/// The committed offsets of a partition whose times are kept.
const BATCH_TIMES_MAX: usize = 32;

/// How the batches of a fetch may be divided into slices.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct FetchLimits {
    pub slices_max: usize,
    /// Whether every slice but the first may hold several batches.
    pub takes_stretches: bool,
}

/// The result of a fetch below the local start.
#[derive(Debug)]
#[non_exhaustive]
pub enum RemoteRead {
    /// The batches that fit, all from one object, and the aborted transactions among them.
    Batches(Vec<Slice>, Vec<Aborted>),
    /// No object has a later batch, so the fetch continues at this local start.
    Journal(Offset),
    /// The records are being loaded.
    Loading,
}

/// The slices of one partition in a response.
struct Slices {
    stream: StreamId,
    slices: Vec<Slice>,
    bytes_left: usize,
    first_whole: bool,
    limits: FetchLimits,
}

impl FetchLimits {
    pub fn new(slices_max: usize, takes_stretches: bool) -> Self {
        Self {
            slices_max,
            takes_stretches,
        }
    }
}

impl Tiering {
    /// Reads the records of a plan that begins below the local start.
    ///
    /// # Errors
    /// `NotLeader` or `RemoteMissing`.
    pub fn fetch(
        &mut self,
        plan: &ReadPlan,
        limits: FetchLimits,
        log: &mut Partitions,
        now: Ticks,
    ) -> Result<RemoteRead, LogError> {
        let (stream, mut from) = (plan.stream, plan.from);
        if !self.lead(stream, log) {
            return Err(LogError::NotLeader);
        }
        loop {
            let place = match self.locate(stream, from, now) {
                Located::Chunk(place) => place,
                Located::Missing(offsets) => return Err(self.report_missing(stream, offsets, now)),
                Located::Journal => {
                    return Ok(RemoteRead::Journal(self.partitions[&stream].local_start));
                }
                Located::NeedsFooter(_) | Located::Pending => break,
            };
            let Some(bytes) = self
                .downloads
                .cache
                .chunk(place.id, &place.footer, place.index)
            else {
                break;
            };
            if !batches_within(&bytes, place.chunk(), from..place.span.end)
                .0
                .is_empty()
            {
                return Ok(self.serve(plan, from, place, limits, now));
            }
            from = place.chunk().end.min(place.span.end);
        }
        self.want(stream, from, Need::Block, now);
        Ok(RemoteRead::Loading)
    }

    /// Collects the loaded chunks from `place` on, up to a limit, a gap or the end of the span.
    fn serve(
        &mut self,
        plan: &ReadPlan,
        from: Offset,
        mut place: ChunkPlace,
        limits: FetchLimits,
        now: Ticks,
    ) -> RemoteRead {
        let mut response = Slices {
            stream: plan.stream,
            slices: Vec::new(),
            bytes_left: plan.bytes_max.as_usize(),
            first_whole: plan.first_whole,
            limits,
        };
        let (footer, cache) = (place.footer.clone(), &mut self.downloads.cache);
        let gap = footer
            .gaps
            .iter()
            .find(|gap| gap.start >= place.chunk().end);
        let until = gap.map_or(place.span.end, |gap| gap.start.min(place.span.end));
        for (index, chunk) in footer.chunks.iter().enumerate().skip(place.index) {
            let bytes = cache.chunk(place.id, &footer, index);
            let Some(bytes) = bytes.filter(|_| chunk.first < until) else {
                break;
            };
            let (batches, end) = batches_within(&bytes, chunk, from..until);
            let is_finished = response.add(batches, end);
            cache.note_used(place.id, index, is_finished, now);
            place.index = index;
            if !is_finished {
                break;
            }
        }
        if self.downloads.lacks_memory {
            self.wake();
        }
        self.read_ahead(plan.stream, place, now);
        let end = response.slices.last().map(|it| Offset::from(it.head.end()));
        let aborted = match end.filter(|_| plan.isolation == Isolation::ReadCommitted) {
            Some(end) => {
                let overlaps = |it: &&Aborted| it.last >= plan.from && it.first < end;
                footer.aborted.iter().filter(overlaps).copied().collect()
            }
            None => Vec::new(),
        };
        RemoteRead::Batches(response.slices, aborted)
    }

    /// Adds what the object store has to the result of `Partitions::backlog`. A record that cannot
    /// be read has the age of the newest one in its object.
    pub fn complete_backlog(
        &mut self,
        stream: StreamId,
        backlog: Option<Backlog>,
        log: &mut Partitions,
        now: Ticks,
    ) -> Option<Backlog> {
        let local_start = log.local_start(stream)?;
        if backlog.is_some_and(|it| it.start >= local_start) || !self.lead(stream, log) {
            return backlog.filter(|it| it.start >= local_start);
        }
        let Some(loaded) = self.partitions[&stream].loaded() else {
            if local_start > Offset(0) {
                self.request_load(stream, false, now);
            }
            return None;
        };
        let mut backlog = backlog?;
        if backlog.records_end == Some(local_start) {
            backlog.records_end = Some(loaded.index.records_end().max(backlog.start));
        }
        let spans = loaded.index.spans_from(backlog.start);
        let first = spans.copied().find(|span| span.object.time_max > 0);
        let first = first.filter(|_| backlog.records_end != Some(backlog.start));
        backlog.oldest = first.and_then(|span| self.batch_time(stream, span, backlog.start, now));
        Some(backlog)
    }

    /// Returns the time at which the span's batch at or after `from` begins, or `None` while that
    /// is being read. The result is kept, because the lag of a stopped group is queried again.
    fn batch_time(
        &mut self,
        stream: StreamId,
        span: Span,
        from: Offset,
        now: Ticks,
    ) -> Option<WallMs> {
        let (offset, newest) = (from.max(span.first), WallMs(span.object.time_max));
        let known = &self.partitions[&stream].loaded()?.batch_times;
        if let Some((_, time)) = known.iter().find(|it| it.0 == offset) {
            return Some(*time);
        }
        let bytes = match self.locate(stream, offset, now) {
            Located::Chunk(it) => self.downloads.cache.chunk(it.id, &it.footer, it.index),
            Located::NeedsFooter(_) | Located::Pending => None,
            Located::Missing(_) | Located::Journal => return Some(newest),
        };
        let Some(bytes) = bytes else {
            self.want(stream, offset, Need::Chunk, now);
            return self.is_store_failing(now).then_some(newest);
        };
        let batch = batches_of(&bytes).find(|it| end_of(&it.0) > offset);
        let time = batch.map(|(header, place)| {
            let batch = slice_of(stream, &header, end_of(&header), bytes.slice(place));
            first_time(&batch.head, &batch.payload)
        });
        let time = time.filter(|it| it.0 >= 0).unwrap_or(newest);
        let known = &mut state_of(&mut self.partitions, stream)
            .loaded_mut()?
            .batch_times;
        known.truncate(BATCH_TIMES_MAX - 1);
        known.push_front((offset, time));
        Some(time)
    }
}

impl Slices {
    /// Adds as many as fit of `batches`, which end at the offset `end`. Returns true if all do.
    fn add(&mut self, mut batches: Bytes, end: Offset) -> bool {
        let first_of = |batches: &[u8]| batches_of(batches).next();
        while let Some((header, first)) = first_of(&batches) {
            let is_first = self.slices.is_empty();
            let fits = first.end <= self.bytes_left && self.slices.len() < self.limits.slices_max;
            if !(fits || is_first && self.first_whole) {
                return false;
            }
            let (length, end) = if is_first || !self.limits.takes_stretches {
                (first.end, end_of(&header))
            } else if batches.len() <= self.bytes_left {
                (batches.len(), end)
            } else {
                let last = batches_of(&batches[..self.bytes_left]).last();
                let (header, last) = last.expect("the first batch fits");
                (last.end, end_of(&header))
            };
            self.bytes_left = self.bytes_left.saturating_sub(length);
            let slice = slice_of(self.stream, &header, end, batches.split_to(length));
            self.slices.push(slice);
        }
        true
    }
}

/// Returns the batches of a chunk that overlap `offsets`, and the offset at which they end. It
/// walks the batches only as far as the range cuts the chunk.
fn batches_within(bytes: &Bytes, chunk: &Chunk, offsets: Range<Offset>) -> (Bytes, Offset) {
    let mut all = batches_of(bytes);
    let first = all.find(|(header, _)| end_of(header) > offsets.start);
    let batches = bytes.slice(first.map_or(bytes.len(), |(_, place)| place.start)..);
    if chunk.end <= offsets.end {
        return (batches, chunk.end);
    }
    let within = batches_of(&batches).take_while(|(it, _)| it.base_offset < offsets.end.0);
    match within.last() {
        Some((header, place)) => (batches.slice(..place.end), end_of(&header)),
        None => (Bytes::new(), offsets.start),
    }
}

/// Returns the header and the place of each whole batch at the start of `bytes`.
pub(super) fn batches_of(bytes: &[u8]) -> impl Iterator<Item = (BatchHeader, Range<usize>)> {
    let mut position = 0;
    std::iter::from_fn(move || {
        let rest = &bytes[position..];
        let header = BatchHeader::parse(rest).ok()?;
        let size = (header.size()).filter(|it| (BATCH_HEADER_BYTES..=rest.len()).contains(it))?;
        position += size;
        Some((header, position - size..position))
    })
}

pub(super) fn end_of(header: &BatchHeader) -> Offset {
    Offset(
        header
            .base_offset
            .saturating_add(i64::from(header.last_offset_delta) + 1),
    )
}

/// Returns adjacent batches in the form of a journal read. `header` is that of the first.
pub(super) fn slice_of(
    stream: StreamId,
    header: &BatchHeader,
    end: Offset,
    batches: Bytes,
) -> Slice {
    let head = EntryHead {
        stream,
        first: Index(header.base_offset),
        term: Term(header.leader_epoch),
        count: u32::try_from(end.0.saturating_sub(header.base_offset)).unwrap_or(u32::MAX),
        time_max: header.max_timestamp,
        note: Default::default(),
        length: batches.len() as u32,
    };
    Slice {
        head,
        payload: batches,
    }
}
