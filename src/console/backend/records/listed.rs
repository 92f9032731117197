//! Reads the records at given offsets, so that an export can have exactly what a page shows.

use std::collections::BTreeSet;
use std::str::FromStr;

use super::page::Page;
use super::scanner::{Ranges, Scanner, Select, Selection, Sink};
use thalweg_base::failure::Failure;
use thalweg_wire::batch::Record;

/// Offsets that are further apart are fetched separately.
const GAP_MAX: i64 = 1_000;

/// The partitions and offsets of some records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listed(pub BTreeSet<(i32, i64)>);

impl Listed {
    /// Adds the records to `page`, as far as they exist and the scanner's time lasts.
    pub fn scan<T>(
        &self,
        select: Select<'_, T>,
        page: &mut Page<T>,
        scanner: &mut Scanner,
    ) -> Result<(), Failure> {
        let partitions = BTreeSet::from_iter(self.0.iter().map(|it| it.0));
        let bounds = scanner.bounds(&Vec::from_iter(partitions))?;
        let select = |partition, record: &Record| match self.0.contains(&(partition, record.offset))
        {
            true => select(partition, record),
            false => Selection {
                content: None,
                is_undecoded: false,
            },
        };
        let mut sink = Sink {
            page,
            select: &select,
            ends_when_full: false,
        };
        let mut unread = Vec::from_iter(self.0.iter().copied());
        unread.retain(|(partition, at)| bounds.get(partition).is_some_and(|it| it.contains(at)));
        while !unread.is_empty() && !scanner.is_spent() {
            scanner.scan(&mut take_ranges(&mut unread), &mut sink)?;
        }
        Ok(())
    }
}

/// Removes each partition's first run of close offsets from `sorted`, and returns their ranges.
fn take_ranges(sorted: &mut Vec<(i32, i64)>) -> Ranges {
    let mut ranges = Ranges::new();
    sorted.retain(|&(partition, offset)| {
        let range = ranges.entry(partition).or_insert(offset..offset);
        let is_close = offset - range.end <= GAP_MAX;
        if is_close {
            range.end = offset + 1;
        }
        !is_close
    });
    ranges
}

impl FromStr for Listed {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let pair = |text: &str| {
            let (partition, offset) = text.split_once(':')?;
            Some((partition.parse().ok()?, offset.parse().ok()?))
        };
        let pairs = text.split(',').map(pair).collect::<Option<_>>();
        pairs.map(Self).ok_or("it must be like 0:17,0:18,2:5")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn distant_offsets_are_fetched_separately() {
        let listed: Listed = "1:7,0:5,0:900,0:70000".parse().unwrap();
        let mut unread = Vec::from_iter(listed.0);

        assert_eq!(take_ranges(&mut unread), [(0, 5..901), (1, 7..8)].into());
        assert_eq!(unread, [(0, 70_000)]);
    }
}
