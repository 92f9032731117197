//! Writes the records of a request's body, with acks=all.

use std::cell::Cell;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Map, Value, json};

use crate::console::api_error;
use crate::produce::{Outgoing, send_records};
use thalweg_client::Admin;
use thalweg_console::api::{ApiError, ApiResponse};
use thalweg_wire::batch::NewRecord;

const RECORDS_MAX: usize = 10_000;
const RECORD_FIELDS: &[&str] = &["key", "value", "headers", "partition", "timestamp_ms"];

#[derive(Debug)]
struct Posted {
    /// The position in the request, counting from 0.
    index: usize,
    key: Option<Vec<u8>>,
    value: Option<Vec<u8>>,
    headers: Vec<(String, Option<Vec<u8>>)>,
    partition: Option<i32>,
    timestamp_ms: Option<i64>,
    /// The partition and offset, once the record is acknowledged.
    written: Cell<Option<(i32, i64)>>,
}

pub fn respond(body: &[u8], admin: &Admin, topic: &str) -> Result<ApiResponse, ApiError> {
    let records = parse(body).map_err(ApiError::bad_request)?;
    let mut cluster = admin.leaders_of(topic).map_err(api_error)?;
    for partition in records.iter().filter_map(|record| record.partition) {
        let exists = cluster.check_partition(partition);
        exists.map_err(|failure| ApiError::not_found(failure.message))?;
    }
    if let Err(failure) = send_records(&mut cluster, &records) {
        let mut error = api_error(failure);
        if records.iter().any(|record| record.written.get().is_some()) {
            error.code = "partly_written";
            error.message += &format!("; written records: {}", written_indexes(&records));
        }
        return Err(error);
    }
    let written = records.iter().filter_map(|record| record.written.get());
    let written = written.map(|it| json!({ "partition": it.0, "offset": it.1.to_string() }));
    let written: Value = written.collect();
    Ok(ApiResponse::Json(json!({ "records": written })))
}

/// Lists the acknowledged records, like `0-3, 7`.
fn written_indexes(records: &[Posted]) -> String {
    let is_written = |record: &Posted| record.written.get().is_some();
    let runs = records.chunk_by(|one, next| is_written(one) == is_written(next));
    let runs = runs.filter(|run| is_written(&run[0])).map(|run| match run {
        [first, .., last] => format!("{}-{}", first.index, last.index),
        _ => run[0].index.to_string(),
    });
    runs.collect::<Vec<_>>().join(", ")
}

fn parse(body: &[u8]) -> Result<Vec<Posted>, String> {
    let body: Value = serde_json::from_slice(body).map_err(|it| format!("invalid JSON: {it}"))?;
    // A `partition` beside `records` must not be ignored.
    check_fields(&body, &["records"]).map_err(|why| format!("the body: {why}"))?;
    let records = body["records"].as_array();
    let records = records.filter(|records| (1..=RECORDS_MAX).contains(&records.len()));
    let records = records.ok_or(format!(
        "the body must be {{\"records\": [...]}}, with 1 to {RECORDS_MAX} records"
    ))?;
    let parse = |(index, it)| Posted::of(index, it).map_err(|why| format!("record {index}: {why}"));
    records.iter().enumerate().map(parse).collect()
}

impl Posted {
    fn of(index: usize, record: &Value) -> Result<Self, String> {
        check_fields(record, RECORD_FIELDS)?;
        let headers = match &record["headers"] {
            Value::Null => &[][..],
            Value::Array(headers) => headers,
            _ => return Err("headers must be an array".to_owned()),
        };
        Ok(Self {
            index,
            key: bytes(record, "key")?,
            value: bytes(record, "value")?,
            headers: headers.iter().map(header).collect::<Result<_, _>>()?,
            partition: natural(record, "partition")?,
            timestamp_ms: natural(record, "timestamp_ms")?,
            written: Cell::new(None),
        })
    }
}

impl Outgoing for Posted {
    fn name(&self) -> String {
        format!("record {}", self.index)
    }

    fn record(&self, now_ms: i64) -> NewRecord<'_> {
        NewRecord {
            timestamp: self.timestamp_ms.unwrap_or(now_ms),
            key: self.key.as_deref(),
            value: self.value.as_deref(),
            headers: &[],
        }
    }

    fn headers(&self) -> &[(String, Option<Vec<u8>>)] {
        &self.headers
    }

    fn partition(&self) -> Option<i32> {
        self.partition
    }

    fn on_acknowledged(&self, partition: i32, offset: i64) {
        self.written.set(Some((partition, offset)));
    }
}

/// Refuses unknown fields: a record with a misspelt `value` would be a tombstone.
fn check_fields(object: &Value, known: &[&str]) -> Result<(), String> {
    let expected = || format!("expected an object with {}", known.join(", "));
    let mut names = object.as_object().map(Map::keys).ok_or_else(expected)?;
    match names.find(|name| !known.contains(&name.as_str())) {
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
    let is_encoded = check_fields(field, &["text", "base64", "size"]).is_ok();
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
