//! Incremental CRC-32C. The CRC is linear, so its change depends only on the change of the data.
//!
//! Patching a pre-encoded batch applies the same XOR to every record, so the new record and batch
//! checksums cost a few table lookups instead of a pass over 64 KiB. Records of equal length share
//! their tables, and a batch has few distinct lengths.

use super::stamp::{CHECKSUM_BYTES, PATCHED_BYTES};
use thalweg_base::crc::crc32c;

/// The size of the stamp fields that identify a batch: stream and batch number.
pub const IDENTITY_BYTES: usize = PATCHED_BYTES - CHECKSUM_BYTES;

type Table<const BYTES: usize> = Box<[[u32; 256]; BYTES]>;

/// The offset, length and size class of a record's value within a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Value {
    pub at: usize,
    pub bytes: usize,
    pub class: usize,
}

/// Lookup tables from a change in each byte of the batch id to the change in the checksums.
pub struct CrcDeltas {
    batch: Table<IDENTITY_BYTES>,
    records: Vec<Table<IDENTITY_BYTES>>,
}

impl CrcDeltas {
    /// Builds the tables. The batch CRC spans `covered_bytes`; value offsets are relative to that
    /// span.
    pub fn new(covered_bytes: usize, values: &[Value]) -> Self {
        let classes = values.iter().map(|it| it.class + 1).max().unwrap_or(0);
        let length_of = |class| {
            values
                .iter()
                .find(|it| it.class == class)
                .map(|it| it.bytes)
        };
        let records: Vec<_> = (0..classes)
            .map(|class| {
                let bytes = length_of(class).unwrap_or(PATCHED_BYTES) - CHECKSUM_BYTES;
                table(vec![0; bytes], |value, byte, bit| value[byte] = bit)
            })
            .collect();
        let batch = table(vec![0; covered_bytes], |batch, byte, bit| {
            for value in values {
                let crc = records[value.class][byte][usize::from(bit)];
                let patched = &mut batch[value.at..value.at + PATCHED_BYTES];
                patched[..CHECKSUM_BYTES].copy_from_slice(&crc.to_be_bytes());
                patched[CHECKSUM_BYTES + byte] = bit;
            }
        });
        Self { batch, records }
    }

    /// Returns the XOR to apply to the batch CRC when the id changes by `difference` (old xor new).
    pub fn batch_change(&self, difference: [u8; IDENTITY_BYTES]) -> u32 {
        look_up(&self.batch, difference)
    }

    /// Returns the XOR to apply to the record checksums of each size class for `difference`.
    pub fn record_changes(&self, difference: [u8; IDENTITY_BYTES]) -> impl Iterator<Item = u32> {
        let tables = self.records.iter();
        tables.map(move |table| look_up(table, difference))
    }
}

/// A lookup table from a change in one fixed four-byte field to the change in the batch CRC.
pub struct FieldCrcDeltas(Table<4>);

impl FieldCrcDeltas {
    /// Builds the table for a field at offset `at` of the `covered_bytes` that the CRC spans.
    pub fn new(covered_bytes: usize, at: usize) -> Self {
        Self(table(vec![0; covered_bytes], |batch, byte, bit| {
            batch[at + byte] = bit;
        }))
    }

    /// Returns the XOR to apply to the CRC when the field changes by `difference` (old xor new).
    pub fn change(&self, difference: [u8; 4]) -> u32 {
        look_up(&self.0, difference)
    }
}

/// Builds a CRC delta table. `set` writes a value to every position in `zeros` that a given byte of
/// the field occupies; writing 0 restores the buffer.
fn table<const BYTES: usize>(
    mut zeros: Vec<u8>,
    set: impl Fn(&mut [u8], usize, u8),
) -> Table<BYTES> {
    let zero = crc32c(&zeros);
    let mut tables = Box::new([[0; 256]; BYTES]);
    for (byte, table) in tables.iter_mut().enumerate() {
        for bit in 0..8 {
            set(&mut zeros, byte, 1 << bit);
            table[1 << bit] = crc32c(&zeros) ^ zero;
        }
        set(&mut zeros, byte, 0);
        for value in 1..256_usize {
            let rest = value & (value - 1);
            table[value] = table[rest] ^ table[value ^ rest];
        }
    }
    tables
}

fn look_up<const BYTES: usize>(tables: &Table<BYTES>, difference: [u8; BYTES]) -> u32 {
    let pairs = tables.iter().zip(difference);
    pairs.fold(0, |crc, (table, byte)| crc ^ table[usize::from(byte)])
}
