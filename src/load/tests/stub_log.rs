//! The stub's partitions, and the faults in what they store.

use std::collections::HashMap;

use super::stub::Fault;
use crate::batch::{
    COUNT_AT, CRC_AT, CRC_DATA_AT, HEAD_BYTES, LENGTH_AT, PRODUCER_AT, SEQUENCE_AT,
};
use thalweg_base::crc::crc32c;
use thalweg_wire::batch::Marker;

#[derive(Default)]
pub struct Partition {
    pub replicas: i16,
    pub end: i64,
    /// The next sequence of each idempotent producer, and the offset of each of its batches.
    producers: HashMap<u32, (u32, HashMap<u32, i64>)>,
    pub log: Vec<Batch>,
    held_back: Option<Vec<u8>>,
    /// The producers whose transaction has this partition, with their first offset in it.
    pub open: HashMap<i64, Option<i64>>,
    /// The producer and the first and last offset of each aborted transaction.
    pub aborted: Vec<(i64, i64, i64)>,
}

pub struct Batch {
    pub base: i64,
    pub records: i64,
    pub bytes: Vec<u8>,
}

impl Partition {
    /// Appends batch `number` of the stub, and returns its error code and base offset.
    pub fn append(
        &mut self,
        bytes: Vec<u8>,
        is_transactional: bool,
        number: u64,
        fault: Fault,
    ) -> (i16, i64) {
        let (base, producer) = (self.end, u32_at(&bytes, PRODUCER_AT + 4));
        if is_transactional {
            let Some(first) = self.open.get_mut(&producer.into()) else {
                return (48, -1);
            };
            first.get_or_insert(base);
        }
        if producer != u32::MAX {
            let (next, offsets) = self.producers.entry(producer).or_default();
            let sequence = u32_at(&bytes, SEQUENCE_AT);
            if sequence != *next {
                return offsets.get(&sequence).map_or((45, -1), |it| (0, *it));
            }
            *next += u32_at(&bytes, COUNT_AT);
            offsets.insert(sequence, base);
        }
        self.keep(bytes, number, fault);
        (0, base)
    }

    /// Writes the marker of `producer`, if its transaction has this partition.
    pub fn end_transaction(&mut self, producer: i64, commits: bool) {
        let Some(first) = self.open.remove(&producer) else {
            return;
        };
        self.aborted.extend(
            first
                .filter(|_| !commits)
                .map(|it| (producer, it, self.end)),
        );
        let marker = Marker {
            producer_id: producer,
            producer_epoch: 0,
            commits,
            coordinator_epoch: 0,
        };
        self.push(marker.batch(0).unwrap().bytes.to_vec(), 1);
    }

    pub fn last_stable(&self) -> i64 {
        self.open
            .values()
            .flatten()
            .copied()
            .fold(self.end, i64::min)
    }

    fn keep(&mut self, mut bytes: Vec<u8>, number: u64, fault: Fault) {
        let records = i64::from(u32_at(&bytes, COUNT_AT));
        match fault {
            Fault::ForgetBatch(at) if at == number => {
                self.end += records;
                return;
            }
            Fault::SwapBatch(at) if at == number => {
                self.end += records;
                self.held_back = Some(bytes);
                return;
            }
            Fault::RepeatBatch(at) if at == number => self.push(bytes.clone(), records),
            Fault::FlipBit(at) if at == number => *bytes.last_mut().unwrap() ^= 1,
            Fault::FlipBitAndSum(at) if at == number => {
                // The last byte is the header count; the last value ends just before it.
                let value_end = bytes.len() - 2;
                bytes[value_end] ^= 1;
            }
            Fault::ForgetRecord(at) if at == number => rewrite(&mut bytes, |it| {
                it.remove(1);
            }),
            Fault::SwapRecords(at) if at == number => rewrite(&mut bytes, |it| it.swap(1, 2)),
            Fault::RepeatRecord(at) if at == number => {
                rewrite(&mut bytes, |it| it[2] = it[1].clone())
            }
            _ => {}
        }
        if !matches!(fault, Fault::FlipBit(_)) {
            let crc = crc32c(&bytes[CRC_DATA_AT..]).to_be_bytes();
            bytes[CRC_AT..CRC_DATA_AT].copy_from_slice(&crc);
        }
        if let Some(held_back) = self.held_back.take() {
            // Each batch takes the offsets that were acknowledged for the other.
            self.end -= records;
            self.push(bytes, records);
            self.push(held_back, records);
            return;
        }
        self.push(bytes, records);
    }

    fn push(&mut self, mut bytes: Vec<u8>, records: i64) {
        bytes[..8].copy_from_slice(&self.end.to_be_bytes());
        self.log.push(Batch {
            base: self.end,
            records,
            bytes,
        });
        self.end += records;
    }
}

/// Splits a batch into records, applies `change`, and reassembles it.
fn rewrite(bytes: &mut Vec<u8>, change: impl FnOnce(&mut Vec<Vec<u8>>)) {
    let mut records = Vec::new();
    let mut at = HEAD_BYTES;
    while at < bytes.len() {
        // Records of 100 bytes have a length of two bytes, zigzag.
        let length = (usize::from(bytes[at] & 0x7f) | usize::from(bytes[at + 1]) << 7) / 2 + 2;
        records.push(bytes[at..at + length].to_vec());
        at += length;
    }
    change(&mut records);
    bytes.truncate(HEAD_BYTES);
    bytes.extend(records.concat());
    bytes[COUNT_AT..HEAD_BYTES].copy_from_slice(&(records.len() as u32).to_be_bytes());
    let length = (bytes.len() - LENGTH_AT - 4) as u32;
    bytes[LENGTH_AT..LENGTH_AT + 4].copy_from_slice(&length.to_be_bytes());
}

impl Partition {
    /// Returns the batches from `offset` on that begin before `end`.
    pub fn from(&self, offset: i64, end: i64, corrupts: bool) -> Vec<u8> {
        let first = self
            .log
            .partition_point(|it| it.base + it.records <= offset);
        let after = self.log[first..].iter().take_while(|it| it.base < end);
        let mut bytes = Vec::new();
        for batch in after {
            bytes.extend_from_slice(&batch.bytes);
            *bytes.last_mut().unwrap() ^= u8::from(corrupts);
            if bytes.len() > 256 << 10 {
                break;
            }
        }
        bytes
    }
}

fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_be_bytes(bytes[at..at + 4].try_into().unwrap())
}
