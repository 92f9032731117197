//! Schema: decodes Avro, Protobuf, OTLP and JSON Schema records into JSON text.
//!
//! Knows: these formats, Confluent's framing, the paths and responses of a schema registry.
//! Must not know: sockets, files, topics. The caller's `Transport` reaches the registry.
//! May use: `base`. Used by: `console`, `server`, `cli`.
//!
//! The console runs this inside the broker, on schemas and records that any producer may have
//! written. So every recursion, allocation and loop is bounded by a constant of `limits`.
//!
//! Start reading at `Decoder::decode`, then `Schema`. `Chosen` is a format that the user names.

mod limits;

mod decimal;
mod error;
mod input;
mod output;
mod time;

mod avro;
mod json;
mod protobuf;
mod schema;

mod frame;
mod registry;

mod choice;
mod files;

#[cfg(test)]
mod tests;

pub use choice::{Choice, Chosen, FORMAT_NAMES, guess_otlp};
pub use error::DecodeError;
pub use frame::{Frame, Part, SchemaId};
pub use limits::{
    DECODED_BYTES_MAX, EXCEEDS_LIMIT, RESPONSE_BYTES_MAX, RecordLimits, SCHEMA_BYTES_MAX,
};
pub use registry::{Decoder, Registry, Response, Transport};
pub use schema::Decoded;
