//! The position of a read in each partition, as text for a URL.
//!
//! A cursor is not signed. A forged one only selects other offsets, and the broker still checks
//! the user's ACLs.

use std::collections::BTreeMap;

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;

use crate::api::ApiError;
use thalweg_client::EARLIEST;

/// The most partitions of one read. It bounds the length of a cursor.
pub const PARTITIONS_MAX: usize = 1_024;
/// The first number of a cursor.
const FORWARD: u64 = 1;
const BACKWARD: u64 = 2;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cursor {
    /// A part of the topic id, which changes when the topic is recreated.
    pub topic: u64,
    /// The only partition that is read, or `None` for all.
    pub partition: Option<i32>,
    /// The next offset of each partition, or `None` if its leader has not responded yet.
    pub positions: BTreeMap<i32, Option<i64>>,
    /// The ListOffsets timestamp at which a partition without an offset begins.
    pub timestamp: i64,
    /// How many offsets the earlier responses have covered.
    pub covered: u64,
    /// Whether the offsets before the positions remain, rather than those from them on.
    pub is_backward: bool,
}

impl Cursor {
    /// Encodes the fields as varints. The partitions are consecutive, so their numbers are omitted.
    pub fn encode(&self) -> String {
        let optional = |number: Option<i64>| number.map_or(0, |it| it as u64 + 1);
        let head = [
            if self.is_backward { BACKWARD } else { FORWARD },
            self.topic,
            optional(self.partition.map(i64::from)),
            self.timestamp.abs_diff(EARLIEST),
            self.covered,
            self.positions.len() as u64,
        ];
        let mut bytes = Vec::new();
        for mut number in (head.into_iter()).chain(self.positions.values().copied().map(optional)) {
            while number >= 0x80 {
                bytes.push(number as u8 | 0x80);
                number >>= 7;
            }
            bytes.push(number as u8);
        }
        BASE64_URL_SAFE_NO_PAD.encode(bytes)
    }

    pub fn decode(text: &str) -> Result<Self, ApiError> {
        let bytes = BASE64_URL_SAFE_NO_PAD.decode(text).ok();
        let cursor = bytes.and_then(|bytes| Self::of_bytes(&bytes));
        cursor.ok_or_else(|| invalid("it is not one that a response has given"))
    }

    fn of_bytes(bytes: &[u8]) -> Option<Self> {
        let varints = bytes.split_inclusive(|byte| *byte < 0x80);
        let numbers: Vec<u64> = varints.map(varint).collect::<Option<_>>()?;
        let [
            direction @ (FORWARD | BACKWARD),
            topic,
            partition,
            timestamp,
            covered,
            count,
            positions @ ..,
        ] = &numbers[..]
        else {
            return None;
        };
        let partition = partition.checked_sub(1).map(i32::try_from);
        let partition = partition.transpose().ok()?;
        let count_max = partition.map_or(PARTITIONS_MAX, |_| 1);
        if *count != positions.len() as u64 || !(1..=count_max).contains(&positions.len()) {
            return None;
        }
        let position = |number: &u64| number.checked_sub(1).map(i64::try_from).transpose().ok();
        let positions = (partition.unwrap_or(0)..=i32::MAX).zip(positions);
        let positions = positions.map(|(partition, it)| Some((partition, position(it)?)));
        Some(Self {
            topic: *topic,
            partition,
            positions: positions.collect::<Option<_>>()?,
            timestamp: EARLIEST.checked_add_unsigned(*timestamp)?,
            covered: *covered,
            is_backward: *direction == BACKWARD,
        })
    }
}

pub fn invalid(why: &str) -> ApiError {
    let message = format!("the cursor is invalid: {why}; begin again without it");
    ApiError::new(400, "invalid_cursor", message)
}

fn varint(bytes: &[u8]) -> Option<u64> {
    let add = |sum: u64, byte: &u8| Some(sum.checked_mul(0x80)? | u64::from(byte & 0x7f));
    let number = bytes.iter().rev().try_fold(0, add);
    number.filter(|_| bytes.last().is_some_and(|last| *last < 0x80))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cursor_keeps_extreme_numbers_and_a_cut_one_is_refused() {
        let whole = Cursor {
            topic: u64::MAX,
            partition: None,
            positions: [(0, Some(i64::MAX)), (1, None), (2, Some(0))].into(),
            timestamp: i64::MAX,
            covered: u64::MAX,
            is_backward: false,
        };
        let single = Cursor {
            partition: Some(i32::MAX),
            positions: [(i32::MAX, Some(300))].into(),
            timestamp: EARLIEST,
            is_backward: true,
            ..whole.clone()
        };

        for cursor in [whole, single] {
            let text = cursor.encode();

            assert_eq!(Cursor::decode(&text), Ok(cursor));
            for length in 0..text.len() {
                assert!(Cursor::decode(&text[..length]).is_err(), "{length}");
            }
        }
    }
}
