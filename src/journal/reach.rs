//! How much of a stream may be made anew, and for how long the rest has waited.

use crate::base::Ticks;

use super::entry::{Index, StreamId};
use super::format::group::Kind;
use super::index::book::Segment;
use super::index::parts::Part;
use super::index::segment::IndexEntry;
use super::journal::Journal;
use super::requests::{Extent, Snapshots};

/// Whether a part of a stream may be made anew.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reach {
    Now,
    /// A restart needs its segment, or that of a part before it, until the journal goes on in
    /// another.
    Later,
    /// It, or a part before it, can not be read.
    Never,
}

/// When an entry came, as far as that is known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Arrival {
    /// The entry's time, or the newest of those that came with it to one segment.
    pub time: i64,
    /// It came later than this: its segment began then.
    pub after: Option<Ticks>,
}

impl Journal {
    /// The parts of `stream`, the oldest first.
    pub fn extents(&self, stream: StreamId) -> impl Iterator<Item = (Extent, Reach)> {
        let replay_from = self.writer.replay_from();
        let stream = self.writer.book.streams.get(stream).into_iter();
        let parts = stream.flat_map(|stream| stream.parts.iter().map(|part| (stream.first, part)));
        let mut reach = Reach::Now;
        parts.map(move |(first, part)| {
            let own = if self.cleaner.is_stuck(part) {
                Reach::Never
            } else if part.segment >= replay_from {
                Reach::Later
            } else {
                Reach::Now
            };
            reach = reach.max(own);
            (part.extent(first), reach)
        })
    }

    /// Those that may be made anew.
    pub fn settled_extents(&self, stream: StreamId) -> impl Iterator<Item = Extent> {
        let settled = self.extents(stream);
        let settled = settled.take_while(|(_, reach)| *reach == Reach::Now);
        settled.map(|(extent, _)| extent)
    }

    /// Returns the end of the last part of `stream` whose segment a restart does not replay.
    pub(crate) fn settled_end(&self, stream: StreamId) -> Index {
        let replay_from = self.writer.replay_from();
        let stream = self.writer.book.streams.get(stream);
        let last = stream.and_then(|it| it.parts.iter().rfind(|part| part.segment < replay_from));
        last.map_or(Index(0), |part| part.end)
    }

    /// When the entry of `stream` at `from` came, or the next one there is.
    pub fn arrival(&self, stream: StreamId, from: Index) -> Option<Arrival> {
        let book = &self.writer.book;
        let stream = book.streams.get(stream)?;
        let next = stream.parts.partition_point(|part| part.end <= from);
        let part = stream.parts.get(next)?;
        let segment = book.segments.get(&part.segment)?;
        let row = entry_at(segment, part, stream.id, from).map(|entry| entry.row);
        let time = row.map(|row| row.time_max).filter(|time| *time >= 0);
        // One that was carried here came long before.
        let is_own = row.is_some_and(|row| row.kind == Kind::Entry);
        Some(Arrival {
            time: time.unwrap_or(part.time_max),
            after: segment.began.filter(|_| is_own),
        })
    }

    /// Nothing of these streams is carried out of old segments until this is called again: they
    /// wait to be made anew.
    pub fn spare(&mut self, streams: Vec<StreamId>) {
        self.cleaner.spare(streams, &self.writer.book);
    }

    /// Goes on in another segment, if one is ready. Returns the one that has ended.
    pub fn end_segment(&mut self) -> Option<u32> {
        let open = self.writer.open_segment();
        self.writer.end_segment();
        (self.writer.open_segment() != open).then_some(open)
    }

    /// Saves the caller's state of a stream out of its turn, so that the next start knows it. If
    /// there is no room, the next checkpoint brings it.
    pub fn save_state(&mut self, stream: StreamId, snapshots: &dyn Snapshots) {
        let _ = self.writer.stage_state(snapshots, stream);
    }

    /// True if no restart needs the segment any more: what lies in it may be made anew.
    pub fn is_settled(&self, segment: u32) -> bool {
        segment < self.writer.replay_from()
    }
}

/// None: the segment's index is not in memory.
fn entry_at<'a>(
    segment: &'a Segment,
    part: &Part,
    stream: StreamId,
    from: Index,
) -> Option<&'a IndexEntry> {
    let index = segment.index.as_ref().filter(|_| part.is_plain())?;
    let run = index.run_of(stream, part.run, from)?;
    index.entries.get(index.find(run, from) as usize)
}
