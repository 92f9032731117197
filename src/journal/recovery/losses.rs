//! What a restart makes of lost groups and of segments that are gone: where they are missed, and
//! which streams they may have cut.

use std::collections::BTreeSet;

use crate::base::Position;
use crate::base::limits::LOST_GROUP_INDEXES;
use crate::journal::damage::Damage;
use crate::journal::entry::{Index, Sequence, StreamId};
use crate::journal::error::JournalError;
use crate::journal::format::group::{Kind, Row};
use crate::journal::format::superblock::SUPERBLOCK_FILE;
use crate::journal::index::parts::Part;
use crate::journal::requests::Replay;

use super::rebuild::Rebuild;
use super::sources::{Gone, Source};
use super::torn::Loss;

impl Rebuild<'_> {
    /// Notes the segments that a restart needs, that are gone, and that lie below this one.
    pub(super) fn note_gone(&mut self, below: u32) {
        let noticed = |gone: &&Gone| self.damage.iter().any(|known| known.first == gone.first);
        let below = self.gone.iter().filter(|gone| gone.segment < below);
        let due: Vec<Gone> = below
            .filter(|gone| gone.needed && !noticed(gone))
            .copied()
            .collect();
        for gone in due {
            self.groups_lost += gone.last.0 - gone.first.0 + 1;
            self.proven.clear();
            self.damage_by(gone);
        }
    }

    /// Notes the segments of which parts of streams are missed: were they freed, then a later row
    /// would have said that the parts are elsewhere, or are needed no more.
    pub(super) fn note_missed(&mut self, missed: &BTreeSet<u32>) {
        for number in missed {
            let named = self.gone.iter().find(|gone| gone.segment == *number);
            match named.copied() {
                Some(gone) if gone.needed => {}
                Some(gone) => self.damage_by(gone),
                // A row in a lost group may have said so.
                None if !self.damage.is_empty() => {}
                None => self.damage_by(self.unnamed(*number)),
            }
        }
    }

    /// True if some of what a restart replays is lost together with what would name it, and the
    /// newest checkpoint of a stream may have been there.
    pub(super) fn are_rows_lost(&self, sources: &[Source], losses: &[Loss]) -> bool {
        let groups = || sources.iter().flat_map(|source| &source.groups);
        let noticed_by = |loss: &Loss| {
            let group = groups().find(|(number, _)| *number == loss.item);
            group.map(|(_, group)| group.header.sequence)
        };
        let matters = |last: Sequence| last >= self.saved_from;
        let mut losses = losses.iter().filter(|loss| matters(loss.last));
        let mut gone = self.gone.iter().filter(|gone| matters(gone.last));
        losses.any(|it| it.rows_unknown(noticed_by(it))) || gone.any(|gone| gone.needed)
    }

    /// What can be said of a missed segment that no table names.
    fn unnamed(&self, segment: u32) -> Gone {
        let segments = &self.book.segments;
        let before = segments.range(..segment).next_back();
        let first = before.map_or(0, |(_, before)| before.first.0) + 1;
        let behind = segments.range(segment..).next();
        let last = behind.map_or(0, |(_, behind)| behind.first.0.saturating_sub(1));
        Gone {
            segment,
            file: SUPERBLOCK_FILE,
            first: Sequence(first),
            last: Sequence(last.max(first)),
            needed: false,
        }
    }

    fn damage_by(&mut self, gone: Gone) {
        self.damage.push(Damage {
            file: gone.file,
            at: Position(0),
            first: gone.first,
            last: gone.last,
            streams: Vec::new(),
            gone: true,
        });
    }

    /// The segments that parts of streams lie in and that are not there.
    pub(super) fn missed(&self) -> BTreeSet<u32> {
        let slots = 0..self.book.streams.slots();
        let streams = slots.filter_map(|slot| self.book.streams.at(slot));
        let parts = streams.flat_map(|stream| &stream.parts);
        let segments = parts.flat_map(Part::segments);
        let missed = segments.filter(|number| !self.book.segments.contains_key(number));
        missed.collect()
    }

    /// The damage that a hole in this part most likely comes from.
    fn damage_of(&self, part: &Part) -> usize {
        let segments = &self.book.segments;
        let mut missed = part.segments().filter(|it| !segments.contains_key(it));
        let number = missed.next().unwrap_or(part.segment);
        let gone = self.gone.iter().find(|gone| gone.segment == number);
        let file = segments.get(&number).map(|segment| segment.file);
        let file = file.or(gone.map(|gone| gone.file));
        let near = self.damage.iter().rposition(|it| Some(it.file) == file);
        near.unwrap_or(self.damage.len() - 1)
    }

    /// Notes the losses that lie before an item.
    pub(super) fn note_losses(&mut self, source: &Source, item: usize, losses: &[Loss]) {
        if !source.judged {
            return;
        }
        for loss in losses.iter().filter(|loss| loss.item <= item) {
            if self.damage.iter().any(|known| known.first == loss.first) {
                continue;
            }
            let group = source
                .groups
                .iter()
                .find(|(number, _)| *number == loss.item);
            if loss.rows_unknown(group.map(|(_, group)| group.header.sequence)) {
                self.groups_lost += loss.last.0 - loss.first.0 + 1;
                self.proven.clear();
            }
            self.damage.push(Damage {
                file: source.file.file,
                at: Position(group.map_or(0, |(_, group)| u64::from(group.header.at))),
                first: loss.first,
                last: loss.last,
                streams: Vec::new(),
                gone: false,
            });
        }
    }

    /// Groups were lost with their tables: a stream of which nothing is known from behind them may
    /// have had its last entries there. No index that they may have had is given again.
    pub(super) fn lose_ends(&mut self, losses: &[Loss], replay: &mut dyn Replay) {
        let noticed = |loss: &&Loss| self.damage.iter().any(|known| known.first == loss.first);
        let at_end: Vec<&Loss> = losses.iter().filter(|loss| !noticed(loss)).collect();
        for loss in at_end {
            self.groups_lost += loss.last.0 - loss.first.0 + 1;
            self.proven.clear();
        }
        if self.groups_lost == 0 {
            return;
        }
        // A copy in the write buffer is newer than any lost group, and shows where its stream was.
        for row in std::mem::take(&mut self.buffered) {
            if self
                .book
                .streams
                .get(row.stream)
                .is_none_or(|it| it.may_be_followed_by(&row))
                && self.proven.insert(row.stream)
            {
                self.note_gap(&row);
            }
        }
        let reserve = self.lost_indexes();
        for stream in self.book.streams.all_mut() {
            if self.proven.contains(&stream.id) {
                continue;
            }
            // Metadata with a gap could not be read: its caller is told, and decides.
            if stream.id.0 >= StreamId::FIRST_FREE {
                stream.end = Index(stream.end.0.saturating_add(reserve));
            }
            replay.lost(stream.id, stream.end);
        }
    }

    /// The most indexes that the lost groups may have held whose rows are not known.
    pub(super) fn lost_indexes(&self) -> i64 {
        (self.groups_lost as i64).saturating_mul(LOST_GROUP_INDEXES)
    }

    /// True if what this row carried still lies where it was before.
    pub(super) fn has_original(&self, row: &Row) -> bool {
        self.original(row).is_some()
    }

    /// Entries are carried one after the other. If copies of earlier ones are missing, the
    /// originals are kept; otherwise their segment would be freed. So do others when an entry was
    /// carried again because of that: what it was carried from lies behind the last checkpoint,
    /// where the cleaner takes nothing the first time. And so do those before a cut that is not
    /// known, because the stream's checkpoint can not be read and the cut's row is gone. Else there
    /// is a gap, and nothing in it to keep.
    pub(super) fn keep_originals(&mut self, row: &Row) {
        if let Some((number, part)) = self.original(row)
            && part.first < row.first
            && (!self.damage.is_empty()
                || part.segment >= self.replayed_from
                || self.unsaved.contains(&row.stream))
        {
            let pieces = part.divided(row.first).to_vec();
            self.book.replace(row.stream, number, pieces);
        }
    }

    /// The part that holds what this row carried, if its segments are there.
    fn original(&self, row: &Row) -> Option<(usize, &Part)> {
        let stream = self.book.streams.get(row.stream);
        let stream = stream.filter(|_| row.kind == Kind::Moved)?;
        let number = stream.part_at(row.first)?;
        let part = &stream.parts[number];
        let mut segments = part.segments();
        let is_there = segments.all(|it| self.book.segments.contains_key(&it));
        is_there.then_some((number, part))
    }

    /// Notes the stream of `row` if it does not go on where the stream ended. One that is new
    /// begins at 0, or has lost its beginning.
    pub(super) fn note_gap(&mut self, row: &Row) {
        let known = self.book.streams.get(row.stream);
        let end = known.map_or(Index(0), |stream| stream.end);
        if row.kind == Kind::Entry
            && row.first > end
            && let Some(damage) = self.damage.last_mut()
        {
            damage.streams.push((row.stream, end, row.first));
        }
    }

    /// Notes the streams that miss entries which had been carried to a lost group. Their places
    /// are known, from a checkpoint or from before they were carried, and nothing is there.
    pub(super) fn note_holes(&mut self) -> Result<(), JournalError> {
        if self.damage.is_empty() {
            return Ok(());
        }
        // A footer knows the rows of a lost group.
        let segments = &self.book.segments;
        let is_doubtful = |number: u32| {
            let segment = segments.get(&number);
            segment.is_none_or(|segment| segment.good_footer().is_none())
        };
        let slots = 0..self.book.streams.slots();
        let streams = slots.filter_map(|slot| self.book.streams.at(slot));
        let parts = streams.flat_map(|stream| stream.parts.iter().map(move |part| (stream, part)));
        let doubtful = parts.filter(|(_, part)| part.segments().any(is_doubtful));
        let doubtful: Vec<(StreamId, Index, Part)> = doubtful
            .map(|(stream, part)| (stream.id, stream.first, part.clone()))
            .collect();
        for (stream, kept_from, part) in doubtful {
            let pieces = self.boot_index().unfold(stream, &part)?;
            let near = self.damage_of(&part);
            let streams = &mut self.damage[near].streams;
            let mut from = part.first.max(kept_from);
            for piece in &pieces {
                if piece.first > from {
                    streams.push((stream, from, piece.first));
                }
                from = from.max(piece.end);
            }
            if from < part.end {
                streams.push((stream, from, part.end));
            }
        }
        Ok(())
    }
}
