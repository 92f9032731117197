//! Decodes the path and query of a request.

use std::collections::BTreeMap;

use percent_encoding::percent_decode_str;
use thalweg_base::Quoted;

use crate::api::ApiError;

/// Splits a path at its slashes, and decodes each segment.
pub(super) fn segments(path: &str) -> Result<Vec<String>, ApiError> {
    path.split('/').map(decode).collect()
}

/// Decodes a query as forms encode it. A repeated parameter is an error, not a silent choice.
pub(super) fn parameters(query: &str) -> Result<BTreeMap<String, String>, ApiError> {
    let mut parameters = BTreeMap::new();
    for pair in query
        .replace('+', " ")
        .split('&')
        .filter(|it| !it.is_empty())
    {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        if parameters.insert(decode(name)?, decode(value)?).is_some() {
            let message = format!("parameter {} is given twice", Quoted(name));
            return Err(ApiError::bad_request(message));
        }
    }
    Ok(parameters)
}

fn decode(text: &str) -> Result<String, ApiError> {
    let decoded = percent_decode_str(text).decode_utf8().map(String::from);
    decoded.map_err(|_| ApiError::bad_request("the URL is not percent-encoded UTF-8"))
}
