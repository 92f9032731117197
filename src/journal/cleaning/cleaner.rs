//! Carrying forward what little still lives in old segments, so that one long-lived entry does not
//! keep a whole segment.
//!
//! What is carried is read like any other read and staged again as `Moved`: same stream, index and
//! term, a new place. The old segment is then as free as one whose streams were all trimmed.
//! Padding counts as dead, so many small write groups are packed by this, too. Parts that are
//! folded over a victim and other segments are split first (`split`). Between two cleanings, parts
//! of streams that have too many are carried together in the same way (`joining`), and entries that
//! the caller makes anew (`rewriting`).

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::base::crc::crc32c;
use crate::base::{ByteCount, is_planted};
use crate::journal::entry::{Index, Sequence, Slice, StreamId};
use crate::journal::error::JournalError;
use crate::journal::format::group::{Kind, ROW_BYTES, Row};
use crate::journal::format::pages::RunRecord;
use crate::journal::index::book::{Book, Segment};
use crate::journal::index::parts::Part;
use crate::journal::index::streams::Stream;
use crate::journal::index::unfold::Unfolding;
use crate::journal::read::plan::Asked;
use crate::journal::read::reads::Reads;
use crate::journal::requests::{CLEANING, ReadDone, ReadRequest, Snapshots};
use crate::journal::write::writer::Writer;

use super::phase::{Aim, Load, Phase, Reached, Split, Stage, Victims};

/// A segment is always cleaned when less than 1/10 of it is live.
const ALWAYS_CLEAN_BELOW_ONE_IN: u64 = 10;
/// Any segment may be cleaned when more than 1/3 of all sealed ones is dead, and there are 2 at
/// least.
const DEAD_SHARE: u64 = 3;
const SEALED_MIN: usize = 2;
/// Bytes read and staged at a time. Where entries are small, fewer are read: at least 16 KiB.
pub const SLICE_BYTES: ByteCount = ByteCount::kib(128);
const SMALL_SLICE_BYTES: ByteCount = ByteCount::kib(16);
/// Entries staged at a time: a thousand take a core 3 to 4 ms, with the reading (`benches/stalls`).
const SLICE_ENTRIES: usize = 128;
/// Slices that the caller gets at a time to make them anew.
const REWRITTEN_SLICES: usize = 8;
/// Read at a time for the caller.
const REWRITTEN_READ: ByteCount = ByteCount::kib(512);
const REWRITTEN_ENTRIES: usize = 2 * SLICE_ENTRIES;
/// The cleaner steps back while more than this waits for the device.
pub const UNWRITTEN_BYTES_MAX: ByteCount = ByteCount::kib(256);
/// Streams looked at in one turn.
const SLOTS_PER_TURN: u32 = 2048;
/// Turns between two looks at whether anything is due.
const TURNS_PER_LOOK: u32 = 64;

/// What the cleaner works with, for the time of one call.
pub struct Tools<'a> {
    pub writer: &'a mut Writer,
    pub reads: &'a mut Reads,
    pub snapshots: &'a dyn Snapshots,
}

impl Tools<'_> {
    /// Asks as readers do. None: the answer comes later, from `Reads::take_cleaning`.
    pub fn ask(&mut self, asked: Asked) -> Option<ReadDone> {
        self.reads.begin(&mut self.writer.shelf(), asked)
    }
}

/// What is being cleaned, and how far that has come.
#[derive(Debug)]
pub struct Cleaner {
    pub phase: Phase,
    turns: u32,
    /// Runs of a victim that lie in folded parts, each with its number.
    pub found: BTreeMap<StreamId, Vec<(RunRecord, u32)>>,
    /// Streams whose parts were split, and whose states are not yet staged.
    pub split: BTreeSet<StreamId>,
    /// A folded part that is to be joined with others, being taken apart.
    pub unfolding: Option<Unfolding>,
    /// Bytes read for parts that were joined since the last cleaning.
    pub joined_bytes: u64,
    /// Streams from here on are looked at next, when parts are to be joined.
    pub joined: StreamId,
    /// Entries read and not yet staged, of many streams: they are staged together, so that they
    /// lie close.
    pub gathered: VecDeque<Slice>,
    pub gathered_bytes: u64,
    pub rewriting: Stage,
    /// As in `Journal::spare`.
    pub spared: Vec<StreamId>,
    /// Where their entries lay then.
    pub spared_segments: BTreeSet<u32>,
    /// The write group that was open when the last slice was staged.
    pub slice_in: Sequence,
    /// Bytes that are read at a time: about a slice's entries.
    read_bytes: ByteCount,
    /// Segments with entries that can not be read: they stay as they are.
    pub stuck: Vec<u32>,
    /// The cleaner is to leave its work as it is: the end of a stream was cut meanwhile, so that
    /// what it has read may be given up, or space has come to be short.
    pub is_overtaken: bool,
    /// Bytes carried since the journal was opened.
    pub carried_bytes: u64,
    /// Segments that are free once what emptied them is durable.
    pub emptied: Vec<u32>,
}

