//! The headers and lengths of requests.

use super::encoding::Encoding;

const PRODUCE: i16 = 0;
const TIMEOUT_MS: i32 = 30_000;
pub const CORRELATION_AT: usize = 8;

pub const CLIENT_ID: &str = "loadgen";

/// Appends the request header and the Produce fields that precede the topics.
pub fn push_produce_head(
    out: &mut Vec<u8>,
    encoding: Encoding,
    acks: i16,
    transactional_id: Option<&str>,
) {
    push_header(out, encoding, PRODUCE, encoding.produce());
    match transactional_id {
        Some(id) => encoding.push_text(out, id),
        None => encoding.push_null_text(out),
    }
    out.extend_from_slice(&acks.to_be_bytes());
    out.extend_from_slice(&TIMEOUT_MS.to_be_bytes());
}

/// Appends a request header: API key, version, correlation id 0, client id, no tagged fields.
pub fn push_header(out: &mut Vec<u8>, encoding: Encoding, key: i16, version: i16) {
    out.extend_from_slice(&key.to_be_bytes());
    out.extend_from_slice(&version.to_be_bytes());
    out.extend_from_slice(&0_i32.to_be_bytes());
    out.extend_from_slice(&(CLIENT_ID.len() as i16).to_be_bytes());
    out.extend_from_slice(CLIENT_ID.as_bytes());
    encoding.push_no_tags(out);
}

pub fn set_length(out: &mut [u8]) {
    let length = (out.len() - 4) as u32;
    out[..4].copy_from_slice(&length.to_be_bytes());
}
