//! The requests that transactions and groups send to other nodes, and their responses.

use std::sync::Arc;

use bytes::Bytes;

use thalweg_base::{NodeId, ShardId};
use thalweg_cluster::Uuid;
use thalweg_cluster::balance::{BalanceRequest, BalanceResponse};
use thalweg_journal::{ChangedStreams, Generation, StreamId};
use thalweg_log::{Backlog, BacklogQuery};
use thalweg_shares::request::TopicIdPartition;
use thalweg_shares::{ShareRequest, ShareResponse};
use thalweg_txn::TxnRequest;
use thalweg_wire::batch::Marker;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PeerRequest {
    /// To a partition leader: appends a transaction marker (Kafka's WriteTxnMarkers).
    WriteMarker {
        topic: Arc<str>,
        partition: u32,
        marker: Marker,
    },
    /// To a transaction coordinator: a `TxnRequest::Verify` or `TxnRequest::Add` (KIP-890).
    /// `newest` is the most recently created of its partitions. Release 0.5.0 may omit it.
    Verify {
        request: TxnRequest,
        newest: Option<StreamId>,
    },
    /// To the controller's balancer, or from it.
    Balance(BalanceRequest),
    /// To a share coordinator.
    Share(ShareRequest),
    /// To a partition leader: appends a batch to a dead-letter topic (KIP-1191).
    DeadLetters {
        topic: Uuid,
        partition: u32,
        batch: Bytes,
    },
    /// To a partition leader: returns the end offsets of partitions of one shard.
    EndOffsets(Vec<TopicIdPartition>),
    /// To a partition leader: returns what follows committed offsets in partitions of one shard.
    Backlogs(ShardId, Vec<BacklogQuery>),
    /// To a partition leader: returns the partitions of one shard whose backlogs may have changed.
    Changes(ShardId, Generation),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PeerResponse {
    /// The response to `WriteMarker`. The coordinator sends the marker again unless `is_done`.
    MarkerWritten {
        is_done: bool,
    },
    /// The response to `Verify`, encoded by `VerificationError::encode`.
    Verified(u8),
    Balance(BalanceResponse),
    /// The response to `Share`, `DeadLetters` and `EndOffsets`.
    Share(ShareResponse),
    /// The response to `Backlogs`, in the same order. Empty if the shard was not reached.
    Backlogs(Vec<Option<Backlog>>),
    /// The response to `Changes`, or `None` if the shard was not reached.
    Changes(Option<ChangedStreams>),
}

/// A request that one shard passes to another of its node, or the response.
#[derive(Debug)]
pub enum RelayMessage {
    Request(NodeId, PeerRequest),
    Response(PeerResponse),
    /// `Backlogs` or `Changes`, about the receiver's own partitions. `Response` follows.
    Lag(PeerRequest),
    Balance(BalanceRequest),
}