impl Default for Cleaner {
    fn default() -> Self {
        Self {
            phase: Phase::Rest,
            turns: 0,
            found: BTreeMap::new(),
            split: BTreeSet::new(),
            unfolding: None,
            joined_bytes: 0,
            joined: StreamId(0),
            gathered: VecDeque::new(),
            gathered_bytes: 0,
            rewriting: Stage::Idle,
            spared: Vec::new(),
            spared_segments: BTreeSet::new(),
            slice_in: Sequence(0),
            read_bytes: SMALL_SLICE_BYTES,
            stuck: Vec::new(),
            is_overtaken: false,
            carried_bytes: 0,
            emptied: Vec::new(),
        }
    }
}

impl Cleaner {
    /// Takes the cleaning further: by one read, or by what one read brought.
    pub fn clean(&mut self, tools: &mut Tools<'_>) {
        if !self.is_overtaken {
            self.stage_anew(tools.writer);
        }
        let before = self.phase;
        self.step(tools);
        let ready = matches!(self.phase, Phase::Staging(_) | Phase::Ending(_));
        if ready && self.phase != before {
            self.step(tools);
        }
    }

    /// Looks for work as soon as it rests. An idle shard would take minutes for `TURNS_PER_LOOK`.
    pub fn look_soon(&mut self) {
        self.turns = TURNS_PER_LOOK;
    }

    /// The end of some stream was cut.
    pub fn cut(&mut self) {
        let is_missed = is_planted("moved row revives a cut entry");
        self.is_overtaken = self.phase != Phase::Rest && !is_missed;
    }

    /// Begins anew, once no read is under way. An entry that was read and then cut would come back
    /// if it were carried, in the place of one that was written since.
    fn step_back(&mut self, tools: &mut Tools<'_>) {
        let waits = match self.phase {
            Phase::Paging(_) | Phase::JoinPaging(_) | Phase::Reading(_) => true,
            Phase::Rest | Phase::Splitting(_) | Phase::Joining(_) => false,
            Phase::Looking(_) | Phase::Staging(_) | Phase::Ending(_) => false,
        };
        if waits && tools.reads.take_cleaning().is_none() {
            return;
        }
        // The states of streams whose parts were taken apart are still owed.
        let mut split = std::mem::take(&mut self.split);
        if let Phase::Joining(join) | Phase::JoinPaging(join) = self.phase {
            split.insert(join.stream);
        }
        self.rest(&mut tools.writer.book);
        self.split = split;
        self.is_overtaken = false;
    }

