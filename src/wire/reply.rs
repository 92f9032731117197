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
    let mut out = BytesMut::with_capacity(size.saturating_add(9));
    out.put_i32(0);
    to.write_header(&mut out);
    message
        .encode(&mut out, to.version)
        .map_err(|_| WireError::Unencodable)?;
    finish(out)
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
        put_uvarint(out, compact);
    }
    Ok(())
}

/// Writes seven bits a byte, the lowest first.
#[inline(never)]
fn put_uvarint(out: &mut BytesMut, mut rest: u32) {
    while rest >= 0x80 {
        out.put_u8((rest & 0x7F) as u8 | 0x80);
        rest >>= 7;
    }
    out.put_u8(rest as u8);
}

/// Writes the frame length into the placeholder at the start of `out`.
#[inline]
pub(super) fn finish(mut out: BytesMut) -> Result<Bytes, WireError> {
    let length = out
        .len()
        .checked_sub(4)
        .and_then(|length| i32::try_from(length).ok());
    let length = length.ok_or(WireError::Unencodable)?;
    let prefix = out.first_chunk_mut::<4>().ok_or(WireError::Unencodable)?;
    *prefix = length.to_be_bytes();
    Ok(out.freeze())
}

/// Writes the length of a chunked frame into the placeholder at the start of its first chunk.
pub(super) fn close_frame(pieces: &mut [Bytes]) -> Result<(), WireError> {
    let all: usize = pieces.iter().map(Bytes::len).sum();
    let length = all.checked_sub(4).and_then(|it| i32::try_from(it).ok());
    let length = length.ok_or(WireError::Unencodable)?;
    let first = pieces.first_mut().ok_or(WireError::Unencodable)?;
    let mut opened = BytesMut::from(std::mem::take(first));
    let prefix = opened
        .first_chunk_mut::<4>()
        .ok_or(WireError::Unencodable)?;
    *prefix = length.to_be_bytes();
    *first = opened.freeze();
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
