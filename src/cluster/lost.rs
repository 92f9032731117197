//! Partitions that were on one disk only, and are lost with it. They have no leader from then on:
//! an empty one would pass for what was there, and give its offsets a second time.
//!
//! A replica set knows which of its nodes has everything. The partitions of a single node that has
//! become the first of several have no set, so that the loss is noted by shard. All of them are
//! older than the cluster, and so than the loss.

use super::members::NodeFacts;
use super::metadata::Metadata;
use super::replicate::LOST_LEVEL;
use super::topic::{PartitionPlace, Topic};
use crate::base::{NodeId, ShardId};

impl Metadata {
    /// True if no disk has what was acknowledged in the partition.
    pub fn is_lost(&self, place: PartitionPlace) -> bool {
        match place.set {
            None => self.members.lost.contains(&place.shard),
            Some(set) => self.set(set).is_some_and(|set| set.is_lost()),
        }
    }

    /// How many partitions without a replica set have no leader.
    pub fn leaderless_alone(&self) -> u32 {
        let is_there = self.founder.is_none_or(|node| self.is_there(node));
        let is_led = |shard: &ShardId| is_there && !self.members.lost.contains(shard);
        let runs = self.topics().flat_map(|topic| &topic.runs);
        let alone = runs.filter(|run| run.sets.is_empty());
        let counts = alone.flat_map(|run| run.counts());
        let leaderless = counts.filter(|(shard, _)| !is_led(shard));
        leaderless.map(|(_, count)| count).sum()
    }

    /// The shards of the founding node that had partitions without a replica set, and come with new
    /// disks.
    pub(super) fn lost_with(&self, node: NodeId, facts: &NodeFacts) -> Vec<ShardId> {
        let known = self.member(node).filter(|_| self.founder == Some(node));
        let Some(known) = known.filter(|known| known.journals != facts.journals) else {
            return Vec::new();
        };
        // An older node would go on without this, and forget it.
        let others = self.members.facts.iter().filter(|(own, _)| **own != node);
        let mut levels = others.map(|(_, facts)| facts.level).chain([facts.level]);
        if levels.any(|level| level < LOST_LEVEL) {
            return Vec::new();
        }
        let pairs = known.journals.iter().zip(&facts.journals);
        let new = (0..).map(ShardId).zip(pairs);
        let new = new.filter(|(_, (before, now))| before != now);
        new.map(|(shard, _)| shard)
            .filter(|shard| self.topics().any(|topic| topic.is_alone_on(*shard)))
            .collect()
    }
}

impl Topic {
    /// True if the founding node alone has partitions of it on this shard.
    fn is_alone_on(&self, shard: ShardId) -> bool {
        let mut alone = self.runs.iter().filter(|run| run.sets.is_empty());
        alone.any(|run| run.shards.contains(&shard))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::super::snapshot;
    use super::*;
    use crate::cluster::{Command, Findings, NodeState, Placement, Refusal, SetKind, Uuid};
    use crate::log::Overrides;

    const FIRST: NodeId = NodeId(1);
    const SECOND: NodeId = NodeId(2);

    fn enroll(metadata: &mut Metadata, node: NodeId, journals: [u64; 2], level: u16) {
        let process = metadata.version();
        let facts = Arc::new(NodeFacts {
            process,
            state: NodeState::Live,
            listeners: Vec::new(),
            peer: String::new(),
            journals: journals.to_vec(),
            troubled: Vec::new(),
            room: None,
            level,
            rack: None,
            relaxes_by_default: false,
        });
        let ended = metadata.member(node).map(|known| known.process);
        let found = Findings {
            ended,
            ..Findings::default()
        };
        let enrolled = metadata.apply(&Command::EnrollNode { node, facts, found });
        enrolled.expect("its former process has ended");
    }

    /// A node with a partition on each of its two shards, which has become the first of two nodes.
    fn grown(level: u16) -> (Metadata, [PartitionPlace; 2]) {
        let mut metadata = Metadata::default();
        let shards = vec![ShardId(0), ShardId(1)];
        let register = |node| Command::RegisterNode {
            node,
            shards: shards.clone(),
        };
        let create = Command::CreateTopic {
            name: "old".to_owned(),
            id: Uuid::from_u128(7),
            partitions: 2,
            placement: Placement::Listed(shards.clone()),
            configs: Overrides::new(),
        };
        for command in [register(FIRST), create, register(SECOND)] {
            metadata.apply(&command).expect("it is possible");
        }
        enroll(&mut metadata, FIRST, [5, 6], level);
        enroll(&mut metadata, SECOND, [7, 8], level);
        let places = [0, 1].map(|it| metadata.partition("old", it).expect("it is there"));
        (metadata, places)
    }

    #[test]
    fn what_one_disk_alone_had_is_lost_with_it_and_only_that() {
        let (mut metadata, places) = grown(LOST_LEVEL);
        enroll(&mut metadata, FIRST, [5, 6], LOST_LEVEL);
        enroll(&mut metadata, SECOND, [9, 9], LOST_LEVEL);
        assert!(places.iter().all(|it| metadata.leader_of(*it).is_some()));

        enroll(&mut metadata, FIRST, [5, 9], LOST_LEVEL);
        enroll(&mut metadata, FIRST, [5, 9], LOST_LEVEL);

        assert_eq!(places.map(|it| metadata.is_lost(it)), [false, true]);
        assert_eq!(metadata.leader_of(places[1]), None);
        assert_eq!(metadata.leaderless_alone(), 1);
        let copy = snapshot::of_bytes(&snapshot::to_bytes(&metadata));
        assert_eq!(copy.as_ref(), Ok(&metadata));
        let replicate = Command::ReplicateTopic {
            id: Uuid::from_u128(7),
            factor: 2,
            kind: SetKind::default(),
        };
        let refused = metadata.apply(&replicate);
        assert!(matches!(refused, Err(Refusal::NotPossible { .. })));
    }

    #[test]
    fn new_partitions_of_an_unreplicated_topic_go_to_shards_of_its_node() {
        let (mut metadata, _) = grown(LOST_LEVEL);
        let register = Command::RegisterNode {
            node: SECOND,
            shards: (0..4).map(ShardId).collect(),
        };
        let grow = Command::CreatePartitions {
            id: Uuid::from_u128(7),
            total: 4,
            placement: Placement::Spread,
        };

        for command in [register, grow] {
            metadata.apply(&command).expect("it is possible");
        }

        let topic = metadata.topic("old").expect("it is there");
        let shards: Vec<u16> = topic.partitions().map(|place| place.shard.0).collect();
        assert_eq!(shards, [0, 1, 0, 1]);
    }

    #[test]
    fn nothing_is_noted_that_an_older_node_would_forget() {
        let (mut metadata, places) = grown(LOST_LEVEL - 1);

        enroll(&mut metadata, FIRST, [9, 9], LOST_LEVEL);

        assert!(places.iter().all(|it| metadata.leader_of(*it).is_some()));
    }
}
