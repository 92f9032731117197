//! Checks the records that a share group's member has acquired. They come in any order, and may be
//! only some of their batch.

use std::ops::RangeInclusive;

use bytes::Bytes;

use super::{Sink, has_valid_crc};
use crate::ledger::RecordRange;
use crate::stamp::Stamp;
use thalweg_wire::batch::BatchHeader;

impl Sink<'_> {
    /// Handles the records of `batches` that have one of the ascending `offsets`.
    pub fn acquired(
        &mut self,
        partition: u32,
        mut batches: Bytes,
        offsets: &[RangeInclusive<i64>],
    ) {
        let is_acquired = |offset: i64| {
            let at = offsets.partition_point(|it| *it.end() < offset);
            offsets.get(at).is_some_and(|it| it.contains(&offset))
        };
        // The last batch may be truncated at the fetch's byte limit.
        while let Ok(header) = BatchHeader::parse(&batches)
            && let Some(size) = header.size().filter(|it| *it <= batches.len())
        {
            let (batch, base) = (batches.split_to(size), header.base_offset);
            let count = header.count.max(1) as u64;
            if !has_valid_crc(&batch) {
                self.reading.corrupt(count, partition, base);
                continue;
            }
            let stamps = self.decode_stamps(&batch);
            if header.is_control() || !self.has_written_any(&stamps) {
                continue;
            }
            let before = self.reply_records;
            let stamps = (base..).zip(stamps).filter(|it| is_acquired(it.0));
            self.note_acquired(partition, stamps);
            self.reply_bytes += size as u64 * (self.reply_records - before) / count;
        }
    }

    /// Takes the records that were acquired since the last call.
    pub fn take_delivered(&mut self) -> Vec<RecordRange> {
        std::mem::take(&mut self.delivered)
    }

    fn note_acquired(
        &mut self,
        partition: u32,
        stamps: impl Iterator<Item = (i64, Option<Stamp>)>,
    ) {
        let mut intact = Vec::new();
        for (offset, stamp) in stamps {
            self.reply_records += 1;
            match stamp {
                Some(stamp) => intact.push((offset, stamp)),
                None => self.reading.corrupt(1, partition, offset),
            }
        }
        let first_untimed = self.first_untimed_stream();
        let timed = intact.iter().filter(|it| it.1.stream < first_untimed);
        self.arrived.extend(timed.map(|it| it.1.due_us));
        for run in intact.chunk_by(|one, next| one.0 + 1 == next.0 && one.1.is_followed(1, next.1))
        {
            let ((offset, first), count) = (run[0], run.len() as u64);
            self.note_offset(first, count, offset);
            let range = self.range(partition, first, count, offset);
            self.delivered.push(range);
        }
    }
}
