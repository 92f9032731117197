//! Shared helpers for tests of a real broker: process control, a blocking client, and a
//! well-behaved background client whose acknowledged records are verified at the end.

pub mod broker;
pub mod client;
pub mod honest;
pub mod http;
pub mod loadgen;
pub mod metric_names;
pub mod skip;
pub mod system;
pub mod terminal;

pub use broker::{Broker, Scratch, run_failing, serve};
pub use client::{Client, batch_of};
pub use honest::HonestClient;

use std::time::{Duration, Instant};

/// The default timeout, which only a stuck operation exceeds.
pub const TIMEOUT: Duration = Duration::from_secs(30);

/// Calls `poll` until it returns a value. Panics after `TIMEOUT`, naming `what`.
pub fn wait_for<T>(what: &str, mut poll: impl FnMut() -> Option<T>) -> T {
    let until = Instant::now() + TIMEOUT;
    loop {
        if let Some(value) = poll() {
            return value;
        }
        assert!(Instant::now() < until, "{what}: not after {TIMEOUT:?}");
        std::thread::sleep(Duration::from_millis(2));
    }
}

/// Reads a number from an environment variable, or returns `default` if it is unset.
pub fn from_environment(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |text| text.parse().expect("a number"))
}
