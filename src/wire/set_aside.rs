//! How `thalweg cluster set-aside` addresses the copies of records that a node has set aside.
//!
//! The command uses the tagged field `SET_ASIDE`. In DescribeLogDirs it requests a `Listing`. In a
//! partition of Fetch or DeleteRecords it holds a `CopyAddress`, and the request then reads or
//! deletes that copy instead of the partition. So the topic's ACLs hold for its copies.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use thalweg_base::ShardId;

/// Where a copy is on its node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct CopyAddress {
    pub shard: ShardId,
    pub number: u32,
}

/// Where a listing continues. The default is its beginning.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ListingCursor {
    pub shard: u16,
    /// The stream of the last copy that was listed.
    pub after: u64,
}

/// One page of a node's copies.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Listing {
    pub copies: Vec<ListedCopy>,
    /// Whether the shard has replicas that have moved away, and are neither deleted nor set aside.
    pub has_former_replicas: bool,
    pub next: Option<ListingCursor>,
}

/// Records of one partition that a node has set aside.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ListedCopy {
    pub address: CopyAddress,
    pub topic: String,
    pub topic_id: Uuid,
    pub partition: u32,
    pub start_offset: i64,
    /// The offset after the last record.
    pub end_offset: i64,
    pub bytes: u64,
    /// Whether records are still being copied, or wait for disk space.
    pub is_incomplete: bool,
}

/// Encodes the value of the tagged field `SET_ASIDE`.
#[allow(
    clippy::expect_used,
    reason = "these structs have only numbers and text"
)]
pub fn encode_tag(value: &impl Serialize) -> Bytes {
    let json = serde_json::to_vec(value);
    json.expect("it is representable in JSON").into()
}
