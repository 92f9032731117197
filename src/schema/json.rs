//! JSON: the records of JSON Schema, and the text of Avro schemas.

use serde::de::IgnoredAny;
use serde_json::Value;

use crate::error::DataError;
use crate::limits::Budget;
use crate::output::Output;

/// Copies a record onto one line, with its numbers and the order of its keys unchanged. Nothing
/// validates it against its schema.
pub fn decode(data: &[u8], out: &mut Output) -> Result<(), DataError> {
    // Skipping a value does not recurse.
    if !str::from_utf8(data).is_ok_and(|text| serde_json::from_str::<IgnoredAny>(text).is_ok()) {
        return Err(DataError::Invalid("it is not JSON"));
    }
    tokens(data).try_for_each(|token| match token[0] {
        bracket @ (b'{' | b'[') => out.open(bracket),
        bracket @ (b'}' | b']') => out.close(bracket),
        _ => out.raw(token),
    })
}

/// Parses `text`, after charging for its tree, which can be a hundred times as large. serde_json
/// bounds its own recursion.
pub fn parse(text: &str, budget: &mut Budget) -> Result<Value, String> {
    for token in tokens(text.as_bytes()) {
        budget.charge(match token[0] {
            // A node of a B-tree, and the first allocation of a vector.
            b'{' => 20 * size_of::<Value>(),
            b'[' => 4 * size_of::<Value>(),
            b',' | b':' => 2 * size_of::<Value>(),
            _ => token.len().next_multiple_of(16),
        })?;
    }
    serde_json::from_str(text).map_err(|error| format!("its JSON cannot be read: {error}"))
}

/// Splits text into whole strings and single other bytes, without white space.
fn tokens(mut text: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        text = text.trim_ascii_start();
        let mut length = 1;
        if *text.first()? == b'"' {
            while let Some(&byte) = text.get(length) {
                length += if byte == b'\\' { 2 } else { 1 };
                if byte == b'"' {
                    break;
                }
            }
        }
        text.split_off(..length.min(text.len()))
    })
}
