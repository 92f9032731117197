//! Consumer and share groups: `follow` copies their offsets while the mirror runs, `deletions`
//! removes those that the source no longer has, and `compare` compares them.

mod compare;
mod deletions;
mod follow;

pub use compare::{ByGroup, compare_groups, offsets_by_group, offsets_of};
pub use deletions::copies_deletions;
pub use follow::{GroupSync, Limit, Limits, copy_share_configs, further, may_be_used};
pub use thalweg_client::nonblocking::groups::*;
