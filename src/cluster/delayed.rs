//! Keeps a reassignment that reaches the controller late, or twice, from undoing a later one.
//!
//! A node keeps a command until its deadline, and sends it again on a new link. It may have been
//! cut off while the operator has repeated, changed or cancelled the move elsewhere. So a
//! delayed reassignment is refused if one of its partitions has had a new leader epoch since it was
//! requested, as every reassignment begins one. A client that still waits then repeats its request.
//!
//! This is needed only while a node runs a release before `MetadataVersion::LastCopy`. From that
//! version on the controller checks every delayed command of a client: see `quorum_log`.

use super::change::ChangeKind;
use super::command::Command;
use super::decide::Refusal;
use super::metadata::Metadata;
use super::metadata_version::MetadataVersion;
use super::topic::PartitionLocation;
use thalweg_log::LeaderEpoch;
use uuid::Uuid;

impl Metadata {
    /// Returns the form in which a command that is requested now may be sent later, if it has one.
    pub(super) fn delayed(&self, command: &Command) -> Option<Command> {
        reassigned(command)?;
        // No replica can be removed until all nodes are upgraded.
        let is_needed =
            self.supports(MetadataVersion::Elastic) && !self.supports(MetadataVersion::LastCopy);
        is_needed.then(|| Command::Delayed {
            epoch: self.highest_epoch,
            command: Box::new(command.clone()),
        })
    }

    pub(super) fn decide_delayed(
        &self,
        command: &Command,
        epoch: LeaderEpoch,
    ) -> Result<ChangeKind, Refusal> {
        let (id, first, count) = reassigned(command).ok_or(Refusal::Unchanged)?;
        let change = self.decide_kind(command)?;
        let has_changed = |location: PartitionLocation| {
            let set = location.set.and_then(|set| self.set(set));
            set.is_some_and(|set| set.epoch > epoch)
        };
        let locations = self.require_topic(id)?.partitions_from(first);
        if locations.take(count).any(has_changed) {
            return Err(Refusal::Outdated);
        }
        Ok(change)
    }
}

/// Returns the topic, the first partition and the number of partitions of a reassignment.
fn reassigned(command: &Command) -> Option<(Uuid, u32, usize)> {
    match command {
        Command::AddReplicas {
            id,
            first,
            replicas,
            ..
        } => Some((*id, *first, replicas.len())),
        Command::Reassign {
            id,
            first,
            replicas,
            ..
        } => Some((*id, *first, replicas.len())),
        _ => None,
    }
}
