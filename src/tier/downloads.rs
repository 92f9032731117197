//! Reads footers and chunks from the object store: what readers wait for, in the order of their
//! arrival, and ahead of those who read on.
//!
//! The read-ahead belongs to the blocks and not to a reader, as in the kernel's page cache. So any
//! number of consumers can read one partition at different offsets.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::Arc;

use super::cache::{Cache, ObjectId};
use super::format::{Chunk, FOOTER_GUESS_BYTES, Footer, FooterError};
use super::key::Object;
use super::locate::{ChunkPlace, Located, Unreadable};
use super::store::{Kind, Purpose, Response, unexpected_output};
use super::tiering::{Context, Tiering};
use thalweg_base::{Span, Ticks};
use thalweg_journal::StreamId;
use thalweg_log::{Offset, Partitions};
use thalweg_runtime::store::{StoreError, StoreOp, StoreOutput};

/// The read-ahead doubles from the first of these to the second, as long as its reader waits.
const WINDOW_BYTES_MIN: usize = 1 << 20;
const WINDOW_BYTES_MAX: usize = 32 << 20;
/// A window is read in at least two requests of up to this size. Each request has a price and costs
/// the store and the client CPU time, whatever its size.
const REQUEST_BYTES_MAX: usize = 4 << 20;
/// No read-ahead starts while this many reads are in flight, so that others need not wait.
const READ_AHEAD_IN_FLIGHT_MAX: usize = 48;
/// The offsets that readers wait for. Further readers are woken at the next tick.
const WANTED_MAX: usize = 1_024;
/// An offset is no longer wanted if no reader has requested it for two ticks.
const WANTED_KEPT: Span = Span::seconds(11);
/// How often a read that lacks memory is tried again, since blocks become evictable with time.
const MEMORY_RETRY_WAIT: Span = Span::seconds(1);

/// How much a reader needs of the object that has its offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Need {
    Footer,
    /// The one chunk that a search looks into.
    Chunk,
    /// As many chunks as a fetch should get.
    Block,
}

type Wanted = (StreamId, Offset, Need);

#[derive(Debug)]
pub(super) struct Downloads {
    pub cache: Cache,
    /// The keys of `requested_at`, in the order of their first request.
    wanted: VecDeque<Wanted>,
    requested_at: BTreeMap<Wanted, Ticks>,
    /// The partitions whose readers have waited since the last tick.
    waiting: BTreeSet<StreamId>,
    /// The objects whose last read the store has refused, and when.
    failed_at: BTreeMap<ObjectId, Ticks>,
    /// Whether the first wanted offset lacks memory. Nothing else gets any until it has.
    pub lacks_memory: bool,
    /// An estimate of the number of readers, among whom the memory is divided.
    readers: usize,
    pub fetched_bytes: u64,
}

/// A read of the last bytes of an object.
#[derive(Debug)]
pub(super) struct FooterRead {
    stream: StreamId,
    id: ObjectId,
    key: String,
    bytes: u32,
}

/// A read of a block.
#[derive(Debug)]
pub(super) struct ChunksRead {
    stream: StreamId,
    id: ObjectId,
    footer: Arc<Footer>,
    chunks: Range<usize>,
}

/// The state of a wanted offset.
enum Progress {
    /// Its readers can continue.
    Ready,
    Loading,
    /// The store or the memory allows no further request.
    Blocked,
}

impl Downloads {
    pub fn new(bytes_max: usize) -> Self {
        Self {
            cache: Cache::new(bytes_max),
            wanted: VecDeque::new(),
            requested_at: BTreeMap::new(),
            waiting: BTreeSet::new(),
            failed_at: BTreeMap::new(),
            lacks_memory: false,
            readers: 1,
            fetched_bytes: 0,
        }
    }

    pub fn has_wanted(&self) -> bool {
        !self.wanted.is_empty()
    }

    fn is_retry(&self, id: ObjectId) -> bool {
        self.failed_at.contains_key(&id)
    }

    fn note_result(&mut self, id: ObjectId, result: &Result<Response, StoreError>, now: Ticks) {
        match result {
            Ok(_) | Err(StoreError::NotFound) => self.failed_at.remove(&id),
            Err(_) => self.failed_at.insert(id, now),
        };
    }

    /// Returns the bytes that one reader may have loaded or loading.
    fn reader_bytes_max(&self) -> usize {
        self.cache.read_ahead_bytes_max() / self.readers
    }
}

impl Tiering {
    /// Loads what a reader needs at `offset`. Its partition's readers are woken once that is there,
    /// and at the next tick.
    pub(super) fn want(&mut self, stream: StreamId, offset: Offset, need: Need, now: Ticks) {
        let (downloads, wanted) = (&mut self.downloads, (stream, offset, need));
        downloads.waiting.insert(stream);
        if let Some(requested_at) = downloads.requested_at.get_mut(&wanted) {
            *requested_at = now;
        } else if downloads.wanted.len() < WANTED_MAX {
            downloads.wanted.push_back(wanted);
            downloads.requested_at.insert(wanted, now);
            self.wake();
        }
    }

