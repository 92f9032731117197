//! The journal note of a copied entry.
//!
//! The two clusters may give the same producer id to different producers. With producer state for a
//! copied batch, a local producer's batch could be acknowledged as its duplicate. So only
//! transactions are tracked.
//!
//! Little-endian: `copied_key` of the producer i64, role u16, records i32, `SIGNATURE` i16.

use std::ops::Range;

use crate::admit::CONTROL_BIT;
use crate::offset::Offset;
use crate::transactions::{Transactions, copied_key};
use thalweg_journal::Note;
use thalweg_wire::batch::{BatchHeader, Marker};

/// Stands where other notes have the batch's attributes. Clients can set any bit but that of
/// control batches, and the broker's markers never have the other one.
const SIGNATURE: i16 = CONTROL_BIT | 0x2000;

/// What a copied entry means for transactions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CopiedRole {
    /// A hole, an empty batch, or a batch outside of transactions.
    Plain = 0,
    Transactional = 1,
    Abort = 2,
    Commit = 3,
    /// A control batch that is empty or of an unknown type.
    Control = 4,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CopiedNote {
    /// The `copied_key` of the producer, if the role has one.
    pub producer: i64,
    pub role: CopiedRole,
    /// The number of records at the time of the copy.
    pub records: i32,
}

impl CopiedNote {
    pub const HOLE: Self = Self {
        producer: -1,
        role: CopiedRole::Plain,
        records: 0,
    };

    /// Describes a batch. `marker` is its content, if it is a transaction marker.
    pub fn of(header: &BatchHeader, marker: Option<Marker>) -> Self {
        let role = match marker.filter(|_| header.is_transactional()) {
            Some(marker) if marker.commits => CopiedRole::Commit,
            Some(_) => CopiedRole::Abort,
            None if header.is_control() => CopiedRole::Control,
            // Compaction keeps an empty batch for its producer's sequence, also after its marker.
            None if header.is_transactional() && header.count > 0 => CopiedRole::Transactional,
            None => CopiedRole::Plain,
        };
        Self {
            producer: copied_key(header.producer_id.max(0)),
            role,
            records: header.count,
        }
    }

    pub fn encode(self) -> Note {
        let mut note = [0; 16];
        note[..8].copy_from_slice(&self.producer.to_le_bytes());
        note[8] = self.role as u8;
        note[10..14].copy_from_slice(&self.records.to_le_bytes());
        note[14..].copy_from_slice(&SIGNATURE.to_le_bytes());
        note
    }

    /// Returns `None` for the note of an entry that no mirror has copied.
    #[inline]
    pub fn decode(note: &Note) -> Option<Self> {
        let note = u128::from_le_bytes(*note);
        if (note >> 112) as i16 != SIGNATURE {
            return None;
        }
        Some(Self {
            producer: note as i64,
            role: match (note >> 64) as u16 {
                0 => CopiedRole::Plain,
                1 => CopiedRole::Transactional,
                2 => CopiedRole::Abort,
                3 => CopiedRole::Commit,
                _ => CopiedRole::Control,
            },
            records: (note >> 80) as i32,
        })
    }

    /// Applies the entry with these offsets to its partition's transactions.
    pub fn apply(self, transactions: &mut Option<Box<Transactions>>, offsets: Range<Offset>) {
        match self.role {
            CopiedRole::Plain | CopiedRole::Control => {}
            CopiedRole::Transactional => {
                (transactions.get_or_insert_default()).note_copied(self.producer, offsets)
            }
            CopiedRole::Abort | CopiedRole::Commit => {
                if let Some(transactions) = transactions {
                    let commits = self.role == CopiedRole::Commit;
                    transactions.end(self.producer, offsets.start, commits);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admit::{NO_PRODUCER, encode_note};
    use thalweg_wire::batch::BatchBuilder;

    #[test]
    fn no_attributes_that_a_client_can_send_make_a_note_look_copied() {
        let mut header = BatchHeader::parse(&BatchBuilder::new().value(0, b"x").build()).unwrap();

        for attributes in (i16::MIN..=i16::MAX).filter(|bits| bits & CONTROL_BIT == 0) {
            header.attributes = attributes;
            assert_eq!(CopiedNote::decode(&encode_note(&header, None)), None);
        }
        assert_eq!(CopiedNote::decode(&NO_PRODUCER), None);
    }

    #[test]
    fn every_role_round_trips() {
        use CopiedRole::{Abort, Commit, Control, Plain, Transactional};
        for role in [Plain, Transactional, Abort, Commit, Control] {
            let note = CopiedNote {
                producer: copied_key(i64::MAX),
                role,
                records: i32::MAX,
            };

            assert_eq!(CopiedNote::decode(&note.encode()), Some(note));
        }
    }
}
