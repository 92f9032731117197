//! Cases that serializers do not write. `tests/clients/decoding.py` compares what they do write.

mod choice;
mod formats;
mod fuzz;
mod limits;
mod registry;

use crate::limits::Budget;
use crate::schema::{Decoded, Format, Schema};

fn decode(format: Format, schema: &str, data: &[u8]) -> Result<Decoded, String> {
    let schema = Schema::parse(format, &[schema.to_owned()], &mut Budget::default())?;
    Ok(schema.decode(None, data, Default::default())?)
}

/// Checks the JSON text, or else the error.
#[track_caller]
fn check(format: Format, schema: &str, data: &[u8], expected: &str) {
    let shown = decode(format, schema, data).map_or_else(|why| why, |it| it.text);
    assert_eq!(shown, expected);
}

/// Encodes a length-delimited field of Protobuf.
fn delimited(number: u8, content: &[u8]) -> Vec<u8> {
    let mut bytes = vec![number << 3 | 2];
    thalweg_base::varint::put(&mut bytes, content.len() as u32);
    [&bytes, content].concat()
}
