//! Collects the sizes of partitions from their leaders, a few pages at a time.

use std::collections::{BTreeMap, VecDeque};

use super::protocol::{BalanceRequest, SizePage};
use crate::metadata::Metadata;
use thalweg_base::{NodeId, ShardId, Span, Ticks};
use thalweg_journal::StreamId;

/// The most queries in flight, which bounds the pages that arrive in one turn.
const QUERIES_MAX: usize = 8;
/// A collection fails after this time without any response.
const RESPONSE_TIMEOUT: Span = Span::seconds(5);

/// The bytes of each partition on its leader, and the free space of the nodes.
#[derive(Clone, Debug, Default)]
pub(super) struct Sizes {
    by_stream: BTreeMap<StreamId, u64>,
    total: u64,
    /// The least free space that a shard of each node has reported.
    pub free_bytes: BTreeMap<NodeId, u64>,
    /// The same for `SizePage::bytes_to_mark` and `SizePage::deletable_bytes`.
    pub bytes_to_mark: BTreeMap<NodeId, u64>,
    pub deletable_bytes: BTreeMap<NodeId, u64>,
}

impl Sizes {
    pub fn insert(&mut self, stream: StreamId, bytes: u64) {
        // The cap keeps all sums of sizes that peers report in range.
        let bytes = bytes.min(1 << 46);
        let before = self.by_stream.insert(stream, bytes).unwrap_or(0);
        self.total = self.total.saturating_sub(before).saturating_add(bytes);
    }

    /// Returns a partition's size, or 0 if it is below a hundredth of the mean. Such a partition
    /// can then be moved for the sake of the replica counts, whatever the nodes' bytes are.
    pub fn of(&self, stream: StreamId) -> u64 {
        let least = self.total / (100 * self.by_stream.len().max(1) as u64);
        let bytes = self.by_stream.get(&stream).copied();
        bytes.filter(|bytes| *bytes >= least).unwrap_or(0)
    }
}

/// One round of queries to all shards of the live nodes.
#[derive(Debug)]
pub(super) struct Collection {
    pub sizes: Sizes,
    /// Whether a shard has not answered.
    pub has_gap: bool,
    unsent: VecDeque<(NodeId, ShardId, usize)>,
    in_flight: BTreeMap<u64, (NodeId, ShardId)>,
    progress_at: Ticks,
}

impl Collection {
    pub fn new(metadata: &Metadata, now: Ticks) -> Self {
        let live = metadata.nodes().filter(|(node, _)| metadata.is_live(*node));
        let unsent = live.flat_map(|(node, shards)| shards.iter().map(move |it| (node, *it, 0)));
        Self {
            sizes: Sizes::default(),
            has_gap: false,
            unsent: unsent.collect(),
            in_flight: BTreeMap::new(),
            progress_at: now,
        }
    }

    /// Returns a query to send under the id that `new_id` gives.
    pub fn next_query(
        &mut self,
        new_id: impl FnOnce() -> u64,
    ) -> Option<(u64, NodeId, BalanceRequest)> {
        if self.in_flight.len() >= QUERIES_MAX {
            return None;
        }
        let (node, shard, from) = self.unsent.pop_front()?;
        let id = new_id();
        self.in_flight.insert(id, (node, shard));
        Some((id, node, BalanceRequest::Sizes { shard, from }))
    }

    /// Takes the response to a query, or `None` if it has failed.
    pub fn on_page(&mut self, id: u64, page: Option<SizePage>, now: Ticks) {
        let Some((node, shard)) = self.in_flight.remove(&id) else {
            return;
        };
        self.progress_at = now;
        self.has_gap |= page.is_none();
        let page = page.unwrap_or_default();
        for (by_node, bytes) in [
            (&mut self.sizes.free_bytes, page.free_bytes),
            (&mut self.sizes.bytes_to_mark, page.bytes_to_mark),
            (&mut self.sizes.deletable_bytes, page.deletable_bytes),
        ] {
            if let Some(bytes) = bytes {
                let least = by_node.entry(node).or_insert(bytes);
                *least = bytes.min(*least);
            }
        }
        for (stream, bytes) in page.sizes {
            self.sizes.insert(StreamId(stream), bytes);
        }
        (self.unsent).extend(page.next.map(|from| (node, shard, from)));
    }

    /// Returns true once all shards have answered, or have timed out.
    pub fn has_ended(&mut self, now: Ticks) -> bool {
        let is_complete = self.unsent.is_empty() && self.in_flight.is_empty();
        let is_late = !is_complete && now.since(self.progress_at) >= RESPONSE_TIMEOUT;
        self.has_gap |= is_late;
        is_complete || is_late
    }
}
