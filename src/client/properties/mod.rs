//! Reads Java's properties files, which configure both Kafka's clients and its brokers.
//!
//! Knows: the syntax, config providers, the position of each key.
//! Must not know: the broker's keys.
//! Start reading at `ClientProperties::read`.

mod client_file;
pub mod providers;
mod syntax;

pub use client_file::ClientProperties;
pub use syntax::parse;
pub use thalweg_files::{ConfigFileError, Position, position_in, text};

/// One key and value from a file, with the key's position.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    pub key: String,
    pub value: String,
    pub at: Position,
}

/// Parses the content of a properties file in which any value may be a secret.
pub fn entries_of_properties(bytes: &[u8]) -> Result<Vec<Entry>, ConfigFileError> {
    parse(&text::unicode_or_latin_1(bytes)?.content, |_| true)
}
