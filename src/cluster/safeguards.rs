//! What each broker's configuration has had that protects or keeps the cluster's data.
//!
//! A broker that starts without its file has the built-in defaults: no logins, no ACLs and a week
//! of retention. Its data directory may be new too, so only the metadata can tell that something is
//! missing. This module stores the facts, and `shard::safeguards` has the rules.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::change::ChangeKind;
use super::decide::Refusal;
use super::members::Membership;
use super::metadata::Metadata;
use super::metadata_version::MetadataVersion;
use thalweg_base::NodeId;
use thalweg_log::Overrides;

/// The safeguards of a broker's last accepted start.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Safeguards {
    /// The keys that protect or keep data, unless they have their defaults. No value is secret.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub values: Overrides,
    /// Whether the broker has never served clients, and so must match the other brokers.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_new: bool,
}

impl Metadata {
    /// Returns the safeguards of the brokers that have noted any, whether they run or not.
    pub fn safeguards(&self) -> &BTreeMap<NodeId, Safeguards> {
        &self.members.safeguards
    }

    /// Returns a change with the safeguards of all brokers, and not only the new ones.
    ///
    /// Release 0.6.0 ignores this part of a change, so an upgraded node may lack earlier ones. The
    /// first change after its upgrade makes all nodes agree again. For that reason the command is
    /// never refused as unchanged: a node proposes it only if its own copy differs.
    pub(super) fn decide_safeguards(
        &self,
        node: NodeId,
        safeguards: &Safeguards,
    ) -> Result<ChangeKind, Refusal> {
        self.check_not_removed(node)?;
        let mut all = self.members.safeguards.clone();
        all.insert(node, safeguards.clone());
        Ok(ChangeKind::Membership(Arc::new(Membership {
            safeguards: all,
            ..Membership::default()
        })))
    }

    pub(super) fn apply_safeguards(&mut self, membership: &Membership) {
        if !membership.safeguards.is_empty() {
            self.members.safeguards.clone_from(&membership.safeguards);
        }
        // A node that is downgraded notes nothing, and its configuration may change meanwhile.
        if let Some((node, facts)) = &membership.node
            && !facts.supports(MetadataVersion::Release0_7)
        {
            self.members.safeguards.remove(node);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_world::World;
    use crate::{Command, OLDEST_PEER, snapshot};

    #[test]
    fn safeguards_outlast_a_restart_and_a_snapshot_but_not_a_downgrade() {
        let (mut world, nodes) = (World::new(3, 1), [NodeId(1), NodeId(2)]);
        let values = Overrides::from([("key".to_owned(), "value".to_owned())]);
        let is_new = false;
        let noted = Safeguards { values, is_new };
        for node in nodes {
            world.apply(&Command::NoteSafeguards(node, noted.clone()));
        }

        world.fence(&nodes[..1]);
        world.start(nodes[0]);
        world.fence(&nodes[1..]);
        world.start_with(nodes[1], |it| it.level = OLDEST_PEER.version.level());

        let stored = snapshot::from_bytes(&snapshot::to_bytes(&world.metadata));
        let expected = BTreeMap::from([(nodes[0], noted)]);
        assert_eq!(*stored.expect("it is readable").safeguards(), expected);
    }
}
