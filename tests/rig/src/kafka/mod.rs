//! A minimal Kafka client: one topic, fixed old API versions, no batching.
//!
//! Knows: the wire format of Produce 7, Fetch 4, ListOffsets 1, CreateTopics 4, InitProducerId 1.
//! Start reading at `Connection`.

mod batch;
mod bytes;
mod connection;

pub use batch::{Batch, Producer, Record, decode_batches};
pub use connection::{Connection, Error, Fetched};
