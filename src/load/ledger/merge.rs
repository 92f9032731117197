//! Merges the read histories of a consumer group's members.

use std::collections::{BTreeMap, HashMap};
use std::ops::Range;

use super::{ReadHistory, RecordRange, StreamHistory};

/// Disjoint ranges of record positions, ascending.
type Ranges = Vec<Range<u64>>;

/// The records that the members of a share group have got, in any order.
#[derive(Default)]
pub struct Deliveries {
    streams: HashMap<u32, Ranges>,
    pub distinct: u64,
    pub repeated: u64,
}

impl Deliveries {
    pub fn add(&mut self, delivered: RecordRange) {
        let ranges = self.streams.entry(delivered.stream).or_default();
        let range = delivered.first..delivered.first + delivered.count;
        let mut repeated = 0;
        match ranges.last_mut() {
            Some(last) if last.end == range.start => last.end = range.end,
            _ => repeated = add(ranges, vec![range]),
        }
        self.repeated += repeated;
        self.distinct += delivered.count - repeated;
    }
}

impl ReadHistory {
    /// Adds the records of a share group. Unless it `is_complete`, any that it lacks may be yet to
    /// come, so they are no gaps.
    pub fn add_deliveries(&mut self, deliveries: Deliveries, is_complete: bool) {
        self.verdict.read += deliveries.distinct + deliveries.repeated;
        for (stream, ranges) in deliveries.streams {
            let mut history = StreamHistory::that_covers(&ranges);
            history.gaps.retain(|_| is_complete);
            self.streams.insert(stream, history);
        }
    }

    /// Merges the members' histories, each tagged with its generation. Also returns the number of
    /// records reread after a rebalance, which is allowed for uncommitted records. Records read by
    /// two members in one generation count as duplicated.
    pub fn of_group(mut parts: Vec<(i32, ReadHistory)>) -> (Self, u64) {
        parts.sort_by_key(|it| it.0);
        let mut whole = ReadHistory::default();
        let mut generations: BTreeMap<i32, HashMap<u32, Ranges>> = BTreeMap::new();
        for (generation, part) in parts {
            let streams = generations.entry(generation).or_default();
            for (stream, reading) in whole.absorb_batches(part) {
                let twice = add(streams.entry(stream).or_default(), reading.covered());
                whole.verdict.duplicated += twice;
                if twice > 0 {
                    whole.verdict.example(|| {
                        format!("two members read {twice} records of stream {stream} at once")
                    });
                }
            }
        }
        let mut all: HashMap<u32, Ranges> = HashMap::new();
        let mut reread = 0_u64;
        for (stream, ranges) in generations.into_values().flatten() {
            reread += add(all.entry(stream).or_default(), ranges);
        }
        // Passing an aborted batch again is no reread.
        for batches in whole.skipped.values() {
            let skipped = batches.iter().map(|it| it.first..it.end()).collect();
            reread = reread.saturating_sub(add(&mut Vec::new(), skipped));
        }
        let streams = all.into_iter();
        whole.streams = streams
            .map(|(stream, ranges)| (stream, StreamHistory::that_covers(&ranges)))
            .collect();
        (whole, reread)
    }
}

impl StreamHistory {
    fn covered(&self) -> Ranges {
        let mut gaps = self.gaps.clone();
        gaps.sort_by_key(|it| it.start);
        let mut covered = Vec::new();
        let mut at = 0;
        for gap in gaps {
            covered.push(at..gap.start);
            at = gap.end;
        }
        covered.push(at..self.next);
        covered.retain(|it| !it.is_empty());
        covered
    }

    fn that_covers(ranges: &Ranges) -> Self {
        let mut reading = Self::default();
        for range in ranges {
            if range.start > reading.next {
                reading.gaps.push(reading.next..range.start);
            }
            reading.next = range.end;
        }
        reading
    }
}

/// Merges `more` into `ranges`, and returns the size of their overlap.
fn add(ranges: &mut Ranges, more: Ranges) -> u64 {
    let length = |it: &Ranges| it.iter().map(|it| it.end - it.start).sum::<u64>();
    let before = length(ranges) + length(&more);
    ranges.extend(more);
    ranges.sort_by_key(|it| it.start);
    let mut whole: Ranges = Vec::new();
    for range in ranges.drain(..) {
        match whole.last_mut() {
            Some(last) if range.start <= last.end => last.end = last.end.max(range.end),
            _ => whole.push(range),
        }
    }
    *ranges = whole;
    before - length(ranges)
}

#[cfg(test)]
mod tests {
    use super::super::{Ledger, StoredBatch};
    use super::*;

    const STREAM: u32 = 3;

    fn reading(runs: &[(u64, u64)]) -> ReadHistory {
        let mut reading = ReadHistory::default();
        for (first, end) in runs {
            reading.records(RecordRange {
                stream: STREAM,
                first: *first,
                count: end - first,
            });
        }
        reading
    }

    /// Returns a ledger with ten batches of ten records.
    fn ledger() -> Ledger {
        super::super::tests::ledger_of(0..10)
    }

    #[test]
    fn a_group_that_hands_a_partition_over_has_read_everything_once() {
        let (whole, reread) = ReadHistory::of_group(vec![
            (1, reading(&[(0, 40)])),
            (2, reading(&[(40, 70)])),
            (5, reading(&[(70, 100)])),
        ]);

        let verdict = whole.verify(&ledger(), true);
        assert_eq!((reread, verdict.lost, verdict.duplicated), (0, 0, 0));
        assert!(verdict.holds() && verdict.read == 100, "{verdict:?}");
    }

    #[test]
    fn records_reread_after_a_rebalance_are_counted_and_allowed() {
        let (whole, reread) =
            ReadHistory::of_group(vec![(2, reading(&[(20, 100)])), (1, reading(&[(0, 40)]))]);

        let verdict = whole.verify(&ledger(), true);
        assert_eq!(reread, 20);
        assert!(verdict.holds() && verdict.read == 120, "{verdict:?}");
    }

    #[test]
    fn an_aborted_batch_that_two_generations_skip_is_not_reread() {
        let skipping = |generation| {
            let mut reading = reading(&[(90, 100)]);
            reading.skip(
                STREAM,
                StoredBatch {
                    first: 100,
                    count: 7,
                    offset: 100,
                },
            );
            (generation, reading)
        };

        assert_eq!(ReadHistory::of_group(vec![skipping(1), skipping(2)]).1, 10);
    }

    #[test]
    fn two_members_that_read_the_same_in_one_generation_fail() {
        let (whole, reread) =
            ReadHistory::of_group(vec![(1, reading(&[(0, 100)])), (1, reading(&[(30, 40)]))]);

        let verdict = whole.verify(&ledger(), true);
        assert_eq!((reread, verdict.duplicated), (0, 10));
        assert!(!verdict.holds());
    }

    #[test]
    fn records_that_no_member_read_are_lost() {
        let (whole, _) = ReadHistory::of_group(vec![
            (1, reading(&[(0, 30), (50, 60)])),
            (2, reading(&[(40, 50), (60, 90)])),
        ]);

        let verdict = whole.verify(&ledger(), true);

        assert_eq!(verdict.lost, 20, "{verdict:?}");
    }
}
