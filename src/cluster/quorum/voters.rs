//! Who votes, and how that changes.
//!
//! One node at a time gets a vote or loses it, or two get theirs together. Between two such steps
//! each majority of the nodes that voted before and each of those that vote now have a node in
//! common. With two that is not so, `{1}` and `{2, 3}` of `{1, 2, 3}`: so for a moment both must
//! agree (joint consensus), until a second entry ends that.
//!
//! Versions that know only the first kind read the two entries as two steps of one node each. While
//! they do, their majorities have nodes in common with ours.

use raft::eraftpb::{
    ConfChangeSingle, ConfChangeTransition, ConfChangeType, ConfChangeV2, Entry, EntryType,
};

use super::bytes::{In, Out};
use super::number;
use crate::base::NodeId;

/// The nodes of the quorum. Learners get its log, but have no vote until they have caught up.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Voters {
    pub voters: Vec<NodeId>,
    pub learners: Vec<NodeId>,
    /// They are getting their votes: most of the voters must agree, and most of all with these two.
    pub joining: Option<[NodeId; 2]>,
}

/// One change of who votes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// Of two that are joining: both vote from now on.
    Voter(NodeId),
    Learner(NodeId),
    /// These begin to join. They have every earlier entry: while they join there are no snapshots.
    Pair([NodeId; 2]),
}

impl Voters {
    pub fn contains(&self, node: NodeId) -> bool {
        self.all().any(|own| own == node) || self.learners.contains(&node)
    }

    /// Those whose votes count, in some way.
    pub fn all(&self) -> impl Iterator<Item = NodeId> + '_ {
        let joining = self.joining.iter().flatten();
        self.voters.iter().chain(joining).copied()
    }

    fn ends_joining(&self, change: Change) -> bool {
        let Change::Voter(node) = change else {
            return false;
        };
        self.joining.is_some_and(|both| both.contains(&node))
    }

    /// The change as the core takes it. None: two nodes are joining, and that is to end first.
    pub(super) fn change(&self, change: Change) -> Option<ConfChangeV2> {
        let mut raft = ConfChangeV2::default();
        if self.ends_joining(change) {
            return Some(raft);
        }
        let changes = match change {
            _ if self.joining.is_some() => return None,
            Change::Voter(node) => vec![single(ConfChangeType::AddNode, node)],
            Change::Learner(node) => vec![single(ConfChangeType::AddLearnerNode, node)],
            Change::Pair(both) => {
                raft.set_transition(ConfChangeTransition::Explicit);
                both.map(|node| single(ConfChangeType::AddNode, node))
                    .to_vec()
            }
        };
        raft.set_changes(changes.into());
        Some(raft)
    }

    /// Follows a change that `change` allows.
    pub(super) fn apply(&mut self, change: Change) {
        if self.ends_joining(change) {
            let both = self.joining.take();
            return self.voters.extend(both.into_iter().flatten());
        }
        let nodes = match change {
            _ if self.joining.is_some() => return,
            Change::Voter(node) | Change::Learner(node) => vec![node],
            Change::Pair(both) => both.to_vec(),
        };
        self.voters.retain(|own| !nodes.contains(own));
        self.learners.retain(|own| !nodes.contains(own));
        match change {
            Change::Voter(node) => self.voters.push(node),
            Change::Learner(node) => self.learners.push(node),
            Change::Pair(both) => self.joining = Some(both),
        }
    }
}

impl Change {
    /// None: the entry changes no voters.
    pub(super) fn of(entry: &Entry) -> Option<Self> {
        if entry.get_entry_type() != EntryType::EntryConfChangeV2 {
            return None;
        }
        let mut bytes = In(&entry.context);
        let (kind, node) = (bytes.u8()?, NodeId(bytes.u16()?));
        Some(match (kind, bytes.u16()) {
            (0, None) => Self::Voter(node),
            (0, Some(second)) => Self::Pair([node, NodeId(second)]),
            _ => Self::Learner(node),
        })
    }

    /// Older versions read the kind and the first node only.
    pub(super) fn context(self) -> Vec<u8> {
        let mut out = Out::default();
        let (kind, node) = match self {
            Self::Voter(node) | Self::Pair([node, _]) => (0, node),
            Self::Learner(node) => (1, node),
        };
        out.u8(kind);
        out.u16(node.0);
        if let Self::Pair([_, second]) = self {
            out.u16(second.0);
        }
        out.0
    }
}

fn single(kind: ConfChangeType, node: NodeId) -> ConfChangeSingle {
    let mut single = ConfChangeSingle::default();
    single.set_change_type(kind);
    single.node_id = number(node);
    single
}

/// The node is in the quorum no more.
pub(super) fn removal(node: NodeId) -> ConfChangeV2 {
    let mut change = ConfChangeV2::default();
    change.set_changes(vec![single(ConfChangeType::RemoveNode, node)].into());
    change
}
