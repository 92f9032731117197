//! Parses human-readable points in time, as the console does.

pub use thalweg_client::values::time::parse_time;
