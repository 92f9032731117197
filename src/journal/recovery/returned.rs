//! Protects the file of a segment that was missing at one start, and has been put back since.
//!
//! The checkpoints after such a start no longer list the segment, so its file looks like that of a
//! freed one, and would be deleted or overwritten. The journal therefore stores the lowest and the
//! highest number of the segments that it has ever missed, as the first index of the empty stream
//! `StreamId::MISSING_SEGMENTS`.

use std::ops::RangeInclusive;

use crate::damage::Damage;
use crate::entry::{Index, StreamId};
use crate::index::catalog::Catalog;

/// The lowest number is stored inverted, so that the index grows with the range.
const NUMBER_MAX: u32 = (1 << 31) - 1;

/// Returns the numbers of the segments that may have been missing at an earlier start.
pub(super) fn missed_segments(catalog: &Catalog) -> Option<RangeInclusive<u32>> {
    let stored = catalog.streams.get(StreamId::MISSING_SEGMENTS)?.first.0;
    Some(NUMBER_MAX - (stored as u32 & NUMBER_MAX)..=(stored >> 31) as u32)
}

/// Returns the index to store if this start has missed further segments.
pub fn index_of_missed(catalog: &Catalog, damage: &[Damage]) -> Option<Index> {
    let known = missed_segments(catalog);
    let gone = damage.iter().filter(|it| it.gone).map(|damage| {
        let segments = catalog.segments.values();
        let (before, after): (Vec<_>, Vec<_>) = segments.partition(|it| it.first < damage.first);
        let lowest = before.last().map_or(1, |it| it.number + 1);
        let next = after.first().map_or(0, |it| it.number);
        lowest..=next.saturating_sub(1).max(lowest)
    });
    let all = gone.chain(known.clone());
    let all = all.reduce(|a, b| *a.start().min(b.start())..=*a.end().max(b.end()));
    let all = all.filter(|all| Some(all) != known.as_ref())?;
    let (lowest, highest) = (NUMBER_MAX.min(*all.start()), NUMBER_MAX.min(*all.end()));
    let index = i64::from(highest) << 31 | i64::from(NUMBER_MAX - lowest);
    Some(Index(index))
}
