//! The segment cleaner: relocates the few live entries of old segments to the tail, so that one
//! long-lived entry does not pin a whole segment. While the sorter runs, the cleaner takes only the
//! segments that are too sparse or too damaged for it.
//!
//! Entries are read through the normal read path and staged again as `Moved`, with the same stream,
//! index and term. The old segment is then freed like one whose streams were all trimmed. Padding
//! counts as dead, so this also packs many small write groups. Folded parts that span a victim and
//! other segments are split first (`split`). Between cleanings, the same mechanism merges the parts
//! of fragmented streams (`merging`) and stores entries that the caller rewrites (`rewriting`).

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::entry::{Index, Sequence, Slice, StreamId};
use crate::error::JournalError;
use crate::format::group::{Kind, ROW_BYTES, Row};
use crate::format::pages::RunRecord;
use crate::index::catalog::Catalog;
use crate::index::parts::Part;
use crate::index::scan::SegmentScan;
use crate::index::streams::Stream;
use crate::index::unfold::Unfolding;
use crate::read::plan::Query;
use crate::read::reads::Reads;
use crate::requests::{CLEANING, ReadDone, ReadRequest, Snapshots};
use crate::write::writer::Writer;
use thalweg_base::crc::crc32c;
use thalweg_base::{ByteCount, is_planted};

use super::phase::{
    Cursor, Job, LiveChange, MergeMode, Phase, RewriteState, Search, Split, Victims,
};
use super::trimmed::Trimmed;

/// Bytes read and staged at a time. Where entries are small, fewer are read: at least 16 KiB.
pub const SLICE_BYTES: ByteCount = ByteCount::kib(128);
const SMALL_SLICE_BYTES: ByteCount = ByteCount::kib(16);
/// Entries staged at a time. Reading and staging 1,000 takes 3 to 4 ms of CPU (`benches/stalls`).
const SLICE_ENTRIES: usize = 128;
/// A rewrite hands the caller this many times `SLICE_BYTES` or `SLICE_ENTRIES` at once.
const REWRITTEN_SLICES: usize = 8;
/// Limits of one read during a rewrite.
const REWRITTEN_READ: ByteCount = ByteCount::kib(512);
const REWRITTEN_ENTRIES: usize = 2 * SLICE_ENTRIES;
/// The cleaner pauses while more than this many bytes wait to be written.
pub const UNWRITTEN_BYTES_MAX: ByteCount = ByteCount::kib(256);
/// Streams examined per turn.
const SLOTS_PER_TURN: u32 = 2048;
/// Turns between two checks for cleaning work.
const TURNS_PER_CHECK: u32 = 64;

/// The journal components that the cleaner borrows for one call.
pub struct Context<'a> {
    pub writer: &'a mut Writer,
    pub reads: &'a mut Reads,
    pub snapshots: &'a dyn Snapshots,
}

impl Context<'_> {
    /// Starts a read. If it needs I/O, returns `None`, and `Reads::take_cleaning` has the result
    /// later.
    pub fn start_query(&mut self, query: Query) -> Option<ReadDone> {
        self.reads.start(&mut self.writer.read_view(), query)
    }
}

