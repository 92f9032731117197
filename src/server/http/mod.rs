//! Binds and starts the HTTP servers: the console, and metrics.
//!
//! Knows: their addresses, and when remote access is safe.
//! Must not know: their routes.
//! May use: `settings`, `bind`, `security`.

pub mod metrics;