    /// Wakes the readers that wait, and forgets what those that have gone were waiting for.
    pub(super) fn tick_downloads(&mut self, log: &mut Partitions, now: Ticks) {
        let downloads = &mut self.downloads;
        (downloads.requested_at).retain(|_, at| now.since(*at) < WANTED_KEPT);
        (downloads.wanted).retain(|it| downloads.requested_at.contains_key(it));
        (downloads.failed_at).retain(|_, at| now.since(*at) < WANTED_KEPT);
        downloads.cache.drop_idle(now);
        for stream in std::mem::take(&mut downloads.waiting) {
            self.wake_readers(stream, log);
        }
    }

    pub(super) fn advance_downloads(&mut self, context: &mut Context<'_>) {
        let downloads = &mut self.downloads;
        downloads.lacks_memory = false;
        downloads.readers = (downloads.cache.partitions())
            .max(downloads.wanted.len())
            .max(1);
        let mut is_blocked = false;
        for wanted in std::mem::take(&mut downloads.wanted) {
            match self.load_wanted(wanted, is_blocked, context) {
                Progress::Ready => {
                    self.downloads.requested_at.remove(&wanted);
                    self.wake_readers(wanted.0, context.log);
                    continue;
                }
                Progress::Loading => {}
                Progress::Blocked => is_blocked = true,
            }
            self.downloads.wanted.push_back(wanted);
        }
    }

    /// Starts the next read for a wanted offset, unless an earlier one `is_blocked`.
    fn load_wanted(
        &mut self,
        (stream, offset, need): Wanted,
        is_blocked: bool,
        context: &mut Context<'_>,
    ) -> Progress {
        let now = context.now;
        if !self.lead(stream, context.log) {
            return Progress::Ready;
        }
        let number = self.partitions[&stream].leadership.number;
        let place = match self.locate(stream, offset, now) {
            Located::Journal | Located::Missing(_) => return Progress::Ready,
            Located::Chunk(_) if need == Need::Footer => return Progress::Ready,
            Located::Pending => return Progress::Loading,
            // The footer that a search needs is there, and has no later batch.
            Located::NeedsFooter(span) if need == Need::Footer && span.first > offset => {
                return Progress::Ready;
            }
            Located::NeedsFooter(span) => {
                let id = (number, span.object);
                if self.downloads.cache.has_footer(id) {
                    return Progress::Loading;
                }
                if let Some(waiting) = self.wait_for_store(id, is_blocked, now) {
                    return waiting;
                }
                self.read_footer(stream, id, now);
                return Progress::Loading;
            }
            Located::Chunk(place) => place,
        };
        match self.downloads.cache.block_of(place.id, place.index) {
            Some((_, block)) if block.is_loaded() => return Progress::Ready,
            Some((_, block)) => {
                block.is_awaited = true;
                return Progress::Loading;
            }
            None => {}
        }
        if let Some(waiting) = self.wait_for_store(place.id, is_blocked, now) {
            return waiting;
        }
        let window = WINDOW_BYTES_MIN.min(self.downloads.reader_bytes_max() / 2);
        let chunks = self.next_chunks(&place, if need == Need::Block { window } else { 0 });
        if self.read_chunks(stream, &place, chunks, (true, window), now) {
            return Progress::Loading;
        }
        self.downloads.lacks_memory = true;
        self.store.wake_by(now + MEMORY_RETRY_WAIT);
        Progress::Blocked
    }

    /// Returns the state of a wanted offset whose object may not be read now, or else `None`. An
    /// object that the store has refused blocks no other.
    fn wait_for_store(&mut self, id: ObjectId, is_blocked: bool, now: Ticks) -> Option<Progress> {
        let is_retry = self.downloads.is_retry(id);
        if is_blocked || self.identity.is_absent() {
            return Some(Progress::Blocked);
        }
        let waiting = if is_retry {
            Progress::Loading
        } else {
            Progress::Blocked
        };
        (!self.store.may_start(Kind::Read.lane(is_retry), now)).then_some(waiting)
    }

