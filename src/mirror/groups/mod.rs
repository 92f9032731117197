//! Consumer and share groups: `requests` reads and writes their offsets, `follow` copies them while
//! the mirror runs, and `compare` compares them.

mod compare;
mod follow;
mod requests;
mod share_configs;

pub use compare::{compare_groups, offsets_by_group};
pub use follow::{GroupSync, Limit, Limits, further, may_be_used};
pub use requests::{Group, Listing, Offsets, commit, coordinator_of, fetch_offsets, list_groups};
pub use share_configs::copy_share_configs;
