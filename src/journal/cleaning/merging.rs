//! Merging the parts of a stream that has too many and cannot fold them, because they are not in
//! segment order. Adjacent parts are relocated to the tail in sequence, where they form one part.
//!
//! The smallest parts are chosen, and never large ones. Folded parts are unfolded first and the
//! stream's state is staged, as in `split`: recovery must know a piece as a separate part before it
//! replays a move out of it.
//!
//! Unlike the cleaner's victims, the source segments remain, since other streams need them, and
//! their footers still list the moved entries. `Stream::stale_below` prevents folding over such
//! segments, because unfolding could not tell stale runs from live ones.
//!
//! A truncated folded part is unfolded in the same way but not moved: no single footer shows in
//! which segment it now ends.

use crate::entry::StreamId;
use crate::files::next::Need;
use crate::format::group::UNIT;
use crate::index::catalog::Catalog;
use crate::index::parts::Part;
use crate::index::streams::Stream;
use crate::index::unfold::Unfolding;
use crate::read::plan::Query;
use crate::write::writer::Writer;

use super::cleaner::{Cleaner, Context};
use super::phase::{Cursor, Job, Merge, MergeMode, Phase};

/// The number of adjacent parts merged into one.
const MERGED_PARTS: usize = 4;
/// Merged parts total at most 1/8 of a segment. Copying larger parts costs more than the 100 bytes
/// of memory that each takes.
const MERGED_SHARE: u64 = 8;
/// The maximum number of segments that merged parts span. Unfolding needs a footer page, a read and
/// a part for each.
pub const SPREAD_MAX: u32 = 256;
/// While segments await cleaning, at most 1/64 of a segment is merged between two cleanings.
const TURN_SHARE: u64 = 64;
/// Streams examined per turn.
const STREAMS_PER_CHECK: usize = 64;

fn spread(parts: &[Part]) -> u32 {
    parts.iter().map(Part::spread).sum()
}

/// Records that the source segments of the parts will keep stale rows of the stream.
fn mark_stale(merge: Merge, catalog: &mut Catalog) {
    if let Some(stream) = catalog.streams.get_mut(merge.stream) {
        let parts = stream.parts.iter().filter(|it| merge.holds(stream.id, it));
        let left = parts.flat_map(Part::segments).max().map_or(0, |it| it + 1);
        stream.stale_below = stream.stale_below.max(left);
    }
}

impl Stream {
    /// Returns the adjacent parts that are cheapest to merge. Never merges across a gap.
    fn mergeable(
        &self,
        max: usize,
        bytes_max: u64,
        is_settled: impl Fn(&Part) -> bool,
    ) -> Option<&[Part]> {
        let bytes = |parts: &[Part]| parts.iter().map(|part| part.bytes).sum::<u64>();
        let groups = self.old_parts(max).windows(MERGED_PARTS);
        let small = groups.filter(|parts| {
            let follow = parts.windows(2).all(|pair| pair[0].end == pair[1].first);
            let is_small = bytes(parts) <= bytes_max && spread(parts) <= SPREAD_MAX;
            follow && is_small && parts.iter().all(&is_settled)
        });
        small.min_by_key(|parts| bytes(parts))
    }
}

impl Cleaner {
    /// Returns whether parts may be merged now. `must_clean` means that segments await cleaning.
    pub fn may_merge(&self, must_clean: bool, writer: &Writer) -> bool {
        let turn = writer.settings.segment_bytes.0 / TURN_SHARE;
        let has_turn = !must_clean || self.merged_bytes < turn;
        has_turn && writer.files.has_prepared(Need::Data)
    }

    /// Starts a merge for a stream with too many parts. Returns false if none is possible.
    pub fn start_merge(&mut self, context: &mut Context<'_>) -> bool {
        for _ in 0..STREAMS_PER_CHECK {
            let catalog = &mut context.writer.catalog;
            // Round-robin, so that streams with low ids do not starve the others.
            let next = catalog.fragmented.range(self.merge_cursor..).next();
            let Some(stream) = next.or_else(|| catalog.fragmented.first()).copied() else {
                return false;
            };
            catalog.fragmented.remove(&stream);
            self.merge_cursor = StreamId(stream.0 + 1);
            // Folding may have been blocked only while segments were being cleaned.
            if !catalog.fold(stream)
                && let Some(merge) = self.choose(stream, context.writer)
            {
                self.merge(merge, context);
                return true;
            }
        }
        false
    }

