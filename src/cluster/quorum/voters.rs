//! Raft membership and its changes.
//!
//! Either one node is promoted or demoted, or two are promoted together. With a single change,
//! every old majority overlaps every new one. With two it may not: `{1}`, and `{2, 3}` of `{1, 2,
//! 3}`. So both majorities must agree (joint consensus), until a second entry completes the change.
//!
//! Releases without joint consensus read the two entries as two single changes. Their majorities
//! still overlap with ours.

use raft::eraftpb::{
    ConfChangeSingle, ConfChangeTransition, ConfChangeType, ConfChangeV2, Entry, EntryType,
};

use super::bytes::{In, Out};
use super::raft_id;
use thalweg_base::NodeId;

/// The kind of an encoded `Change::Remove`.
const REMOVE: u8 = 22;

/// The members of the quorum. Learners replicate the log, but do not vote.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Voters {
    pub voters: Vec<NodeId>,
    pub learners: Vec<NodeId>,
    /// The two nodes being promoted by joint consensus. A commit then needs a majority both with
    /// and without them.
    pub joining: Option<[NodeId; 2]>,
}

/// A Raft membership change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// Promotes a node to voter. If it is one of a joining pair, leaves joint consensus and
    /// promotes both.
    Voter(NodeId),
    Learner(NodeId),
    /// Removes a learner. Older releases read this as `Learner`, which changes no majority.
    Remove(NodeId),
    /// Enters joint consensus to promote two learners. They must have every earlier entry, because
    /// no snapshots are sent meanwhile.
    Pair([NodeId; 2]),
}

impl Voters {
    pub fn contains(&self, node: NodeId) -> bool {
        self.all().any(|member| member == node) || self.learners.contains(&node)
    }

    /// Returns all voters, including a joining pair.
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

    /// Converts a change for the `raft` crate. Returns `None` if joint consensus must end first.
    pub(super) fn change(&self, change: Change) -> Option<ConfChangeV2> {
        let mut raft = ConfChangeV2::default();
        if self.ends_joining(change) {
            return Some(raft);
        }
        let changes = match change {
            _ if self.joining.is_some() => return None,
            Change::Voter(node) => vec![single(ConfChangeType::AddNode, node)],
            Change::Learner(node) => vec![single(ConfChangeType::AddLearnerNode, node)],
            Change::Remove(node) => vec![single(ConfChangeType::RemoveNode, node)],
            Change::Pair(both) => {
                raft.set_transition(ConfChangeTransition::Explicit);
                both.map(|node| single(ConfChangeType::AddNode, node))
                    .to_vec()
            }
        };
        raft.set_changes(changes.into());
        Some(raft)
    }

    /// Applies a membership change that `Self::change` has accepted.
    pub(super) fn apply(&mut self, change: Change) {
        if self.ends_joining(change) {
            let both = self.joining.take();
            return self.voters.extend(both.into_iter().flatten());
        }
        let nodes = match change {
            _ if self.joining.is_some() => return,
            Change::Voter(node) | Change::Learner(node) | Change::Remove(node) => vec![node],
            Change::Pair(both) => both.to_vec(),
        };
        self.voters.retain(|member| !nodes.contains(member));
        self.learners.retain(|member| !nodes.contains(member));
        match change {
            Change::Voter(node) => self.voters.push(node),
            Change::Learner(node) => self.learners.push(node),
            Change::Remove(_) => {}
            Change::Pair(both) => self.joining = Some(both),
        }
    }
}

impl Change {
    /// Decodes the membership change in an entry, if it has one.
    pub(super) fn of(entry: &Entry) -> Option<Self> {
        if entry.get_entry_type() != EntryType::EntryConfChangeV2 {
            return None;
        }
        let mut bytes = In(&entry.context);
        let (kind, node) = (bytes.u8()?, NodeId(bytes.u16()?));
        Some(match (kind, bytes.u16()) {
            (0, None) => Self::Voter(node),
            (0, Some(second)) => Self::Pair([node, NodeId(second)]),
            (REMOVE, _) => Self::Remove(node),
            _ => Self::Learner(node),
        })
    }

    /// Encodes the change as the entry's context. Older releases read only the kind and the first
    /// node.
    pub(super) fn context(self) -> Vec<u8> {
        let mut out = Out::default();
        let (kind, node) = match self {
            Self::Voter(node) | Self::Pair([node, _]) => (0, node),
            Self::Learner(node) => (1, node),
            Self::Remove(node) => (REMOVE, node),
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
    single.node_id = raft_id(node);
    single
}

/// Returns the Raft change that removes a node from the quorum.
pub(super) fn removal(node: NodeId) -> ConfChangeV2 {
    let mut change = ConfChangeV2::default();
    change.set_changes(vec![single(ConfChangeType::RemoveNode, node)].into());
    change
}
