//! Encodes response structs as length-prefixed frames.

use bytes::{BufMut, Bytes, BytesMut};
pub use kafka_protocol::protocol::{Decodable, Encodable};

use super::header::ReplyTo;
use super::messages::ApiVersionsResponse;
use super::{ApiKey, ErrorCode, WireError, versions};

/// Encodes a response frame: length prefix, header and body.
///
/// Returns `Unencodable` if a field is set that this version lacks, or if the frame would exceed 2
/// GiB. Fetch responses use the zero-copy `fetch_reply` instead.
pub fn encode<M: Encodable>(to: ReplyTo, message: &M) -> Result<Bytes, WireError> {
    let size = message
        .compute_size(to.version)
        .map_err(|_| WireError::Unencodable)?;
    let mut out = begin(to, size.saturating_add(9));
    put_message(&mut out, to.version, message)?;
    finish(out)
}

/// Builds the frame of a response that has only a throttle time and an array of encoded results.
pub fn of_results(to: ReplyTo, mut results: Vec<Bytes>) -> Result<Vec<Bytes>, WireError> {
    let mut head = begin(to, 0);
    head.put_i32(0); // `throttle_time_ms`
    put_length(&mut head, to.is_flexible(), results.len())?;
    if to.is_flexible() {
        results.push(Bytes::from_static(&[0])); // no tagged fields
    }
    let rest = results.iter().map(Bytes::len).sum();
    let frame_bytes = head.len().saturating_add(rest);
    set_frame_length(&mut head, frame_bytes)?;
    results.insert(0, head.freeze());
    Ok(results)
}

/// Decodes a response frame that this broker has encoded, changes it, and encodes it again.
pub fn amend<M: Decodable + Encodable>(
    to: ReplyTo,
    pieces: &[Bytes],
    change: impl FnOnce(&mut M),
) -> Result<Bytes, WireError> {
    let frame = Bytes::from(pieces.concat());
    let header_bytes = if to.has_tagged_header() { 9 } else { 8 };
    let mut body = frame.slice(header_bytes.min(frame.len())..);
    let mut message = M::decode(&mut body, to.version).map_err(|_| WireError::Unencodable)?;
    change(&mut message);
    encode(to, &message)
}

/// Builds the response to an unsupported ApiVersions version: error 35 in version 0 format, with
/// the supported ApiVersions range so that the client can retry (KIP-511).
pub fn unsupported_api_versions(correlation_id: i32) -> Result<Bytes, WireError> {
    let apis = versions::APIS
        .iter()
        .filter(|api| api.key == ApiKey::ApiVersions);
    let message = ApiVersionsResponse::default()
        .with_error_code(ErrorCode::UnsupportedVersion.code())
        .with_api_keys(apis.map(versions::advertisement).collect());
    encode(
        ReplyTo {
            api: ApiKey::ApiVersions,
            version: 0,
            correlation_id,
        },
        &message,
    )
}

/// Starts a response frame with a placeholder for its length, and the header.
#[inline]
pub(super) fn begin(to: ReplyTo, capacity: usize) -> BytesMut {
    let mut out = BytesMut::with_capacity(capacity);
    out.put_i32(0);
    to.write_header(&mut out);
    out
}

pub(super) fn put_message(
    out: &mut BytesMut,
    version: i16,
    message: &impl Encodable,
) -> Result<(), WireError> {
    let encoded = message.encode(out, version);
    encoded.map_err(|_| WireError::Unencodable)
}

/// Writes the length of an array, a record set or a compact string, as this version has it.
#[inline(always)]
pub(super) fn put_length(
    out: &mut BytesMut,
    flexible: bool,
    length: usize,
) -> Result<(), WireError> {
    let length = i32::try_from(length).map_err(|_| WireError::Unencodable)?;
    // A compact length is one more than the length.
    let compact = length.unsigned_abs().saturating_add(1);
    if !flexible {
        out.put_i32(length);
    } else if compact < 0x80 {
        out.put_u8(compact as u8);
    } else {
        put_uvarint(out, compact as usize);
    }
    Ok(())
}

/// Writes seven bits a byte, the lowest first.
#[inline(never)]
pub(super) fn put_uvarint(out: &mut impl BufMut, mut rest: usize) {
    while rest >= 0x80 {
        out.put_u8((rest & 0x7F) as u8 | 0x80);
        rest >>= 7;
    }
    out.put_u8(rest as u8);
}

/// Writes the frame length into the placeholder at the start of `out`.
#[inline]
pub(super) fn finish(mut out: BytesMut) -> Result<Bytes, WireError> {
    let frame_bytes = out.len();
    set_frame_length(&mut out, frame_bytes)?;
    Ok(out.freeze())
}

/// Fills the placeholder in the `first` chunk of a frame. `frame_bytes` includes the placeholder.
#[inline]
pub(super) fn set_frame_length(first: &mut [u8], frame_bytes: usize) -> Result<(), WireError> {
    let length = i32::try_from(frame_bytes.saturating_sub(4));
    let prefix = first.first_chunk_mut().ok_or(WireError::Unencodable)?;
    *prefix = length.map_err(|_| WireError::Unencodable)?.to_be_bytes();
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_api_versions_request_is_answered_in_version_0() {
        let reply = unsupported_api_versions(7).unwrap();

        let expected = [
            0, 0, 0, 16, // length
            0, 0, 0, 7, // correlation id, and no tagged fields behind it
            0, 35, // UNSUPPORTED_VERSION
            0, 0, 0, 1, 0, 18, 0, 0, 0, 5, // one range: key 18, 0 to 5
        ];
        assert_eq!(&reply[..], expected);
    }

    #[test]
    fn a_flexible_api_versions_reply_keeps_the_plain_header() {
        let to = ReplyTo {
            api: ApiKey::ApiVersions,
            version: 3,
            correlation_id: 1,
        };

        let reply = encode(to, &ApiVersionsResponse::default()).unwrap();

        // Error 0, no keys (compact), throttle 0, no tagged fields.
        assert_eq!(&reply[4..], [0, 0, 0, 1, 0, 0, 1, 0, 0, 0, 0, 0]);
    }
}
