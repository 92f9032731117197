//! The parser of flags that name a path.

use std::path::PathBuf;

use clap::builder::{PathBufValueParser, TypedValueParser};
pub use thalweg_server::values::paths::expand;

/// Returns the parser for flags with one path or a comma-separated list. Non-UTF-8 is unchanged.
pub fn parser() -> impl TypedValueParser<Value = PathBuf> {
    PathBufValueParser::new().try_map(|written| match written.to_str() {
        Some(text) => expand(text.trim()),
        None => Ok(written),
    })
}
