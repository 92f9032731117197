//! Thalweg's extension of DeleteRecords, by which an operator gives up records of a tiered
//! partition on which its log and the object store disagree.
//!
//! The response's `low_watermark` is the end of those records, or 0 if there are none. If
//! they end above the request's limit, the error is OFFSET_OUT_OF_RANGE, and nothing is given up.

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
    /// The highest end of the records that may be given up, as a dry run has reported it. `None`
    /// makes this request a dry run.
    pub end_max: Option<i64>,
}

impl Abandon {
    /// Returns whether the broker only reports the records.
    pub fn is_dry_run(self) -> bool {
        self.end_max.is_none()
    }

    /// Returns the part of a DeleteRecords request, of version 2, for the partition `index`.
    pub fn to_partition(self, index: i32) -> DeleteRecordsPartition {
        let mut field = vec![self.what as u8, self.is_dry_run().into()];
        field.extend(self.end_max.into_iter().flat_map(i64::to_be_bytes));
        DeleteRecordsPartition::default()
            .with_partition_index(index)
            .with_offset(INVALID_OFFSET)
            .with_unknown_tagged_field(ABANDON, Bytes::from(field))
    }

    /// Returns the request in a part, if it has one that this release knows. Release 0.6.0 sends
    /// no limit, and knows no request with one, so between the two only dry runs work.
    pub fn of(partition: &DeleteRecordsPartition) -> Option<Self> {
        let (what, rest) = match partition
            .unknown_tagged_fields
            .get(&ABANDON)?
            .split_first()?
        {
            (0, rest) => (Abandoned::Missing, rest),
            (1, rest) => (Abandoned::Conflicting, rest),
            _ => return None,
        };
        let end_max = match rest {
            [1] => None,
            [0, end @ ..] => Some(i64::from_be_bytes(end.try_into().ok()?)),
            _ => return None,
        };
        Some(Self { what, end_max })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_that_is_no_dry_run_needs_a_limit() {
        let what = Abandoned::Conflicting;
        for abandon in [None, Some(300)].map(|end_max| Abandon { what, end_max }) {
            assert_eq!(Abandon::of(&abandon.to_partition(0)), Some(abandon));
        }
        let unlimited = DeleteRecordsPartition::default()
            .with_unknown_tagged_field(ABANDON, Bytes::from_static(&[1, 0]));
        assert_eq!(Abandon::of(&unlimited), None);
    }
}
