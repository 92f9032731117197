//! The limits on the state that clients make a shard keep.

use thalweg_base::ByteCount;
use thalweg_base::limits::{
    BATCH_BYTES_MAX, CONVERTED_BYTES_MAX, FETCH_SESSION_PARTITIONS_PER_SHARD_MAX,
    FETCH_SESSION_PARTS_PER_LOOK, TRANSACTION_MEMORY_BYTES, WAITING_PARTITIONS_MAX,
};

/// The limits that follow from the memory of the machine or cgroup. Each is that of one shard,
/// unless its comment names the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryLimits {
    /// The memory of the node's client connections, with their TLS sessions.
    pub connections: ByteCount,
    /// The memory of the node's topics and partitions, beyond which no more are created.
    pub topics: ByteCount,
    /// The same for the node's users, ACLs and quotas.
    pub access: ByteCount,
    /// The same for the configs of groups, and for unusually long ones of topics and brokers.
    pub configs: ByteCount,
    /// The partitions of all fetch sessions.
    pub session_partitions: usize,
    /// The partitions of all delayed fetches.
    pub waiting_partitions: usize,
    /// The partitions of the one fetch that each connection may delay beyond that.
    pub small_fetch_partitions: usize,
    /// The partitions of all share sessions.
    pub share_partitions: usize,
    /// The memory of groups beyond which no group is created.
    pub groups: ByteCount,
    /// The same for share groups.
    pub share_groups: ByteCount,
    /// The estimated memory of transactional ids.
    pub transactions: ByteCount,
    /// The producer states from which new producers are refused. Beyond half as many, those of idle
    /// producers expire early.
    pub producers: usize,
    /// The aborted transactions from which the partitions that have most refuse new ones.
    pub aborted_transactions: usize,
    /// The recompressed batches that wait to be appended.
    pub converted: ByteCount,
    /// The decompressed records of one batch. A power of two.
    pub decompressed: ByteCount,
}

impl MemoryLimits {
    /// The limits on a machine with enough memory.
    pub const MAX: Self = Self {
        connections: ByteCount(u64::MAX),
        topics: ByteCount(u64::MAX),
        access: ByteCount(u64::MAX),
        configs: ByteCount(u64::MAX),
        session_partitions: FETCH_SESSION_PARTITIONS_PER_SHARD_MAX,
        waiting_partitions: WAITING_PARTITIONS_MAX,
        small_fetch_partitions: FETCH_SESSION_PARTS_PER_LOOK,
        share_partitions: usize::MAX,
        groups: ByteCount(u64::MAX),
        share_groups: ByteCount(u64::MAX),
        transactions: TRANSACTION_MEMORY_BYTES,
        producers: usize::MAX,
        aborted_transactions: usize::MAX,
        converted: CONVERTED_BYTES_MAX,
        decompressed: BATCH_BYTES_MAX,
    };
}