    fn step(&mut self, tools: &mut Tools<'_>) {
        if self.is_overtaken {
            self.step_back(tools);
            return;
        }
        match self.phase {
            Phase::Rest => self.look_for_victim(tools),
            Phase::Splitting(split) => self.split(split, tools),
            Phase::Paging(split) => match tools.reads.take_cleaning().map(|done| done.result) {
                None => {}
                Some(Ok(_)) => self.split(split, tools),
                Some(Err(_)) => self.give_up(split.segment, &mut tools.writer.book),
            },
            Phase::Joining(join) => self.join(join, tools),
            Phase::JoinPaging(join) => match tools.reads.take_cleaning().map(|done| done.result) {
                None => {}
                Some(Ok(_)) => self.join(join, tools),
                Some(Err(_)) => self.rest(&mut tools.writer.book),
            },
            Phase::Looking(reached) => self.gather(reached, tools),
            Phase::Reading(reached) => {
                if let Some(done) = tools.reads.take_cleaning()
                    && let Some(reached) = self.entries_read(reached, done, &mut tools.writer.book)
                {
                    self.gather(reached, tools);
                }
            }
            // The caller takes what was gathered: see `rewriting`.
            Phase::Staging(reached) if reached.load.is_rewritten() => {}
            Phase::Staging(reached) => {
                if self.carry(reached.load, tools.writer) {
                    self.phase = Phase::Looking(reached);
                }
            }
            Phase::Ending(load) => {
                let is_done = match load.is_rewritten() {
                    true => self.is_made_anew(),
                    false => self.carry(load, tools.writer),
                };
                if is_done {
                    self.end(load, &mut tools.writer.book);
                }
            }
        }
    }

    fn look_for_victim(&mut self, tools: &mut Tools<'_>) {
        self.turns += 1;
        if self.turns < TURNS_PER_LOOK {
            self.begin_rewriting(tools);
            return;
        }
        self.turns = 0;
        if self.look_up_unsure(tools) {
            return;
        }
        let victims = self.sparse_segment(tools.writer);
        if self.may_join(victims.is_some(), tools.writer) && self.begin_joining(tools) {
            return;
        }
        self.joined_bytes = 0;
        if let Some(victims) = victims {
            tools.writer.book.cleaned = Some(victims.range());
            self.split(Split::of(victims), tools);
        }
    }

    /// No part lies in the victims and others together any more.
    pub fn begin_gathering(&mut self, victims: Victims, tools: &mut Tools<'_>) {
        let reached = Reached {
            load: Load::Victims(victims),
            slot: 0,
            from: Index(i64::MIN),
        };
        self.gather(reached, tools);
    }

    /// Leaves a victim as it is, for good; the others' turn comes again.
    pub fn give_up(&mut self, segment: u32, book: &mut Book) {
        self.stuck.push(segment);
        self.rest(book);
    }

    /// Leaves what is not done yet.
    pub fn rest(&mut self, book: &mut Book) {
        self.found.clear();
        self.split.clear();
        self.unfolding = None;
        self.gathered.clear();
        self.gathered_bytes = 0;
        self.phase = Phase::Rest;
        self.rewriting.given_up();
        book.cleaned = None;
    }

    /// True if the part may be carried by itself: its segments are sealed, and can be read.
    pub fn is_settled(&self, part: &Part, replay_from: u32) -> bool {
        part.segment < replay_from && !self.is_stuck(part)
    }

    /// Some of the part can not be read, or lies beside what can not.
    pub fn is_stuck(&self, part: &Part) -> bool {
        part.segments().any(|it| self.stuck.contains(&it))
    }

