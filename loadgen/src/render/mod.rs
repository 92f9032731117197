//! Writes results as JSON, charts and HTML.
//!
//! Must not know: how a report was produced.
//! Start reading at `files::write_with`.

pub mod files;
pub mod html;
pub mod output;
pub mod plot;
pub mod session;
