//! Partitions that were lost with their only disk. They stay leaderless, because an empty leader
//! would hide the loss and reuse offsets.
//!
//! A replica set tracks which of its replicas are complete. Partitions created before a standalone
//! node founded a cluster have no set, so their loss is recorded per shard. They all predate the
//! cluster, and therefore the loss.

use super::members::Registration;
use super::metadata::Metadata;
use super::topic::{PartitionLocation, Topic};
use thalweg_base::{NodeId, ShardId};

impl Metadata {
    /// Returns true if no replica has the partition's acknowledged records.
    pub fn is_lost(&self, location: PartitionLocation) -> bool {
        match location.set {
            None => self.members.lost.contains(&location.shard),
            Some(set) => self.set(set).is_some_and(|set| set.is_lost()),
        }
    }

    /// Counts the leaderless partitions that have no replica set.
    pub fn leaderless_alone(&self) -> u32 {
        let is_live = self.founder.is_none_or(|node| self.is_live(node));
        // Metrics call this ten times a second, so it must not usually visit all topics.
        if is_live && self.members.lost.is_empty() {
            return 0;
        }
        let is_led = |shard: &ShardId| is_live && !self.members.lost.contains(shard);
        let runs = self.topics().flat_map(|topic| &topic.runs);
        let unreplicated = runs.filter(|run| run.sets.is_empty());
        let counts = unreplicated.flat_map(|run| run.counts());
        let leaderless = counts.filter(|(shard, _)| !is_led(shard));
        leaderless.map(|(_, count)| count).sum()
    }

    /// Returns the founding node's shards that had unreplicated partitions and now register with a
    /// new disk, or not at all.
    pub(super) fn lost_shards(&self, node: NodeId, facts: &Registration) -> Vec<ShardId> {
        let member = self.member(node).filter(|_| self.founder == Some(node));
        let Some(member) = member.filter(|member| member.journals != facts.journals) else {
            return Vec::new();
        };
        // A smaller machine has no journal for the higher shards.
        let new = (0..).map(ShardId).zip(&member.journals);
        let new =
            new.filter(|(shard, before)| facts.journals.get(usize::from(shard.0)) != Some(before));
        new.map(|(shard, _)| shard)
            .filter(|shard| self.topics().any(|topic| topic.has_unreplicated_on(*shard)))
            .collect()
    }
}

impl Topic {
    /// Returns true if the topic has partitions without a replica set on this shard.
    pub(super) fn has_unreplicated_on(&self, shard: ShardId) -> bool {
        let mut unreplicated = self.runs.iter().filter(|run| run.sets.is_empty());
        unreplicated.any(|run| run.shards.contains(&shard))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::super::snapshot;
    use super::*;
    use crate::{Command, Findings, NodeState, Placement, Refusal, SetKind, Uuid};
    use thalweg_log::Overrides;

    const FIRST: NodeId = NodeId(1);
    const SECOND: NodeId = NodeId(2);

    fn enroll(metadata: &mut Metadata, node: NodeId, journals: impl Into<Vec<u64>>) {
        let process = metadata.version();
        let facts = Arc::new(Registration {
            process,
            state: NodeState::Live,
            listeners: Vec::new(),
            peer: String::new(),
            journals: journals.into(),
            troubled: Vec::new(),
            room: None,
            level: crate::MetadataVersion::LATEST.level(),
            rack: None,
            directories: Vec::new(),
            relaxes_by_default: false,
            cleanup_defaults: None,
            remembered_defaults: None,
            cleanup_resumes_at: None,
        });
        let ended = metadata.member(node).map(|member| member.process);
        let found = Findings {
            ended,
            ..Findings::default()
        };
        let enrolled = metadata.apply(&Command::EnrollNode { node, facts, found });
        enrolled.expect("its former process has ended");
    }

    /// Builds a node with a partition on each of its two shards, then adds a second node.
    fn grown() -> (Metadata, [PartitionLocation; 2]) {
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
        enroll(&mut metadata, FIRST, [5, 6]);
        enroll(&mut metadata, SECOND, [7, 8]);
        let locations = [0, 1].map(|it| metadata.partition("old", it).expect("it is there"));
        (metadata, locations)
    }

    #[test]
    fn replacing_a_disk_loses_only_its_unreplicated_partitions() {
        let (mut metadata, locations) = grown();
        enroll(&mut metadata, FIRST, [5, 6]);
        enroll(&mut metadata, SECOND, [9, 9]);
        assert!(locations.iter().all(|it| metadata.leader_of(*it).is_some()));

        enroll(&mut metadata, FIRST, [5, 9]);
        enroll(&mut metadata, FIRST, [5, 9]);

        assert_eq!(locations.map(|it| metadata.is_lost(it)), [false, true]);
        assert_eq!(metadata.leader_of(locations[1]), None);
        assert_eq!(metadata.leaderless_alone(), 1);
        let copy = snapshot::from_bytes(&snapshot::to_bytes(&metadata));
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
    fn a_smaller_machine_loses_the_partitions_of_the_shard_that_it_lacks() {
        let (mut metadata, locations) = grown();

        enroll(&mut metadata, FIRST, [9]);
        enroll(&mut metadata, FIRST, [9, 10]);

        assert_eq!(locations.map(|it| metadata.leader_of(it)), [None, None]);
    }

    #[test]
    fn new_partitions_of_an_unreplicated_topic_go_to_shards_of_its_node() {
        let (mut metadata, _) = grown();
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
        let shards: Vec<u16> = topic.partitions().map(|it| it.shard.0).collect();
        assert_eq!(shards, [0, 1, 0, 1]);
    }
}
