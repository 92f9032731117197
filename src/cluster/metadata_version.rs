//! Metadata versions, which gate the changes and peer frames that an older node could not handle.
//!
//! Nodes never compare the versions of their programs. Two releases call themselves 0.2.0: commit
//! 6786e400 supports `LostDisks`, and commit 32f8b9c7 `MixedShards`.

use super::decide::Refusal;
use super::members::Registration;
use super::metadata::Metadata;

/// What the nodes of a cluster may use, like Kafka's `metadata.version` (KIP-778). Each version
/// includes the earlier ones.
///
/// Nodes store and send only the `level`, and never convert one back: a newer node registers a
/// level that has no variant here.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum MetadataVersion {
    /// Replication of existing topics.
    Replication = 1,
    /// Transactions that bump the producer epoch.
    EpochBump = 2,
    /// Config overrides of groups.
    GroupConfigs = 3,
    /// Produce forwarding to the new leader.
    Forwarding = 4,
    /// Queries of partition end offsets, for share group lag.
    EndOffsets = 5,
    /// Reassignments that add replicas.
    Reassignment = 6,
    /// Tracking of lost unreplicated partitions.
    LostDisks = 7,
    /// Repair of damaged ranges, detection of rolled-back disks, and unclean elections.
    Repair = 8,
    /// Relaxed replica sets, which commit records before the flush.
    Relaxed = 9,
    /// Users, ACLs and client quotas; peer frames for group lag and the console's summaries.
    AccessAndMetrics = 10,
    /// The removal of replicas, voters and nodes.
    Elastic = 11,
    /// Sets whose replicas are on shards with different numbers.
    MixedShards = 12,
    /// Deadlines of commands, elections that compare each partition, whole leader epoch histories,
    /// and planned leader changes that wait for the old leader.
    LastCopy = 13,
    /// The topic config `mirror.state`, and journal entries that a mirror has copied.
    Mirror = 14,
    /// Clean elections that count as proof after a restart too, set-aside copies that expire, and
    /// retention defaults that only the running brokers decide.
    FaultModel = 15,
    /// Tiered storage, retention by the size of the disk, and the replacement of dead nodes.
    Tiering = 16,
    /// Followers that request log start offsets from their leaders when their disks need space.
    SpaceRequests = 17,
}

impl MetadataVersion {
    /// The highest version that this release supports.
    pub const LATEST: Self = Self::SpaceRequests;

    /// Returns the number of this version, as in `Registration::level`.
    pub const fn level(self) -> u16 {
        self as u16
    }
}

impl Registration {
    /// Returns whether the node supports `version`.
    pub fn supports(&self, version: MetadataVersion) -> bool {
        self.level >= version.level()
    }
}

impl Metadata {
    /// Returns the highest level that all nodes support, or 0 if none is registered.
    pub fn metadata_version(&self) -> u16 {
        self.registrations().map(|it| it.level).min().unwrap_or(0)
    }

    /// Returns whether all nodes support `version`. False if none is registered.
    pub fn supports(&self, version: MetadataVersion) -> bool {
        self.metadata_version() >= version.level()
    }

    /// Fails with `NotPossible` if a registered node does not support `version`.
    pub(super) fn require_version(&self, version: MetadataVersion) -> Result<(), Refusal> {
        if self.registrations().all(|it| it.supports(version)) {
            return Ok(());
        }
        let why = "some nodes run a version that does not know this";
        Err(Refusal::NotPossible { why: why.into() })
    }
}

#[cfg(test)]
mod tests {
    use super::MetadataVersion::{LastCopy, LostDisks, MixedShards, Repair};
    use super::*;
    use crate::snapshot;
    use crate::test_world::World;
    use thalweg_base::NodeId;

    /// Returns the stored metadata of two nodes, of which the second has registered `level`.
    fn with_peer_at(level: u16) -> Metadata {
        let mut world = World::new(2, 1);
        world.fence(&[NodeId(2)]);
        world.start_with(NodeId(2), |it| it.level = level);
        snapshot::from_bytes(&snapshot::to_bytes(&world.metadata)).expect("it is readable")
    }

    #[test]
    fn both_releases_named_0_2_0_are_distinguished_by_their_levels() {
        for (release, level, expected) in [
            ("6786e400", 7, [true, false, false, false]),
            ("32f8b9c7", 12, [true, true, true, false]),
            ("0.3.0", 13, [true; 4]),
        ] {
            let metadata = with_peer_at(level);

            let versions = [LostDisks, Repair, MixedShards, LastCopy];
            let supported = versions.map(|it| metadata.supports(it));
            let allowed = versions.map(|it| metadata.require_version(it).is_ok());

            assert_eq!([supported, allowed], [expected; 2], "{release}");
        }
    }

    #[test]
    fn an_unknown_higher_level_is_kept_and_includes_every_known_version() {
        let metadata = with_peer_at(u16::MAX);

        let peer = metadata.member(NodeId(2)).expect("it is registered");
        assert_eq!(peer.level, u16::MAX);
        assert!(peer.supports(MetadataVersion::LATEST));
        assert_eq!(metadata.metadata_version(), MetadataVersion::LATEST.level());
    }
}
