//! The client of an object store: S3, GCS, Azure, or a directory. It runs `runtime::store`'s
//! requests with the library `object_store`, on threads of its own.
//!
//! Knows: URLs, options and credentials of the providers, and what their errors mean.
//! Must not know: what the keys and objects mean, when to retry.
//! May use: `runtime`. Used by: `server`, `cli`.
//!
//! No message contains the value of an option. Start reading at `bucket`, then `client`.

mod bucket;
mod causes;
mod client;
mod deadline;
mod location;
mod providers;

// This dependency only selects a version: see the manifest of the workspace.
use idna_adapter as _;

pub use bucket::{Bucket, BucketConfig};
pub use client::Store;

#[cfg(test)]
mod tests;