/// The state of the segment cleaner.
#[derive(Debug)]
pub struct Cleaner {
    pub phase: Phase,
    turns: u32,
    pub search: Search,
    /// The last change of the retained bytes.
    pub last_change: LiveChange,
    /// The scan for segments that have become empty.
    pub sweep: SegmentScan,
    /// The victim segment's runs that belong to folded parts, each with its run number.
    pub found: BTreeMap<StreamId, Vec<(RunRecord, u32)>>,
    /// Streams whose parts were split, and whose states are not yet staged.
    pub split: BTreeSet<StreamId>,
    /// The unfolding in progress of a part that is about to be merged.
    pub unfolding: Option<Unfolding>,
    /// Bytes read to merge parts since the last cleaning.
    pub merged_bytes: u64,
    /// The round-robin cursor over streams whose parts need merging.
    pub merge_cursor: StreamId,
    pub trimmed: Trimmed,
    /// Entries of many streams that were read but not yet staged. Staging them together packs them
    /// densely.
    pub gathered: VecDeque<Slice>,
    pub gathered_bytes: u64,
    pub rewriting: RewriteState,
    /// Streams exempt from relocation because they await a rewrite (`Journal::spare`).
    pub exempt: Vec<StreamId>,
    /// The segments that held the exempt streams when they were exempted.
    pub exempt_segments: BTreeSet<u32>,
    /// The write group that was open when the last slice was staged.
    pub slice_in: Sequence,
    /// The size of the next read, adapted to yield about `SLICE_ENTRIES` entries.
    read_bytes: ByteCount,
    /// Segments that are not cleaned because they have unreadable entries.
    pub stuck: Vec<u32>,
    /// Whether the current work must be aborted, because disk space ran low or a truncation may
    /// have removed entries that were already read.
    pub must_abort: bool,
    /// Bytes relocated since the journal was opened.
    pub relocated_bytes: u64,
    /// Segments to free once the write group that emptied them is durable.
    pub emptied: Vec<u32>,
}

impl Default for Cleaner {
    fn default() -> Self {
        Self {
            phase: Phase::Idle,
            turns: 0,
            search: Search::default(),
            last_change: LiveChange::default(),
            sweep: SegmentScan::default(),
            found: BTreeMap::new(),
            split: BTreeSet::new(),
            unfolding: None,
            merged_bytes: 0,
            merge_cursor: StreamId(0),
            trimmed: Trimmed::default(),
            gathered: VecDeque::new(),
            gathered_bytes: 0,
            rewriting: RewriteState::Idle,
            exempt: Vec::new(),
            exempt_segments: BTreeSet::new(),
            slice_in: Sequence(0),
            read_bytes: SMALL_SLICE_BYTES,
            stuck: Vec::new(),
            must_abort: false,
            relocated_bytes: 0,
            emptied: Vec::new(),
        }
    }
}

impl Cleaner {
    /// Advances cleaning by one step: starts a read or processes its result.
    #[inline]
    pub fn clean(&mut self, context: &mut Context<'_>) {
        // Most turns only count towards the next check of `find_work`.
        if self.is_idle() && self.turns + 1 < TURNS_PER_CHECK {
            self.turns += 1;
            return;
        }
        if !self.must_abort {
            self.stage_rewritten(context.writer);
        }
        let before = self.phase;
        self.step(context);
        let ready = matches!(self.phase, Phase::Staging(_) | Phase::Ending(_));
        if ready && self.phase != before {
            self.step(context);
        }
    }

    /// Returns whether there is no work to continue, to start or to abort.
    fn is_idle(&self) -> bool {
        let has_rewrite = !matches!(self.rewriting, RewriteState::Idle);
        matches!(self.phase, Phase::Idle) && !has_rewrite && !self.must_abort
    }

    /// Schedules a check for work. An idle shard would take minutes for `TURNS_PER_CHECK` turns.
    pub fn schedule_check(&mut self) {
        self.turns = TURNS_PER_CHECK;
        if !self.search.is_urgent {
            // The first slices of a slow search may be outdated.
            self.search = Search::default();
            self.search.is_urgent = true;
        }
    }

    /// Returns whether a scan of the segments goes on in the next turn.
    #[inline]
    pub fn is_scanning(&self) -> bool {
        let is_searching = self.search.is_urgent && self.search.scan.is_active();
        is_searching && matches!(self.phase, Phase::Idle) || self.sweep.is_active()
    }

    /// Marks the work in progress as stale after a stream was truncated or repaired.
    pub fn invalidate(&mut self) {
        let is_missed = is_planted("moved row revives a cut entry");
        self.must_abort = self.phase != Phase::Idle && !is_missed;
    }

