//! Finds the chunk that has the next batch at or after an offset, and decides when records count as
//! missing.
//!
//! A deposed leader finds objects gone that its successor has deleted, and a node with the wrong
//! bucket finds none. So an unreadable object is reported only after the identity object has been
//! read and the metadata confirmed, both since the failure.

use std::ops::Range;
use std::sync::Arc;

use super::cache::ObjectId;
use super::downloads::Need;
use super::format::{Chunk, Footer};
use super::index::Span;
use super::key::{DataObject, Object};
use super::tiering::{Tiering, state_of};
use thalweg_base::Ticks;
use thalweg_journal::StreamId;
use thalweg_log::{LogError, Offset};

/// The time after which a missing object is read again, since an operator may have restored it.
pub(super) const MISSING_RETRY_WAIT: thalweg_base::Span = thalweg_base::Span::seconds(30);
/// The unreadable parts of a partition that one tick reads again.
const RETRIED_PARTS_MAX: usize = 16;
/// The time between two log lines about the same missing range.
const MISSING_LOG_INTERVAL: thalweg_base::Span = thalweg_base::Span::seconds(300);

/// One chunk of an object, or all of it.
pub(super) type Part = (DataObject, Option<usize>);

/// A part that could not be read.
#[derive(Clone, Debug)]
pub(super) struct Unreadable {
    pub offsets: Range<Offset>,
    pub failed_at: Ticks,
    /// False after the first wrong checksum, which may have come from the network.
    pub is_certain: bool,
}

/// A chunk of a known footer.
#[derive(Clone, Debug)]
pub(super) struct ChunkPlace {
    pub id: ObjectId,
    pub span: Span,
    pub footer: Arc<Footer>,
    pub index: usize,
}

/// Where the next batch is, as far as is known without the store.
#[derive(Debug)]
pub(super) enum Located {
    /// The chunk may not be loaded.
    Chunk(ChunkPlace),
    /// The footer of this span's object is needed.
    NeedsFooter(Span),
    /// The partition is being loaded, or a failure is being verified.
    Pending,
    Missing(Range<Offset>),
    /// No object has a later batch.
    Journal,
}

impl ChunkPlace {
    pub fn chunk(&self) -> &Chunk {
        &self.footer.chunks[self.index]
    }

    /// Returns the index after the last chunk that the span has.
    pub fn span_end(&self) -> usize {
        (self.footer.chunks).partition_point(|chunk| chunk.first < self.span.end)
    }
}

impl Tiering {
    /// Locates the first batch of a validated partition that ends above `from`.
    pub(super) fn locate(&mut self, stream: StreamId, mut from: Offset, now: Ticks) -> Located {
        loop {
            let partition = &self.partitions[&stream];
            let Some(index) = partition.loaded().map(|it| &it.index) else {
                self.request_load(stream, true, now);
                return Located::Pending;
            };
            from = from.max(index.start());
            let span = match index.spans_from(from).next().copied() {
                Some(span) if span.first <= from => span,
                Some(span) => return Located::Missing(from..span.first),
                None if from < index.end() => return Located::Missing(from..index.end()),
                None => return Located::Journal,
            };
            let place = match self.first_chunk_of(stream, span, now) {
                Located::Chunk(place) => place,
                other => return other,
            };
            let chunks = &place.footer.chunks[..place.span_end()];
            let index = chunks.partition_point(|chunk| chunk.end <= from);
            let next = chunks.get(index).map_or(span.end, |chunk| chunk.first);
            let mut gaps = place.footer.gaps.iter();
            if let Some(gap) = gaps.find(|gap| gap.end > from && gap.start < next) {
                return Located::Missing(gap.start..gap.end.min(span.end));
            }
            if index < chunks.len() {
                return self.unless_unreadable(stream, ChunkPlace { index, ..place }, now);
            }
            from = span.end;
        }
    }

    /// Returns the place of chunk 0 of a span's object, which need not exist, once its footer is
    /// loaded.
    pub(super) fn first_chunk_of(&mut self, stream: StreamId, span: Span, now: Ticks) -> Located {
        let id = (self.partitions[&stream].leadership.number, span.object);
        if let Some(failure) = self.failure_of(stream, (span.object, None), now) {
            return self.verify(failure, span.first..span.end);
        }
        match self.downloads.cache.footer(id, now) {
            Some(footer) => Located::Chunk(ChunkPlace {
                id,
                span,
                footer,
                index: 0,
            }),
            None => Located::NeedsFooter(span),
        }
    }

    pub(super) fn unless_unreadable(
        &mut self,
        stream: StreamId,
        place: ChunkPlace,
        now: Ticks,
    ) -> Located {
        let (chunk, span) = (place.chunk(), place.span);
        match self.failure_of(stream, (span.object, Some(place.index)), now) {
            Some(it) => self.verify(it, chunk.first.max(span.first)..chunk.end.min(span.end)),
            None => Located::Chunk(place),
        }
    }

    /// Returns when a part was found unreadable, unless it is time to read it again.
    pub(super) fn failure_of(&self, stream: StreamId, part: Part, now: Ticks) -> Option<Ticks> {
        let unreadable = self.partitions[&stream].loaded()?.unreadable.get(&part)?;
        let is_recent = now.since(unreadable.failed_at) < MISSING_RETRY_WAIT;
        let is_of_own_store = self.identity.absent_at < Some(unreadable.failed_at);
        (unreadable.is_certain && is_recent && is_of_own_store).then_some(unreadable.failed_at)
    }

    /// Reads an unreadable part of a loaded partition again if that is due, since it counts as
    /// missing also while no client asks for it.
    pub(super) fn retry_unreadable(&mut self, stream: StreamId, now: Ticks) {
        let parts = self.partitions[&stream]
            .loaded()
            .into_iter()
            .flat_map(|it| &it.unreadable);
        let due =
            parts.filter(|it| it.1.is_certain && self.failure_of(stream, *it.0, now).is_none());
        let offsets = Vec::from_iter(due.map(|it| it.1.offsets.start).take(RETRIED_PARTS_MAX));
        for offset in offsets {
            self.want(stream, offset, Need::Chunk, now);
        }
    }

    fn verify(&mut self, failed_at: Ticks, offsets: Range<Offset>) -> Located {
        match self.identity.is_verified_since(failed_at) && failed_at < self.confirmed_at {
            true => Located::Missing(offsets),
            false => Located::Pending,
        }
    }

    /// Logs a missing range that a client has requested, and returns the client's error.
    pub(super) fn report_missing(
        &mut self,
        stream: StreamId,
        Range { start, end }: Range<Offset>,
        now: Ticks,
    ) -> LogError {
        if let Some(loaded) = state_of(&mut self.partitions, stream).loaded_mut()
            && (loaded.logged_missing)
                .is_none_or(|(logged, at)| logged != end || now.since(at) >= MISSING_LOG_INTERVAL)
        {
            loaded.logged_missing = Some((end, now));
            let span = loaded.index.spans_from(start).next();
            let object = span.filter(|it| it.first <= start).map(|it| it.object);
            thalweg_base::error!(
                topic = &*loaded.topic,
                partition = loaded.partition,
                prefix = &*loaded.prefix,
                object = object.map(|it| Object::Data(it).key(&loaded.prefix)),
                "the offsets {} to {} are missing or damaged in the object store, and consumers \
                 get CORRUPT_MESSAGE there: restore the object, or let them seek to offset {}",
                start.0,
                end.0 - 1,
                end.0
            );
        }
        LogError::RemoteMissing { first: start, end }
    }
}