    fn choose(&mut self, stream: StreamId, writer: &Writer) -> Option<Merge> {
        if self.exempt.contains(&stream) {
            // The pending rewrite also reduces the number of parts.
            return None;
        }
        let replay_from = writer.replay_from();
        let is_settled = |part: &Part| self.is_settled(part, replay_from);
        let parts = writer.catalog.streams.get(stream)?;
        let bytes_max = writer.settings.segment_bytes.0 / MERGED_SHARE;
        let parts = parts.mergeable(writer.settings.parts_max, bytes_max, is_settled)?;
        // The stream's state is staged, too, in a group of its own.
        let bytes = parts.iter().map(|part| part.bytes).sum::<u64>();
        self.merged_bytes += bytes + UNIT as u64 * u64::from(1 + spread(parts));
        Merge::of(stream, parts, MergeMode::Relocate)
    }

    /// Starts unfolding a truncated folded part. Returns false if there is none.
    pub fn resolve_truncated(&mut self, context: &mut Context<'_>) -> bool {
        while let Some(stream) = context.writer.catalog.unresolved.first().copied() {
            let known = context.writer.catalog.streams.get(stream);
            if let Some(part) = known.and_then(Stream::unresolved) {
                let merge = Merge {
                    stream,
                    first: part.first,
                    end: part.end,
                    mode: MergeMode::Unfold,
                };
                self.merge(merge, context);
                return true;
            }
            context.writer.catalog.unresolved.remove(&stream);
        }
        false
    }

    /// Unfolds the parts and stages the stream's state, then starts relocating them.
    pub fn merge(&mut self, merge: Merge, context: &mut Context<'_>) {
        let stays = merge.mode == MergeMode::Unfold;
        if context.writer.files.is_disk_full() && !stays {
            // Yield to segment cleaning, which frees space.
            self.reset(&mut context.writer.catalog);
            return;
        }
        if !stays {
            mark_stale(merge, &mut context.writer.catalog);
        }
        self.phase = Phase::Merging(merge);
        if !self.unfold_all(merge, context) {
            return;
        }
        let state = context.writer.stage_state(context.snapshots, merge.stream);
        if state.is_err() {
            return;
        }
        let slot = context.writer.catalog.streams.slot(merge.stream);
        let Some(slot) = slot.filter(|_| !stays) else {
            self.reset(&mut context.writer.catalog);
            return;
        };
        let cursor = Cursor {
            job: Job::Parts(merge),
            slot,
            from: merge.first,
        };
        self.gather(cursor, context);
    }

    /// Unfolds the merge's folded parts as far as cached footer pages allow. Returns true when
    /// done.
    fn unfold_all(&mut self, merge: Merge, context: &mut Context<'_>) -> bool {
        loop {
            let catalog = &mut context.writer.catalog;
            let stream = catalog.streams.get(merge.stream);
            let mut parts = stream.iter().flat_map(|it| it.parts.iter().enumerate());
            let folded = parts.find(|(_, it)| it.older.is_some() && merge.holds(merge.stream, it));
            let Some((number, part)) = folded else {
                return true;
            };
            let begun = self.unfolding.take();
            let begun = begun.filter(|it| it.is_of(merge.stream, part));
            let mut unfolding = begun.unwrap_or_else(|| Unfolding::of(merge.stream, part));
            match unfolding.step(catalog, &context.reads.pages) {
                Ok(()) if unfolding.is_complete() => {
                    let pieces = unfolding.finish();
                    catalog.replace(merge.stream, number, pieces);
                }
                Ok(()) => {
                    let segment = part.segment;
                    catalog.unresolved.remove(&merge.stream);
                    self.skip_ambiguous(segment, catalog);
                    return false;
                }
                Err(page) => {
                    self.unfolding = Some(unfolding);
                    if context.start_query(Query::Page(page)).is_none() {
                        self.phase = Phase::MergePaging(merge);
                        return false;
                    }
                }
            }
        }
    }

    /// Starts to relocate the next partly trimmed part, if there is space.
    pub fn relocate_trimmed(&mut self, context: &mut Context<'_>) {
        while !self.trimmed.streams.is_empty()
            && self.trimmed.has_space(context.writer)
            && let Some(stream) = self.trimmed.streams.pop()
        {
            if let Some(merge) = self.rest_of_oldest_part(stream, context.writer) {
                return self.merge(merge, context);
            }
        }
    }

    fn rest_of_oldest_part(&self, id: StreamId, writer: &Writer) -> Option<Merge> {
        let stream = writer.catalog.streams.get(id)?;
        let part = stream.parts.first()?;
        let is_due = part.first < stream.first
            && part.spread() <= SPREAD_MAX
            && self.is_settled(part, writer.replay_from())
            && !self.exempt.contains(&id);
        Merge::of(id, &stream.parts[..1], MergeMode::Relocate).filter(|_| is_due)
    }
}
