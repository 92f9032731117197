//! Errors that prevent or abort a load run.

use std::fmt;
use std::io;
use std::net::SocketAddr;

use thalweg_client::ClientError;
use thalweg_client::coordinator::CoordinatorError;
use thalweg_wire::{ApiKey, ErrorCode, WireError};

#[derive(Debug)]
pub enum LoadError {
    /// The plan is invalid, for the given reason.
    Plan(&'static str),
    /// A socket operation failed or timed out.
    Socket {
        doing: &'static str,
        error: io::Error,
    },
    /// Connecting to a broker failed.
    Unreachable {
        address: SocketAddr,
        error: io::Error,
    },
    /// A topic already exists and does not match the plan.
    Topic { name: String, why: String },
    /// The broker rejected a request with a Kafka error code.
    Refused { request: &'static str, code: i16 },
    /// The broker rejected a request with a Kafka error code and an error message.
    RefusedWithMessage {
        request: &'static str,
        code: i16,
        message: String,
    },
    /// The broker does not support the required version of an API.
    Version {
        api: ApiKey,
        /// The minimum and maximum version that the broker supports, if any.
        has: Option<(i16, i16)>,
        needed: i16,
    },
    /// The broker's response is malformed or unexpected.
    Reply(&'static str),
    /// A request could not be encoded, or a reply could not be decoded.
    Wire(WireError),
    /// The observer ended the run before anything was measured.
    Interrupted,
    /// An open transaction hides committed records from `read_committed` consumers.
    OpenTransaction,
    /// The broker lacks this feature, which the plan needs.
    Unsupported(&'static str),
    /// A thread of the engine panicked.
    Panicked,
    /// TLS or the login failed. Has the cause and the client property to change.
    Security(String),
}

impl LoadError {
    /// Returns true if a retry may succeed, possibly on another broker.
    pub(super) fn is_retriable(&self) -> bool {
        match self {
            Self::Socket { .. } | Self::Unreachable { .. } => true,
            Self::Refused { code, .. } | Self::RefusedWithMessage { code, .. } => {
                is_retriable_code(*code)
            }
            Self::Plan(_)
            | Self::Topic { .. }
            | Self::Version { .. }
            | Self::Reply(_)
            | Self::Wire(_)
            | Self::Interrupted
            | Self::OpenTransaction
            | Self::Unsupported(_)
            | Self::Panicked
            | Self::Security(_) => false,
        }
    }

    /// Returns true if the broker responded with an error code.
    pub(super) fn is_refusal(&self) -> bool {
        matches!(self, Self::Refused { .. } | Self::RefusedWithMessage { .. })
    }

    pub(super) fn socket(doing: &'static str) -> impl FnOnce(io::Error) -> Self {
        move |error| Self::Socket { doing, error }
    }
}

/// Converts a non-zero error code in the response to `request` into an error.
pub(super) fn check_code(request: &'static str, code: i16) -> Result<(), LoadError> {
    match code {
        0 => Ok(()),
        code => Err(LoadError::Refused { request, code }),
    }
}

/// Like `check_code`, for a response that may also have an error message.
pub(super) fn check_message(
    request: &'static str,
    code: i16,
    message: Option<&str>,
) -> Result<(), LoadError> {
    match message
        .filter(|it| code != 0 && !it.is_empty())
        .map(str::to_owned)
    {
        Some(message) => Err(LoadError::RefusedWithMessage {
            request,
            code,
            message,
        }),
        None => check_code(request, code),
    }
}

/// Formats an error code with its name, such as `MESSAGE_TOO_LARGE (Kafka error 10)`.
pub fn error_name(code: i16) -> String {
    match ErrorCode::from_i16(code) {
        Some(known) => format!("{known} (Kafka error {code})"),
        None => format!("Kafka error {code}"),
    }
}

/// Returns the ACLs that a run needs if `code` is a denial, and otherwise nothing.
fn acl_remedy(code: i16) -> &'static str {
    match ErrorCode::from_i16(code) {
        Some(ErrorCode::TopicAuthorizationFailed | ErrorCode::ClusterAuthorizationFailed) => {
            "; an ACL is missing: a run needs Create, Write, Read and Delete on its topics"
        }
        Some(ErrorCode::GroupAuthorizationFailed) => {
            "; an ACL is missing: a run needs Read on its groups"
        }
        Some(ErrorCode::TransactionalIdAuthorizationFailed) => {
            "; an ACL is missing: a run needs Write on its transactional ids"
        }
        _ => "",
    }
}

/// Returns true for retriable error codes. Includes `OUT_OF_ORDER_SEQUENCE_NUMBER`, which a batch
/// gets while an earlier one still has to be resent.
pub(super) fn is_retriable_code(code: i16) -> bool {
    let known = ErrorCode::from_i16(code);
    known.is_some_and(|it| it.is_retriable() || it == ErrorCode::OutOfOrderSequenceNumber)
}

impl From<ClientError> for LoadError {
    fn from(error: ClientError) -> Self {
        match error {
            ClientError::Unreachable(address, error) => Self::Unreachable { address, error },
            ClientError::Io(error) => Self::socket("sending a request to the broker")(error),
            ClientError::Version { key, has, needed } => match ApiKey::try_from(key) {
                Ok(api) => Self::Version { api, has, needed },
                Err(()) => Self::Wire(WireError::UnknownApi { key }),
            },
            ClientError::Framing(what) => Self::Reply(what),
            ClientError::Security(why) | ClientError::LoginFailed(why) => Self::Security(why),
            ClientError::Encode(error) | ClientError::Decode(error) => Self::Wire(error),
        }
    }
}

impl From<CoordinatorError> for LoadError {
    fn from(error: CoordinatorError) -> Self {
        match error.lookup_code {
            Some(code) => Self::Refused {
                request: "FindCoordinator",
                code,
            },
            None => Self::Socket {
                doing: "sending a request to the group's coordinator",
                error: io::Error::other(error.failure.message),
            },
        }
    }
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
                let (name, remedy) = (error_name(*code), acl_remedy(*code));
                write!(f, "the broker refused {request}: {name}{remedy}")
            }
            Self::RefusedWithMessage {
                request,
                code,
                message,
            } => {
                let (name, remedy) = (error_name(*code), acl_remedy(*code));
                write!(f, "the broker refused {request}: {name}: {message}{remedy}")
            }
            Self::Version { api, has, needed } => match has {
                Some((min, max)) => write!(
                    f,
                    "this broker has {api:?} {min} to {max}; {needed} is needed"
                ),
                None => write!(f, "this broker has no {api:?}"),
            },
            Self::Reply(what) => write!(f, "unexpected response from the broker: {what}"),
            Self::Wire(error) => write!(f, "unexpected response from the broker: {error:?}"),
            Self::Interrupted => write!(f, "interrupted before anything was measured"),
            Self::OpenTransaction => write!(
                f,
                "the committed records cannot be read, because a transaction in the topic stays \
                 open: another writer's, or one that the broker has not completed"
            ),
            Self::Unsupported(what) => write!(f, "this broker does not support {what}"),
            Self::Panicked => write!(f, "a thread of the load engine panicked"),
            Self::Security(why) => write!(f, "{why} (client properties: --command-config FILE)"),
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