    /// The sealed segments that may be cleaned or freed, and hold something.
    fn candidates<'a>(
        &'a self,
        left: &'a BTreeSet<u32>,
        writer: &'a Writer,
    ) -> impl Iterator<Item = &'a Segment> {
        let sealed = writer.book.segments.range(..writer.replay_from());
        let segments = sealed.map(|(_, segment)| segment);
        segments.filter(|segment| segment.parts > 0 && !left.contains(&segment.number))
    }

    /// The segment with the least in it, if that is little or if there is much waste, and those
    /// behind it that hold little, too.
    fn sparse_segment(&self, writer: &Writer) -> Option<Victims> {
        let whole = writer.settings.segment_bytes.0;
        let mut left: BTreeSet<u32> = self.stuck.iter().copied().collect();
        if !writer.files.is_short() {
            left.extend(&self.spared_segments);
        }
        let candidates = || self.candidates(&left, writer);
        let least = candidates().min_by_key(|segment| segment.live_bytes)?;
        let sealed = candidates().count();
        let live: u64 = candidates().map(|s| s.live_bytes.min(whole)).sum();
        let all = sealed as u64 * whole;
        let sparse = least.live_bytes < whole / ALWAYS_CLEAN_BELOW_ONE_IN;
        let much = sealed >= SEALED_MIN && all - live > all / DEAD_SHARE;
        // A segment can not be cleaned denser than padding, footers and checkpoints allow: one
        // that is half alive would be cleaned for ever.
        let wasteful = much && least.live_bytes < whole / 2;
        (sparse || wasteful).then(|| with_neighbours(least, &left, writer))
    }

    /// There is enough to stage.
    fn has_slice(&self, load: Load) -> bool {
        // What another thread works on may be more.
        let times = if load.is_rewritten() {
            REWRITTEN_SLICES
        } else {
            1
        };
        self.gathered_bytes >= times as u64 * SLICE_BYTES.0
            || self.gathered.len() >= times * SLICE_ENTRIES
    }

    /// Reads the entries of one stream after the other, until there is enough to stage.
    pub fn gather(&mut self, mut reached: Reached, tools: &mut Tools<'_>) {
        let last_slot = reached.slot.saturating_add(SLOTS_PER_TURN);
        loop {
            if self.has_slice(reached.load) {
                self.phase = Phase::Staging(reached);
                return;
            }
            if reached.slot >= tools.writer.book.streams.slots() {
                self.phase = Phase::Ending(reached.load);
                return;
            }
            let Some(request) = self.next_request(&reached, &tools.writer.book) else {
                reached.slot = match reached.load {
                    Load::Victims(_) => reached.slot + 1,
                    Load::Parts(_) => u32::MAX,
                };
                reached.from = Index(i64::MIN);
                if reached.slot >= last_slot {
                    self.phase = Phase::Looking(reached);
                    return;
                }
                continue;
            };
            self.phase = Phase::Reading(reached);
            let Some(done) = tools.ask(Asked::Read(request)) else {
                return;
            };
            match self.entries_read(reached, done, &mut tools.writer.book) {
                Some(next) => reached = next,
                None => return,
            }
        }
    }

    /// What is still to be read of the stream in a slot.
    fn next_request(&self, reached: &Reached, book: &Book) -> Option<ReadRequest> {
        let (stream, part) = next_part(reached, book)?;
        // Another thread works on it meanwhile, so that it may be more.
        let (bytes_max, entries_max) = match reached.load.is_rewritten() {
            true => (REWRITTEN_READ, REWRITTEN_ENTRIES),
            false => (self.read_bytes, usize::MAX),
        };
        Some(ReadRequest {
            token: CLEANING,
            stream: stream.id,
            from: part.first.max(stream.first).max(reached.from),
            until: part.end,
            bytes_max,
            first_whole: true,
            entries_max,
        })
    }

    /// Keeps what was read and says where to go on; None if the victims are given up.
    fn entries_read(
        &mut self,
        mut reached: Reached,
        done: ReadDone,
        book: &mut Book,
    ) -> Option<Reached> {
        match done.result {
            Ok(slices) if !slices.is_empty() => {
                self.learn_size(&slices);
                for slice in slices {
                    reached.from = slice.head.end();
                    self.gathered_bytes += weight(&slice);
                    self.gathered.push_back(slice);
                }
                Some(reached)
            }
            // The stream was trimmed or dropped meanwhile: what is left of it is asked for.
            Err(JournalError::OutOfRange) => Some(reached),
            result => {
                let part = next_part(&reached, book).map(|(_, part)| part.segment);
                let Some(segment) = part.or(reached.load.first_segment()) else {
                    self.rest(book);
                    return None;
                };
                tracing::error!(
                    segment,
                    error = ?result.err(),
                    "entries of an old segment can not be read; it is kept as it is"
                );
                self.give_up(segment, book);
                None
            }
        }
    }

    /// How much to read next, by the size of the entries that came.
    fn learn_size(&mut self, slices: &[Slice]) {
        let bytes: u64 = slices.iter().map(|it| u64::from(it.head.length)).sum();
        let slice = bytes / slices.len() as u64 * SLICE_ENTRIES as u64;
        self.read_bytes = ByteCount(slice.clamp(SMALL_SLICE_BYTES.0, SLICE_BYTES.0));
    }

    /// Stages a slice of what was gathered; true if nothing is left.
    fn carry(&mut self, load: Load, writer: &mut Writer) -> bool {
        if matches!(load, Load::Parts(_)) && writer.files.is_short() {
            // Cleaning would make space, and waits for this to end.
            self.rest(&mut writer.book);
            return false;
        }
        let mut gathered = std::mem::take(&mut self.gathered);
        self.gathered_bytes -= self.stage(load, &mut gathered, writer);
        self.gathered = gathered;
        self.gathered.is_empty()
    }

    /// Stages a slice of these entries, as far as they are still wanted and there is room. Returns
    /// the weight of those that are done with.
    pub fn stage(&mut self, load: Load, from: &mut VecDeque<Slice>, writer: &mut Writer) -> u64 {
        let mut staged = 0;
        if !writer.spares_a_slice(UNWRITTEN_BYTES_MAX.0, self.slice_in) {
            return staged;
        }
        for _ in 0..SLICE_ENTRIES {
            let Some(slice) = from.front().filter(|_| staged < SLICE_BYTES.0) else {
                break;
            };
            let head = slice.head;
            let mut row = Row {
                time_max: head.time_max,
                note: head.note,
                term: head.term,
                count: head.count,
                length: slice.payload.len() as u32,
                ..Row::bare(Kind::Moved, head.stream, head.first)
            };
            // The beginning of a hole may be given up by now, with the part that it was in.
            let first = writer.book.streams.get(head.stream).map(|it| it.first);
            row.clip(first.unwrap_or(head.first), head.end());
            if is_in(head.stream, row.first, load, &writer.book) {
                row.body_sum = crc32c(&slice.payload);
                if writer.put(&row, &[], &slice.payload, None).is_err() {
                    break;
                }
                self.carried_bytes += u64::from(head.length);
            }
            staged += weight(slice);
            from.pop_front();
        }
        if writer.has_open_rows() {
            // Rows of an open group can not be read, and these were readable before.
            writer.seal_group();
        }
        self.slice_in = writer.staged();
        staged
    }

    fn end(&mut self, load: Load, book: &mut Book) {
        self.rest(book);
        // More segments may wait to be cleaned.
        self.look_soon();
        let victims = match load {
            Load::Victims(victims) => victims,
            Load::Parts(join) => {
                if join.aim == Aim::Rewrite {
                    self.rewriting = Stage::Ended(Some(join.end));
                }
                return;
            }
        };
        let left = book.segments.range(victims.range());
        let left = left.filter(|(_, segment)| segment.parts > 0);
        self.stuck.extend(left.map(|(number, _)| *number));
    }
}

