//! Finds the offsets at which the newest N records of a topic begin, by timestamp.
//!
//! Subtracting N from the end offset is not enough: compaction, transaction markers and aborted
//! records leave offsets without a record. So the end of each partition is read first, further back
//! each time, until it has yielded N records or its beginning is reached.

use std::collections::{BTreeMap, VecDeque};

use super::{Consumer, ConsumerConfig};
use crate::offsets::OffsetLookup;
use crate::{EARLIEST, Failure, LATEST};

/// Each attempt reads this many times as many offsets as the one before.
const GROWTH: i64 = 8;

impl Consumer {
    /// Assigns `partitions`, starting at the newest `count` records of all of them together. With
    /// `stops_at_end`, the consumer stops at the end offsets that the count is based on.
    pub fn assign_newest(&mut self, partitions: &[i32], count: usize) -> Result<(), Failure> {
        let (config, consumed) = (self.config, self.consumed);
        self.config = ConsumerConfig {
            stops_at_end: true,
            records_max: None,
            ..config
        };
        let newest = self.scan_newest(partitions, count);
        (self.config, self.consumed) = (config, consumed);
        self.positions = self.ends.found.clone();
        self.positions.extend(newest?.starts());
        Ok(())
    }

    fn scan_newest(&mut self, partitions: &[i32], count: usize) -> Result<Newest, Failure> {
        self.ends.wanted = partitions.iter().map(|it| (*it, LATEST)).collect();
        self.ends.find_all(&mut self.cluster)?;
        let mut earliest = OffsetLookup::at(EARLIEST, partitions.to_vec());
        earliest.find_all(&mut self.cluster)?;
        let ends = self.ends.found.clone();

        let mut newest = Newest::new(count);
        let mut span = i64::try_from(count).unwrap_or(i64::MAX);
        let mut open = partitions.to_vec();
        while !open.is_empty() {
            let start = |partition: &i32| (ends[partition] - span).max(earliest.found[partition]);
            for partition in &open {
                newest.partitions.remove(partition);
                self.assign(*partition, Some(start(partition)));
            }
            while !self.is_done() {
                self.poll(&mut |partition, record| {
                    newest.add(partition, record.timestamp, record.offset);
                    Ok(())
                })?;
            }
            open.retain(|it| !newest.is_full(*it) && start(it) > earliest.found[it]);
            span = span.saturating_mul(GROWTH);
        }
        Ok(newest)
    }
}

/// Keeps the last `count` records that were seen of each partition.
#[derive(Debug)]
struct Newest {
    count: usize,
    /// The timestamp and offset of each kept record, per partition, in log order.
    partitions: BTreeMap<i32, VecDeque<(i64, i64)>>,
}

impl Newest {
    fn new(count: usize) -> Self {
        Self {
            count,
            partitions: BTreeMap::new(),
        }
    }

    /// Appends the next record of `partition`.
    fn add(&mut self, partition: i32, timestamp: i64, offset: i64) {
        let records = self.partitions.entry(partition).or_default();
        records.push_back((timestamp, offset));
        if records.len() > self.count {
            records.pop_front();
        }
    }

    /// Returns true if no earlier record of `partition` can be among the newest.
    fn is_full(&self, partition: i32) -> bool {
        self.partitions.get(&partition).map_or(0, VecDeque::len) == self.count
    }

    /// Returns the offset at which each partition's share of the newest `count` records starts.
    /// Within a partition, log order takes precedence over timestamps.
    fn starts(mut self) -> BTreeMap<i32, i64> {
        let mut starts = BTreeMap::new();
        for _ in 0..self.count {
            let partitions = self.partitions.iter_mut();
            let latest = partitions.max_by_key(|(_, records)| records.back().copied());
            let taken = latest.and_then(|(number, records)| Some((*number, records.pop_back()?)));
            let Some((partition, (_, offset))) = taken else {
                break;
            };
            starts.insert(partition, offset);
        }
        starts
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_records_are_counted_over_all_partitions() {
        let starts = |count| {
            let mut newest = Newest::new(count);
            for (partition, timestamp, offset) in [(0, 10, 0), (0, 40, 5), (0, 50, 9), (1, 20, 3)] {
                newest.add(partition, timestamp, offset);
            }
            Vec::from_iter(newest.starts())
        };

        assert!(starts(0).is_empty());
        assert_eq!(starts(2), [(0, 5)]);
        assert_eq!(starts(3), [(0, 5), (1, 3)]);
        assert_eq!(starts(usize::MAX), [(0, 0), (1, 3)]);
    }
}
