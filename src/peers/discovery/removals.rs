//! Which node ids are removed, and which a new node has taken since.
//!
//! Nodes learn this from the metadata and from each other, in any order and from outdated sources.
//! The states of an id are ordered, so the highest one wins: generation 0, its removal, generation
//! 1, its removal, and so on.

use std::collections::{BTreeMap, BTreeSet};

use thalweg_base::NodeId;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct IdState {
    generation: u32,
    is_removed: bool,
}

/// The latest known state of each id that was ever removed.
#[derive(Debug, Default)]
pub struct Removals {
    ids: BTreeMap<NodeId, IdState>,
    /// The generation of this node's id in the first metadata that this process has had.
    local_generation: Option<u32>,
}

impl Removals {
    /// Takes what one source knows.
    pub fn merge(&mut self, removed: &[NodeId], generations: &[(NodeId, u32)]) {
        let mut reported: BTreeMap<NodeId, IdState> = BTreeMap::new();
        for (node, generation) in generations {
            reported.entry(*node).or_default().generation = *generation;
        }
        for node in removed {
            reported.entry(*node).or_default().is_removed = true;
        }
        for (node, state) in reported {
            let latest = self.ids.entry(node).or_default();
            *latest = state.max(*latest);
        }
    }

    /// Records the generation of this node's id. Only the first call counts.
    pub fn set_local_generation(&mut self, generation: u32) {
        self.local_generation.get_or_insert(generation);
    }

    pub fn local_generation(&self) -> u32 {
        self.local_generation.unwrap_or(0)
    }

    pub fn is_removed(&self, node: NodeId) -> bool {
        self.ids.get(&node).is_some_and(|it| it.is_removed)
    }

    pub fn generation(&self, node: NodeId) -> u32 {
        self.ids.get(&node).map_or(0, |it| it.generation)
    }

    pub fn removed(&self) -> impl Iterator<Item = NodeId> + '_ {
        (self.ids.keys().copied()).filter(|node| self.is_removed(*node))
    }

    /// Returns the ids that have been taken again, with their generations.
    pub fn generations(&self) -> impl Iterator<Item = (NodeId, u32)> + '_ {
        let all = self.ids.iter().map(|(node, it)| (*node, it.generation));
        all.filter(|(_, generation)| *generation > 0)
    }

    /// Returns the removed ids, and `local` if a new node has taken it from this one.
    pub fn excluded(&self, local: NodeId) -> BTreeSet<NodeId> {
        let is_replaced = (self.local_generation).is_some_and(|it| it < self.generation(local));
        self.removed().chain(is_replaced.then_some(local)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: NodeId = NodeId(3);

    #[test]
    fn an_outdated_source_neither_removes_a_new_node_nor_brings_a_removed_one_back() {
        let mut removals = Removals::default();

        removals.merge(&[], &[(NODE, 1)]);
        removals.merge(&[NODE], &[]);
        assert!(!removals.is_removed(NODE));

        removals.merge(&[NODE], &[(NODE, 1)]);
        removals.merge(&[], &[(NODE, 1)]);
        assert!(removals.is_removed(NODE));
    }

    #[test]
    fn only_a_node_with_metadata_of_an_earlier_generation_is_replaced() {
        let is_replaced = |local: Option<u32>| {
            let mut removals = Removals::default();
            local.inspect(|it| removals.set_local_generation(*it));
            removals.merge(&[], &[(NODE, 1)]);
            assert_eq!(removals.removed().count(), 0, "others must not drop the id");
            removals.excluded(NODE).contains(&NODE)
        };

        let replaced = [None, Some(0), Some(1)].map(is_replaced);

        assert_eq!(replaced, [false, true, false]);
    }
}
