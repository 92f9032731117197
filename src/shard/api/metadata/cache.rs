//! A cache of encoded Metadata replies with all topics, the most expensive replies there are. A
//! change of the metadata invalidates it.

use std::collections::BTreeMap;

use bytes::{BufMut, Bytes, BytesMut};

use crate::base::NodeId;
use crate::shard::config::address::Endpoint;
use crate::wire::ReplyTo;

use super::Details;

/// Cached replies; the next one beyond clears the cache. Each API version and advertised address
/// has a reply of its own.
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
    /// Which nodes are in doubt: what they led has no leader for a moment.
    pub doubts: Vec<NodeId>,
    /// A node has just died: librdkafka is not yet told the new leaders.
    pub hides_leaders: bool,
    /// Without these nodes this one has lost the quorum: nothing that is replicated has a leader.
    pub missed: Vec<NodeId>,
    /// The same holds while this one can not follow the quorum.
    pub is_held_up: bool,
}

/// What a reply depends on besides that state.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ReplyKey {
    version: i16,
    host: String,
    port: u16,
    details: Details,
}

impl ReplyKey {
    pub fn new(to: ReplyTo, endpoint: &Endpoint, details: Details) -> Self {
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
    /// The cached reply, with this client's correlation id.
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

/// The frame with another correlation id. All bytes after that are shared.
pub fn with_correlation_id(frame: &[Bytes], to: ReplyTo) -> Option<Vec<Bytes>> {
    let (first, rest) = frame.split_first()?;
    let mut own = BytesMut::with_capacity(PREFIX_BYTES);
    own.put_slice(first.get(..4)?);
    own.put_i32(to.correlation_id);
    let mut pieces = vec![own.freeze(), first.slice(PREFIX_BYTES..)];
    pieces.extend_from_slice(rest);
    Some(pieces)
}
