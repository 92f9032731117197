//! The producer, which works as Kafka's does on a single node and on a cluster.
//!
//! In an open loop, records are due on a schedule regardless of the broker, and latency counts from
//! the due time, which avoids coordinated omission. In a closed loop, a full batch is there
//! whenever a request may go, and latency counts from the send.
//!
//! `schedule` says when records are due, and `accumulator` decides on batches and requests; neither
//! does I/O. `connection` exchanges them with one leader. `client` is one producer with all of its
//! connections, and `worker` runs many producers on one thread. `transaction` decides on the
//! requests that `txn_coordinator` sends.

mod accumulator;
mod client;
mod connection;
mod results;
mod schedule;
mod transaction;
mod txn_coordinator;
mod worker;

pub use results::{ProducerResult, Totals};
pub use worker::Worker;
