//! Finds out whether this node or another is sick, and reports that to the controller.
//!
//! Knows: the state of the local journal, the delays of peers, the nodes' conditions.
//! Must not know: requests.
//! May use: `message`, `turn`, `peer_protocol`, `machine`.
//!
//! `storage` covers a disk that takes no writes, and `slow_nodes` a node that works, but slowly.

pub mod slow_nodes;
pub mod storage;
