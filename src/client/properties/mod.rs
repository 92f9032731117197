//! Reads Java's properties files, which configure both Kafka's clients and its brokers.
//!
//! Knows: encodings, the syntax, config providers, the position of each key.
//! Must not know: the broker's keys.
//! Start reading at `ClientProperties::read`.

mod client_file;
pub mod providers;
mod syntax;
pub mod text;

pub use client_file::ClientProperties;
pub use syntax::parse;

/// One key and value from a file, with the key's position.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    pub key: String,
    pub value: String,
    pub at: Position,
}

/// A line and column, both counted from 1. Columns count characters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    pub line: usize,
    pub column: usize,
}

impl Position {
    /// Returns an error at this position.
    pub fn error(self, message: impl Into<String>) -> ConfigFileError {
        let message = message.into();
        ConfigFileError { at: self, message }
    }
}

/// An error in a configuration file, with its position.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigFileError {
    pub at: Position,
    pub message: String,
}

/// Parses the content of a properties file in which any value may be a secret.
pub fn entries_of_properties(bytes: &[u8]) -> Result<Vec<Entry>, ConfigFileError> {
    parse(&text::unicode_or_latin_1(bytes)?.content, |_| true)
}

/// Converts a byte offset in `text` to a line and column.
pub fn position_in(text: &str, byte: usize) -> Position {
    let before = text.get(..byte).unwrap_or(text);
    let begin = before.rfind('\n').map_or(0, |at| at + 1);
    Position {
        line: before.matches('\n').count() + 1,
        column: before[begin..].chars().count() + 1,
    }
}
