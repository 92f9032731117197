//! What clients know about one partition. Every response must agree with it.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::world::Place;
use simulator::clients::copied::batches_in;
use simulator::clients::fetched::{self, Offsets};
use thalweg_wire::batch::{BatchHeader, records};
use thalweg_wire::messages::fetch_response::PartitionData;

/// The topic's limit, beyond which records may be deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Retention {
    Unlimited,
    Ms(i64),
    Bytes(usize),
    /// By the size of the disk, with this minimum age.
    Disk(i64),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    pub value: Bytes,
    pub time: i64,
    pub is_aborted: bool,
}

pub struct Ledger {
    pub place: Place<'static>,
    pub retention: Retention,
    /// The records that were acknowledged or read, by offset.
    pub entries: BTreeMap<i64, Entry>,
    /// The highest offset up to which a deletion was requested.
    pub requested_start: i64,
    /// The highest offset up to which a deletion was acknowledged, whatever the store has shown.
    pub deleted_end: i64,
    /// The highest log start offset that a deletion has returned while the store showed the truth.
    pub acked_start: i64,
    /// Whether the topic is being tiered beside faults. Two failovers may then make deleted offsets
    /// count as missing until the next DeleteRecords, as the manual says.
    pub is_being_tiered: bool,
    /// Whether the store has lied since the last whole read. Offsets may then count as missing.
    pub has_met_lies: bool,
    /// The offset below which the history that a restore has abandoned may have deleted records.
    pub abandoned_start: i64,
}

impl Ledger {
    pub fn new(place: Place<'static>, retention: Retention) -> Self {
        Self {
            place,
            retention,
            entries: BTreeMap::new(),
            requested_start: 0,
            deleted_end: 0,
            acked_start: 0,
            is_being_tiered: false,
            has_met_lies: false,
            abandoned_start: 0,
        }
    }

    /// Returns the offset after the last known record.
    pub fn end(&self) -> i64 {
        self.entries.last_key_value().map_or(0, |it| it.0 + 1)
    }

    pub fn observe(&mut self, offset: i64, entry: &Entry) {
        let known = self.entries.entry(offset).or_insert_with(|| entry.clone());
        let short = |it: &Entry| (it.value.slice(..it.value.len().min(24)), it.is_aborted);
        assert!(
            known == entry,
            "{:?}: offset {offset} has changed from {:?} to {:?}",
            self.place,
            short(known),
            short(entry)
        );
    }

    /// Checks the batches of a `read_committed` fetch, and returns the next offset.
    pub fn observe_fetch(&mut self, data: &PartitionData, from: i64, now_ms: i64) -> i64 {
        let read = fetched::read(data, from, Offsets::Consecutive);
        let read = read.unwrap_or_else(|error| panic!("{:?}: {error}", self.place));
        let mut times = BTreeMap::new();
        for batch in batches_in(data.records.as_ref()) {
            if !BatchHeader::parse(&batch).unwrap().is_control() {
                let all = records(&batch, 1 << 20).unwrap().map(Result::unwrap);
                times.extend(all.map(|it| (it.offset, it.timestamp)));
            }
        }
        for record in read.records {
            let entry = Entry {
                value: record.value.unwrap_or_default(),
                time: times[&record.offset],
                is_aborted: record.is_aborted,
            };
            self.observe(record.offset, &entry);
        }
        self.check_start(data.log_start_offset, now_ms);
        read.next
    }

    /// Returns the highest offset at which the log may start now.
    pub fn start_max(&self, now_ms: i64) -> i64 {
        let retained = match self.retention {
            Retention::Unlimited => 0,
            Retention::Ms(ms) | Retention::Disk(ms) => {
                let mut kept = self.entries.range(self.requested_start..);
                let first = kept.find(|it| it.1.time >= now_ms - ms);
                first.map_or(i64::MAX, |it| *it.0)
            }
            // Unacknowledged records count too, so only a whole read can check this limit.
            Retention::Bytes(_) => i64::MAX,
        };
        retained.max(self.requested_start).max(self.abandoned_start)
    }

    pub fn check_start(&self, start: i64, now_ms: i64) {
        let limit = self.start_max(now_ms);
        assert!(
            start <= limit,
            "{:?}: records are lost: the log starts at {start}, and not by {limit}",
            self.place
        );
    }

    pub fn check_deleted(&self, start: i64, deleted_end: i64) {
        assert!(
            start >= deleted_end,
            "{:?}: a deletion up to {deleted_end} is undone, and the log starts at {start}",
            self.place
        );
    }

    /// Checks that a search for `time`, in a log from `start` on, has skipped no known record.
    pub fn check_search(&self, time: i64, (offset, found_time): (i64, i64), start: i64) {
        let mut skipped = self.entries.range(start.min(offset)..offset);
        let skipped = skipped.find(|it| it.1.time >= time).map(|it| it.0);
        let known_time = self.entries.get(&offset).map_or(found_time, |it| it.time);
        assert!(
            skipped.is_none() && found_time >= time && found_time == known_time,
            "{:?}: a search for {time} skips {skipped:?}, and finds {found_time} at {offset}",
            self.place
        );
    }
}