    /// Aborts the current work once no read is in flight. Relocating an entry that was truncated
    /// after it was read would overwrite the entry written at its index since.
    fn abort(&mut self, context: &mut Context<'_>) {
        let waits = match self.phase {
            Phase::Paging(_) | Phase::MergePaging(_) | Phase::Reading(_) => true,
            Phase::Idle | Phase::Splitting(_) | Phase::Merging(_) => false,
            Phase::Scanning(_) | Phase::Staging(_) | Phase::Ending(_) => false,
        };
        if waits && context.reads.take_cleaning().is_none() {
            return;
        }
        // The states of streams whose parts were split or unfolded must still be staged.
        let mut split = std::mem::take(&mut self.split);
        if let Phase::Merging(merge) | Phase::MergePaging(merge) = self.phase {
            split.insert(merge.stream);
        }
        self.reset(&mut context.writer.catalog);
        self.split = split;
        self.must_abort = false;
    }

    fn step(&mut self, context: &mut Context<'_>) {
        if self.must_abort {
            self.abort(context);
            return;
        }
        match self.phase {
            Phase::Idle => self.find_work(context),
            Phase::Splitting(split) => self.split(split, context),
            Phase::Paging(split) => match context.reads.take_cleaning().map(|done| done.result) {
                None => {}
                Some(Ok(_)) => self.split(split, context),
                Some(Err(_)) => self.mark_stuck(split.segment, &mut context.writer.catalog),
            },
            Phase::Merging(merge) => self.merge(merge, context),
            Phase::MergePaging(merge) => {
                match context.reads.take_cleaning().map(|done| done.result) {
                    None => {}
                    Some(Ok(_)) => self.merge(merge, context),
                    Some(Err(_)) => self.reset(&mut context.writer.catalog),
                }
            }
            Phase::Scanning(cursor) => self.gather(cursor, context),
            Phase::Reading(cursor) => {
                if let Some(done) = context.reads.take_cleaning()
                    && let Some(cursor) =
                        self.entries_read(cursor, done, &mut context.writer.catalog)
                {
                    self.gather(cursor, context);
                }
            }
            // The caller takes what was gathered: see `rewriting`.
            Phase::Staging(cursor) if cursor.job.is_rewritten() => {}
            Phase::Staging(cursor) => {
                if self.relocate(cursor.job, context.writer) {
                    self.phase = Phase::Scanning(cursor);
                }
            }
            Phase::Ending(job) => {
                let is_done = if job.is_rewritten() {
                    self.is_rewrite_staged()
                } else {
                    self.relocate(job, context.writer)
                };
                if is_done {
                    self.end(job, &mut context.writer.catalog);
                }
            }
        }
    }

    fn find_work(&mut self, context: &mut Context<'_>) {
        self.turns += 1;
        if self.turns < TURNS_PER_CHECK {
            self.start_rewrite(context);
            return;
        }
        self.turns = 0;
        if self.resolve_truncated(context) {
            return;
        }
        self.continue_search(context.writer);
        if self.search.scan.is_active() {
            if self.search.is_urgent {
                self.turns = TURNS_PER_CHECK;
            }
            return;
        }
        let victims = self.select_victims(context.writer);
        if self.may_merge(victims.is_some(), context.writer) && self.start_merge(context) {
            return;
        }
        self.merged_bytes = 0;
        if let Some(victims) = victims {
            context.writer.catalog.cleaned = Some(victims.range());
            self.split(Split::of(victims), context);
        } else {
            self.relocate_trimmed(context);
        }
    }

    /// Starts reading the victims' live entries, once no folded part spans a victim.
    pub fn start_gathering(&mut self, victims: Victims, context: &mut Context<'_>) {
        let cursor = Cursor {
            job: Job::Victims(victims),
            slot: 0,
            from: Index(i64::MIN),
        };
        self.gather(cursor, context);
    }

    /// Excludes `segment` from cleaning and resets the cleaner. The other victims are retried
    /// later.
    pub fn mark_stuck(&mut self, segment: u32, catalog: &mut Catalog) {
        self.stuck.push(segment);
        self.reset(catalog);
    }

    /// Discards unfinished work and returns to the idle phase.
    pub fn reset(&mut self, catalog: &mut Catalog) {
        self.found.clear();
        self.split.clear();
        self.unfolding = None;
        self.gathered.clear();
        self.gathered_bytes = 0;
        self.phase = Phase::Idle;
        self.rewriting.abort();
        catalog.cleaned = None;
    }

