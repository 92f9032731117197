//! Formats a record as text or JSON.

use std::io::Write;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use serde_json::json;

use super::decoding::{Decoding, Outcome};
use crate::arguments::Format;
use crate::{Failure, stdout_failure};
use thalweg_schema::Part;
use thalweg_wire::batch::Record;

pub fn write_record(
    format: Format,
    partition: i32,
    record: &Record,
    decoding: &mut Decoding,
    out: &mut impl Write,
) -> Result<(), Failure> {
    let value = decoding.decode(Part::Value, partition, record)?;
    let written = match (format, value) {
        (Format::Text, Some(Ok(decoded))) => out.write_all(decoded.text.as_bytes()),
        (Format::Text, _) => out.write_all(record.value.as_deref().unwrap_or_default()),
        (Format::Json, value) => {
            let mut object = json_of(partition, record).to_string();
            append(
                &mut object,
                "key",
                decoding.decode(Part::Key, partition, record)?,
            );
            append(&mut object, "value", value);
            out.write_all(object.as_bytes())
        }
    };
    written
        .and_then(|()| out.write_all(b"\n"))
        .map_err(stdout_failure)
}

/// Adds `PART_decoded`, `PART_type` and `PART_is_guess`, or `PART_error`, to the text of a JSON
/// object. Parsing the decoded text would round its decimals and sort its fields.
fn append(object: &mut String, part: &str, outcome: Outcome) {
    let field = match outcome {
        Some(Ok(decoded)) => {
            let mut fields = format!(",\"{part}_decoded\":{}", decoded.text);
            if let Some(name) = decoded.type_name {
                fields += &format!(",\"{part}_type\":{}", json!(name));
            }
            if decoded.is_guess {
                fields += &format!(",\"{part}_is_guess\":true");
            }
            fields
        }
        Some(Err(why)) => format!(",\"{part}_error\":{}", json!(why)),
        None => return,
    };
    object.insert_str(object.len() - 1, &field);
}

fn json_of(partition: i32, record: &Record) -> serde_json::Value {
    let header = |(key, value): &(Bytes, Option<Bytes>)| {
        let value = value.as_ref().map(text_or_base64);
        json!({ "key": text_or_base64(key), "value": value })
    };
    json!({
        "partition": partition,
        "offset": record.offset,
        "timestamp": record.timestamp,
        "key": record.key.as_ref().map(text_or_base64),
        "value": record.value.as_ref().map(text_or_base64),
        "headers": record.headers.iter().map(header).collect::<Vec<_>>(),
    })
}

/// Encodes bytes losslessly: UTF-8 as a string, anything else as `{"base64": ...}`.
fn text_or_base64(bytes: &Bytes) -> serde_json::Value {
    match std::str::from_utf8(bytes) {
        Ok(text) => json!(text),
        Err(_) => json!({ "base64": BASE64_STANDARD.encode(bytes) }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn binary_data_is_printed_as_base64() {
        let record = Record {
            offset: 7,
            timestamp: 1_760_000_000_000,
            key: Some(Bytes::from_static(&[0xff, 0, 0x80])),
            value: Some("gr\u{fc}n".into()),
            headers: vec![("h".into(), Some(Bytes::from_static(&[0xc3])))],
        };

        let printed = json_of(1, &record);

        assert_eq!(printed["key"], json!({ "base64": "/wCA" }));
        assert_eq!(printed["value"], json!("gr\u{fc}n"));
        assert_eq!(
            printed["headers"][0],
            json!({ "key": "h", "value": { "base64": "ww==" } })
        );
    }
}
