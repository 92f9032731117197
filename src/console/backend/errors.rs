//! Turns the failures of the Kafka client into the errors of the API.

use crate::api::ApiError;
use thalweg_base::failure::{CONFIG, Cause, Failure, TRY_AGAIN};
use thalweg_wire::ErrorCode;

/// The errors of the broker that are no plain 400.
const STATUSES: [(ErrorCode, u16, &str); 9] = [
    (ErrorCode::TopicAuthorizationFailed, 403, "forbidden"),
    (ErrorCode::GroupAuthorizationFailed, 403, "forbidden"),
    (ErrorCode::ClusterAuthorizationFailed, 403, "forbidden"),
    (ErrorCode::UnknownTopicOrPartition, 404, "not_found"),
    (ErrorCode::UnknownTopicId, 404, "not_found"),
    (ErrorCode::GroupIdNotFound, 404, "not_found"),
    (ErrorCode::MessageTooLarge, 413, "too_large"),
    (ErrorCode::KafkaStorageError, 503, "unavailable"),
    (ErrorCode::UnknownServerError, 503, "unavailable"),
];

/// Chooses the status for a failure.
pub(crate) fn api_error(failure: Failure) -> ApiError {
    let Failure {
        message,
        code,
        cause,
    } = failure;
    if cause == Cause::LoginFailed {
        return crate::login_required();
    }
    if matches!(code, CONFIG | TRY_AGAIN) {
        return ApiError::unavailable(message);
    }
    match STATUSES
        .iter()
        .find(|it| cause == Cause::Broker(it.0.code()))
    {
        Some((_, status, code)) => ApiError::new(*status, code, message),
        None if cause == Cause::NotFound => ApiError::not_found(message),
        None => ApiError::bad_request(message),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thalweg_client::{Connector, Interface};

    #[test]
    fn no_error_of_a_broker_gets_advice_for_the_command_line() {
        let mut connector = Connector::plaintext();
        connector.interface = Interface::Console;

        for code in 1..200 {
            let message = connector.check(code, None, "orders").unwrap_err().message;

            assert!(
                !message.contains("thalweg ") && !message.contains("--"),
                "{message}"
            );
        }
    }

    #[test]
    fn the_status_follows_the_error_of_the_broker() {
        let status = |error: ErrorCode| {
            let failure = Connector::plaintext()
                .check(error.code(), Some("why"), "orders")
                .unwrap_err();
            api_error(failure).status
        };

        assert_eq!(status(ErrorCode::GroupAuthorizationFailed), 403);
        assert_eq!(status(ErrorCode::UnknownTopicOrPartition), 404);
        assert_eq!(status(ErrorCode::NotLeaderOrFollower), 503);
        assert_eq!(status(ErrorCode::InvalidPartitions), 400);
    }
}
