//! Sets `throttle_time_ms` in an encoded response, whose bytes may be shared with other clients.

use bytes::Bytes;

use super::messages::{OffsetDeleteResponse, ProduceResponse};
use super::{ApiKey, ReplyTo, WireError, reply};

/// The length prefix and the correlation id.
const PREFIX_BYTES: usize = 8;
const FIELD_BYTES: usize = 4;

/// Returns the frame `pieces` with the given throttle time. A response without that field is
/// returned unchanged. Records are not copied.
pub fn with_throttle_time(
    to: ReplyTo,
    pieces: Vec<Bytes>,
    time_ms: i32,
) -> Result<Vec<Bytes>, WireError> {
    let frame = match to.api {
        ApiKey::Produce => reply::amend(to, &pieces, |it: &mut ProduceResponse| {
            it.throttle_time_ms = time_ms;
        }),
        ApiKey::OffsetDelete => reply::amend(to, &pieces, |it: &mut OffsetDeleteResponse| {
            it.throttle_time_ms = time_ms;
        }),
        api if is_first_field(api, to.version) => {
            let offset = PREFIX_BYTES.saturating_add(usize::from(to.has_tagged_header()));
            return Ok(overwrite(pieces, offset, time_ms.to_be_bytes()));
        }
        _ => return Ok(pieces),
    };
    frame.map(|frame| vec![frame])
}

/// Returns whether the response starts with the throttle time.
fn is_first_field(api: ApiKey, version: i16) -> bool {
    use ApiKey::*;
    match api {
        ApiVersions
        | SaslHandshake
        | SaslAuthenticate
        | WriteTxnMarkers
        | DescribeQuorum
        | CreateDelegationToken
        | RenewDelegationToken
        | ExpireDelegationToken
        | DescribeDelegationToken => false,
        Metadata | OffsetCommit | OffsetFetch => version >= 3,
        ListOffsets | JoinGroup => version >= 2,
        FindCoordinator | Heartbeat | LeaveGroup | SyncGroup | DescribeGroups | ListGroups => {
            version >= 1
        }
        _ => true,
    }
}

/// Replaces the bytes at `offset`, which may span pieces.
fn overwrite(pieces: Vec<Bytes>, mut offset: usize, field: [u8; FIELD_BYTES]) -> Vec<Bytes> {
    let mut result = Vec::with_capacity(pieces.len().saturating_add(2));
    let mut field = Bytes::copy_from_slice(&field);
    for mut piece in pieces {
        let before = piece.split_to(offset.min(piece.len()));
        offset = offset.saturating_sub(before.len());
        let replaced = piece.split_to(field.len().min(piece.len()));
        let parts = [before, field.split_to(replaced.len()), piece];
        result.extend(parts.into_iter().filter(|part| !part.is_empty()));
    }
    result
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::messages::{JoinGroupResponse, MetadataResponse};

    #[test]
    fn the_result_equals_a_response_that_was_encoded_with_the_throttle_time() {
        fn check<R: reply::Encodable>(api: ApiKey, response: impl Fn(i32) -> R) {
            let versions = crate::versions::find(api as i16).unwrap().accepted;
            for version in versions.min..=versions.max {
                let to = ReplyTo {
                    api,
                    version,
                    correlation_id: 1,
                };
                let encode = |time| reply::encode(to, &response(time)).unwrap();

                let throttled = with_throttle_time(to, vec![encode(0)], 77).unwrap();

                assert_eq!(throttled.concat(), encode(77), "{to:?}");
            }
        }
        check(ApiKey::Metadata, |time| {
            MetadataResponse::default().with_throttle_time_ms(time)
        });
        check(ApiKey::JoinGroup, |time| {
            JoinGroupResponse::default().with_throttle_time_ms(time)
        });
        check(ApiKey::Produce, |time| {
            ProduceResponse::default().with_throttle_time_ms(time)
        });
    }

    #[test]
    fn a_field_is_overwritten_however_the_frame_is_split() {
        let frame = Bytes::from_static(b"0123456789");
        for at in 0..=frame.len() {
            let pieces = vec![frame.slice(..at), frame.slice(at..)];

            assert_eq!(overwrite(pieces, 3, *b"abcd").concat(), b"012abcd789");
        }
    }
}
