//! The search for segments to clean, which examines one slice of the segments at a time.

use crate::index::catalog::Segment;
use crate::index::scan::SEGMENTS_PER_TURN;
use crate::write::writer::Writer;
use thalweg_base::is_planted;

use super::cleaner::Cleaner;
use super::phase::{LiveChange, Victims};

/// A segment is always cleaned when less than 1/10 of it is live.
const ALWAYS_CLEAN_BELOW_ONE_IN: u64 = 10;
/// Any segment may be cleaned when more than 1/3 of all sealed ones is dead, and there are 2 at
/// least.
const DEAD_SHARE: u64 = 3;
const SEALED_MIN: usize = 2;

/// Under pressure, a segment is cleaned when its dead bytes exceed 1/3 of its live ones.
const PRESSURE_DEAD_SHARE: u64 = 3;

/// States below 1/16 of a segment do not count against its cleaning.
const NEGLIGIBLE_STATE_SHARE: u64 = 16;

/// A change of the retained bytes by less than 1/1024 of a segment is ignored.
const CHANGE_SHARE: u64 = 1024;

impl LiveChange {
    fn observe(&mut self, writer: &Writer) {
        let payload_bytes = writer.catalog.totals.live.payload_bytes();
        let ignored = writer.settings.segment_bytes.0 / CHANGE_SHARE;
        if self.payload_bytes.abs_diff(payload_bytes) > ignored {
            self.payload_bytes = payload_bytes;
            self.segment = writer.open_segment();
        }
    }
}

/// Returns whether cleaning would free enough of a segment that is more than half live.
pub fn frees_enough(segment: &Segment, writer: &Writer) -> bool {
    let live = match segment.sorted {
        Some(_) => segment.needed_bytes(),
        None => segment.live_bytes,
    };
    // The unused end of a file is left out: large entries would leave it unused again.
    let dead = u64::from(segment.used).saturating_sub(live);
    dead > live / PRESSURE_DEAD_SHARE + split_bytes(segment, writer)
}

/// Padding, footers and checkpoints limit how dense a segment can get, so a half-live segment would
/// be cleaned forever. So would one whose states fill the space that it frees.
fn is_mostly_dead(segment: &Segment, writer: &Writer) -> bool {
    let whole = segment.file_bytes(writer.settings.segment_bytes);
    let states = split_bytes(segment, writer);
    let is_negligible =
        states < whole / NEGLIGIBLE_STATE_SHARE || is_planted("states cost nothing");
    2 * segment.live_bytes + if is_negligible { 0 } else { states } < whole
}

/// Returns an upper bound on the stream states that are staged when the segment's folded parts are
/// split. With many producers, they can exceed the segment.
fn split_bytes(segment: &Segment, writer: &Writer) -> u64 {
    match segment.folded {
        0 => 0,
        _ => writer.catalog.totals.state_bytes,
    }
}

impl Cleaner {
    /// Examines the next slice of segments.
    pub fn continue_search(&mut self, writer: &mut Writer) {
        let slice = self.search.scan.next_slice(&mut writer.catalog);
        let length = |segment: &Segment| segment.file_bytes(writer.settings.segment_bytes);
        let mut sparsest = self.sparsest(writer);
        for (_, segment) in writer.catalog.segments.range(slice) {
            if !self.is_candidate(segment, writer) {
                continue;
            }
            let whole = length(segment);
            self.search.segments += 1;
            self.search.file_bytes += whole;
            self.search.dead_bytes += whole.saturating_sub(segment.live_bytes);
            if sparsest.is_none_or(|it| segment.live_bytes * length(it) < it.live_bytes * whole) {
                sparsest = Some(segment);
            }
        }
        self.search.sparsest = sparsest.map(|segment| segment.number);
    }

    /// Ends a complete search. The victims are the segment with the lowest live share, if it is
    /// sparse, total waste is high or space is short, and the sparse segments that follow it.
    pub fn select_victims(&mut self, writer: &Writer) -> Option<Victims> {
        self.last_change.observe(writer);
        let sparsest = self.sparsest(writer);
        let found = std::mem::take(&mut self.search);
        let sparsest = sparsest?;
        let whole = sparsest.file_bytes(writer.settings.segment_bytes);
        let sparse = sparsest.live_bytes < whole / ALWAYS_CLEAN_BELOW_ONE_IN;
        let much_is_dead =
            found.segments >= SEALED_MIN && found.dead_bytes > found.file_bytes / DEAD_SHARE;
        let wasteful = much_is_dead && is_mostly_dead(sparsest, writer);
        let is_pressed = writer.exceeded_limit().is_some()
            && sparsest.number <= self.last_change.segment
            && frees_enough(sparsest, writer);
        // Without the sorter, nothing would return the reserve that such a cleaning uses up.
        let is_unaffordable = !writer.may_sort
            && writer.files.is_space_low()
            && sparsest.live_bytes + split_bytes(sparsest, writer) >= whole;
        let is_due = (sparse || wasteful || is_pressed) && !is_unaffordable;
        is_due.then(|| self.with_neighbours(sparsest, writer))
    }

    /// Returns the sparsest segment so far, unless it was freed or excluded since its slice.
    fn sparsest<'a>(&self, writer: &'a Writer) -> Option<&'a Segment> {
        let segment = writer.catalog.segments.get(&self.search.sparsest?);
        segment.filter(|segment| self.is_candidate(segment, writer))
    }

    fn is_candidate(&self, segment: &Segment, writer: &Writer) -> bool {
        segment.number < writer.replay_from()
            && segment.parts > 0
            && !self.is_excluded(segment, writer)
    }

    /// Returns whether a segment is left to the sorter, is unreadable, or awaits a rewrite.
    fn is_excluded(&self, segment: &Segment, writer: &Writer) -> bool {
        let is_sortable = segment.footer.is_some()
            && segment.is_sortable(writer.settings.segment_bytes, writer.large_state_bytes());
        is_sortable && writer.may_sort && !writer.sorter_lacks_space
            || self.stuck.contains(&segment.number)
            || self.exempt_segments.contains(&segment.number) && !writer.files.is_disk_full()
    }

    /// Extends the victim range over the following sparse segments, so that the states of split
    /// streams are staged once for all. Their live data must fit in half a segment, so that
    /// cleaning frees more than it uses. Several steps visit all victims in one turn, so there are
    /// at most `SEGMENTS_PER_TURN`.
    fn with_neighbours(&self, sparsest: &Segment, writer: &Writer) -> Victims {
        let whole = writer.settings.segment_bytes.0;
        let following = sparsest.number + 1..writer.replay_from();
        let (mut last, mut live) = (sparsest.number, sparsest.live_bytes);
        let following = writer.catalog.segments.range(following);
        for (number, segment) in following.take(SEGMENTS_PER_TURN - 1) {
            live += segment.live_bytes;
            let length = segment.file_bytes(writer.settings.segment_bytes);
            let is_sparse =
                segment.live_bytes < length / ALWAYS_CLEAN_BELOW_ONE_IN && live <= whole / 2;
            if !is_sparse || self.is_excluded(segment, writer) {
                break;
            }
            last = *number;
        }
        Victims {
            first: sparsest.number,
            last,
        }
    }
}