    /// Starts to read what follows the chunk at `place`, which a fetch has just reached.
    pub(super) fn read_ahead(&mut self, stream: StreamId, mut place: ChunkPlace, now: Ticks) {
        let window_max = WINDOW_BYTES_MAX.min(self.downloads.reader_bytes_max());
        let Some((_, block)) = self.downloads.cache.block_of(place.id, place.index) else {
            return;
        };
        let growth = 1 + usize::from(std::mem::take(&mut block.is_awaited));
        let window = (block.window.max(WINDOW_BYTES_MIN / 2) * growth).min(window_max);
        let request_bytes = REQUEST_BYTES_MAX.min(window / 2);
        let mut ahead = 0;
        while ahead < window && self.may_read_ahead(now) {
            if place.index >= place.span_end() {
                let Some(next) = self.next_object(stream, &place, now) else {
                    return;
                };
                place = next;
                continue;
            }
            let chunks = match self.downloads.cache.block_of(place.id, place.index) {
                Some((_, block)) => {
                    block.window = window;
                    place.index..block.end
                }
                None => {
                    let chunks = self.next_chunks(&place, request_bytes);
                    let part = (place.id.1, Some(place.index));
                    if ahead + range_of(&place.footer, &chunks).count() > window
                        || self.failure_of(stream, part, now).is_some()
                        || self.downloads.is_retry(place.id)
                        || !self.read_chunks(stream, &place, chunks.clone(), (false, window), now)
                    {
                        break;
                    }
                    self.wake();
                    chunks
                }
            };
            ahead += range_of(&place.footer, &chunks).count();
            place.index = chunks.end;
        }
        // The next object's footer is needed a round trip before its chunks.
        if window > WINDOW_BYTES_MIN * 2 && self.may_read_ahead(now) {
            self.next_object(stream, &place, now);
        }
    }

    fn may_read_ahead(&mut self, now: Ticks) -> bool {
        !self.downloads.lacks_memory
            && self.store.in_flight(Kind::Read) < READ_AHEAD_IN_FLIGHT_MAX
            && !self.identity.is_absent()
            && self.store.may_start(Kind::Read.lane(false), now)
    }

    /// Returns the first chunk after the span of `place`, or else starts to read its footer.
    fn next_object(
        &mut self,
        stream: StreamId,
        place: &ChunkPlace,
        now: Ticks,
    ) -> Option<ChunkPlace> {
        match self.locate(stream, place.span.end, now) {
            Located::Chunk(next) => return Some(next),
            Located::NeedsFooter(span) => {
                let id = (place.id.0, span.object);
                if !self.downloads.cache.has_footer(id) && !self.downloads.is_retry(id) {
                    self.read_footer(stream, id, now);
                    self.wake();
                }
            }
            Located::Pending | Located::Missing(_) | Located::Journal => {}
        }
        None
    }

    /// Returns the chunks from `place` on that no block has, up to `bytes_max` but at least one.
    fn next_chunks(&self, place: &ChunkPlace, bytes_max: usize) -> Range<usize> {
        let cached = self.downloads.cache.next_block(place.id, place.index);
        let end = place.span_end().min(cached.unwrap_or(usize::MAX));
        let limit = place.chunk().range().start + bytes_max as u64;
        let chunks = &place.footer.chunks[place.index..end];
        let count = chunks.partition_point(|chunk| chunk.range().end <= limit);
        place.index..place.index + count.max(1)
    }

    fn read_footer(&mut self, stream: StreamId, id: ObjectId, now: Ticks) {
        let loaded = self.partitions[&stream].loaded();
        let prefix = &loaded.expect("it has a span").prefix;
        let read = FooterRead {
            stream,
            id,
            key: Object::Data(id.1).key(prefix),
            // A smaller object has fewer chunks.
            bytes: (id.1.bytes / 1_024).clamp(1_024, FOOTER_GUESS_BYTES),
        };
        self.downloads.cache.begin_footer(id, now);
        self.start_footer_read(read, now);
    }

    fn start_footer_read(&mut self, read: FooterRead, now: Ticks) {
        // Azure cannot read a suffix, so the range follows from the listed size.
        let (key, size) = (read.key.clone(), u64::from(read.id.1.bytes));
        let range = size.saturating_sub(read.bytes.into())..size;
        self.downloads.fetched_bytes += range.end - range.start;
        let op = StoreOp::Get {
            key: key.clone(),
            range,
        };
        let parse = move |output| match output {
            StoreOutput::Bytes(tail) => match Footer::parse(&tail, &key, size) {
                Err(error @ FooterError::Version(_)) => {
                    Err(StoreError::Failed(format!("{key}: {error}")))
                }
                footer => Ok(Response::Footer(footer)),
            },
            _ => Err(unexpected_output()),
        };
        let is_retry = self.downloads.is_retry(read.id);
        (self.store).start_parsed((Purpose::Footer(read), is_retry), op, now, parse);
    }

