//! x
#![allow(dead_code)]

mod format;
mod index;
mod key;

pub use format::{Chunk, FOOTER_GUESS_BYTES, FORMAT_VERSION, Footer, FooterError};
pub use index::{RemoteIndex, Span};
pub use key::{DataObject, Object, Rank, StartMarker, identity_key, partition_prefix};
