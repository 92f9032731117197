//! The HTTP endpoints of a broker: the console, and metrics. Also the client of a schema registry.
//!
//! Knows: their addresses, and when remote access is safe.
//! Must not know: their routes.
//! May use: `machine`, `settings`, `bind`, `security`.

pub mod metrics;
pub mod schema_registry;
pub mod servers;