    /// Returns whether the part can be relocated: its segments are readable and no longer replayed.
    pub fn is_settled(&self, part: &Part, replay_from: u32) -> bool {
        part.segment < replay_from && !self.is_stuck(part)
    }

    /// Returns whether any of the part's segments has unreadable entries.
    pub fn is_stuck(&self, part: &Part) -> bool {
        part.segments().any(|it| self.stuck.contains(&it))
    }

    /// Returns whether enough entries have been gathered to stage.
    fn has_slice(&self, job: Job) -> bool {
        // Rewrites run on another thread, so they can take more at a time.
        let times = if job.is_rewritten() {
            REWRITTEN_SLICES
        } else {
            1
        };
        self.gathered_bytes >= times as u64 * SLICE_BYTES.0
            || self.gathered.len() >= times * SLICE_ENTRIES
    }

    /// Reads the entries of one stream after the other, until there is enough to stage.
    pub fn gather(&mut self, mut cursor: Cursor, context: &mut Context<'_>) {
        let last_slot = cursor.slot.saturating_add(SLOTS_PER_TURN);
        loop {
            if self.has_slice(cursor.job) {
                self.phase = Phase::Staging(cursor);
                return;
            }
            if cursor.slot >= context.writer.catalog.streams.slots() {
                self.phase = Phase::Ending(cursor.job);
                return;
            }
            let Some(request) = self.next_request(&cursor, &context.writer.catalog) else {
                cursor.slot = match cursor.job {
                    Job::Victims(_) => cursor.slot + 1,
                    Job::Parts(_) => u32::MAX,
                };
                cursor.from = Index(i64::MIN);
                if cursor.slot >= last_slot {
                    self.phase = Phase::Scanning(cursor);
                    return;
                }
                continue;
            };
            self.phase = Phase::Reading(cursor);
            let Some(done) = context.start_query(Query::Read(request)) else {
                return;
            };
            match self.entries_read(cursor, done, &mut context.writer.catalog) {
                Some(next) => cursor = next,
                None => return,
            }
        }
    }

    /// Returns the next read for the stream at the cursor, if anything is left.
    fn next_request(&self, cursor: &Cursor, catalog: &Catalog) -> Option<ReadRequest> {
        let (stream, part) = next_part(cursor, catalog)?;
        // Rewrites run on another thread, so they can take more at a time.
        let (bytes_max, entries_max) = if cursor.job.is_rewritten() {
            (REWRITTEN_READ, REWRITTEN_ENTRIES)
        } else {
            (self.read_bytes, usize::MAX)
        };
        Some(ReadRequest {
            token: CLEANING,
            stream: stream.id,
            from: part.first.max(stream.first).max(cursor.from),
            until: part.end,
            bytes_max,
            first_whole: true,
            entries_max,
        })
    }

    /// Queues the entries read and returns the advanced cursor, or `None` if the work was aborted.
    fn entries_read(
        &mut self,
        mut cursor: Cursor,
        done: ReadDone,
        catalog: &mut Catalog,
    ) -> Option<Cursor> {
        match done.result {
            Ok(slices) if !slices.is_empty() => {
                self.adapt_read_size(&slices);
                for slice in slices {
                    cursor.from = slice.head.end();
                    self.gathered_bytes += weight(&slice);
                    self.gathered.push_back(slice);
                }
                Some(cursor)
            }
            // The stream was trimmed or dropped meanwhile. The next read covers what is left.
            Err(JournalError::OutOfRange) => Some(cursor),
            result => {
                let part = next_part(&cursor, catalog).map(|(_, part)| part.segment);
                let Some(segment) = part.or(cursor.job.first_segment()) else {
                    self.reset(catalog);
                    return None;
                };
                thalweg_base::error!(
                    segment,
                    error = ?result.err(),
                    "entries of an old segment cannot be read; it is kept as it is"
                );
                self.mark_stuck(segment, catalog);
                None
            }
        }
    }

