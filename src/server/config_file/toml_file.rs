//! Parses TOML configuration. Nested tables are flattened with dots, so Kafka's keys work too.

use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::{ConfigFileError, Entry, Position, position_in};

/// How many characters are tried as the cause of an error. Each try parses the file again.
const SPACES_TRIED_MAX: usize = 16;

/// Returns the settings in file order.
pub fn parse(text: &str) -> Result<Vec<Entry>, ConfigFileError> {
    let table = DeTable::parse(text).map_err(|error| explain(text, &error))?;
    let mut found = Vec::new();
    gather(text, "", table.get_ref(), &mut found)?;
    found.sort_by_key(|entry| (entry.at.line, entry.at.column));
    Ok(found)
}

/// Converts a syntax error, and names an invisible character if that is its cause.
fn explain(text: &str, error: &toml::de::Error) -> ConfigFileError {
    let at = position_of(text, error);
    match misplaced_space(text, at.line) {
        Some((byte, letter)) => {
            let name = match letter {
                '\u{a0}' | '\u{2007}' | '\u{202f}' => "a no-break space",
                _ => "an invisible character",
            };
            position_in(text, byte).error(format!(
                "this is {name} (U+{:04X}), which TOML allows only in strings and comments; \
                 delete it, or type an ordinary space",
                u32::from(letter)
            ))
        }
        None => at.error(error.message().replace('\n', ", ")),
    }
}

fn position_of(text: &str, error: &toml::de::Error) -> Position {
    position_in(text, error.span().map_or(0, |span| span.start))
}

fn is_unusual_space(letter: char) -> bool {
    !letter.is_ascii() && letter.is_whitespace()
        || matches!(letter, '\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{feff}')
}

/// Finds an unusual space that alone makes `line` invalid, and returns it with its byte offset. The
/// parser decides, because such a space is valid in a string or a comment.
fn misplaced_space(text: &str, line: usize) -> Option<(usize, char)> {
    let fails_with_only = |kept: Option<usize>| {
        let letters = text.char_indices();
        let letters = letters.filter(|(at, it)| Some(*at) == kept || !is_unusual_space(*it));
        let text: String = letters.map(|(_, letter)| letter).collect();
        DeTable::parse(&text).is_err_and(|error| position_of(&text, &error).line == line)
    };
    if fails_with_only(None) {
        return None;
    }
    let start: usize = text
        .split_inclusive('\n')
        .take(line - 1)
        .map(str::len)
        .sum();
    let spaces = text
        .char_indices()
        .filter(|(at, it)| *at >= start && is_unusual_space(*it));
    spaces
        .take(SPACES_TRIED_MAX)
        .find(|(at, _)| fails_with_only(Some(*at)))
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
