//! Selects the newest records across partitions, by timestamp.

use std::collections::{BTreeMap, VecDeque};

/// Keeps the last `count` records that were seen of each partition.
#[derive(Debug)]
pub struct Newest {
    count: usize,
    /// The timestamp and offset of each kept record, per partition, in log order.
    partitions: BTreeMap<i32, VecDeque<(i64, i64)>>,
}

impl Newest {
    pub fn new(count: usize) -> Self {
        Self {
            count,
            partitions: BTreeMap::new(),
        }
    }

    /// Appends the next record of `partition`.
    pub fn add(&mut self, partition: i32, (timestamp, offset): (i64, i64)) {
        let records = self.partitions.entry(partition).or_default();
        records.push_back((timestamp, offset));
        if records.len() > self.count {
            records.pop_front();
        }
    }

    /// Returns true if no earlier record of `partition` can be among the newest.
    pub fn is_full(&self, partition: i32) -> bool {
        self.partitions.get(&partition).map_or(0, VecDeque::len) == self.count
    }

    pub fn forget(&mut self, partition: i32) {
        self.partitions.remove(&partition);
    }

    /// Returns the offset at which each partition's share of the newest `count` records starts.
    /// Within a partition, log order takes precedence over timestamps.
    pub fn starts(mut self) -> BTreeMap<i32, i64> {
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
            for (partition, record) in [(0, (10, 0)), (0, (40, 5)), (0, (50, 9)), (1, (20, 3))] {
                newest.add(partition, record);
            }
            Vec::from_iter(newest.starts())
        };

        assert!(starts(0).is_empty());
        assert_eq!(starts(2), [(0, 5)]);
        assert_eq!(starts(3), [(0, 5), (1, 3)]);
        assert_eq!(starts(usize::MAX), [(0, 0), (1, 3)]);
    }
}
