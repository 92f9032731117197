//! The client side of the protocol: encodes requests and decodes responses for `load`, `cli` and
//! tests.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kafka_protocol::protocol::Decodable;
pub use kafka_protocol::protocol::Request as Message;

use super::header::{ReplyTo, write_request_header};
use super::{ApiKey, WireError, reply, versions};

/// Encodes a request frame: length prefix, header and body.
///
/// Returns `Unencodable` if the version is unknown or lacks a field that is set.
pub fn encode<R: Message>(
    request: &R,
    version: i16,
    correlation_id: i32,
    client_id: &str,
) -> Result<Bytes, WireError> {
    let api = versions::find(R::KEY).ok_or(WireError::UnknownApi { key: R::KEY })?;
    let size = request
        .compute_size(version)
        .map_err(|_| WireError::Unencodable)?;
    let mut out = BytesMut::with_capacity(size.saturating_add(client_id.len()).saturating_add(20));
    out.put_i32(0);
    let to = ReplyTo {
        api: api.key,
        version,
        correlation_id,
    };
    write_request_header(&mut out, api, to, client_id);
    reply::put_message(&mut out, version, request)?;
    reply::finish(out)
}

/// Returns the correlation id of a response frame, given without its length prefix.
pub fn correlation_id(frame: &[u8]) -> Option<i32> {
    frame
        .first_chunk::<4>()
        .map(|bytes| i32::from_be_bytes(*bytes))
}

/// Decodes the response to a request of type `R`, given without its length prefix.
///
/// The input is trusted and bypasses `guard`, so the broker must not use this function.
pub fn decode<R: Message>(version: i16, mut frame: Bytes) -> Result<(i32, R::Response), WireError> {
    let id = correlation_id(&frame).ok_or(WireError::HeaderTooShort)?;
    frame.advance(4);
    let key = ApiKey::try_from(R::KEY).map_err(|_| WireError::UnknownApi { key: R::KEY })?;
    let to = ReplyTo {
        api: key,
        version,
        correlation_id: id,
    };
    if to.has_tagged_header() {
        let mut at = super::cursor::Cursor::new(&frame);
        super::guard::skip_tags(&mut at).map_err(WireError::HeaderMalformed)?;
        frame.advance(frame.len().saturating_sub(at.remaining()));
    }
    let message = R::Response::decode(&mut frame, version).map_err(|_| WireError::Undecodable)?;
    Ok((id, message))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::messages::{MetadataRequest, MetadataResponse};
    use crate::{Request, RequestHeader, request};

    #[test]
    fn requests_and_responses_round_trip_between_client_and_broker() {
        for version in 0..=13 {
            let frame = encode(&MetadataRequest::default(), version, 9, "me").unwrap();
            let mut frame = frame.slice(4..);
            let header = RequestHeader::parse(&mut frame).unwrap();
            let request = request::decode(&header, frame).unwrap();
            assert!(matches!(request, Request::Metadata(_)));

            let response = MetadataResponse::default().with_controller_id(3.into());
            let response = reply::encode(header.reply_to(), &response).unwrap();
            let (id, back) = decode::<MetadataRequest>(version, response.slice(4..)).unwrap();

            // Version 0 had no controller yet.
            let controller = if version == 0 { -1 } else { 3 };
            assert_eq!((id, back.controller_id.0), (9, controller));
        }
    }
}
