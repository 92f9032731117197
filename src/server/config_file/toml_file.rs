//! Parses TOML configuration. Nested tables are flattened with dots, so Kafka's keys work too.

use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::{ConfigFileError, Entry, position_in};

/// Returns the settings in file order.
pub fn parse(text: &str) -> Result<Vec<Entry>, ConfigFileError> {
    let table = DeTable::parse(text).map_err(|error| ConfigFileError {
        at: position_in(text, error.span().map_or(0, |span| span.start)),
        message: error.message().replace('\n', ", "),
    })?;
    let mut found = Vec::new();
    gather(text, "", table.get_ref(), &mut found)?;
    found.sort_by_key(|entry| (entry.at.line, entry.at.column));
    Ok(found)
}

fn gather(
    text: &str,
    prefix: &str,
    table: &DeTable<'_>,
    found: &mut Vec<Entry>,
) -> Result<(), ConfigFileError> {
    for (name, value) in table {
        let key = format!("{prefix}{}", name.get_ref());
        if let DeValue::Table(inner) = value.get_ref() {
            gather(text, &format!("{key}."), inner, found)?;
            continue;
        }
        let at = position_in(text, name.span().start);
        let invalid = |what| position_in(text, value.span().start).error(format!("{key} {what}"));
        let value = plain(value).map_err(invalid)?;
        found.push(Entry { key, value, at });
    }
    Ok(())
}

/// Converts a TOML value to Kafka's string form, with lists comma-separated.
fn plain(value: &Spanned<DeValue<'_>>) -> Result<String, &'static str> {
    match value.get_ref() {
        DeValue::String(text) => Ok(text.to_string()),
        DeValue::Integer(number) => {
            let number = i64::from_str_radix(number.as_str(), number.radix());
            let number = number.map_err(|_| "is too large: a number has up to 64 bits")?;
            Ok(number.to_string())
        }
        DeValue::Float(number) => Ok(number.as_str().to_owned()),
        DeValue::Boolean(truth) => Ok(truth.to_string()),
        DeValue::Array(items) => {
            let items: Result<Vec<String>, _> = items.iter().map(plain).collect();
            items.map(|items| items.join(","))
        }
        DeValue::Datetime(_) | DeValue::Table(_) => {
            Err("must be a string, a number, true, false, or a list of these")
        }
    }
}
