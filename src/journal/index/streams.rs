//! What the journal knows of each stream: its range, and in which segments its parts lie.

use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hasher};

use crate::journal::entry::{Index, Sequence, StreamId, Term};
use crate::journal::format::group::{Kind, ROW_BYTES, Row};
use crate::journal::format::pages::RunId;

use super::parts::{Change, NONE, Part};

/// Room is made for 4 parts at a time.
const PARTS_RESERVED: usize = 4;
/// Room for 64 parts is never given back.
const PARTS_KEPT: usize = 64;
/// The newest quarter of the parts that a stream may have stays unfolded.
const SINGLE_SHARE: usize = 4;

/// One stream.
#[derive(Debug)]
pub struct Stream {
    pub id: StreamId,
    pub first: Index,
    pub end: Index,
    pub term: Term,
    /// The segment that `run` and `moved_run` are numbers in.
    run_segment: u32,
    run: u32,
    moved_run: u32,
    /// The segment of the row that a restart can begin with: the newest checkpoint, or the first.
    pub saved_in: u32,
    /// Segments below this one may still hold entries that lie elsewhere now, because parts were
    /// joined (`joining`), or that were cut: their footers do not tell what of the stream is kept
    /// there.
    pub left_below: u32,
    /// The last write group of this process that changed the stream's range without a copy in the
    /// write buffer.
    pub uncopied_in: Sequence,
    /// Ordered by index; without overlap. Each ends above `first`: the cleaner reads from there.
    pub parts: Vec<Part>,
}

impl Stream {
    fn new(id: StreamId) -> Self {
        Self {
            id,
            first: Index(0),
            end: Index(0),
            term: Term(i32::MIN),
            run_segment: 0,
            run: NONE,
            moved_run: NONE,
            saved_in: 0,
            left_below: 0,
            uncopied_in: Sequence(0),
            parts: Vec::new(),
        }
    }

    /// Returns whether an entry lies behind all of this stream's, possibly after a gap.
    pub fn may_be_followed_by(&self, row: &Row) -> bool {
        row.first >= self.end && row.term >= self.term
    }

    /// The run that the stream's newest row of this kind went to in `segment`.
    pub fn last_run(&self, segment: u32, kind: Kind) -> u32 {
        if self.run_segment != segment {
            NONE
        } else if kind == Kind::Moved {
            self.moved_run
        } else {
            self.run
        }
    }

    pub fn set_last_run(&mut self, segment: u32, kind: Kind, run: u32) {
        if self.run_segment != segment {
            (self.run_segment, self.run, self.moved_run) = (segment, NONE, NONE);
        }
        if kind == Kind::Moved {
            self.moved_run = run;
        } else {
            self.run = run;
        }
    }

    /// The stream grew by `row`, which lies in the run.
    pub fn grow(&mut self, row: &Row, place: RunId) -> Change {
        self.end = row.end();
        self.term = self.term.max(row.term);
        let mut change = Change {
            segment: place.segment,
            bytes: i64::from(row.length) + ROW_BYTES as i64,
            parts: 0,
            folded: 0,
        };
        match self.parts.last_mut() {
            Some(part) if part.newest_run() == place => part.take(row),
            _ => {
                if self.parts.len() == self.parts.capacity() {
                    // Doubling would leave half of it empty, for each of very many streams.
                    self.parts.reserve_exact(PARTS_RESERVED);
                }
                self.parts.push(Part::of(row, place));
                change.parts = 1;
            }
        }
        change
    }

