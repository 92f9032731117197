//! Remembers which resources clients have just changed, so that a delayed command does not undo a
//! later one. Every node keeps this history, because any voter may become the controller.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{Change, ChangeKind, NodeId};
use crate::command::BrokerScope;
use crate::deadline::DECISION_WAIT_MAX;
use thalweg_access::AccessChange;
use thalweg_access::acl::Acl;
use thalweg_base::Ticks;

/// Identifies a client's command however often it is sent: its node, and its first id there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct CommandId {
    pub node: NodeId,
    pub first_id: u64,
}

/// The part of the metadata that a change concerns. Changes of different resources commute.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Resource {
    Topic(Arc<str>),
    BrokerConfig(BrokerScope),
    GroupConfig(Arc<str>),
    Access,
    /// The removal of an ACL, which is all that the addition of one can undo.
    RemovedAcl(Acl),
    Roster,
    /// The leaders of replica sets, and whatever else has no name.
    Other,
}

impl Resource {
    fn of(change: &Change) -> Self {
        match &change.kind {
            ChangeKind::Topic { topic, .. } | ChangeKind::Moved { topic, .. } => {
                Self::Topic(topic.name.clone())
            }
            ChangeKind::BrokerConfig { scope, .. } => Self::BrokerConfig(*scope),
            ChangeKind::GroupConfig { group, .. } => Self::GroupConfig(group.clone()),
            ChangeKind::Access(_) => Self::Access,
            ChangeKind::Roster(_) => Self::Roster,
            _ => Self::Other,
        }
    }
}

/// The version and the command of the last change that a client has made to each resource.
///
/// A change is kept for at least `DECISION_WAIT_MAX`. By then all older commands have expired.
#[derive(Debug, Default)]
pub(super) struct RecentChanges {
    /// The changes since `rotated_at`, and those of the period before.
    periods: [BTreeMap<Resource, (u64, CommandId)>; 2],
    rotated_at: Ticks,
}

impl RecentChanges {
    pub fn record(&mut self, change: &Change, command: CommandId) {
        self.periods[0].insert(Resource::of(change), (change.version, command));
        if let ChangeKind::Access(access) = &change.kind
            && let AccessChange::AclsRemoved(acls) = &**access
        {
            let removed = acls.iter().cloned().map(Resource::RemovedAcl);
            self.periods[0].extend(removed.map(|it| (it, (change.version, command))));
        }
    }

    pub fn expire(&mut self, now: Ticks) {
        if now.since(self.rotated_at) >= DECISION_WAIT_MAX {
            self.periods[1] = std::mem::take(&mut self.periods[0]);
            self.rotated_at = now;
        }
    }

    /// Returns true if the resource of `change` was changed after `known_version`, by `command`
    /// itself or by one that may be newer. The earlier commands of its own node are older.
    pub fn conflicts_with(&self, change: &Change, command: CommandId, known_version: u64) -> bool {
        let resources = match added_acls(change) {
            Some(acls) => acls.iter().cloned().map(Resource::RemovedAcl).collect(),
            None => vec![Resource::of(change)],
        };
        let periods = self.periods.iter();
        let mut last = periods.flat_map(|period| resources.iter().filter_map(|it| period.get(it)));
        last.any(|(version, by)| {
            let is_older = by.node == command.node && by.first_id < command.first_id;
            *version > known_version && !is_older
        })
    }
}

/// Returns the ACLs that a change adds, or `None` for any other change.
pub(super) fn added_acls(change: &Change) -> Option<&[Acl]> {
    if let ChangeKind::Access(access) = &change.kind
        && let AccessChange::AclsAdded(acls) = &**access
    {
        return Some(acls);
    }
    None
}
