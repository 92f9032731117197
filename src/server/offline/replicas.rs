//! What a cluster node has stored about replication: replica sets, high watermarks, truncations.
//!
//! It reflects only this disk; the cluster may have moved on since the node stopped.

use std::collections::BTreeMap;

use thalweg_base::NodeId;
use thalweg_cluster::{Metadata, PartitionLocation, ReplicaSet, SetId};
use thalweg_journal::{EntryHead, Index, Replay, StreamFacts, StreamId};
use thalweg_shard::Committed;

/// The truncations replayed during recovery: those after each stream's latest checkpoint.
#[derive(Debug, Default)]
pub struct Truncations(pub Vec<(StreamId, Index)>);

impl Replay for Truncations {
    fn restored(&mut self, _: StreamId, _: Index, _: Index, _: &[u8]) {}
    fn entry(&mut self, _: &EntryHead) {}
    fn trimmed(&mut self, _: StreamId, _: Index) {}
    fn cut(&mut self, stream: StreamId, end: Index) {
        self.0.push((stream, end));
    }
    fn dropped(&mut self, stream: StreamId) {
        self.0.retain(|(id, _)| *id != stream);
    }
    fn lost(&mut self, _: StreamId, _: Index) {}
}

/// The replica sets of a cluster, seen from one of its nodes.
#[derive(Debug)]
pub struct Replicas {
    pub local: NodeId,
    /// The replica sets that have partitions, each with its partition count.
    pub sets: BTreeMap<SetId, (ReplicaSet, u32)>,
    set_by_stream: BTreeMap<StreamId, SetId>,
    /// The high watermarks saved at the last clean shutdown.
    saved: Committed,
}

/// A stream's high watermark, as far as this disk shows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HighWatermark {
    /// The whole local log is committed.
    Known(Index),
    /// A lower bound: later records may be committed too.
    AtLeast(Index),
}

impl Replicas {
    /// Builds the view of node `local`, or returns `None` for a standalone node.
    pub fn of(metadata: &Metadata, local: NodeId, saved: Committed) -> Option<Self> {
        metadata.member(local)?;
        let used = metadata.sets().filter_map(|set| {
            let load = metadata.set_load(set.id);
            (load > 0).then(|| (set.id, (ReplicaSet::clone(set), load)))
        });
        let partitions = metadata.topics().flat_map(|topic| topic.partitions());
        let of = partitions
            .filter_map(|partition: PartitionLocation| Some((partition.stream, partition.set?)));
        Some(Self {
            local,
            sets: used.collect(),
            set_by_stream: of.collect(),
            saved,
        })
    }

    pub fn set_of(&self, stream: StreamId) -> Option<&ReplicaSet> {
        self.sets
            .get(self.set_by_stream.get(&stream)?)
            .map(|(set, _)| set)
    }

    /// Returns a stream's high watermark. Only a running leader knows it exactly, unless this node
    /// is the entire ISR. The saved high watermark and the log start offset are lower bounds.
    pub fn committed(&self, stream: &StreamFacts) -> HighWatermark {
        let Some(set) = self.set_of(stream.stream) else {
            return HighWatermark::Known(stream.end);
        };
        let saved = self.saved.get(&stream.stream).copied().unwrap_or_default();
        let is_alone = set.in_sync == [self.local] && set.has_min_isr();
        if is_alone || saved >= stream.end {
            HighWatermark::Known(stream.end)
        } else {
            HighWatermark::AtLeast(saved.max(stream.first))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thalweg_base::{ByteCount, ShardId};
    use thalweg_cluster::SetKind;
    use thalweg_log::LeaderEpoch;

    #[test]
    fn the_log_is_committed_if_the_isr_is_this_node_or_the_saved_watermark_covers_it() {
        let committed = |in_sync: &[u16], min_in_sync: u16, saved: Option<i64>| {
            let nodes = vec![NodeId(1), NodeId(2)];
            let kind = SetKind {
                min_in_sync,
                is_internal: false,
            };
            let mut set = ReplicaSet::new(SetId(4), ShardId(0), nodes, kind, LeaderEpoch(1));
            set.in_sync = in_sync.iter().copied().map(NodeId).collect();
            let replicas = Replicas {
                local: NodeId(1),
                sets: BTreeMap::from([(SetId(4), (set, 1))]),
                set_by_stream: BTreeMap::from([(StreamId(16), SetId(4))]),
                saved: saved
                    .map(|end| (StreamId(16), Index(end)))
                    .into_iter()
                    .collect(),
            };
            let stream = StreamFacts {
                stream: StreamId(16),
                first: Index(2),
                end: Index(7),
                bytes: ByteCount(0),
            };
            replicas.committed(&stream)
        };

        assert_eq!(committed(&[1], 1, None), HighWatermark::Known(Index(7)));
        assert_eq!(committed(&[1], 2, None), HighWatermark::AtLeast(Index(2)));
        assert_eq!(
            committed(&[1, 2], 1, Some(1)),
            HighWatermark::AtLeast(Index(2))
        );
        assert_eq!(
            committed(&[1, 2], 1, Some(5)),
            HighWatermark::AtLeast(Index(5))
        );
        assert_eq!(committed(&[2], 1, Some(7)), HighWatermark::Known(Index(7)));
    }
}
