//! The timestamps up to which nodes before `MetadataVersion::Release0_6` need records deleted,
//! for `log.retention.disk.percent`.
//!
//! Only leaders of those releases act on a cutoff, because it can delete far more than its disk
//! needs. A controller still stores them, and an upgraded node withdraws its own.

use super::change::ChangeKind;
use super::decide::Refusal;
use super::metadata::Metadata;
use super::metadata_version::MetadataVersion;
use thalweg_base::{NodeId, WallMs};

impl Metadata {
    pub fn has_disk_cutoff(&self, node: NodeId) -> bool {
        self.disk_cutoffs.contains_key(&node)
    }

    /// Returns whether all nodes take the requests of a replica whose disk needs space.
    pub fn accepts_space_requests(&self) -> bool {
        self.registrations()
            .all(|it| it.supports(MetadataVersion::Release0_6))
    }

    pub(super) fn decide_disk_cutoff(
        &self,
        node: NodeId,
        cutoff: Option<WallMs>,
    ) -> Result<ChangeKind, Refusal> {
        if self.disk_cutoffs.get(&node).copied() == cutoff {
            return Err(Refusal::Unchanged);
        }
        Ok(ChangeKind::DiskCutoff { node, cutoff })
    }

    pub(super) fn apply_disk_cutoff(&mut self, node: NodeId, cutoff: Option<WallMs>) {
        match cutoff {
            Some(cutoff) => self.disk_cutoffs.insert(node, cutoff),
            None => self.disk_cutoffs.remove(&node),
        };
    }
}
