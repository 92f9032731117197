//! The partition of another cluster that `mirrored` copies. Its log is drawn as it is needed.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::scenario::pick;
use crate::clients::copied;
use thalweg_base::random::Random;
use thalweg_wire::batch::BatchHeader;

/// The id of the idempotent producer, which the local one has too. Higher ids have transactions.
pub const PRODUCER: i64 = 0;

#[derive(Debug)]
pub struct Record {
    pub value: String,
    /// The producer, if the record is in a transaction.
    transaction: Option<i64>,
}

#[derive(Default)]
pub struct Source {
    pub log_start: i64,
    pub end: i64,
    /// The batches, each with its first offset, by the offset after their last.
    batches: BTreeMap<i64, (i64, Bytes)>,
    pub records: BTreeMap<i64, Record>,
    /// Whether each marker commits, by producer and offset.
    markers: BTreeMap<(i64, i64), bool>,
}

impl Source {
    /// Appends a batch of any kind, sometimes after a gap.
    pub fn grow(&mut self, random: &mut Random) {
        let gap = pick(random, &[1, 7, 7, 100_000_000, 20_000_000_000]);
        let first = self.end + gap * i64::from(random.one_in(6));
        let producer = PRODUCER + 1 + random.below(3) as i64;
        let batch = match random.below(12) {
            0 => copied::emptied(&copied::transactional(first, producer, "removed")),
            1 => copied::unknown_control(first, producer),
            2 => copied::idempotent(first, PRODUCER, &self.add_record(first, None, random)),
            3 | 4 => {
                let values = [0, 1, 2].map(|delta| self.add_record(first + delta, None, random));
                let batch = copied::plain(first, &values.each_ref().map(String::as_str));
                copied::thinned(&batch, random.below(3) as i32)
            }
            5..8 => {
                let value = self.add_record(first, Some(producer), random);
                copied::transactional(first, producer, &value)
            }
            _ => {
                let commits = random.one_in(2);
                self.markers.insert((producer, first), commits);
                copied::marker(first, producer, commits)
            }
        };
        self.end = BatchHeader::parse(&batch).expect("a batch").last_offset() + 1;
        self.batches.insert(self.end, (first, batch));
    }

    /// Draws a record, whose key is one of few or unique, and returns its value.
    fn add_record(&mut self, offset: i64, transaction: Option<i64>, random: &mut Random) -> String {
        let key = pick(random, &[offset % 5, offset]);
        let value = format!("{key}={offset}{}", ".".repeat(pick(random, &[0, 0, 2_000])));
        let record = Record { value, transaction };
        self.records.entry(offset).or_insert(record).value.clone()
    }

    /// Moves the log start to the end, or just before the end of one of the last batches.
    pub fn delete_records(&mut self, random: &mut Random) {
        let age = pick(random, &[0, 1, 3, 40]);
        if let Some(end) = self.batches.keys().nth_back(age) {
            self.log_start = self.log_start.max(end - random.below(2) as i64);
        }
    }

    /// Returns the batches that a fetch from `offset` or from the log start would return, or `None`
    /// if `offset` is inside a batch.
    pub fn batches_from(&self, offset: i64) -> Option<impl Iterator<Item = Bytes>> {
        let later = self.batches.range(offset.max(self.log_start) + 1..);
        let is_inside = later.clone().next().is_some_and(|it| it.1.0 < offset);
        (!is_inside).then(|| later.map(|(_, (_, batch))| batch.clone()))
    }

    /// Returns whether `read_committed` consumers get the record at `offset`.
    pub fn is_committed(&self, offset: i64) -> bool {
        self.records[&offset].transaction.is_none_or(|producer| {
            let mut markers = self.markers.range((producer, offset)..(producer + 1, 0));
            markers.next().is_some_and(|(_, commits)| *commits)
        })
    }

    /// Returns whether a later committed record has the key of the one at `offset`.
    pub fn is_superseded(&self, offset: i64) -> bool {
        let key = |offset: &i64| self.records[offset].value.split('=').next();
        let mut later = self.records.range(offset + 1..).map(|(at, _)| at);
        later.any(|at| key(at) == key(&offset) && self.is_committed(*at))
    }
}