    /// Adapts the read size to the mean size of the entries just read.
    fn adapt_read_size(&mut self, slices: &[Slice]) {
        let bytes: u64 = slices.iter().map(|it| u64::from(it.head.length)).sum();
        let slice = bytes / slices.len() as u64 * SLICE_ENTRIES as u64;
        self.read_bytes = ByteCount(slice.clamp(SMALL_SLICE_BYTES.0, SLICE_BYTES.0));
    }

    /// Stages the next portion of the gathered entries. Returns true if none are left.
    fn relocate(&mut self, job: Job, writer: &mut Writer) -> bool {
        if matches!(job, Job::Parts(_)) && writer.files.is_disk_full() {
            // Yield to segment cleaning, which frees space.
            self.reset(&mut writer.catalog);
            return false;
        }
        let mut gathered = std::mem::take(&mut self.gathered);
        self.gathered_bytes -= self.stage(job, &mut gathered, writer);
        self.gathered = gathered;
        self.gathered.is_empty()
    }

    /// Stages a portion of the entries in `from`, as far as they are still live and there is space.
    /// Returns the `weight` of the entries consumed.
    pub fn stage(&mut self, job: Job, from: &mut VecDeque<Slice>, writer: &mut Writer) -> u64 {
        let mut staged = 0;
        if !writer.admits_background(UNWRITTEN_BYTES_MAX.0, self.slice_in) {
            return staged;
        }
        for _ in 0..SLICE_ENTRIES {
            let Some(slice) = from.front().filter(|_| staged < SLICE_BYTES.0) else {
                break;
            };
            let head = slice.head;
            let mut row = Row::of(Kind::Moved, &head, slice.payload.len() as u32);
            // The start of a hole may have been trimmed by now, along with its part.
            let first = writer.catalog.streams.get(head.stream).map(|it| it.first);
            row.clip(first.unwrap_or(head.first), head.end());
            if needs_relocation(head.stream, row.first, job, &writer.catalog) {
                row.body_sum = crc32c(&slice.payload);
                if writer.put(&row, &[], &slice.payload, None).is_err() {
                    break;
                }
                self.relocated_bytes += u64::from(head.length);
            }
            staged += weight(slice);
            from.pop_front();
        }
        // Rows of an open group cannot be read, and these were readable before.
        writer.seal_open_rows();
        self.slice_in = writer.staged();
        staged
    }

    fn end(&mut self, job: Job, catalog: &mut Catalog) {
        self.reset(catalog);
        // More segments may wait to be cleaned.
        self.schedule_check();
        let victims = match job {
            Job::Victims(victims) => victims,
            Job::Parts(merge) => {
                if merge.mode == MergeMode::Rewrite {
                    self.rewriting = RewriteState::Ended(Some(merge.end));
                }
                return;
            }
        };
        let left = catalog.segments.range(victims.range());
        let left = left.filter(|(_, segment)| segment.parts > 0);
        self.stuck.extend(left.map(|(number, _)| *number));
    }
}

/// Returns the next part to read of the stream at the cursor. The part is never folded.
fn next_part<'a>(cursor: &Cursor, catalog: &'a Catalog) -> Option<(&'a Stream, &'a Part)> {
    let stream = catalog.streams.at(cursor.slot)?;
    let mut parts = stream.parts.iter();
    let part = parts.find(|it| cursor.job.holds(stream.id, it) && it.end > cursor.from)?;
    debug_assert!(part.end > stream.first, "a trimmed part: {stream:?}");
    Some((stream, part))
}

/// Returns whether the stream's entry at `index` is live and still has to be relocated.
fn needs_relocation(stream: StreamId, index: Index, job: Job, catalog: &Catalog) -> bool {
    let Some(stream) = catalog.streams.get(stream) else {
        return false;
    };
    let part = stream.part_at(index).map(|number| &stream.parts[number]);
    part.is_some_and(|part| job.holds(stream.id, part))
}

/// Returns the bytes that an entry occupies when staged: its payload and its row.
pub fn weight(slice: &Slice) -> u64 {
    u64::from(slice.head.length) + ROW_BYTES as u64
}
