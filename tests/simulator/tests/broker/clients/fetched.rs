//! Tests that an invalid Fetch response is refused.

use bytes::Bytes;

pub use simulator::clients::fetched::*;
use thalweg_wire::messages::fetch_response::PartitionData;

#[test]
fn a_batch_that_is_corrupt_misplaced_or_uncommitted_is_refused() {
    let batch = crate::batch_of(b"a value").to_vec();
    let next = |bytes: &[u8], from, high_watermark, offsets| {
        let data = PartitionData::default()
            .with_records(Some(Bytes::copy_from_slice(bytes)))
            .with_high_watermark(high_watermark);
        read(&data, from, offsets).ok().map(|it| it.next)
    };
    let (mut corrupt, mut later) = (batch.clone(), batch.clone());
    corrupt[batch.len() - 2] ^= 1;
    later[7] = 5;

    assert_eq!(next(&batch, 0, 9, Offsets::Consecutive), Some(1));
    assert_eq!(next(&later, 0, 9, Offsets::WithGaps), Some(6));
    assert_eq!(next(&later, 0, 9, Offsets::Consecutive), None);
    assert_eq!(next(&later, 0, 5, Offsets::WithGaps), None);
    assert_eq!(next(&later, 6, 9, Offsets::WithGaps), None);
    assert_eq!(next(&corrupt, 0, 9, Offsets::WithGaps), None);
    assert_eq!(next(&batch.repeat(2), 0, 9, Offsets::WithGaps), None);
}
