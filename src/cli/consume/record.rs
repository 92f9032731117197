//! Formats a record as text or JSON.

use std::io::{self, Write};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;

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
            let key = decoding.decode(Part::Key, partition, record)?;
            write_json(out, partition, record, [key, value])
        }
    };
    written
        .and_then(|()| out.write_all(b"\n"))
        .map_err(stdout_failure)
}

/// Writes the object piece by piece. A `Value` would cost many allocations, and parsing the decoded
/// text would round its decimals and sort its fields.
fn write_json(
    out: &mut impl Write,
    partition: i32,
    record: &Record,
    [key, value]: [Outcome; 2],
) -> io::Result<()> {
    out.write_all(b"{\"headers\":[")?;
    for (index, (key, value)) in record.headers.iter().enumerate() {
        out.write_all(if index == 0 { b"" } else { b"," })?;
        write_field(out, "{\"key\":", Some(key))?;
        write_field(out, ",\"value\":", value.as_ref())?;
        out.write_all(b"}")?;
    }
    write_field(out, "],\"key\":", record.key.as_ref())?;
    let (offset, timestamp) = (record.offset, record.timestamp);
    write!(
        out,
        ",\"offset\":{offset},\"partition\":{partition},\"timestamp\":{timestamp}"
    )?;
    write_field(out, ",\"value\":", record.value.as_ref())?;
    write_outcome(out, "key", key)?;
    write_outcome(out, "value", value)?;
    out.write_all(b"}")
}

/// Writes `prefix`, and then the bytes without loss: UTF-8 as a string, anything else as
/// `{"base64": ...}`.
fn write_field(out: &mut impl Write, prefix: &str, bytes: Option<&Bytes>) -> io::Result<()> {
    out.write_all(prefix.as_bytes())?;
    let Some(bytes) = bytes else {
        return out.write_all(b"null");
    };
    match std::str::from_utf8(bytes) {
        Ok(text) => Ok(serde_json::to_writer(out, text)?),
        Err(_) => write!(out, "{{\"base64\":\"{}\"}}", BASE64_STANDARD.encode(bytes)),
    }
}

/// Writes the fields `PART_decoded`, `PART_type` and `PART_is_guess`, or `PART_error`.
fn write_outcome(out: &mut impl Write, part: &str, outcome: Outcome) -> io::Result<()> {
    match outcome {
        Some(Ok(decoded)) => {
            write!(out, ",\"{part}_decoded\":{}", decoded.text)?;
            if let Some(name) = decoded.type_name {
                write!(out, ",\"{part}_type\":")?;
                serde_json::to_writer(&mut *out, &name)?;
            }
            if decoded.is_guess {
                write!(out, ",\"{part}_is_guess\":true")?;
            }
        }
        Some(Err(why)) => {
            write!(out, ",\"{part}_error\":")?;
            serde_json::to_writer(out, &why)?;
        }
        None => {}
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_is_one_json_object_with_binary_data_as_base64() {
        let record = Record {
            offset: 7,
            timestamp: 1_760_000_000_000,
            key: Some(Bytes::from_static(&[0xff, 0, 0x80])),
            value: Some("gr\u{fc}n \"\n".into()),
            headers: vec![
                ("h".into(), Some(Bytes::from_static(&[0xc3]))),
                ("i".into(), None),
            ],
        };
        let mut printed = Vec::new();

        let outcomes = [Some(Err("a \"reason\"".to_owned())), None];
        write_json(&mut printed, 1, &record, outcomes).expect("it is in memory");

        let expected = serde_json::json!({
            "partition": 1,
            "offset": 7,
            "timestamp": 1_760_000_000_000_i64,
            "key": { "base64": "/wCA" },
            "key_error": "a \"reason\"",
            "value": "gr\u{fc}n \"\n",
            "headers": [
                { "key": "h", "value": { "base64": "ww==" } },
                { "key": "i", "value": null },
            ],
        });
        let parsed: serde_json::Value = serde_json::from_slice(&printed).expect("it is JSON");
        assert_eq!(parsed, expected);
    }
}
