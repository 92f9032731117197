//! Messages about transactions between the shards of one process.

use std::sync::Arc;

use bytes::Bytes;

use crate::base::NodeId;
use crate::journal::StreamId;
use crate::log::LeaderEpoch;
use crate::txn;

use super::message::Place;
use super::timers::Token;

#[derive(Debug)]
pub enum TxnMessage {
    /// To a coordinator: a request about a transactional id in this partition of
    /// `__transaction_state`.
    Ask {
        token: Token,
        place: Place,
        partition: u32,
        ask: Box<txn::Ask>,
        /// From a partition's leader: the newest partition that the request is about.
        newest: Option<StreamId>,
    },
    /// Its reply.
    Answer {
        token: Token,
        place: Place,
        answer: Box<txn::Answer>,
    },
    /// To the sender itself, which knows where coordinators are: send this request of a partition's
    /// leader. `Answer` follows.
    Verify {
        token: Token,
        ask: Box<txn::Ask>,
        newest: StreamId,
    },
    /// To the sender itself, which knows where partitions are led: write this marker.
    Mark { token: Token, mark: Box<txn::Mark> },
    /// To shard 0: send this request to a node that lacks the sender's shard.
    Relay {
        token: Token,
        to: NodeId,
        frame: Bytes,
    },
    /// Its reply.
    Relayed { token: Token, reply: PeerReply },
}

/// The outcome of a request to another node.
#[derive(Clone, Copy, Debug)]
pub enum PeerReply {
    Marked {
        is_done: bool,
    },
    /// With the code of `Doubt::encode`.
    Verified(u8),
    /// There was no link, or it was lost before the response.
    Unreachable,
}

/// What a coordinator has to know to verify a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransactionOf {
    pub id: Arc<str>,
    /// The topic's name and the partition.
    pub place: (Arc<str>, i32),
    /// The partition becomes part of the transaction if it is not yet: newer clients leave that to
    /// the broker (KIP-890).
    pub joins: bool,
    pub verification: Verification,
}

/// How far the verification of a batch has come. It holds only within the partition's leader epoch
/// at the time of the request, and until the producer's next marker there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verification {
    Needed,
    Requested(Option<LeaderEpoch>),
    Confirmed(Option<LeaderEpoch>),
}