    /// Starts to read `chunks` as a block, unless the memory does not allow that.
    fn read_chunks(
        &mut self,
        stream: StreamId,
        place: &ChunkPlace,
        chunks: Range<usize>,
        reader: (bool, usize),
        now: Ticks,
    ) -> bool {
        let (id, footer) = (place.id, place.footer.clone());
        let range = range_of(&footer, &chunks);
        let (start, bytes) = (range.start, range.end - range.start);
        let block = (id, chunks.clone());
        if !(self.downloads.cache).begin_block(block, bytes as usize, reader, now) {
            return false;
        }
        self.downloads.fetched_bytes += bytes;
        let (key, verified) = (footer.key.clone(), chunks.clone());
        let parse = move |output| {
            let StoreOutput::Bytes(bytes) = output else {
                return Err(unexpected_output());
            };
            let intact = footer.chunks[verified].iter().take_while(|chunk| {
                let Range { start: from, end } = chunk.range();
                let found = bytes.get((from - start) as usize..(end - start) as usize);
                found.is_some_and(|it| chunk.is_intact(it))
            });
            let intact = intact.count();
            Ok(Response::Chunks(bytes, intact))
        };
        let footer = place.footer.clone();
        let read = ChunksRead {
            stream,
            id,
            footer,
            chunks,
        };
        let purpose = (Purpose::Chunks(read), self.downloads.is_retry(id));
        (self.store).start_parsed(purpose, StoreOp::Get { key, range }, now, parse);
        self.store.pace(Kind::Read, bytes, now);
        true
    }

    pub(super) fn on_footer_read(
        &mut self,
        read: FooterRead,
        result: Result<Response, StoreError>,
        now: Ticks,
    ) {
        let (stream, id) = (read.stream, read.id);
        self.downloads.note_result(id, &result, now);
        match result {
            Ok(Response::Footer(Ok(footer))) => {
                self.note_readable(stream, id, None);
                return self.downloads.cache.add_footer(id, footer, now);
            }
            Ok(Response::Footer(Err(FooterError::Longer(bytes)))) if bytes > read.bytes => {
                return self.start_footer_read(FooterRead { bytes, ..read }, now);
            }
            Ok(_) => self.note_unreadable(stream, id, None, false, now),
            Err(StoreError::NotFound) => self.note_unreadable(stream, id, None, true, now),
            Err(_) => {}
        }
        self.downloads.cache.remove_footer(id);
    }

    pub(super) fn on_chunks_read(
        &mut self,
        read: &ChunksRead,
        result: Result<Response, StoreError>,
        now: Ticks,
    ) {
        let (stream, id, first) = (read.stream, read.id, read.chunks.start);
        self.downloads.note_result(id, &result, now);
        let Ok(Response::Chunks(bytes, intact)) = result else {
            if matches!(result, Err(StoreError::NotFound)) {
                self.note_unreadable(stream, id, None, true, now);
            }
            return self.downloads.cache.remove_block(id, first);
        };
        let end = first + intact;
        self.downloads.cache.fill_block(id, first..end, bytes, now);
        if intact > 0 {
            self.note_readable(stream, id, Some(first..end));
        }
        if end < read.chunks.end {
            self.note_unreadable(stream, id, Some((end, read.footer.chunks[end])), false, now);
        }
    }

    /// Records a failed read. A wrong checksum is certain only the second time.
    fn note_unreadable(
        &mut self,
        stream: StreamId,
        (number, object): ObjectId,
        chunk: Option<(usize, Chunk)>,
        is_certain: bool,
        failed_at: Ticks,
    ) {
        if self.identity.is_absent() {
            return;
        }
        let offsets = chunk.map_or(object.first..object.end, |(_, it)| it.first..it.end);
        let chunk = chunk.map(|(index, _)| index);
        let partition = self.partitions.get_mut(&stream);
        let partition = partition.filter(|it| it.leadership.number == number);
        let loaded = partition.and_then(|it| it.loaded_mut());
        if let Some(loaded) = loaded.filter(|it| offsets.end > it.index.start()) {
            let is_certain = is_certain || loaded.unreadable.contains_key(&(object, chunk));
            let failure = Unreadable {
                offsets,
                failed_at,
                is_certain,
            };
            loaded.unreadable.insert((object, chunk), failure);
        }
    }

    /// Forgets the failures of an object as a whole, and of the `chunks` that were read.
    fn note_readable(&mut self, stream: StreamId, id: ObjectId, chunks: Option<Range<usize>>) {
        if let Some(loaded) = self
            .partitions
            .get_mut(&stream)
            .and_then(|it| it.loaded_mut())
        {
            let was_read = |chunk: usize| chunks.as_ref().is_some_and(|it| it.contains(&chunk));
            (loaded.unreadable).retain(|part, _| part.0 != id.1 || !part.1.is_none_or(was_read));
        }
    }
}

/// Returns the place of adjacent chunks in their object.
fn range_of(footer: &Footer, chunks: &Range<usize>) -> Range<u64> {
    footer.chunks[chunks.start].range().start..footer.chunks[chunks.end - 1].range().end
}
