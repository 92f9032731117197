//! Messages about transactions between the shards of one process.

use std::sync::Arc;

use thalweg_journal::StreamId;
use thalweg_log::LeaderEpoch;
use thalweg_txn as txn;

use crate::message::PartIndex;
use crate::timers::Token;

#[derive(Debug)]
pub enum TxnMessage {
    /// A request to the transaction coordinator of this `__transaction_state` partition.
    Request {
        token: Token,
        place: PartIndex,
        partition: u32,
        request: Box<txn::TxnRequest>,
        /// The most recently created partition in the request, if a partition leader sent it.
        newest: Option<StreamId>,
    },
    /// The coordinator's response.
    Response {
        token: Token,
        place: PartIndex,
        response: Box<txn::TxnResponse>,
    },
    /// Routes a partition leader's verification request to the coordinator. A shard sends this to
    /// itself; `Response` follows.
    Verify {
        token: Token,
        request: Box<txn::TxnRequest>,
        newest: StreamId,
    },
    /// Routes a transaction marker to its partition leader. A shard sends this to itself.
    WriteMarker {
        token: Token,
        marker: Box<txn::TxnMarker>,
    },
}

/// The information that a transaction coordinator needs to verify a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransactionOf {
    pub id: Arc<str>,
    /// The topic's name and the partition.
    pub place: (Arc<str>, i32),
    /// Whether to add the partition to the transaction implicitly, as newer clients expect
    /// (KIP-890).
    pub joins: bool,
    pub verification: Verification,
}

/// The verification state of a batch. It is valid only for the leader epoch of the request, and
/// until the producer's next marker in the partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verification {
    Needed,
    Requested(Option<LeaderEpoch>),
    Confirmed(Option<LeaderEpoch>),
}
