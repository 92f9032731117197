//! Finds the offset ranges that a broker cannot read, by probing with fetches.
//!
//! Probing starts one offset at a time, since batches are small. A gap may span millions of
//! offsets, so the stride then doubles. Once a probe succeeds, a binary search finds the first
//! readable offset after the gap.

use std::collections::BTreeMap;

use super::checker::GapRanges;
use super::history::Tp;

/// The number of single-offset probes before the stride grows. Exceeds the number of offsets in one
/// damaged write group in these runs.
const STEPS_OF_ONE: i64 = 500;

#[derive(Debug, Default)]
pub struct Gaps {
    /// The unreadable ranges. Each starts at an offset whose fetch failed.
    pub ranges: GapRanges,
    /// Per partition, the next probe offset and the number of consecutive failed probes.
    steps: BTreeMap<Tp, (i64, i64)>,
    /// Per partition, the lowest offset known to be after the gap.
    behind: BTreeMap<Tp, i64>,
}

impl Gaps {
    /// Records a failed fetch at `position` and returns the next offset to probe. That is at most
    /// the log `end`, and at most `known`, the next record that must exist.
    pub fn refused(&mut self, tp: Tp, position: i64, end: Option<i64>, known: Option<i64>) -> i64 {
        let (expected, steps) = self.steps.get(&tp).copied().unwrap_or((0, 0));
        let steps = if expected == position { steps + 1 } else { 0 };
        let stride = 1 << (steps - STEPS_OF_ONE).clamp(0, 30);
        let behind = self.behind.get(&tp).filter(|behind| **behind > position);
        let next = behind.copied().unwrap_or(position + stride);
        let next = next.min(end.unwrap_or(i64::MAX)).max(position + 1);
        let next = known.map_or(next, |known| next.min(known));
        self.ranges.insert((tp, position), next);
        self.steps.insert(tp, (next, steps));
        let is_behind = behind.is_some_and(|behind| *behind == next) || end == Some(next);
        let halfway = is_behind.then(|| self.halve(tp, next));
        halfway.flatten().unwrap_or(next)
    }

    /// Records a successful fetch at `position`. Returns an offset to go back to if the stride
    /// skipped offsets just before it.
    pub fn read(&mut self, tp: Tp, position: i64) -> Option<i64> {
        self.halve(tp, position)
    }

    fn halve(&mut self, tp: Tp, behind: i64) -> Option<i64> {
        let (key, end) = self.ranges.range_mut((tp, 0)..(tp, behind)).next_back()?;
        let is_open = *end == behind && behind - key.1 > 1;
        is_open.then(|| {
            *end = key.1 + (behind - key.1) / 2;
            self.behind.insert(tp, behind);
            *end
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TP: Tp = Tp {
        topic: 0,
        partition: 0,
    };

    /// Simulates reading to `end` while fetches in `lost` fail. Returns the offsets of the
    /// successful fetches, the gaps and the number of probes.
    fn read_all(lost: std::ops::Range<i64>, end: i64) -> (Vec<i64>, Gaps, u32) {
        let (mut gaps, mut read, mut position, mut probes) = (Gaps::default(), Vec::new(), 0, 0);
        while position < end {
            probes += 1;
            if lost.contains(&position) {
                position = gaps.refused(TP, position, Some(end), None);
                continue;
            }
            read.push(position);
            position = gaps.read(TP, position).unwrap_or(if position < lost.start {
                lost.start
            } else {
                end
            });
        }
        (read, gaps, probes)
    }

    fn refused(gaps: &Gaps) -> (i64, i64) {
        let mut ranges = gaps.ranges.iter().map(|((_, first), end)| (*first, *end));
        let first = ranges.next().expect("something is refused");
        ranges.fold(first, |known, next| {
            assert_eq!(known.1, next.0, "{:?}", gaps.ranges);
            (known.0, next.1)
        })
    }

    #[test]
    fn the_first_record_behind_a_long_gap_is_found() {
        for (first, behind, end) in [
            (0, 67_108_864, 67_109_925),
            (3, 67_108_864, 67_108_865),
            (7, 9, 20),
            (0, 501, 600),
            (5, 1_000_003, 9_000_000),
        ] {
            let (read, gaps, probes) = read_all(first..behind, end);

            assert_eq!(read.last(), Some(&behind), "{first}..{behind}");
            assert_eq!(refused(&gaps), (first, behind));
            assert!(probes < 600, "{probes}");
        }
    }

    #[test]
    fn a_gap_may_reach_to_the_end() {
        let (read, gaps, _) = read_all(2..67_108_864, 67_108_864);

        assert_eq!(read, [0]);
        assert_eq!(refused(&gaps), (2, 67_108_864));
    }

    #[test]
    fn a_record_that_must_be_there_is_never_stepped_over() {
        let mut gaps = Gaps::default();
        let mut position = 0;
        while position < 4_000 {
            position = gaps.refused(TP, position, None, Some(4_000));
        }

        assert_eq!(position, 4_000);
    }
}
