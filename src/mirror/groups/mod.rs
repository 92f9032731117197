//! Consumer and share groups: `requests` reads and writes their offsets, and `follow` copies them
//! while the mirror runs.

mod follow;
mod requests;

pub use follow::{GroupSync, Limit, Limits, is_used_on_target};
pub use requests::{Group, Listing, Offsets, commit, coordinator_of, fetch_offsets, list_groups};
