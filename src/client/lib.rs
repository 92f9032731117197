//! A small blocking client for any Kafka-protocol broker.
//!
//! Knows: connections, TLS and SASL with their client properties, version negotiation, partition
//! leaders, coordinators, the classic group protocol.
//! Must not know: the broker's modules, flags, exit codes.
//! May use: `base`, `wire`, `access`, `tls`. Used by: `cli`, `console`, `load`.
//!
//! Callers choose timeouts and which errors to retry: a command waits patiently, while a benchmark
//! must add as little as possible to the failover time that it measures.
//!
//! Start reading at `Connection::open`.

mod connection;
mod error;
mod stream;

mod login;
mod mismatch;
mod security;
mod tls;

mod bootstrap;
mod retry;

mod leaders;

pub mod coordinator;
pub mod member;

use std::fmt::Display;
use std::sync::{Mutex, MutexGuard, PoisonError};

use thalweg_wire::StrBytes;

pub use bootstrap::first_answer;
pub use connection::{Connection, ConnectionConfig};
pub use error::ClientError;
pub use leaders::{Leaders, metadata_request};
pub use login::LOGIN_FAILED;
pub use retry::Retry;
pub use security::{ClientSecurity, remember_host_name};
pub use stream::Stream;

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

/// Locks `mutex`. A panic of another thread is reported where that thread is joined.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
