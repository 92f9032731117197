//! The messages with which a shard reaches another node through the connection of another shard.

use bytes::Bytes;

use super::request::{PeerRequest, PeerResponse};
use thalweg_base::{NodeId, Span};
use thalweg_cluster::NodeShard;
use thalweg_cluster::balance::BalanceRequest;

/// A request to another node, or its response.
#[derive(Debug)]
pub enum RelayMessage {
    Request(NodeId, PeerRequest),
    Response(PeerResponse),
    /// `Backlogs` or `Changes`, about the receiver's own partitions. `Response` follows.
    Lag(PeerRequest),
    Balance(BalanceRequest),
}

/// One lifetime of the connection that carries a relayed link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Session {
    /// Counts the connections of the relaying shard.
    pub number: u64,
    /// The incarnation id of the other node.
    pub process: u64,
}

/// A message between the local end of a relayed link and the shard that relays it. Each names the
/// link by its remote end. See `relayed_links`.
#[derive(Debug, PartialEq, Eq)]
pub enum LinkMessage {
    /// Requests `Up` now or once there is a connection, and for every later one.
    Open(NodeShard),
    /// Sends a frame, unless the session has ended.
    Send(NodeShard, Session, Vec<Bytes>),
    /// Ends the session after a malformed frame.
    Close(NodeShard, Session),
    Up(NodeShard, Session),
    Down(NodeShard),
    Received(NodeShard, Bytes),
    /// Reports how long frames and their acknowledgements now spend on the connection.
    Delay(NodeShard, Span),
}
