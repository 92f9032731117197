//! Parsing of the acknowledgement batches in ShareFetch and ShareAcknowledge.

use crate::api::error::{ApiError, invalid_request};
use thalweg_base::Ticks;
use thalweg_shares::{Ack, AckType};
use thalweg_wire::shares::AcknowledgementBatch;

/// Validates acknowledgement batches and merges them into ranges. A batch has one type, or one per
/// offset. `renewed` is the new lock deadline, or `None` if the request does not allow renewals.
pub fn acks_of(
    batches: impl IntoIterator<Item = AcknowledgementBatch>,
    renewed: Option<Ticks>,
) -> Result<Vec<Ack>, ApiError> {
    let invalid = |message| Err(invalid_request(message));
    let mut acks: Vec<Ack> = Vec::new();
    let mut before = -1;
    for batch in batches {
        let (first, last, types) = (
            batch.first_offset,
            batch.last_offset,
            batch.acknowledge_types,
        );
        if first > last || first <= before || last == i64::MAX {
            return invalid("offsets of acknowledgements must be ascending");
        }
        before = last;
        if types.len() != 1 && types.len() as i64 != last - first + 1 {
            return invalid("a batch has one acknowledgement, or one for each of its offsets");
        }
        let is_one = types.len() == 1;
        for (offset, kind) in (first..=last).zip(types) {
            let verdict = match (kind, renewed) {
                (0, _) => AckType::Gap,
                (1, _) => AckType::Accept,
                (2, _) => AckType::Release,
                (3, _) => AckType::Reject,
                (4, Some(until)) => AckType::Renew(until),
                _ => return invalid("an unknown type of acknowledgement"),
            };
            let last = if is_one { last } else { offset };
            match acks.last_mut() {
                Some(before) if before.verdict == verdict && before.last + 1 == offset => {
                    before.last = last;
                }
                _ => acks.push(Ack {
                    first: offset,
                    last,
                    verdict,
                }),
            }
        }
    }
    Ok(acks)
}

#[cfg(test)]
mod tests {
    use super::*;

    const UNTIL: Ticks = Ticks(9);

    fn read(batches: &[(i64, i64, &[i8])], renewed: Option<Ticks>) -> Result<Vec<Ack>, ApiError> {
        let batches = batches
            .iter()
            .map(|(first, last, types)| AcknowledgementBatch {
                first_offset: *first,
                last_offset: *last,
                acknowledge_types: types.to_vec(),
                ..Default::default()
            });
        acks_of(batches, renewed)
    }

    #[test]
    fn adjacent_acks_of_one_type_are_merged_and_invalid_batches_are_rejected() {
        let acks = read(&[(3, 9, &[1]), (10, 14, &[1, 2, 0, 3, 4])], Some(UNTIL));

        let found = acks.expect("valid batches").into_iter();
        let found: Vec<_> = found
            .map(|ack| (ack.first, ack.last, ack.verdict))
            .collect();
        let expected = [
            (3, 10, AckType::Accept),
            (11, 11, AckType::Release),
            (12, 12, AckType::Gap),
            (13, 13, AckType::Reject),
            (14, 14, AckType::Renew(UNTIL)),
        ];
        assert_eq!(found, expected);
        for (first, last, types) in [
            (0, 1, &[1, 1, 1][..]),
            (1, 0, &[1]),
            (-1, 0, &[1]),
            (0, i64::MAX, &[1]),
            (0, 0, &[4]),
            (0, 0, &[]),
        ] {
            let refused = read(&[(first, last, types)], None);
            assert!(refused.is_err(), "{first} {last}");
        }
    }
}
