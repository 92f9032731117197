//! Protects the file of a segment that was missing at one start, and has been put back since.
//!
//! The checkpoints after such a start no longer list the segment, so its file looks like that of a
//! freed one, and would be deleted or overwritten. Three rules prevent that:
//! - The journal stores the lowest and the highest number of the segments that it may ever have
//!   missed, as the first index of the empty stream `StreamId::MISSING_SEGMENTS`. A file with such
//!   a segment is never a spare.
//! - Nothing says how many segments are missing at the end of the log. The log then continues
//!   `SKIPPED` numbers later, so that no segment or file gets the number of a missing one.
//! - A file that returns before those checkpoints is served again, unless newer groups have taken
//!   the sequences of its groups.

use std::ops::RangeInclusive;

use crate::damage::Damage;
use crate::entry::{Index, StreamId};
use crate::error::JournalError;
use crate::format::group::Header;
use crate::index::catalog::Catalog;
use thalweg_runtime::disk::Found as FoundFile;

use super::recover::{Recovery, first_of};
use super::scan::{Item, Reader, ScanFilter, scan};
use super::torn::SKIPPED;

/// The lowest number is stored inverted, so that the index grows with the range.
const NUMBER_MAX: u32 = (1 << 31) - 1;

impl Recovery<'_> {
    /// Skips the numbers that missing segments at the end of the log may have.
    pub(super) fn skip_numbers(&mut self) {
        let lowest = self.next_segment.max(self.table_segment);
        if lowest < NUMBER_MAX - SKIPPED {
            self.next_segment = lowest + SKIPPED;
            self.next_file = self.next_file.max(self.next_segment);
        }
    }

    /// Decides between returned segments and those after the skipped numbers, if both have groups
    /// with the same sequences. Later segments that hold only seals are dropped. Otherwise the
    /// returned ones are kept out of the log, where a footer would overwrite their last groups.
    pub(super) fn resolve_overlaps(&mut self) -> Result<(), JournalError> {
        let numbers: Vec<u32> = self.segments.keys().copied().collect();
        let is_skip = |pair: &&[u32]| (SKIPPED / 2..=SKIPPED).contains(&(pair[1] - pair[0]));
        for resumed in numbers.windows(2).filter(is_skip).map(|pair| pair[1]) {
            let overlapping = self.overlapping(resumed)?;
            if overlapping.is_empty() {
                continue;
            }
            if !self.has_rows_from(resumed)? {
                let dropped = self.segments.split_off(&resumed).into_values();
                self.superseded.extend(dropped.map(|found| found.file));
                self.next_segment = self.segments.keys().next_back().map_or(1, |it| it + 1);
                return Ok(());
            }
            for (number, found) in overlapping {
                self.segments.remove(&number);
                self.displaced.push((number, found));
            }
        }
        Ok(())
    }

    /// Returns the segments with a number that was skipped before `resumed`, and with groups that
    /// do not precede its first.
    fn overlapping(&mut self, resumed: u32) -> Result<Vec<(u32, FoundFile)>, JournalError> {
        let skipped = resumed.saturating_sub(SKIPPED)..resumed;
        let mut overlapping = Vec::new();
        for (number, found) in self.unlisted_in(skipped) {
            let next = self.segments.get_key_value(&resumed);
            let first = first_of(self.directory, self.settings.incarnation, next)?;
            let headers = self.headers_of(number, found)?;
            if headers.iter().any(|header| header.sequence >= first) {
                overlapping.push((number, found));
            }
        }
        Ok(overlapping)
    }

    /// Returns whether any segment from `lowest` on may hold more than seals.
    fn has_rows_from(&mut self, lowest: u32) -> Result<bool, JournalError> {
        if self.table.range(lowest..).next().is_some() {
            return Ok(true);
        }
        for (number, found) in self.unlisted_in(lowest..u32::MAX) {
            let headers = self.headers_of(number, found)?;
            if headers.iter().any(|header| header.rows > 0) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn unlisted_in(&self, numbers: std::ops::Range<u32>) -> Vec<(u32, FoundFile)> {
        let segments = self.segments.range(numbers);
        let unlisted = segments.filter(|(number, _)| !self.table.contains_key(number));
        unlisted.map(|(number, found)| (*number, *found)).collect()
    }

    fn headers_of(&mut self, segment: u32, found: FoundFile) -> Result<Vec<Header>, JournalError> {
        let filter = ScanFilter::all(self.settings.incarnation, segment);
        let (items, _) = scan(&mut Reader::new(self.directory, found), filter)?;
        let groups = items.iter().filter_map(Item::group);
        Ok(groups.map(|group| group.header).collect())
    }

    /// Returns whether segment `number` may have been missing at an earlier start.
    pub(super) fn was_missed(catalog: &Catalog, number: u32) -> bool {
        missed_segments(catalog).is_some_and(|missed| missed.contains(&number))
    }

    /// Returns the index to store if this start has missed further segments. `catalog` must have
    /// the open segment.
    pub(super) fn index_of_missed(
        &mut self,
        catalog: &Catalog,
        damage: &[Damage],
    ) -> Option<Index> {
        let known = missed_segments(catalog);
        let gone = damage.iter().filter(|it| it.gone);
        let gone = gone.map(|damage| numbers_of_gone(catalog, damage));
        let gaps = gaps_with_losses(catalog, damage, !self.table.is_empty());
        let displaced = self.displaced.iter().map(|(number, _)| *number..=*number);
        let all = gone.chain(gaps).chain(displaced).chain(known.clone());
        let all = all.reduce(|a, b| *a.start().min(b.start())..=*a.end().max(b.end()))?;
        let (lowest, highest) = (NUMBER_MAX.min(*all.start()), NUMBER_MAX.min(*all.end()));
        if highest >= SKIPPED {
            // The directory may have no file whose name shows the skipped file numbers.
            self.next_file = self.next_file.max(highest + 1);
        }
        let index = i64::from(highest) << 31 | i64::from(NUMBER_MAX - lowest);
        (Some(all) != known).then_some(Index(index))
    }
}

/// Returns the numbers of the segments that may have been missing at an earlier start.
fn missed_segments(catalog: &Catalog) -> Option<RangeInclusive<u32>> {
    let stored = catalog.streams.get(StreamId::MISSING_SEGMENTS)?.first.0;
    Some(NUMBER_MAX - (stored as u32 & NUMBER_MAX)..=(stored >> 31) as u32)
}

/// Returns the numbers that the missing segment of `damage` may have.
fn numbers_of_gone(catalog: &Catalog, damage: &Damage) -> RangeInclusive<u32> {
    let segments = catalog.segments.values();
    let (before, after): (Vec<_>, Vec<_>) = segments.partition(|it| it.first < damage.first);
    let lowest = before.last().map_or(1, |it| it.number + 1);
    let next = after.first().map_or(0, |it| it.number);
    lowest..=next.saturating_sub(1).max(lowest)
}

/// Returns the unused numbers before each segment that directly follows lost groups. Without a
/// table of segments, nothing proves that any other unused number is that of a freed segment.
fn gaps_with_losses(
    catalog: &Catalog,
    damage: &[Damage],
    has_table: bool,
) -> Vec<RangeInclusive<u32>> {
    let (mut gaps, mut lowest) = (Vec::new(), 1);
    for segment in catalog.segments.values() {
        let precedes = |it: &Damage| it.first < segment.first && it.last.0 + 1 >= segment.first.0;
        if lowest < segment.number && damage.iter().any(|it| !has_table || precedes(it)) {
            gaps.push(lowest..=segment.number - 1);
        }
        lowest = segment.number.saturating_add(1);
    }
    gaps
}
