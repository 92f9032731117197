//! The timestamps up to which nodes need records deleted, for `log.retention.disk.percent`.
//!
//! A cutoff is a time and not an age, so one that its node cannot withdraw deletes nothing more.

use std::collections::BTreeMap;

use super::change::ChangeKind;
use super::decide::Refusal;
use super::metadata::Metadata;
use super::metadata_version::MetadataVersion;
use super::replicas::SetId;
use thalweg_base::{NodeId, WallMs};

impl Metadata {
    pub fn disk_cutoffs(&self) -> &BTreeMap<NodeId, WallMs> {
        &self.disk_cutoffs
    }

    /// Returns whether all nodes know cutoffs.
    pub fn accepts_disk_cutoffs(&self) -> bool {
        self.require_version(MetadataVersion::Tiering).is_ok()
    }

    /// Returns the highest cutoff among the live nodes of each set that `local` leads, and its own
    /// for its unreplicated partitions.
    pub fn led_disk_cutoffs(&self, local: NodeId) -> BTreeMap<Option<SetId>, WallMs> {
        let of = |node: &NodeId| {
            let cutoff = self.disk_cutoffs.get(node).copied();
            cutoff.filter(|_| *node == local || self.is_live(*node))
        };
        let led = self.sets().filter(|set| set.leader == Some(local));
        let led = led.map(|set| (Some(set.id), set.nodes.iter().filter_map(of).max()));
        let all = led.chain([(None, of(&local))]);
        all.filter_map(|(set, cutoff)| Some((set, cutoff?)))
            .collect()
    }

    pub(super) fn decide_disk_cutoff(
        &self,
        node: NodeId,
        cutoff: Option<WallMs>,
    ) -> Result<ChangeKind, Refusal> {
        if self.disk_cutoffs.get(&node).copied() == cutoff {
            return Err(Refusal::Unchanged);
        }
        self.require_version(MetadataVersion::Tiering)?;
        Ok(ChangeKind::DiskCutoff { node, cutoff })
    }

    pub(super) fn apply_disk_cutoff(&mut self, node: NodeId, cutoff: Option<WallMs>) {
        match cutoff {
            Some(cutoff) => self.disk_cutoffs.insert(node, cutoff),
            None => self.disk_cutoffs.remove(&node),
        };
    }
}
