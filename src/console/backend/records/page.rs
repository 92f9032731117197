//! The oldest or newest records of several partitions, within limits on their count and size.
//!
//! Timestamps order the partitions against each other. Within a partition, log order prevails.

use std::collections::{BTreeMap, VecDeque};

/// Which records stay when there are too many.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Keep {
    Oldest,
    Newest,
}

/// A number of scanned records, and of those that could not be decoded.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    pub records: u64,
    pub undecoded: u64,
}

impl Tally {
    pub fn add(&mut self, more: Self) {
        self.records += more.records;
        self.undecoded += more.undecoded;
    }

    pub fn since(self, earlier: Self) -> Self {
        Self {
            records: self.records - earlier.records,
            undecoded: self.undecoded - earlier.undecoded,
        }
    }
}

#[derive(Debug)]
pub struct Entry<T> {
    pub partition: i32,
    pub offset: i64,
    pub timestamp: i64,
    /// The size that counts against the limit.
    pub bytes: usize,
    /// What its scan had read of the partition before this record, and with it.
    pub scanned: [Tally; 2],
    pub content: T,
}

#[derive(Debug)]
pub struct Page<T> {
    keep: Keep,
    count_max: usize,
    bytes_max: usize,
    /// The kept records in log order. No queue is empty.
    partitions: BTreeMap<i32, VecDeque<Entry<T>>>,
    count: usize,
    bytes: usize,
    /// The offset and `Entry::scanned` of each partition's dropped record that is next to the kept
    /// ones.
    dropped: BTreeMap<i32, (i64, [Tally; 2])>,
    pub dropped_count: u64,
}

impl<T> Page<T> {
    pub fn new(keep: Keep, count_max: usize, bytes_max: usize) -> Self {
        Self {
            keep,
            count_max,
            bytes_max,
            partitions: BTreeMap::new(),
            count: 0,
            bytes: 0,
            dropped: BTreeMap::new(),
            dropped_count: 0,
        }
    }

    /// Appends the next record of a partition. One record stays even if it is too large.
    pub fn add(&mut self, entry: Entry<T>) {
        self.count += 1;
        self.bytes += entry.bytes;
        let queue = self.partitions.entry(entry.partition).or_default();
        queue.push_back(entry);
        self.drop_excess();
    }

    pub fn with_same_limits(&self) -> Self {
        Self::new(self.keep, self.count_max, self.bytes_max)
    }

    /// Moves the records of `partition` from `earlier` to before its records here. Both pages keep
    /// the newest, and this one has dropped none of that partition.
    pub fn prepend(&mut self, partition: i32, earlier: &mut Self) {
        while let Some(entry) = earlier.pop(partition, VecDeque::pop_back) {
            self.count += 1;
            self.bytes += entry.bytes;
            self.partitions
                .entry(partition)
                .or_default()
                .push_front(entry);
        }
        self.dropped
            .extend(earlier.dropped.remove_entry(&partition));
        self.dropped_count += std::mem::take(&mut earlier.dropped_count);
        self.drop_excess();
    }

    pub fn oldest_timestamp(&self) -> Option<i64> {
        let firsts = self.partitions.values().filter_map(VecDeque::front);
        firsts.map(|entry| entry.timestamp).min()
    }

    fn drop_excess(&mut self) {
        while self.count > self.count_max || (self.bytes > self.bytes_max && self.count > 1) {
            let dropped = match self.keep {
                Keep::Oldest => self.pop_newest(),
                Keep::Newest => self.pop_oldest(),
            };
            self.dropped
                .extend(dropped.map(|it| (it.partition, (it.offset, it.scanned))));
            self.dropped_count += 1;
        }
    }

    pub fn dropped_offset(&self, partition: i32) -> Option<i64> {
        self.dropped.get(&partition).map(|it| it.0)
    }

    /// Returns `Entry::scanned` of the record at `dropped_offset`.
    pub fn scanned_at_dropped(&self, partition: i32) -> Option<[Tally; 2]> {
        self.dropped.get(&partition).map(|it| it.1)
    }

    /// Returns the offset at which the next page begins, if `partition` may add no more to this.
    pub fn closed_at(&self, partition: i32) -> Option<i64> {
        (self.dropped_offset(partition)).filter(|_| self.keep == Keep::Oldest)
    }

    pub fn is_full(&self) -> bool {
        self.count == self.count_max || self.dropped_count > 0
    }

    /// Removes the records of `partition`, so that they can be added again after earlier ones.
    pub fn forget(&mut self, partition: i32) {
        for entry in self.partitions.remove(&partition).unwrap_or_default() {
            self.count -= 1;
            self.bytes -= entry.bytes;
        }
    }

    pub fn into_oldest_first(mut self) -> impl Iterator<Item = Entry<T>> {
        std::iter::from_fn(move || self.pop_oldest())
    }

    fn pop_oldest(&mut self) -> Option<Entry<T>> {
        let firsts = self.partitions.values().filter_map(VecDeque::front);
        let oldest = firsts.min_by_key(|entry| entry.timestamp)?;
        self.pop(oldest.partition, VecDeque::pop_front)
    }

    fn pop_newest(&mut self) -> Option<Entry<T>> {
        let lasts = self.partitions.values().filter_map(VecDeque::back);
        let newest = lasts.max_by_key(|entry| entry.timestamp)?;
        self.pop(newest.partition, VecDeque::pop_back)
    }

    fn pop(
        &mut self,
        partition: i32,
        take: fn(&mut VecDeque<Entry<T>>) -> Option<Entry<T>>,
    ) -> Option<Entry<T>> {
        let queue = self.partitions.get_mut(&partition)?;
        let entry = take(queue)?;
        if queue.is_empty() {
            self.partitions.remove(&partition);
        }
        self.count -= 1;
        self.bytes -= entry.bytes;
        Some(entry)
    }
}