    /// `row`, known before, lies in the run `place` from now on. Tells what changed in the
    /// segment that it came to and in the one that it left, if the row is still kept. One that was
    /// made of several (`rewriting`) may leave several parts.
    pub fn relocate(&mut self, row: &Row, place: RunId, mut changed: impl FnMut(Change)) {
        if row.end() <= self.first || row.end() > self.end {
            return;
        }
        let found = self.parts.partition_point(|part| part.end <= row.first);
        let amount = i64::from(row.length) + ROW_BYTES as i64;
        while let Some(old) = self.parts.get_mut(found)
            && old.first < row.end()
        {
            assert!(
                old.older.is_none(),
                "a folded part is taken apart first: {old:?}"
            );
            let before = old.live_bytes() as i64;
            let mut left = Change {
                segment: old.segment,
                ..Change::default()
            };
            // A part that was split off a folded one may hold more than it is thought to.
            old.first = row.end();
            old.bytes = old.bytes.saturating_sub(u64::from(row.length));
            old.rows = old.rows.saturating_sub(1);
            if old.first < old.end {
                left.bytes = old.live_bytes() as i64 - before;
            } else {
                left.bytes = -before;
                left.parts = -1;
                self.parts.remove(found);
                self.give_room();
            }
            changed(left);
        }
        let mut came = Change {
            segment: place.segment,
            bytes: amount,
            ..Change::default()
        };
        let before = found.checked_sub(1).map(|number| &mut self.parts[number]);
        match before {
            Some(part) if part.newest_run() == place && part.end == row.first => {
                part.take(row);
            }
            _ => {
                self.parts.insert(found, Part::of(row, place));
                came.parts = 1;
            }
        }
        changed(came);
    }

    /// Gives most of the memory back that parts took while some were taken apart.
    fn give_room(&mut self) {
        if self.parts.capacity() > PARTS_KEPT.max(4 * self.parts.len()) {
            self.parts.shrink_to(self.parts.len() + PARTS_RESERVED);
        }
    }

    /// Gives up what lies below `first`: parts that are wholly below it, told one by one.
    pub fn trim(&mut self, first: Index, mut changed: impl FnMut(Change)) {
        self.first = self.first.max(first);
        self.end = self.end.max(first);
        let gone = self.parts.partition_point(|part| part.end <= self.first);
        for part in self.parts.drain(..gone) {
            part.shares().for_each(|share| changed(share.undone()));
        }
        self.give_room();
    }

    /// Gives up what lies at or above `end`, by a row in `segment`. What follows may have any term:
    /// that of the last entry that is left is not known here.
    pub fn cut(&mut self, end: Index, segment: u32, mut changed: impl FnMut(Change)) {
        if end >= self.end {
            return;
        }
        (self.first, self.end, self.term) = (self.first.min(end), end, Term(i32::MIN));
        let reached = self.parts.partition_point(|part| part.end <= end);
        for part in self.parts.split_off(reached) {
            // In the segment of the row itself, the runs are shortened.
            if part.segment < segment {
                self.left_below = self.left_below.max(part.segment + 1);
            }
            // What stays is told before what goes, so that no segment seems empty between.
            if part.first.max(self.first) < end {
                let kept = part.below(end);
                kept.shares().for_each(&mut changed);
                self.parts.push(kept);
            }
            part.shares().for_each(|share| changed(share.undone()));
        }
        self.give_room();
    }

    /// A folded part whose end was cut: in which of its segments it ends is not known.
    pub fn unsure(&self) -> Option<&Part> {
        let mut parts = self.parts.iter();
        parts.find(|part| {
            part.older.is_some() && part.run == NONE && part.lowest() < self.left_below
        })
    }

    /// All parts but the newest, which readers ask for, if there may be `most`.
    pub fn old_parts(&self, most: usize) -> &[Part] {
        &self.parts[..self.parts.len().saturating_sub(most / SINGLE_SHARE)]
    }

    /// Folds neighbours until there are no more than `most` parts, if they can be: old ones, and
    /// none in a segment that `is_settled` does not vouch for.
    pub fn fold(
        &mut self,
        most: usize,
        is_settled: impl Fn(u32) -> bool,
        mut changed: impl FnMut(Change),
    ) {
        while self.parts.len() > most {
            let pairs = self.old_parts(most).windows(2).enumerate();
            let may = pairs.filter(|(_, pair)| {
                pair[0].lowest() >= self.left_below
                    && pair[0].may_join(&pair[1])
                    && is_settled(pair[0].segment)
                    && is_settled(pair[1].segment)
            });
            // Those over the fewest segments: so all come to be about equally long, and retention
            // gives up about as little at a time as it can.
            let spread = |pair: &[Part]| pair[0].spread() + pair[1].spread();
            let Some((number, _)) = may.min_by_key(|(_, pair)| spread(pair)) else {
                return;
            };
            let joined = self.parts[number].joined(&self.parts[number + 1]);
            // What comes is told before what goes, so that no segment seems empty between.
            joined.shares().for_each(&mut changed);
            for part in self.parts.splice(number..number + 2, [joined]) {
                part.shares().for_each(|share| changed(share.undone()));
            }
        }
    }

