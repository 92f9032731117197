//! Responds to nodes of metadata versions 4 to 7, which forward a client's batch to a partition's
//! new leader. This version forwards nothing and rejects forwarded batches. The old node turns the
//! rejection into NOT_LEADER_OR_FOLLOWER, and its client sends the batch to the leader itself.

use bytes::Bytes;

use crate::connection::peer_frames::PeerFrameType;

/// The token (8 bytes) and the index (4) by which the sender identifies a forwarded batch.
const REQUEST_ID_BYTES: usize = 12;

/// Returns true if a peer's frame is a forwarded batch.
pub fn is_forwarded(frame: &[u8]) -> bool {
    frame.first() == Some(&(PeerFrameType::Batch as u8))
}

/// Builds the response to a forwarded batch: its request id without offsets, which means "not
/// appended". Returns `None` if the frame is malformed.
pub fn refusal_of(frame: &[u8]) -> Option<Bytes> {
    let request_id = frame.get(1..=REQUEST_ID_BYTES)?;
    Some(
        [&[PeerFrameType::Appended as u8], request_id]
            .concat()
            .into(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_forwarded_batch_is_answered_with_its_request_id_and_no_offsets() {
        let request_id = [0, 0, 0, 0, 0, 0, 1, 2, 0, 0, 0, 3];
        let frame = [&[112][..], &request_id, b"topic id, partition and records"].concat();

        let refusal = refusal_of(&frame).expect("the frame is whole");

        assert!(is_forwarded(&frame));
        assert_eq!(refusal, [&[113][..], &request_id].concat());
        assert_eq!(refusal_of(&frame[..REQUEST_ID_BYTES]), None);
    }
}
