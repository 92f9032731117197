//! Client quotas (KIP-13, KIP-124, KIP-599): limits per user and client id, enforced by each node.
//!
//! `config` finds the quota that applies to a client, and `meter` measures its rate and computes
//! how long it is throttled.

mod config;
mod meter;

pub use config::{EntityName, Limit, QuotaEntity, QuotaKind, QuotaValue, QuotaValues, Quotas};
pub use meter::{BucketId, Meter, QuotaUsage};
