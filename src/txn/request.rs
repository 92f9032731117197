//! Transaction coordinator requests and responses, independent of the wire format.

use std::sync::Arc;

use super::error::TxnError;
pub use super::transaction::State;
use thalweg_base::{ShardId, WallMs};

/// `transactional.id`
pub type Id = Arc<str>;
/// A topic's name and a partition.
pub type TopicPartition = (Arc<str>, i32);

/// The origin of a request, used to route the response back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Caller {
    pub shard: ShardId,
    pub token: u64,
    /// The index of this sub-request within the client's request.
    pub part: u32,
}

/// A producer id and epoch. Each new owner of a transactional id gets a higher epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Producer {
    pub id: i64,
    pub epoch: i16,
}

impl Producer {
    /// The highest epoch given to a producer. The next one is reserved for fencing.
    pub const EPOCH_MAX: i16 = i16::MAX - 1;

    /// Returns true if the next epoch bump requires a new producer id.
    pub fn is_epoch_exhausted(self) -> bool {
        self.epoch >= Self::EPOCH_MAX
    }
}

/// A request to the transaction coordinator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TxnRequest {
    /// InitProducerId. Despite the variant's name, it does not start a transaction.
    Begin(InitProducerId),
    /// Adds partitions to the transaction: AddPartitionsToTxn, AddOffsetsToTxn, or implicitly on
    /// the first write to a partition.
    Add {
        id: Id,
        producer: Producer,
        places: Vec<TopicPartition>,
    },
    /// Verifies that the ongoing transaction includes the partition, so that a late batch cannot
    /// cause a hanging transaction (KIP-890).
    Verify {
        id: Id,
        producer: Producer,
        place: TopicPartition,
    },
    /// EndTxn.
    End {
        id: Id,
        producer: Producer,
        commits: bool,
        then: EpochPolicy,
    },
    Describe {
        id: Id,
    },
    List(Filter),
}

/// The producer epoch after EndTxn, which depends on the client's transaction protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EpochPolicy {
    /// The producer keeps its epoch (KIP-98).
    SameEpoch,
    /// The epoch is bumped, which fences late batches (KIP-890, `transaction.version` 2). `fresh`
    /// is an unused producer id, needed if the epoch is exhausted.
    NextEpoch { fresh: i64 },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InitProducerId {
    pub id: Id,
    pub timeout_ms: i32,
    /// The client's current producer id and epoch, if it is recovering from an error (KIP-360).
    pub known: Option<Producer>,
    /// An unused producer id, in case a new one is needed.
    pub fresh: i64,
    /// A description of the client, for operators.
    pub client: Arc<str>,
}

/// The filters of ListTransactions. An empty list matches everything.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Filter {
    pub states: Vec<State>,
    pub producers: Vec<i64>,
    /// Matches only transactions that started more than this long ago.
    pub longer_than_ms: Option<i64>,
}

/// The response to a `TxnRequest`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TxnResponse {
    Begun(Result<Producer, TxnError>),
    /// The response to `Add` and `Verify`.
    Done(Result<(), TxnError>),
    /// The EndTxn response, with the producer id and epoch for the next transaction.
    Ended(Result<Producer, TxnError>),
    Described(Result<Box<Described>, TxnError>),
    Listed(Result<Vec<Listed>, TxnError>),
}

/// One entry of a DescribeTransactions response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Described {
    pub state: State,
    pub producer: Producer,
    pub timeout_ms: i32,
    /// The start time of the latest transaction, or `None` if this producer has started none.
    pub since: Option<WallMs>,
    pub places: Vec<TopicPartition>,
    /// A description of the client that owns the transactional id, for operators.
    pub client: Arc<str>,
}

/// One entry of a ListTransactions response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listed {
    pub id: Id,
    pub producer: i64,
    pub state: State,
}

impl TxnResponse {
    /// Converts the response to an error after its record failed to be written.
    pub fn failed(self, error: TxnError) -> Self {
        match self {
            Self::Begun(_) => Self::Begun(Err(error)),
            Self::Done(_) => Self::Done(Err(error)),
            Self::Ended(_) => Self::Ended(Err(error)),
            Self::Described(_) => Self::Described(Err(error)),
            Self::Listed(_) => Self::Listed(Err(error)),
        }
    }
}

impl TxnRequest {
    /// Returns the transactional id, or `None` for ListTransactions, which goes to every
    /// coordinator.
    pub fn id(&self) -> Option<&Id> {
        match self {
            Self::Begin(request) => Some(&request.id),
            Self::Add { id, .. }
            | Self::Verify { id, .. }
            | Self::End { id, .. }
            | Self::Describe { id } => Some(id),
            Self::List(_) => None,
        }
    }

    /// Supplies an unused producer id to an InitProducerId or EndTxn request.
    pub fn set_new_producer_id(&mut self, id: i64) {
        match self {
            Self::Begin(request) => request.fresh = id,
            Self::End { then, .. } => *then = EpochPolicy::NextEpoch { fresh: id },
            Self::Add { .. } | Self::Verify { .. } | Self::Describe { .. } | Self::List(_) => {}
        }
    }

    pub fn refused(&self, error: TxnError) -> TxnResponse {
        match self {
            Self::Begin(_) => TxnResponse::Begun(Err(error)),
            Self::Add { .. } | Self::Verify { .. } => TxnResponse::Done(Err(error)),
            Self::End { .. } => TxnResponse::Ended(Err(error)),
            Self::Describe { .. } => TxnResponse::Described(Err(error)),
            Self::List(_) => TxnResponse::Listed(Err(error)),
        }
    }
}
