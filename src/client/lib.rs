//! A client for any Kafka-protocol broker.
//!
//! Knows: connections, TLS and SASL with their client properties, version negotiation, partition
//! leaders, coordinators, producing and consuming, the classic group protocol, admin requests.
//! Must not know: the broker's modules, how flags are parsed.
//! May use: `base`, `wire`, `access`, `files`, `tls`. Used by: `mirror`, `load`, `console`,
//! `server`, `cli`.
//!
//! Callers choose timeouts and which errors to retry: a command waits patiently, while a benchmark
//! must add as little as possible to the failover time that it measures.
//!
//! Invariant: the identity of a connection comes from a `Connector` that the caller passes.
//!
//! Start reading at `Connector`, then `Client`, `Cluster`, `Producer`, `Consumer` and `Admin`.
//! Those block, and `nonblocking` talks to many brokers at once. Both route by `leaders`, retry by
//! `retry`, build their messages with `requests`, and read them with `responses`.

mod client;
mod connector;
mod failures;
mod node_numbers;
mod pool;

mod connection;
mod error;
mod stream;

mod login;
mod mismatch;
pub mod properties;
mod security;
mod tls;

mod bootstrap;
mod retry;
mod waiting;

mod cluster;
mod leaders;
pub mod offsets;
pub mod requests;
pub mod responses;

pub mod consumer;
pub mod producer;

pub mod coordinator;
pub mod member;
mod membership;

pub mod admin;
pub mod values;

pub mod compare;
pub mod nonblocking;

use std::fmt::Display;
use std::io::IsTerminal;
use std::sync::{Mutex, MutexGuard, PoisonError};

use thalweg_base::failure::Failure;
use thalweg_wire::StrBytes;

pub use admin::Admin;
pub use bootstrap::first_answer;
pub use client::Client;
pub use cluster::{Cluster, METADATA_AGE_MAX, Round};
pub use connection::{Connection, ConnectionConfig};
pub use connector::Connector;
pub use consumer::{Consumer, ConsumerConfig};
pub use coordinator::Coordinator;
pub use error::ClientError;
pub use failures::{Interface, shown, waits};
pub use leaders::{RoutingTable, by_leader, metadata_request};
pub use membership::Membership;
pub use node_numbers::NodeNumbers;
pub use pool::Pool;
pub use producer::{Producer, ProducerConfig, ProducerRecord};
pub use retry::{Retry, RetryPolicy, is_worth_waiting};
pub use security::ClientSecurity;
pub use stream::Stream;
pub use waiting::{Waiting, explain_wait, report_waits};

/// The version limit that allows the latest version of a request.
pub const NEWEST: i16 = i16::MAX;
/// The ListOffsets timestamp for the latest offset.
pub const LATEST: i64 = -1;
/// The ListOffsets timestamp for the earliest offset.
pub const EARLIEST: i64 = -2;

/// Formats `HOST:PORT`, with brackets around an IPv6 address.
pub fn address_of(host: &str, port: impl Display) -> String {
    if host.contains(':') {
        format!("[{host}]:{port}")
    } else {
        format!("{host}:{port}")
    }
}

/// Converts a string to the protocol's string type.
pub fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

/// Prints a notice to standard error, only if that is a terminal. See `Connector::notify`.
pub fn notify_terminal(message: &str) {
    if std::io::stderr().is_terminal() {
        eprintln!("{}", thalweg_base::escape::lines(message));
    }
}

/// Locks `mutex`. A panic of another thread is reported where that thread is joined.
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
