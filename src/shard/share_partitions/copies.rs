//! The search for the keys and values that dead letters copy.
//!
//! A small batch may decompress to 64 MiB, so the search proceeds in steps.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::message::FetchedPart;
use thalweg_base::limits::{BATCH_BYTES_MAX, TIME_WALK_BYTES_MAX};
use thalweg_shares::ArchivingRange;
use thalweg_wire::batch::{BatchError, Record, Records, records};

/// The size of copied keys and values at which a batch is closed. The limit of the dead-letter
/// topic may shorten it further.
const COPIED_BYTES: usize = 256 << 10;

/// The keys and values of records, by offset.
pub type Copies = BTreeMap<i64, (Option<Bytes>, Option<Bytes>)>;

/// The search in the batches of one read.
#[derive(Default)]
pub struct CopySearch {
    batches: std::vec::IntoIter<Bytes>,
    /// The rest of the current batch.
    records: Option<Records>,
    copied_bytes: usize,
    pub copies: Copies,
}

impl CopySearch {
    /// Shortens `range` to what was read.
    pub fn new(fetched: &FetchedPart, range: &mut ArchivingRange) -> Self {
        let last = fetched.batches.last().filter(|_| fetched.has_more());
        let end = last.map_or(i64::MAX, |it| it.head.end().0);
        let last = end.min(fetched.plan.until.0) - 1;
        range.last = range.last.min(last).max(range.first);
        let batches = Vec::from_iter(fetched.batches.iter().map(|it| it.payload.clone()));
        Self {
            batches: batches.into_iter(),
            ..Self::default()
        }
    }

    /// Reads the next records, and shortens `range` to what fits into one batch of dead letters.
    /// Returns whether the search has ended.
    pub fn step(&mut self, range: &mut ArchivingRange) -> bool {
        let mut walked = 0;
        while walked < TIME_WALK_BYTES_MAX.as_usize() {
            let Some(record) = self.next_record(&mut walked) else {
                return true;
            };
            if record.offset > range.last {
                return true;
            }
            if record.offset < range.first {
                continue;
            }
            if self.copied_bytes >= COPIED_BYTES {
                range.last = record.offset - 1;
                return true;
            }
            let parts = record.key.iter().chain(&record.value);
            self.copied_bytes += parts.map(Bytes::len).sum::<usize>();
            (self.copies).insert(record.offset, (record.key, record.value));
        }
        false
    }

    fn next_record(&mut self, walked: &mut usize) -> Option<Record> {
        let warn = |error: &BatchError| {
            thalweg_base::warn!(
                ?error,
                "dead letters lack their copies: the batch cannot be read"
            );
        };
        loop {
            if let Some(records) = &mut self.records {
                let before = records.walked();
                let record = records.next().and_then(|it| it.inspect_err(warn).ok());
                *walked += records.walked() - before;
                if record.is_some() {
                    return record;
                }
            }
            let opened = records(&self.batches.next()?, BATCH_BYTES_MAX.as_usize());
            self.records = opened.inspect_err(warn).ok();
        }
    }
}
