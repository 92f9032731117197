//! Writes the cause of a failure into its message, and reads it from there.
//!
//! `Failure` is a released, exhaustive type, so it cannot get a field for its cause. Callers that
//! choose by the cause use `cause_of`, which searches for what the other functions here write.

use std::cmp::Reverse;
use std::fmt::Display;

use crate::LOGIN_FAILED;
use thalweg_base::failure::{CONFIG, Failure};
use thalweg_wire::ErrorCode;

const NOT_FOUND: &str = "there is no ";

/// Why a request of this client failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Cause {
    /// A broker responded with this error.
    Broker(ErrorCode),
    /// The SASL login failed.
    LoginFailed,
    /// A response had no error, but lacked the topic, group or other item. See `not_found`.
    NotFound,
    Other,
}

/// Returns the cause of a failure. If its message reports several errors, the first one counts,
/// because a broker's own text follows the error.
pub fn cause_of(failure: &Failure) -> Cause {
    let message = &failure.message;
    if failure.code == CONFIG && message.contains(LOGIN_FAILED) {
        return Cause::LoginFailed;
    }
    if message.starts_with(NOT_FOUND) {
        return Cause::NotFound;
    }
    let phrases = ErrorCode::ALL.iter().flat_map(|error| {
        let code = error.code();
        [rejected("", code), failed_with("", code)].map(|phrase| (phrase, *error))
    });
    let denial = (hidden_by_acl(""), ErrorCode::TopicAuthorizationFailed);
    // At one position the longest phrase counts: INVALID_RECORD is a part of INVALID_RECORD_STATE.
    let found = phrases.chain([denial]).filter_map(|(phrase, error)| {
        let position = message.find(&phrase)?;
        Some(((position, Reverse(phrase.len())), error))
    });
    let first = found.min_by_key(|(order, _)| *order);
    first.map_or(Cause::Other, |(_, error)| Cause::Broker(error))
}

/// Creates the failure for an item that does not exist. `item` may end with advice.
pub fn not_found(item: impl Display) -> Failure {
    Failure::failed(format!("{NOT_FOUND}{item}"))
}

/// Words a broker's error about the item `what`, for the blocking client.
pub(crate) fn rejected(what: &str, code: i16) -> String {
    let name = ErrorCode::from_i16(code).map_or("an unknown error", ErrorCode::name);
    format!("{what}: {name} ({code})")
}

/// Words a broker's error in the operation `what`, for `nonblocking`.
pub(crate) fn failed_with(what: impl Display, code: i16) -> String {
    match ErrorCode::from_i16(code) {
        Some(error) => format!("{what} failed with {}", error.name()),
        None => format!("{what} failed with error {code}"),
    }
}

/// Adds the broker's error to `what`, which says that an ACL hides topics.
pub(crate) fn hidden_by_acl(what: impl Display) -> String {
    format!("{what} ({})", ErrorCode::TopicAuthorizationFailed.name())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Connector;
    use crate::nonblocking::tasks::check_code;

    /// Returns the failures of the blocking and of the nonblocking client.
    fn failures(code: i16, message: Option<&str>) -> [Failure; 2] {
        let blocking = Connector::plaintext().check(code, message, "orders");
        [blocking, check_code(code, message, "reading")].map(Result::unwrap_err)
    }

    #[test]
    fn every_error_of_a_broker_is_read_back_whatever_text_comes_with_it() {
        let other = "copying failed with NOT_CONTROLLER: CORRUPT_MESSAGE (2)";
        for error in ErrorCode::ALL.iter().filter(|it| it.code() != 0) {
            let both = [None, Some(other)].map(|message| failures(error.code(), message));

            for failure in both.iter().flatten() {
                assert_eq!(cause_of(failure), Cause::Broker(*error), "{failure:?}");
            }
        }
    }

    #[test]
    fn an_unknown_error_code_has_no_cause() {
        let [blocking, nonblocking] = failures(9_999, None);

        assert_eq!(blocking.message, "orders: an unknown error (9999)");
        assert_eq!(nonblocking.message, "reading failed with error 9999");
        assert_eq!(cause_of(&blocking), Cause::Other);
        assert_eq!(cause_of(&nonblocking), Cause::Other);
    }

    #[test]
    fn a_hidden_topic_and_a_missing_item_are_read_back() {
        let hidden = Failure::failed(hidden_by_acl("an ACL hides t"));
        let missing = not_found("group g");

        let denial = Cause::Broker(ErrorCode::TopicAuthorizationFailed);
        assert_eq!(
            hidden.message,
            "an ACL hides t (TOPIC_AUTHORIZATION_FAILED)"
        );
        assert_eq!(cause_of(&hidden), denial);
        assert_eq!(missing, Failure::failed("there is no group g"));
        assert_eq!(cause_of(&missing), Cause::NotFound);
    }

    #[test]
    fn only_a_failure_of_the_configuration_is_a_failed_login() {
        let message = format!("localhost:9092: {LOGIN_FAILED} (wrong password)");

        assert_eq!(cause_of(&Failure::config(&message)), Cause::LoginFailed);
        assert_eq!(cause_of(&Failure::failed(&message)), Cause::Other);
    }
}
