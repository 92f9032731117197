//! A cache of encoded Metadata replies with all topics, the most expensive replies there are. A
//! change of the metadata invalidates it.

use std::collections::BTreeMap;

use bytes::{BufMut, Bytes, BytesMut};

use crate::config::address::Endpoint;
use thalweg_base::NodeId;
use thalweg_wire::ReplyTo;

use super::ResponseOptions;

/// The cache capacity; exceeding it clears the cache. Each API version and advertised address needs
/// a separate entry.
const REPLIES_MAX: usize = 32;
/// Frame length and correlation id: what follows them is the same for every client.
const PREFIX_BYTES: usize = 8;

/// The state that every cached reply was encoded from.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StateVersion {
    /// The metadata's version.
    pub version: u64,
    /// How many shards have a failed journal: their partitions have no leader.
    pub failed_shards: usize,
    /// The nodes suspected to have failed, whose partitions are briefly reported without a leader.
    pub suspects: Vec<NodeId>,
    /// Whether new leaders are being withheld from librdkafka because a node has just died.
    pub hides_leaders: bool,
    /// The unreachable nodes, if this node has lost the quorum. Replicated partitions then have no
    /// leader.
    pub missed: Vec<NodeId>,
    /// Whether this node cannot persist metadata changes, which has the same effect as losing the
    /// quorum.
    pub is_held_up: bool,
}

/// The request-specific part of the cache key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ReplyKey {
    version: i16,
    host: String,
    port: u16,
    details: ResponseOptions,
}

impl ReplyKey {
    pub fn new(to: ReplyTo, endpoint: &Endpoint, details: ResponseOptions) -> Self {
        Self {
            version: to.version,
            host: endpoint.host.to_string(),
            port: endpoint.port,
            details,
        }
    }
}

/// Replies that were encoded from one state.
#[derive(Debug, Default)]
pub struct MetadataCache {
    state_version: StateVersion,
    frames: BTreeMap<ReplyKey, Vec<Bytes>>,
}

impl MetadataCache {
    /// Returns the cached response with this request's correlation id.
    pub fn get(
        &self,
        state_version: &StateVersion,
        to: ReplyTo,
        key: &ReplyKey,
    ) -> Option<Vec<Bytes>> {
        if self.state_version != *state_version {
            return None;
        }
        with_correlation_id(self.frames.get(key)?, to)
    }

    /// Caches a whole frame, which may be in pieces.
    pub fn insert(&mut self, state_version: StateVersion, key: ReplyKey, frame: Vec<Bytes>) {
        if self.state_version != state_version || self.frames.len() >= REPLIES_MAX {
            self.state_version = state_version;
            self.frames.clear();
        }
        self.frames.insert(key, frame);
    }
}

/// Returns the frame with another correlation id, sharing all later bytes.
pub fn with_correlation_id(frame: &[Bytes], to: ReplyTo) -> Option<Vec<Bytes>> {
    let (first, rest) = frame.split_first()?;
    let mut prefix = BytesMut::with_capacity(PREFIX_BYTES);
    prefix.put_slice(first.get(..4)?);
    prefix.put_i32(to.correlation_id);
    let mut pieces = vec![prefix.freeze(), first.slice(PREFIX_BYTES..)];
    pieces.extend_from_slice(rest);
    Some(pieces)
}
