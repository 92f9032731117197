//! Finds partitions by their streams, compares the streams of two copies of the metadata, and tells
//! a former replica what is known of the others.

use std::collections::BTreeSet;

use super::change::ChangeKind;
use super::decide::Refusal;
use super::members::next_version;
use super::metadata::Metadata;
use super::replicas::{ReplicaSet, SetId};
use super::topic::{PartitionLocation, Topic};
use thalweg_base::NodeId;
use thalweg_journal::StreamId;
use thalweg_log::{LeaderEpoch, OtherReplicas};

impl Metadata {
    /// Returns the partitions that have these streams. It visits every topic once.
    pub fn locate<'a>(
        &'a self,
        streams: &'a BTreeSet<StreamId>,
    ) -> impl Iterator<Item = (&'a Topic, PartitionLocation)> {
        self.topics().flat_map(move |topic| {
            let mut next = 0;
            let indexes = topic.stream_ranges().flat_map(move |range| {
                let (first, start) = (next, range.start.0);
                next += (range.end.0 - start) as u32;
                (streams.range(range)).map(move |stream| first + (stream.0 - start) as u32)
            });
            indexes.filter_map(move |index| Some((&**topic, topic.partition(index)?)))
        })
    }

    /// Returns true if this metadata and `other` cannot be from one history. A node that took one
    /// for the other would delete the records of a topic, or serve them as another's.
    pub(super) fn has_diverged_from(&self, other: &Self) -> bool {
        let (earlier, later) = match self.version() <= other.version() {
            true => (self, other),
            false => (other, self),
        };
        let lacks_earlier = (earlier.history_position()).is_some_and(|it| later.lacks(it));
        self.cluster_name() != other.cluster_name()
            || lacks_earlier
            || self.has_conflicting_streams(other)
    }

    /// Returns true if the two have given a stream twice. This also shows a divergence in epochs
    /// that an earlier release has not recorded.
    fn has_conflicting_streams(&self, other: &Self) -> bool {
        let has_fewer_streams = |later: &Self, earlier: &Self| {
            later.version() >= earlier.version() && later.next_stream() < earlier.next_stream()
        };
        let topics = self.topics().chain(other.topics());
        let ranges = topics.flat_map(|it| it.stream_ranges().map(|at| (at.start, at.end, it.id)));
        let mut ranges = Vec::from_iter(ranges);
        ranges.sort_unstable();
        // The ranges of one metadata are disjoint, so of those before a range only the one that
        // ends last can overlap it.
        let mut last = None;
        let is_given_twice = ranges.into_iter().any(|(start, end, id)| {
            let overlaps = last.is_some_and(|(until, owner)| start < until && owner != id);
            last = last.max(Some((end, id)));
            overlaps
        });
        is_given_twice || has_fewer_streams(self, other) || has_fewer_streams(other, self)
    }

    /// Returns what is known of a partition's replicas, for a shard that has none of them.
    ///
    /// `is_running` tells whether this node is connected to a node's process. After a power cut the
    /// metadata names a leader until it is fenced, although that leader's disk may be gone. A sole
    /// replica also stays the leader when its disk fails, which the metadata does not tell from a
    /// full one. The caller checks the disks of `local_node`, so that a full one can be freed.
    pub fn other_replicas(
        &self,
        location: PartitionLocation,
        local_node: NodeId,
        is_running: impl Fn(NodeId, u64) -> bool,
    ) -> OtherReplicas {
        let runs = |node| (self.member(node)).is_some_and(|it| is_running(node, it.process));
        let has_disk = |node| {
            node == local_node || !self.is_storage_offline(node, self.shard_on(node, location))
        };
        if self.is_lost(location) {
            return OtherReplicas::Lost;
        }
        match location.set.and_then(|set| self.set(set)) {
            Some(set) if !set.leader.is_some_and(|it| runs(it) && has_disk(it)) => {
                OtherReplicas::Offline
            }
            set => OtherReplicas::Led {
                unclean_epoch: set.and_then(|set| set.unclean_epoch),
            },
        }
    }

    /// Records that a replica of the set has lost records which no other one is known to have. A
    /// former replica may still have them, and then sets its log aside instead of deleting it.
    pub(super) fn note_lost_records(&self, id: SetId) -> Result<ChangeKind, Refusal> {
        let mut set = ReplicaSet::clone(self.set(id).ok_or(Refusal::Outdated)?);
        // A follower can leave without a new epoch, so the present one proves nothing either.
        let next = LeaderEpoch(set.epoch.0.saturating_add(1));
        if set.unclean_epoch.replace(next) == Some(next) {
            return Err(Refusal::Unchanged);
        }
        Ok(next_version(set))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_world::{World, kind};
    use crate::{Command, Placement, Replicas};

    #[test]
    fn streams_are_found_in_topics_that_have_grown() {
        let mut world = World::new(3, 1);
        for name in ["a", "b"] {
            world.create(name, 3, Replicas::Factor(3), 2);
        }
        let (replicas, kind) = (Replicas::Factor(3), kind(2));
        world.apply(&Command::CreatePartitions {
            id: world.id("a"),
            total: 5,
            placement: Placement::Replicated { replicas, kind },
        });
        let wanted = [("a", 1), ("a", 4), ("b", 0)];
        let location = |(name, index)| world.metadata.partition(name, index).expect("it exists");
        let mut streams = BTreeSet::from(wanted.map(|it| location(it).stream));
        streams.insert(world.metadata.next_stream());

        let found = world.metadata.locate(&streams);

        let found = Vec::from_iter(found.map(|(topic, it)| (&*topic.name, it.partition)));
        assert_eq!(found, wanted);
    }

    /// Returns a cluster with a topic that only the founder has.
    fn with_unreplicated_topic(level: u16) -> World {
        let mut world = World::new(3, 1);
        world.apply(&Command::CreateTopic {
            name: "t".into(),
            id: uuid::Uuid::from_u128(7 << 64),
            partitions: 1,
            placement: Placement::Spread,
            configs: Default::default(),
        });
        world.fence(&[NodeId(3)]);
        world.start_with(NodeId(3), |it| it.level = level);
        world.create("other", 1, Replicas::Factor(3), 2);
        world
    }

    #[test]
    fn the_first_replication_of_a_founders_topic_is_unclean_only_beside_an_older_registration() {
        let tracked = crate::MetadataVersion::FaultModel.level();
        for level in [tracked - 1, tracked] {
            let id = with_unreplicated_topic(level).id("t");
            let reassign = Command::Reassign {
                id,
                first: 0,
                replicas: vec![Some(vec![NodeId(2)])],
                kind: kind(1),
            };
            let (factor, kind) = (3, kind(2));
            for command in [reassign, Command::ReplicateTopic { id, factor, kind }] {
                let mut world = with_unreplicated_topic(level);

                world.apply(&command);

                let is_unclean = world.set("t", 0).unclean_epoch.is_some();
                assert_eq!(is_unclean, level < tracked);
            }
        }
    }

    #[test]
    fn a_loss_of_records_also_concerns_the_replicas_of_the_present_epoch() {
        let mut world = World::new(3, 1);
        world.create("t", 1, Replicas::Factor(2), 1);
        let before = world.set("t", 0);
        let report = Command::ReportLostRecords { set: before.id };

        world.apply(&report);

        assert!(world.set("t", 0).unclean_epoch > Some(before.epoch));
        assert_eq!(world.metadata.decide(&report), Err(Refusal::Unchanged));
    }

    #[test]
    fn a_leader_with_offline_storage_proves_nothing_to_other_nodes() {
        let (mut world, node) = (World::new(3, 1), NodeId(2));
        world.create("t", 1, Replicas::Listed(vec![vec![node]]), 1);
        let location = world.metadata.partition("t", 0).expect("it exists");
        world.fence(&[node]);

        world.start_with(node, |it| it.troubled = vec![location.shard]);

        let seen_by = |local| world.metadata.other_replicas(location, local, |_, _| true);
        assert_eq!(seen_by(NodeId(1)), OtherReplicas::Offline);
        assert!(matches!(seen_by(node), OtherReplicas::Led { .. }));
    }

    #[test]
    fn only_a_running_complete_replica_proves_that_records_exist_elsewhere() {
        let (mut world, node) = (World::new(3, 1), NodeId(2));
        world.create("t", 1, Replicas::Listed(vec![vec![node]]), 1);
        let others = |world: &World| {
            let location = world.metadata.partition("t", 0).expect("it exists");
            world
                .metadata
                .other_replicas(location, NodeId(1), |_, _| true)
        };
        let led = |unclean_epoch| OtherReplicas::Led { unclean_epoch };
        assert_eq!(others(&world), led(None));
        let location = world.metadata.partition("t", 0).expect("it exists");
        let if_silent = world
            .metadata
            .other_replicas(location, NodeId(1), |it, _| it != node);
        assert_eq!(if_silent, OtherReplicas::Offline);

        world.fence(&[node]);
        assert_eq!(others(&world), OtherReplicas::Offline);
        world.start_with(node, |it| it.journals = vec![2]);
        assert_eq!(others(&world), OtherReplicas::Lost);
        world.report(node, &world.set("t", 0), (0, 0));
        let (id, partitions) = (world.id("t"), vec![0]);
        world.apply(&Command::ElectUnclean { id, partitions });

        assert_eq!(others(&world), led(Some(world.set("t", 0).epoch)));
    }
}
