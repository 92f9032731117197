//! Writes the records of a request's body, with acks=all.

use std::sync::{Arc, LazyLock};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Map, Value, json};

use crate::api::{ApiError, ApiResponse};
use crate::backend::api_error;
use thalweg_client::Admin;
use thalweg_client::producer::{ProducerPool, ProducerRecord};
use thalweg_schema::{Decoder, Frame, Part, Registry};

const RECORDS_MAX: usize = 10_000;
const RECORD_FIELDS: &[&str] = &["key", "value", "headers", "partition", "timestamp_ms"];
/// The fields of a key or value as a read returns it. Only the first two are used.
const PAYLOAD_FIELDS: &[&str] = &[
    "text",
    "base64",
    "size",
    "decoded",
    "decoded_as",
    "is_decoded_truncated",
    "is_guess",
    "type_name",
    "schema_id",
    "decode_error",
];

static PRODUCERS: LazyLock<ProducerPool> = LazyLock::new(ProducerPool::default);

pub fn respond(
    body: &[u8],
    admin: &Admin,
    topic: &str,
    registry: Option<&Arc<Registry>>,
) -> Result<ApiResponse, ApiError> {
    let (records, checks_schema) = parse(body).map_err(ApiError::bad_request)?;
    let cluster = admin.leaders_of(topic).map_err(api_error)?;
    for partition in records.iter().filter_map(|record| record.partition) {
        let exists = cluster.check_partition(partition);
        exists.map_err(|failure| ApiError::not_found(failure.message))?;
    }
    let warning =
        registry.and_then(|it| warning(&records, Decoder::for_request(it.clone(), topic)));
    if let Some(warning) = warning.as_ref().filter(|_| checks_schema) {
        let message = format!("{warning}; to write it all the same, leave out check_schema");
        return Err(ApiError::new(409, "topic_has_schema", message));
    }
    if let Err(failure) = PRODUCERS.send(cluster, &records) {
        let mut error = api_error(failure);
        if error.status == 503 {
            error.message += "; unacknowledged records may have been written";
        }
        if records.iter().any(|record| record.written().is_some()) {
            error.code = "partly_written";
            error.message += &format!("; written records: {}", written_indexes(&records));
        }
        return Err(error);
    }
    let written = records.iter().filter_map(|record| record.written());
    let written = written.map(|it| json!({ "partition": it.0, "offset": it.1.to_string() }));
    let written: Value = written.collect();
    let mut response = json!({ "records": written });
    if let Some(warning) = warning {
        response["warning"] = warning.into();
    }
    Ok(ApiResponse::Json(response))
}

/// Returns a warning if a key or value names no schema, although the topic has one for it.
fn warning(records: &[ProducerRecord], mut decoder: Decoder) -> Option<String> {
    let is_plain = |part, record: &ProducerRecord| {
        let data = if part == Part::Key {
            &record.key
        } else {
            &record.value
        };
        let headers = record
            .headers
            .iter()
            .map(|(name, value)| (name.as_bytes(), value.as_deref()));
        let headers = Vec::from_iter(headers);
        let is_framed =
            |it| Frame::find(part, it, &headers).is_some() || Frame::foreign(it).is_some();
        data.as_deref().is_some_and(|it| !is_framed(it))
    };
    let parts = [Part::Value, Part::Key].into_iter();
    let mut plain = parts.filter(|part| records.iter().any(|it| is_plain(*part, it)));
    plain.find_map(|part| decoder.warning_about_text(part))
}

/// Lists the acknowledged records, like `0-3, 7`.
fn written_indexes(records: &[ProducerRecord]) -> String {
    let is_written = |record: &ProducerRecord| record.written().is_some();
    let runs = records.chunk_by(|one, next| is_written(one) == is_written(next));
    let runs = runs.filter(|run| is_written(&run[0])).map(|run| match run {
        [first, .., last] => format!("{}-{}", first.number, last.number),
        _ => run[0].number.to_string(),
    });
    runs.collect::<Vec<_>>().join(", ")
}

