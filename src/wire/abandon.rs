//! Thalweg's extension of DeleteRecords, by which an operator gives up records of a tiered
//! partition on which its log and the object store disagree.
//!
//! The response's `low_watermark` is the end of those records, or 0 if there are none.

use bytes::Bytes;

use crate::codes::ABANDON;
use crate::messages::delete_records_request::DeleteRecordsPartition;

/// No valid offset, so that a broker without the extension deletes nothing.
const INVALID_OFFSET: i64 = -2;

/// The records that are given up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Abandoned {
    /// The offsets at the start of the log that no object has.
    Missing = 0,
    /// The objects with records that the log does not have, as after a restore.
    Conflicting = 1,
}

/// A request to give up records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Abandon {
    pub what: Abandoned,
    /// Whether the broker only reports the records.
    pub is_dry_run: bool,
}

impl Abandon {
    /// Returns the part of a DeleteRecords request, of version 2, for the partition `index`.
    pub fn to_partition(self, index: i32) -> DeleteRecordsPartition {
        let field = Bytes::from(vec![self.what as u8, self.is_dry_run.into()]);
        DeleteRecordsPartition::default()
            .with_partition_index(index)
            .with_offset(INVALID_OFFSET)
            .with_unknown_tagged_field(ABANDON, field)
    }

    /// Returns the request in a part, if it has one that this release knows.
    pub fn of(partition: &DeleteRecordsPartition) -> Option<Self> {
        let (what, is_dry_run) = match partition.unknown_tagged_fields.get(&ABANDON)?[..] {
            [0, is_dry_run] => (Abandoned::Missing, is_dry_run != 0),
            [1, is_dry_run] => (Abandoned::Conflicting, is_dry_run != 0),
            _ => return None,
        };
        Some(Self { what, is_dry_run })
    }
}
