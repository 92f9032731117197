//! The extra output of `inspect` for a cluster node: replica sets, known high watermarks, and log
//! truncations.
//!
//! It reflects only this disk; the cluster may have moved on since the node stopped.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::StreamNames;
use crate::table::Table;
use thalweg_base::NodeId;
use thalweg_cluster::{Metadata, PartitionLocation, ReplicaSet, SetId};
use thalweg_journal::{EntryHead, Index, Replay, StreamFacts, StreamId};
use thalweg_shard::Committed;

/// The truncations replayed during recovery: those after each stream's latest checkpoint.
#[derive(Debug, Default)]
pub struct Truncations(Vec<(StreamId, Index)>);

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

impl Truncations {
    pub fn lines(&self, names: &StreamNames) -> impl Iterator<Item = String> {
        self.0.iter().map(|(stream, end)| {
            let (name, from) = (super::name_of(names, *stream), end.0);
            format!("  CUT: {name} from offset {from} on, truncated to match a new leader's log")
        })
    }

    pub fn to_json(&self, names: &StreamNames) -> Vec<Value> {
        let truncations = self.0.iter().map(
            |(stream, end)| json!({ "partition": super::name_of(names, *stream), "from": end.0 }),
        );
        truncations.collect()
    }
}

/// The replica sets of a cluster, seen from one of its nodes.
#[derive(Debug)]
pub struct Replicas {
    local: NodeId,
    /// The replica sets that have partitions, each with its partition count.
    sets: BTreeMap<SetId, (ReplicaSet, u32)>,
    set_by_stream: BTreeMap<StreamId, SetId>,
    /// The high watermarks saved at the last clean shutdown.
    saved: Committed,
}

/// A stream's high watermark, as far as this disk shows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum HighWatermark {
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

    fn set_of(&self, stream: StreamId) -> Option<&ReplicaSet> {
        self.sets
            .get(self.set_by_stream.get(&stream)?)
            .map(|(set, _)| set)
    }

    /// Returns a stream's high watermark. Only a running leader knows it exactly, unless this node
    /// is the entire ISR. The saved high watermark and the log start offset are lower bounds.
    fn committed(&self, stream: &StreamFacts) -> HighWatermark {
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

    /// Returns the replica set and high watermark cells for the table of streams.
    pub fn cells(&self, stream: &StreamFacts) -> [String; 2] {
        let set = self.set_of(stream.stream);
        let committed = self.committed(stream);
        [
            set.map_or("-".to_owned(), |set| set.id.0.to_string()),
            match committed {
                HighWatermark::Known(end) => end.0.to_string(),
                HighWatermark::AtLeast(end) => format!("at least {}", end.0),
            },
        ]
    }

    pub fn add_to(&self, stream: &StreamFacts, json: &mut Value) {
        json["replica_set"] = json!(self.set_of(stream.stream).map(|set| set.id.0));
        let (end, min) = match self.committed(stream) {
            HighWatermark::Known(end) => (Some(end.0), end.0),
            HighWatermark::AtLeast(end) => (None, end.0),
        };
        json["committed_end"] = json!(end);
        json["committed_at_least"] = json!(min);
    }

    pub fn to_json(&self) -> Vec<Value> {
        let numbers = |nodes: &[NodeId]| nodes.iter().map(|node| node.0).collect::<Vec<_>>();
        let sets = self.sets.values().map(|(set, partitions)| {
            json!({
                "id": set.id.0,
                "shard": set.shard_on(self.local).0,
                "nodes": numbers(&set.nodes),
                "leader": set.leader.map(|node| node.0),
                "epoch": set.epoch.0,
                "in_sync": numbers(&set.in_sync),
                "min_in_sync": set.kind.min_in_sync,
                "partitions": partitions,
            })
        });
        sets.collect()
    }
}

impl std::fmt::Display for Replicas {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let numbers = |nodes: &[NodeId]| {
            let numbers: Vec<String> = nodes.iter().map(|node| node.0.to_string()).collect();
            numbers.join(" ")
        };
        let headings = [
            "set",
            "shard",
            "nodes",
            "leader",
            "epoch",
            "in sync",
            "partitions",
        ];
        let mut table = Table::new(&headings);
        for (set, partitions) in self.sets.values() {
            table.row(vec![
                set.id.0.to_string(),
                set.shard_on(self.local).0.to_string(),
                numbers(&set.nodes),
                set.leader.map_or("none".to_owned(), |it| it.0.to_string()),
                set.epoch.0.to_string(),
                numbers(&set.in_sync),
                partitions.to_string(),
            ]);
        }
        write!(
            f,
            "\n\
             replica sets, as this node last knew them; 'at least' means that more was written \
             since its last clean shutdown\n\
             {table}"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thalweg_base::{ByteCount, ShardId};
    use thalweg_cluster::SetKind;
    use thalweg_log::LeaderEpoch;
    use thalweg_log::test_world::{P, World, batch};

    #[test]
    fn a_truncation_is_reported_by_partition_and_offset() {
        let mut world = World::with(&[]);
        for value in 1..=4 {
            world.append(&batch(&[value])).expect("enough free space");
        }
        world.flush();
        world
            .journal
            .truncate(P, Index(3))
            .expect("enough free space");
        world.flush();
        let names = StreamNames::from([(P, "orders-0".to_owned())]);
        let mut truncations = Truncations::default();

        world.replay(&mut truncations);

        let expected = [json!({ "partition": "orders-0", "from": 3 })];
        assert_eq!(truncations.to_json(&names), expected);
        let lines: Vec<String> = truncations.lines(&names).collect();
        assert!(
            lines[0].contains("CUT: orders-0 from offset 3 on"),
            "{lines:?}"
        );
    }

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
