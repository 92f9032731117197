//! Protobuf's schemas and binary encoding.
//!
//! A registry returns a file as `text` or as a `descriptor`. Both are read into a `syntax::File`,
//! and `link` resolves the names of all files into `Types`. The registry has validated the schema,
//! so all that does not affect decoding is skipped. "Dependencies" in src/docs/contributing.md says
//! why no library does this.

mod syntax;
mod types;
mod wire;

mod descriptor;
mod text;
mod tokens;

mod built_in;
mod decode;
mod link;
mod well_known;

pub mod otlp;
pub mod raw;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;

use crate::limits::Budget;

pub use decode::decode;
pub use types::Types;

/// Parses the last of `texts`, which may use the names that the others define.
pub fn parse(texts: &[String], budget: &mut Budget) -> Result<Types, String> {
    let mut files = Vec::new();
    for text in built_in::FILES
        .into_iter()
        .chain(texts.iter().map(String::as_str))
    {
        // A text with a message has braces, so it is never Base64.
        files.push(match BASE64_STANDARD.decode(text.trim()) {
            Ok(bytes) => descriptor::parse(&bytes, budget)?,
            Err(_) => text::parse(text, budget)?,
        });
    }
    link::link(files, budget)
}
