//! The console's side of the broker: its flags, and the routes that speak the Kafka protocol.
//!
//! `thalweg_console` has the HTTP server, and calls `backend` on its worker threads. The routes use
//! the commands' code, so that both report the same; `caller` makes that code act as the user.
//!
//! Start reading at `servers::Servers::bind`, then `backend`.

pub(crate) mod flags;
mod servers;

mod backend;
mod cache;
mod errors;
mod visibility;

mod access;
mod body;
mod groups;
mod records;
mod topics;

use std::sync::{Mutex, MutexGuard, PoisonError};

pub(crate) use errors::api_error;
pub(crate) use servers::Servers;

/// Where the console listens by default. The ports after 9092 are often those of further listeners,
/// nodes or shards.
pub(crate) const DEFAULT_ADDRESS: &str = "localhost:9592";

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
