//! Schema: decodes Avro, Protobuf and JSON Schema records into JSON text.
//!
//! Knows: the three formats, Confluent's framing, the paths and responses of a schema registry.
//! Must not know: sockets, files, topics. The caller's `Transport` reaches the registry.
//! May use: `base`. Used by: `console`, `server`, `cli`.
//!
//! The console runs this inside the broker, on schemas and records that any producer may have
//! written. So every recursion, allocation and loop is bounded by a constant of `limits`.
//!
//! Start reading at `Decoder::decode`, then `Schema`.

mod limits;

mod error;
mod input;
mod output;

mod avro;
mod json;
mod protobuf;
mod schema;

mod frame;
mod registry;

#[cfg(test)]
mod tests;

pub use error::DecodeError;
pub use frame::{Frame, Part, SchemaId};
pub use limits::{DECODED_BYTES_MAX, RESPONSE_BYTES_MAX};
pub use registry::{Decoder, Registry, Response, Transport};
pub use schema::{Decoded, Format};
