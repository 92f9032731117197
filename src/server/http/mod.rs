//! The HTTP endpoints of a broker: the console, and metrics. Also the client of a schema registry.
//!
//! Knows: their addresses, and when remote access is safe.
//! Must not know: their routes.
//! May use: `machine`, `settings`, `bind`, `security`.

pub mod metrics;
pub mod schema_registry;
pub mod servers;

use url::Url;

/// Parses an HTTP or HTTPS URL. `HOST:PORT` alone means HTTP.
pub fn parse_url(text: &str) -> Option<Url> {
    let scheme = if text.contains("://") { "" } else { "http://" };
    let url = Url::parse(&format!("{scheme}{}", text.trim())).ok()?;
    matches!(url.scheme(), "http" | "https").then_some(url)
}
