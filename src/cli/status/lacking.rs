//! Which partitions lack what, by name: `clicks 0-3, 7; orders 1`.

use std::collections::BTreeMap;
use std::fmt;

use serde_json::{Value, json};

use crate::cli::node_numbers::NodeNumbers;
use crate::wire::messages::metadata_response::MetadataResponsePartition;

/// Stretches of partitions that people are shown; programs get all.
const STRETCHES_MAX: usize = 10;

/// Partitions by topic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Partitions(BTreeMap<String, Vec<i32>>);

/// What is wrong with which partitions. Each is named once: under the worst that is true of it.
#[derive(Debug, Default)]
pub struct Lacking {
    pub numbers: NodeNumbers,
    leaderless: Partitions,
    /// Fewer replicas are in sync than the topic's minimum.
    below: Partitions,
    /// Enough are in sync, but not all.
    lacking: Partitions,
    /// By the only node that has them.
    alone: BTreeMap<i32, Partitions>,
}

impl Partitions {
    fn add(&mut self, topic: &str, partition: i32) {
        let topic = self.0.entry(topic.to_owned()).or_default();
        topic.push(partition);
    }

    /// Neighbours in one piece: the first and the last of each.
    fn stretches(&self) -> impl Iterator<Item = (&str, i32, i32)> {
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

    fn to_json(&self) -> Value {
        json!(self.0)
    }
}

impl fmt::Display for Partitions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut before = None;
        for (topic, first, last) in self.stretches().take(STRETCHES_MAX) {
            match before {
                Some(same) if same == topic => write!(f, ", ")?,
                Some(_) => write!(f, "; {topic} ")?,
                None => write!(f, "{topic} ")?,
            }
            before = Some(topic);
            match first == last {
                true => write!(f, "{first}")?,
                false => write!(f, "{first}-{last}")?,
            }
        }
        let rest = self.stretches().skip(STRETCHES_MAX);
        let rest: i32 = rest.map(|(_, first, last)| last - first + 1).sum();
        match rest {
            0 => Ok(()),
            rest => write!(f, " and {rest} more (--output json names them)"),
        }
    }
}

impl Lacking {
    /// `minimum`: of the topic.
    pub fn add(&mut self, topic: &str, minimum: usize, partition: &MetadataResponsePartition) {
        let (all, in_sync) = (&partition.replica_nodes, partition.isr_nodes.len());
        let number = partition.partition_index;
        if let [only] = all[..] {
            self.alone.entry(only.0).or_default().add(topic, number);
        }
        if partition.leader_id.0 < 0 {
            self.leaderless.add(topic, number);
        } else if in_sync < minimum.min(all.len()) {
            self.below.add(topic, number);
        } else if in_sync < all.len() {
            self.lacking.add(topic, number);
        }
    }

    pub fn has_leaderless(&self) -> bool {
        !self.leaderless.0.is_empty()
    }

    pub fn to_json(&self) -> Value {
        let alone = self.alone.iter();
        let alone = alone
            .map(|(node, partitions)| json!({ "node": node, "partitions": partitions.to_json() }));
        json!({
            "without_leader": self.leaderless.to_json(),
            "below_minimum": self.below.to_json(),
            "lack_replicas": self.lacking.to_json(),
            "on_one_node": alone.collect::<Vec<_>>(),
        })
    }
}

/// A line for each thing that is lacking.
impl fmt::Display for Lacking {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (what, partitions) in [
            ("without a leader", &self.leaderless),
            ("below min.insync.replicas", &self.below),
            ("lacking a replica in sync", &self.lacking),
        ] {
            if !partitions.0.is_empty() {
                writeln!(f, "  {what}: {partitions}")?;
            }
        }
        for (node, partitions) in &self.alone {
            let node = self.numbers.of(*node);
            writeln!(
                f,
                "  with one replica, so they depend on node {node}: {partitions}"
            )?;
        }
        if !self.alone.is_empty() {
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
    fn neighbours_are_named_in_one_piece_and_of_many_the_first() {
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
    fn a_partition_is_named_under_the_worst_that_is_true_of_it() {
        let mut lacking = Lacking::default();
        lacking.add("a", 2, &partition(0, 1, &[1, 2, 3], &[1, 2, 3]));
        lacking.add("a", 2, &partition(1, 1, &[1, 2, 3], &[1, 2]));
        lacking.add("a", 2, &partition(2, 1, &[1, 2, 3], &[1]));
        lacking.add("a", 2, &partition(3, -1, &[1, 2, 3], &[]));
        lacking.add("b", 2, &partition(0, 2, &[2], &[2]));

        let words = lacking.to_string();

        let lines: Vec<&str> = words.lines().map(str::trim).collect();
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
        let json = lacking.to_json();
        assert_eq!(json["below_minimum"], json!({ "a": [2] }));
        assert_eq!(json["on_one_node"][0]["partitions"], json!({ "b": [0] }));
    }
}
