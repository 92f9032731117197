//! Lists unhealthy partitions by name: `clicks 0-3, 7; orders 1`.

use std::collections::BTreeMap;
use std::fmt;

use serde_json::{Value, json};

use crate::NodeNumbers;
use thalweg_wire::messages::metadata_response::MetadataResponsePartition;

/// Maximum number of partition ranges in text output. JSON lists all.
const RANGES_MAX: usize = 10;

/// Partitions by topic.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize)]
pub struct Partitions(BTreeMap<String, Vec<i32>>);

/// Unhealthy partitions by category. Each is listed only under its most severe problem.
#[derive(Debug, Default)]
pub struct UnhealthyPartitions {
    pub numbers: NodeNumbers,
    leaderless: Partitions,
    /// Partitions whose ISR is smaller than `min.insync.replicas`.
    under_min_isr: Partitions,
    /// Partitions that meet the min ISR but have a replica outside the ISR.
    under_replicated: Partitions,
    /// Partitions with a single replica, by the broker id that hosts them.
    unreplicated: BTreeMap<i32, Partitions>,
    /// Partitions whose replicas could be spread over more racks, whatever their other problems.
    sharing_a_rack: Partitions,
}

impl Partitions {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn add(&mut self, topic: &str, partition: i32) {
        let topic = self.0.entry(topic.to_owned()).or_default();
        topic.push(partition);
    }

    /// Returns each range of consecutive partitions as topic, first and last.
    fn ranges(&self) -> impl Iterator<Item = (&str, i32, i32)> {
        self.0.iter().flat_map(|(topic, partitions)| {
            let mut partitions = partitions.clone();
            partitions.sort_unstable();
            let alike = partitions.chunk_by(|one, next| next - one <= 1);
            let ends = alike.map(|piece| (piece[0], piece[piece.len() - 1]));
            let ends: Vec<(i32, i32)> = ends.collect();
            ends.into_iter()
                .map(|(first, last)| (&**topic, first, last))
        })
    }
}

impl fmt::Display for Partitions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut before = None;
        for (topic, first, last) in self.ranges().take(RANGES_MAX) {
            match before {
                Some(same) if same == topic => write!(f, ", ")?,
                Some(_) => write!(f, "; {topic} ")?,
                None => write!(f, "{topic} ")?,
            }
            before = Some(topic);
            if first == last {
                write!(f, "{first}")?
            } else {
                write!(f, "{first}-{last}")?
            }
        }
        let rest = self.ranges().skip(RANGES_MAX);
        let rest: i32 = rest.map(|(_, first, last)| last - first + 1).sum();
        match rest {
            0 => Ok(()),
            rest => write!(f, " and {rest} more (--output json names them)"),
        }
    }
}

impl UnhealthyPartitions {
    /// Classifies a partition. `minimum` is the topic's `min.insync.replicas`.
    pub fn add(&mut self, topic: &str, minimum: usize, partition: &MetadataResponsePartition) {
        let (all, in_sync) = (&partition.replica_nodes, partition.isr_nodes.len());
        let number = partition.partition_index;
        if let [only] = all[..] {
            self.unreplicated
                .entry(only.0)
                .or_default()
                .add(topic, number);
        }
        if partition.leader_id.0 < 0 {
            self.leaderless.add(topic, number);
        } else if in_sync < minimum.min(all.len()) {
            self.under_min_isr.add(topic, number);
        } else if in_sync < all.len() {
            self.under_replicated.add(topic, number);
        }
    }

    pub fn add_sharing_a_rack(&mut self, topic: &str, partition: &MetadataResponsePartition) {
        self.sharing_a_rack.add(topic, partition.partition_index);
    }

    pub fn has_leaderless(&self) -> bool {
        !self.leaderless.0.is_empty()
    }

    pub fn to_json(&self) -> Value {
        let alone = self.unreplicated.iter();
        let alone =
            alone.map(|(node, partitions)| json!({ "node": node, "partitions": partitions }));
        json!({
            "without_leader": self.leaderless,
            "below_minimum": self.under_min_isr,
            "lack_replicas": self.under_replicated,
            "share_a_rack": self.sharing_a_rack,
            "on_one_node": alone.collect::<Vec<_>>(),
        })
    }
}

/// Writes one line per non-empty category.
impl fmt::Display for UnhealthyPartitions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (what, partitions) in [
            ("without a leader", &self.leaderless),
            ("below min.insync.replicas", &self.under_min_isr),
            ("lacking a replica in sync", &self.under_replicated),
            (
                "with replicas that share a rack needlessly",
                &self.sharing_a_rack,
            ),
        ] {
            if !partitions.0.is_empty() {
                writeln!(f, "  {what}: {partitions}")?;
            }
        }
        for (node, partitions) in &self.unreplicated {
            let node = self.numbers.of(*node);
            writeln!(
                f,
                "  with one replica, so they depend on node {node}: {partitions}"
            )?;
        }
        if !self.unreplicated.is_empty() {
            writeln!(
                f,
                "  `thalweg topic replicate NAME` copies a topic to more nodes"
            )?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn partition(
        number: i32,
        leader: i32,
        replicas: &[i32],
        in_sync: &[i32],
    ) -> MetadataResponsePartition {
        let ids = |ids: &[i32]| ids.iter().map(|id| (*id).into()).collect();
        MetadataResponsePartition::default()
            .with_partition_index(number)
            .with_leader_id(leader.into())
            .with_replica_nodes(ids(replicas))
            .with_isr_nodes(ids(in_sync))
    }

    #[test]
    fn consecutive_partitions_form_ranges_and_long_lists_are_truncated() {
        let mut few = Partitions::default();
        for number in [7, 0, 2, 1, 3] {
            few.add("clicks", number);
        }
        few.add("orders", 1);
        assert_eq!(few.to_string(), "clicks 0-3, 7; orders 1");

        let mut many = Partitions::default();
        (0..40).step_by(2).for_each(|number| many.add("t", number));
        assert!(many.to_string().starts_with("t 0, 2, 4, "), "{many}");
        assert!(many.to_string().contains(", 18 and 10 more ("), "{many}");
    }

    #[test]
    fn a_partition_is_listed_under_its_most_severe_problem() {
        let mut unhealthy = UnhealthyPartitions::default();
        unhealthy.add("a", 2, &partition(0, 1, &[1, 2, 3], &[1, 2, 3]));
        unhealthy.add("a", 2, &partition(1, 1, &[1, 2, 3], &[1, 2]));
        unhealthy.add("a", 2, &partition(2, 1, &[1, 2, 3], &[1]));
        unhealthy.add("a", 2, &partition(3, -1, &[1, 2, 3], &[]));
        unhealthy.add("b", 2, &partition(0, 2, &[2], &[2]));

        let text = unhealthy.to_string();

        let lines: Vec<&str> = text.lines().map(str::trim).collect();
        assert_eq!(
            lines,
            [
                "without a leader: a 3",
                "below min.insync.replicas: a 2",
                "lacking a replica in sync: a 1",
                "with one replica, so they depend on node 2: b 0",
                "`thalweg topic replicate NAME` copies a topic to more nodes",
            ]
        );
        let json = unhealthy.to_json();
        assert_eq!(json["below_minimum"], json!({ "a": [2] }));
        assert_eq!(json["on_one_node"][0]["partitions"], json!({ "b": [0] }));
    }
}
