//! Formats a record as text or JSON.

use std::io::Write;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use serde_json::json;

use crate::arguments::Format;
use thalweg_wire::batch::Record;

pub fn write_record(
    format: Format,
    partition: i32,
    record: &Record,
    out: &mut impl Write,
) -> std::io::Result<()> {
    match format {
        Format::Text => {
            out.write_all(record.value.as_deref().unwrap_or_default())?;
            out.write_all(b"\n")
        }
        Format::Json => writeln!(out, "{}", json_of(partition, record)),
    }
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
