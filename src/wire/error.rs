//! Errors in decoding and encoding Kafka protocol messages.

use super::guard::GuardError;

/// An error in decoding a frame or encoding a message.
///
/// After any error except `UnsupportedVersion`, the connection's state is unknown and it must be
/// closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WireError {
    /// The frame ends inside its header.
    HeaderTooShort,
    /// The header's client id or tagged fields are invalid.
    HeaderMalformed(GuardError),
    /// No API has this key, or none that clients may call.
    UnknownApi { key: i16 },
    /// The API does not support this version. The correlation id allows an error response to
    /// ApiVersions (`reply::unsupported_api_versions`) and old Produce requests (`old_produce`).
    /// Other requests close the connection.
    UnsupportedVersion {
        key: i16,
        version: i16,
        correlation_id: i32,
    },
    /// The body does not follow its API's layout. Nothing was allocated for it.
    Malformed(GuardError),
    /// The body passed the guard, but the decoder rejected it.
    Undecodable,
    /// A message has a field that its version lacks, or exceeds 2 GiB. This indicates a bug.
    Unencodable,
}

const _: () = assert!(size_of::<WireError>() <= 16);

impl std::fmt::Display for WireError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::HeaderTooShort => write!(f, "the frame ends inside its header"),
            Self::HeaderMalformed(why) => write!(f, "malformed request header: {why}"),
            Self::UnknownApi { key } => write!(f, "unknown API key {key}"),
            Self::UnsupportedVersion { key, version, .. } => {
                write!(f, "version {version} of API key {key} is not supported")
            }
            Self::Malformed(why) => write!(f, "malformed request: {why}"),
            Self::Undecodable => write!(f, "the request could not be decoded"),
            Self::Unencodable => write!(f, "the message could not be encoded in this version"),
        }
    }
}

impl std::error::Error for WireError {}
