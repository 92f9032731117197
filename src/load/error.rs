//! Why a run could not be made.

use std::fmt;
use std::io;
use std::net::SocketAddr;

use crate::wire::{ApiKey, ErrorCode, WireError};

#[derive(Debug)]
pub enum LoadError {
    /// The plan asks for something that cannot be.
    Plan(&'static str),
    /// A socket failed, or the broker did not answer within the time-out.
    Socket {
        doing: &'static str,
        error: io::Error,
    },
    /// No connection could be made.
    Unreachable {
        address: SocketAddr,
        error: io::Error,
    },
    /// A topic exists already and is not as the plan needs it.
    Topic { name: String, why: &'static str },
    /// The broker answered a request about topics with a Kafka error code.
    Refused { request: &'static str, code: i16 },
    /// The same, with the broker's error message.
    RefusedWithMessage {
        request: &'static str,
        code: i16,
        message: String,
    },
    /// The broker does not have a request in the version that is needed.
    Version {
        api: ApiKey,
        /// Its oldest and its newest.
        has: Option<(i16, i16)>,
        needed: i16,
    },
    /// The broker's bytes are no reply to the request.
    Reply(&'static str),
    /// A request could not be encoded, or a reply could not be decoded.
    Wire(WireError),
    /// A thread of the engine panicked.
    Panicked,
}

impl LoadError {
    /// Whether another try may go better, perhaps with another broker.
    pub(super) fn may_pass(&self) -> bool {
        match self {
            Self::Socket { .. } | Self::Unreachable { .. } => true,
            Self::Refused { code, .. } | Self::RefusedWithMessage { code, .. } => may_pass(*code),
            Self::Plan(_)
            | Self::Topic { .. }
            | Self::Version { .. }
            | Self::Reply(_)
            | Self::Wire(_)
            | Self::Panicked => false,
        }
    }

    pub(super) fn socket(doing: &'static str) -> impl FnOnce(io::Error) -> Self {
        move |error| Self::Socket { doing, error }
    }

    pub(super) fn unreachable(address: SocketAddr) -> impl FnOnce(io::Error) -> Self {
        move |error| Self::Unreachable { address, error }
    }
}

/// Kafka's name for an error code and its number, such as `MESSAGE_TOO_LARGE (Kafka error 10)`.
pub fn error_name(code: i16) -> String {
    match ErrorCode::from_i16(code) {
        Some(known) => format!("{known} (Kafka error {code})"),
        None => format!("Kafka error {code}"),
    }
}

/// A batch is also out of order while one before it has yet to be sent again.
pub(super) fn may_pass(code: i16) -> bool {
    let known = ErrorCode::from_i16(code);
    known.is_some_and(|it| it.is_retriable() || it == ErrorCode::OutOfOrderSequenceNumber)
}

impl From<WireError> for LoadError {
    fn from(error: WireError) -> Self {
        Self::Wire(error)
    }
}

impl fmt::Display for LoadError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Plan(why) => write!(f, "this plan cannot be run: {why}"),
            // A socket reports its timeout as EAGAIN, whose text would mislead.
            Self::Socket { doing, error } if error.kind() == io::ErrorKind::WouldBlock => {
                write!(f, "{doing}: timed out")
            }
            Self::Socket { doing, error } => write!(f, "{doing}: {error}"),
            Self::Unreachable { address, error } => write!(f, "connecting to {address}: {error}"),
            Self::Topic { name, why } => write!(f, "topic {name} {why}"),
            Self::Refused { request, code } => {
                write!(f, "the broker refused {request}: {}", error_name(*code))
            }
            Self::RefusedWithMessage {
                request,
                code,
                message,
            } => {
                let name = error_name(*code);
                write!(f, "the broker refused {request}: {name}: {message}")
            }
            Self::Version { api, has, needed } => match has {
                Some((least, most)) => write!(
                    f,
                    "this broker has {api:?} {least} to {most}; {needed} is needed"
                ),
                None => write!(f, "this broker has no {api:?}"),
            },
            Self::Reply(what) => write!(f, "the broker's reply makes no sense: {what}"),
            Self::Wire(error) => write!(f, "the broker's reply makes no sense: {error:?}"),
            Self::Panicked => write!(f, "a thread of the load engine panicked"),
        }
    }
}

impl std::error::Error for LoadError {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_timeout_of_a_socket_is_called_a_timeout() {
        let error = LoadError::socket("asking the broker")(io::ErrorKind::WouldBlock.into());

        assert_eq!(error.to_string(), "asking the broker: timed out");
    }
}