/// Returns the records, and whether a warning about the topic's schema is to stop them.
fn parse(body: &[u8]) -> Result<(Vec<ProducerRecord>, bool), String> {
    let body: Value = serde_json::from_slice(body).map_err(|it| format!("invalid JSON: {it}"))?;
    // A `partition` beside `records` must not be ignored.
    check_fields(&body, &["records", "check_schema"]).map_err(|why| format!("the body: {why}"))?;
    let records = body["records"].as_array();
    let records = records.filter(|records| (1..=RECORDS_MAX).contains(&records.len()));
    let records = records.ok_or(format!(
        "the body must be {{\"records\": [...]}}, with 1 to {RECORDS_MAX} records"
    ))?;
    let parse = |(index, it)| record_of(index, it).map_err(|why| format!("record {index}: {why}"));
    let records = (0..).zip(records).map(parse).collect::<Result<_, _>>()?;
    match body["check_schema"] {
        Value::Null => Ok((records, false)),
        Value::Bool(checks_schema) => Ok((records, checks_schema)),
        _ => Err("check_schema must be true or false".to_owned()),
    }
}

/// Reads the record at `index` of the request, counting from 0.
fn record_of(index: u64, record: &Value) -> Result<ProducerRecord, String> {
    check_fields(record, RECORD_FIELDS)?;
    let headers = match &record["headers"] {
        Value::Null => &[][..],
        Value::Array(headers) => headers,
        _ => return Err("headers must be an array".to_owned()),
    };
    let mut posted = ProducerRecord::new(index, bytes(record, "key")?, bytes(record, "value")?);
    posted.headers = headers.iter().map(header).collect::<Result<_, _>>()?;
    posted.partition = natural(record, "partition")?;
    posted.timestamp_ms = natural(record, "timestamp_ms")?;
    Ok(posted)
}

/// Refuses unknown fields: a record with a misspelt `value` would be a tombstone.
fn check_fields(object: &Value, allowed: &[&str]) -> Result<(), String> {
    let expected = || format!("expected an object with {}", allowed.join(", "));
    let mut names = object.as_object().map(Map::keys).ok_or_else(expected)?;
    match names.find(|name| !allowed.contains(&name.as_str())) {
        Some(name) => Err(format!("field {name} is unknown; {}", expected())),
        None => Ok(()),
    }
}

fn header(header: &Value) -> Result<(String, Option<Vec<u8>>), String> {
    check_fields(header, &["name", "value"])?;
    let name = header["name"].as_str().ok_or("a header needs a name")?;
    Ok((name.to_owned(), bytes(header, "value")?))
}

/// Reads a key or value. It also takes the form in which a read returns one, unless that was cut.
fn bytes(object: &Value, name: &str) -> Result<Option<Vec<u8>>, String> {
    let field = &object[name];
    let is_encoded = check_fields(field, PAYLOAD_FIELDS).is_ok();
    match (field, &field["text"], &field["base64"]) {
        (Value::Null, ..) => Ok(None),
        (Value::String(text), ..) => Ok(Some(text.clone().into_bytes())),
        (_, Value::String(text), Value::Null) if is_encoded => Ok(Some(text.clone().into_bytes())),
        (_, Value::Null, Value::String(text)) if is_encoded => {
            let decoded = BASE64_STANDARD.decode(text).map(Some);
            decoded.map_err(|error| format!("{name} is invalid base64: {error}"))
        }
        _ => Err(format!(
            "{name} must be a string, null or {{\"base64\": ...}}; send JSON as a string"
        )),
    }
}

/// Reads a number that is not negative, given as a JSON number or as a string.
fn natural<T: TryFrom<u64>>(object: &Value, name: &str) -> Result<Option<T>, String> {
    let number = match &object[name] {
        Value::Null => return Ok(None),
        Value::String(text) => text.parse().ok(),
        other => other.as_u64(),
    };
    let number = number.and_then(|it| T::try_from(it).ok());
    let invalid = || format!("{name} must be a whole number that is not negative");
    number.map(Some).ok_or_else(invalid)
}