/// The states of streams whose parts are split are staged once for all victims. All that lives
/// in them must fit into half a segment, so that cleaning frees more than it takes.
fn with_neighbours(least: &Segment, left: &BTreeSet<u32>, writer: &Writer) -> Victims {
    let whole = writer.settings.segment_bytes.0;
    let behind = least.number + 1..writer.replay_from();
    let (mut last, mut live) = (least.number, least.live_bytes);
    for (number, segment) in writer.book.segments.range(behind) {
        live += segment.live_bytes;
        let is_sparse = segment.live_bytes < whole / ALWAYS_CLEAN_BELOW_ONE_IN && live <= whole / 2;
        if !is_sparse || left.contains(number) {
            break;
        }
        last = *number;
    }
    Victims {
        first: least.number,
        last,
    }
}

/// The part of the stream in a slot that is to be read now. None of them is folded.
fn next_part<'a>(reached: &Reached, book: &'a Book) -> Option<(&'a Stream, &'a Part)> {
    let stream = book.streams.at(reached.slot)?;
    let mut parts = stream.parts.iter();
    let part = parts.find(|it| reached.load.holds(stream.id, it) && it.end > reached.from)?;
    debug_assert!(part.end > stream.first, "a trimmed part: {stream:?}");
    Some((stream, part))
}

/// True if the stream's entry at `index` is kept, and still to be carried.
fn is_in(stream: StreamId, index: Index, load: Load, book: &Book) -> bool {
    let Some(stream) = book.streams.get(stream) else {
        return false;
    };
    let part = stream.part_at(index).map(|number| &stream.parts[number]);
    part.is_some_and(|part| load.holds(stream.id, part))
}

/// What an entry takes where it is staged again.
pub fn weight(slice: &Slice) -> u64 {
    u64::from(slice.head.length) + ROW_BYTES as u64
}
