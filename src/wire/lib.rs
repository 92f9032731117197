//! The Kafka wire protocol: request and response codecs, record batches and error codes.
//!
//! Knows: API keys, versions, headers, message layouts, record batches, compression.
//! Must not know: sockets, storage, time.
//! May use: `base`. Used by: everything that uses the Kafka protocol.
//!
//! Invariant: `guard` validates input before it is decoded, so that memory use depends on the bytes
//! received and never on a claimed length. No input can cause a panic.
//!
//! Requests go through `RequestHeader::parse`, and then `request::decode` or the specialized
//! `produce_request` and `fetch_request`, which validate as they decode. Responses go through
//! `reply::encode` or the specialized `produce_reply`, `fetch_reply` and `metadata_reply`. The
//! client side is in `client`.
//! Start reading at `header`, then `request`.

#![cfg_attr(
    not(test),
    deny(
        clippy::indexing_slicing,
        clippy::unwrap_used,
        clippy::expect_used,
        clippy::panic,
        clippy::arithmetic_side_effects
    )
)]

mod api_key;
pub mod codes;
mod cursor;
mod error;
pub mod versions;

pub mod header;
mod layout;

pub mod disabled;
pub mod guard;
pub mod later;
pub mod obsolete;
pub mod old_admin;
pub mod old_produce;
pub mod request;

pub mod fetch_request;
pub mod produce_request;
mod reader;

pub mod fetch_reply;
pub mod metadata_reply;
pub mod produce_reply;
pub mod reply;
pub mod share_fetch_reply;
pub mod shares;
pub mod streams;
pub mod throttle;
mod writer;

pub mod abandon;
pub mod awaited;
pub mod client;
pub mod disk_use;
pub mod mirror;
pub mod set_aside;

pub mod batch;

pub mod membership;
pub mod partitioner;

pub use codes::ErrorCode;
pub use error::WireError;
pub use header::{ReplyTo, RequestHeader};
pub use request::Request;
pub use versions::ApiSet;

/// Kafka's API keys.
pub use api_key::ApiKey;
/// The message structs of the `kafka-protocol` crate, with Kafka's field names.
pub use kafka_protocol::messages;
/// A validated UTF-8 string that shares the buffer of its frame.
pub use kafka_protocol::protocol::StrBytes;
