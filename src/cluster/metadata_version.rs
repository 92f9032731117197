//! Metadata versions, and the oldest release that may run beside this one.
//!
//! Every running peer supports `OLDEST_PEER`, so only later versions gate changes and peer frames.
//! A stored registration can have any level: after a full stop it keeps the old one until its node
//! registers again. The checks of earlier versions tell what such stored state lacks.
//!
//! | version | stored state below it | checked by |
//! |---|---|---|
//! | `Elastic` | no operator has agreed to automatic moves | `Members::predates_balancer` |
//! | `Elastic` | registrations have no rack | `voting` |
//! | `FaultModel` | registrations do not list their remembered defaults | `cleanup_defaults` |
//! | `FaultModel` | replica sets do not record crashes, so a restart is unclean | `members` |
//! | `FaultModel` | the founder has not recorded its crashes | `replicate`, `reassignment` |
//! | `FaultModel` | elections prove nothing, so set-aside copies stay | `log::set_aside` |

use super::members::Registration;
use super::metadata::Metadata;

/// The oldest release that may run in one cluster with this one. `peers` refuses older nodes.
pub const OLDEST_PEER: Release = Release {
    name: "0.6.0",
    version: MetadataVersion::Release0_6,
};

/// A release of Thalweg.
#[derive(Clone, Copy, Debug)]
pub struct Release {
    pub name: &'static str,
    /// The highest version that it supports.
    pub version: MetadataVersion,
}

/// What the nodes of a cluster may use, like Kafka's `metadata.version` (KIP-778). Each version
/// includes the earlier ones.
///
/// Nodes store and send only the `level`, and never convert one back: a stored registration, or
/// that of a newer node, may have a level without a variant here.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MetadataVersion {
    /// The removal of replicas, voters and nodes, and the balancer.
    Elastic = 11,
    /// Clean elections that count as proof after a restart too, set-aside copies that expire, and
    /// retention defaults that only the running brokers decide. Release 0.4.0 has this version.
    FaultModel = 15,
    /// What `OLDEST_PEER` supports, and so every running node.
    Release0_6 = 17,
    /// A controller that stores what protects and keeps the cluster's data (`safeguards`).
    Release0_7 = 18,
}

impl MetadataVersion {
    /// The highest version that this release supports.
    pub const LATEST: Self = Self::Release0_7;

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

    /// Returns whether a registered node lacks `version`. A standalone node has no registration.
    pub fn has_node_below(&self, version: MetadataVersion) -> bool {
        self.registrations().any(|it| !it.supports(version))
    }
}

#[cfg(test)]
mod tests {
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
    fn the_manual_names_the_oldest_peer() {
        let words = include_str!("../docs/upgrading.md").split_whitespace();
        let manual = Vec::from_iter(words).join(" ");
        let (name, level) = (OLDEST_PEER.name, OLDEST_PEER.version.level());

        let rule = format!("upgrades node by node from {name} (metadata version {level})");

        assert!(manual.contains(&rule), "{rule}");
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
