//! Reads the fields of a request's JSON body.

use std::str::FromStr;

use serde_json::{Map, Value};

use crate::api::ApiError;
use thalweg_base::Quoted;

/// The limit of the Kafka protocol's strings.
const NAME_BYTES_MAX: usize = i16::MAX as usize;

pub(super) struct Body(Map<String, Value>);

impl Body {
    pub fn parse(bytes: &[u8]) -> Result<Self, ApiError> {
        if bytes.is_empty() {
            return Ok(Self(Map::new()));
        }
        match serde_json::from_slice(bytes) {
            Ok(Value::Object(fields)) => Ok(Self(fields)),
            Ok(_) => Err(ApiError::bad_request("the body must be a JSON object")),
            Err(error) => Err(ApiError::bad_request(format!("the body: {error}"))),
        }
    }

    /// Rejects all other fields. A misspelled `topic` would reset all of a group's topics.
    pub fn allow_only(&self, allowed: &[&str]) -> Result<(), ApiError> {
        match self.0.keys().find(|it| !allowed.contains(&it.as_str())) {
            None => Ok(()),
            Some(field) => Err(ApiError::bad_request(format!(
                "unknown field {}; there are {}",
                Quoted(field),
                allowed.join(", ")
            ))),
        }
    }

    /// Returns a field, unless it is absent or null.
    pub fn get(&self, field: &str) -> Option<&Value> {
        self.0.get(field).filter(|it| !it.is_null())
    }

    /// Returns a string that must be present and not empty.
    pub fn text(&self, field: &str) -> Result<&str, ApiError> {
        let text = self.get(field).and_then(Value::as_str);
        let checked = text.and_then(|it| checked_name(it).ok());
        checked.ok_or_else(|| invalid(field, &format!("a string of 1 to {NAME_BYTES_MAX} bytes")))
    }

    /// Checks that the field `confirm` repeats `name`. `loss` says what the request destroys.
    pub fn check_confirmed(&self, name: &str, loss: &str) -> Result<(), ApiError> {
        if self.get("confirm").is_some_and(|it| it == name) {
            return Ok(());
        }
        let message = format!("{loss}; to go on, give the name in the field confirm");
        Err(ApiError::new(409, "confirmation_required", message))
    }

    /// Returns an optional count, which must be at least 1.
    pub fn count<T: FromStr + PartialOrd + From<i8>>(
        &self,
        field: &str,
    ) -> Result<Option<T>, ApiError> {
        let count = |value| integer(value).filter(|it| *it >= T::from(1));
        let expected = || invalid(field, "a whole number from 1, and not too large");
        let checked = self.get(field).map(|it| count(it).ok_or_else(expected));
        checked.transpose()
    }
}

/// Reads a whole number, which may be written as a string.
pub(super) fn integer<T: FromStr>(value: &Value) -> Option<T> {
    match value {
        Value::String(text) => text.parse().ok(),
        other => other.to_string().parse().ok(),
    }
}

pub(super) fn invalid(field: &str, expected: &str) -> ApiError {
    ApiError::bad_request(format!("field {field} must be {expected}"))
}

/// Checks that a name fits into a request.
pub(super) fn checked_name(name: &str) -> Result<&str, ApiError> {
    if (1..=NAME_BYTES_MAX).contains(&name.len()) {
        return Ok(name);
    }
    let message = format!("a name must have 1 to {NAME_BYTES_MAX} bytes");
    Err(ApiError::bad_request(message))
}

/// Formats a number that JavaScript would round.
pub(super) fn exact(number: Option<i64>) -> Value {
    number.map(|it| it.to_string()).into()
}