    /// Puts `pieces` in the place of one part that they make up. Those that were trimmed before it
    /// was known where the part could be cut are given up.
    pub fn replace(
        &mut self,
        number: usize,
        mut pieces: Vec<Part>,
        mut changed: impl FnMut(Change),
    ) {
        pieces.retain(|piece| piece.end > self.first);
        for piece in &pieces {
            piece.shares().for_each(&mut changed);
        }
        for part in self.parts.splice(number..=number, pieces) {
            part.shares().for_each(|share| changed(share.undone()));
        }
    }

    /// The number of the part that holds `index`.
    pub fn part_at(&self, index: Index) -> Option<usize> {
        let number = self.parts.partition_point(|part| part.end <= index);
        let part = self.parts.get(number)?;
        (part.first <= index).then_some(number)
    }

    /// The part that ends at or before `first`, closest to it.
    pub fn part_before(&self, first: Index) -> Option<&Part> {
        let after = self.parts.partition_point(|part| part.end <= first);
        self.parts.get(after.checked_sub(1)?)
    }

    /// Payload bytes that are kept.
    pub fn bytes(&self) -> u64 {
        self.parts.iter().map(|part| part.bytes).sum()
    }
}

/// All streams, each in a slot that is its own until it is dropped.
#[derive(Debug, Default)]
pub struct Streams {
    slots: Vec<Option<Stream>>,
    free: Vec<u32>,
    by_id: HashMap<StreamId, u32, BuildHasherDefault<StreamHasher>>,
}

impl Streams {
    pub fn slot(&self, id: StreamId) -> Option<u32> {
        self.by_id.get(&id).copied()
    }

    pub fn get(&self, id: StreamId) -> Option<&Stream> {
        self.at(self.slot(id)?)
    }

    pub fn get_mut(&mut self, id: StreamId) -> Option<&mut Stream> {
        let slot = self.slot(id)?;
        self.slots[slot as usize].as_mut()
    }

    /// The stream in a slot, if one is.
    pub fn at(&self, slot: u32) -> Option<&Stream> {
        self.slots.get(slot as usize)?.as_ref()
    }

    /// The number of slots; a walk over all streams goes over them.
    pub fn slots(&self) -> u32 {
        self.slots.len() as u32
    }

    pub fn all_mut(&mut self) -> impl Iterator<Item = &mut Stream> {
        self.slots.iter_mut().flatten()
    }

    /// The stream, made if it is new: then it begins at 0. If a restart first meets it further on,
    /// with no checkpoint and no trim, its beginning is lost, and readers must be told so.
    pub fn obtain(&mut self, id: StreamId) -> &mut Stream {
        let slot = match self.slot(id) {
            Some(slot) => slot,
            None => {
                let slot = self.free.pop().unwrap_or_else(|| {
                    self.slots.push(None);
                    self.slots.len() as u32 - 1
                });
                self.by_id.insert(id, slot);
                self.slots[slot as usize] = None;
                slot
            }
        };
        self.slots[slot as usize].get_or_insert_with(|| Stream::new(id))
    }

    /// Forgets the stream and hands it out.
    pub fn remove(&mut self, id: StreamId) -> Option<Stream> {
        let slot = self.by_id.remove(&id)?;
        self.free.push(slot);
        self.slots[slot as usize].take()
    }
}

/// Stream ids are small numbers of our own making: one multiplication spreads them.
#[derive(Debug, Default)]
pub struct StreamHasher(u64);

impl Hasher for StreamHasher {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.write_u64(u64::from(*byte));
        }
    }

    fn write_u64(&mut self, value: u64) {
        self.0 = (self.0.rotate_left(5) ^ value).wrapping_mul(0x9E37_79B9_7F4A_7C15);
        // The table takes its group from the top bits and its tag from the low ones.
        self.0 ^= self.0 >> 32;
    }
}
