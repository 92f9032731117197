//! Decides at which address each peer is dialled, and which addresses to query.
//!
//! An address from the metadata or from another node may be outdated or unreachable from here, and
//! an announced one may belong to a copy of the node. So each is only a candidate. It replaces the
//! current address once it responds while that one does not.

use std::collections::{BTreeMap, BTreeSet};

use super::removals::Removals;
use crate::config::{Peer, PeerUpdate};
use thalweg_base::NodeId;
use thalweg_cluster::Metadata;

/// The rounds without a response after which an address is replaced. The last has only just begun.
const MISSES_MAX: u32 = 2;

/// Where an address comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Source {
    Configured,
    Metadata,
    /// The node's own query.
    Announced,
    /// Another node's response.
    Reported,
}

#[derive(Debug)]
struct Entry {
    current: Peer,
    /// The latest address from each source.
    candidates: BTreeMap<Source, Peer>,
    /// Whether `current` has responded since a candidate changed or the link was down.
    is_verified: bool,
    /// The rounds in which `current` was queried since it last responded.
    misses: u32,
    /// Whether the node had a link in the previous round.
    was_linked: bool,
}

/// The addresses of all other nodes.
#[derive(Debug, Default)]
pub struct PeerAddresses {
    local: NodeId,
    entries: BTreeMap<NodeId, Entry>,
    registered: BTreeSet<NodeId>,
    /// The separate controllers.
    controllers: BTreeSet<NodeId>,
    removals: Removals,
    rounds: usize,
    /// Whether the metadata was behind in the previous round, and has not changed since.
    was_behind: bool,
}

impl PeerAddresses {
    pub fn new(local: NodeId, configured: &[Peer]) -> Self {
        let mut peers = Self {
            local,
            ..Self::default()
        };
        for peer in configured {
            peers.add(Source::Configured, peer.clone());
        }
        peers
    }

    /// Adds a candidate, and its node if that is unknown.
    pub fn add(&mut self, source: Source, peer: Peer) {
        if peer.node == self.local || self.removals.is_removed(peer.node) {
            return;
        }
        let entry = self.entries.entry(peer.node).or_insert_with(|| Entry {
            current: peer.clone(),
            candidates: BTreeMap::new(),
            is_verified: false,
            misses: 0,
            was_linked: false,
        });
        if entry.candidates.get(&source) != Some(&peer) {
            entry.is_verified &= entry.current == peer;
            entry.candidates.insert(source, peer);
        }
    }

    pub fn removals(&self) -> &Removals {
        &self.removals
    }

    /// Takes the removed ids and the generations that the metadata or another node knows.
    pub fn merge_removals(&mut self, removed: &[NodeId], generations: &[(NodeId, u32)]) {
        self.removals.merge(removed, generations);
        (self.entries).retain(|node, _| !self.removals.is_removed(*node));
    }

    /// Takes the registered, joining and removed nodes from the metadata.
    pub fn follow(&mut self, metadata: &Metadata) {
        self.was_behind = false;
        let roster = metadata.roster();
        let generations = Vec::from_iter(roster.generations.clone());
        self.merge_removals(&Vec::from_iter(roster.removed.clone()), &generations);
        if metadata.version() > 0 {
            let generation = roster.generations.get(&self.local).copied();
            self.removals.set_local_generation(generation.unwrap_or(0));
        }
        self.registered = metadata.nodes().map(|(node, _)| node).collect();
        self.controllers.clone_from(&roster.controllers);
        let mut addresses: BTreeMap<NodeId, &String> = BTreeMap::new();
        addresses.extend(roster.reserved.iter().map(|(node, at)| (*node, at)));
        let members = metadata
            .nodes()
            .map(|(node, _)| (node, metadata.member(node)));
        addresses.extend(members.filter_map(|(node, it)| Some((node, &it?.peer))));
        for (node, address) in addresses {
            if let Some(peer) = Peer::at(node, address) {
                self.add(Source::Metadata, peer);
            }
        }
    }

    /// Begins a round, and returns the addresses to query in it. `is_behind` is true if a linked
    /// node has newer metadata.
    pub fn round(&mut self, is_behind: bool, is_linked: impl Fn(NodeId) -> bool) -> Vec<Peer> {
        let (mut due, mut linked, mut is_one_missing) = (Vec::new(), Vec::new(), false);
        for (node, entry) in &mut self.entries {
            let has_link = is_linked(*node);
            let is_missing = !std::mem::replace(&mut entry.was_linked, has_link) && !has_link;
            entry.is_verified &= has_link;
            is_one_missing |= is_missing;
            let has_choice = entry.candidates.values().any(|it| *it != entry.current);
            if is_missing || has_choice && !entry.is_verified {
                entry.misses = entry.misses.saturating_add(1);
                for peer in [&entry.current]
                    .into_iter()
                    .chain(entry.candidates.values())
                {
                    if !due.contains(peer) {
                        due.push(peer.clone());
                    }
                }
            } else if has_link {
                entry.misses = 0;
                linked.push(&entry.current);
            }
        }
        self.rounds += 1;
        // Two nodes that have both moved find each other only through a third.
        // So do a node that has moved, and a controller that has joined without its knowledge.
        let stays_behind = std::mem::replace(&mut self.was_behind, is_behind) && is_behind;
        if (is_one_missing || stays_behind) && !linked.is_empty() {
            due.push(linked[self.rounds % linked.len()].clone());
        }
        due
    }

    /// Records that a node has responded at an address. Returns true if that becomes its address.
    pub fn on_response(&mut self, peer: &Peer) -> bool {
        let Some(entry) = self.entries.get_mut(&peer.node) else {
            return false;
        };
        let has_moved = entry.current != *peer;
        if has_moved && entry.misses < MISSES_MAX {
            return false;
        }
        (entry.current, entry.misses, entry.is_verified) = (peer.clone(), 0, true);
        has_moved
    }

    /// Returns the likeliest address of each node that the metadata lists, or without metadata, of
    /// each that has announced itself.
    pub fn members(&self) -> impl Iterator<Item = &Peer> {
        let source = match self.registered.is_empty() {
            true => Source::Announced,
            false => Source::Metadata,
        };
        let entries = self.entries.values();
        let members = entries.filter(move |it| it.candidates.contains_key(&source));
        members.map(|entry| {
            let announced = entry.candidates.get(&Source::Announced);
            announced
                .filter(|_| entry.misses > 0)
                .unwrap_or(&entry.current)
        })
    }

    /// Returns how the addresses differ from the configured list. `are_expected` is true if
    /// configured nodes count as brokers even before they have registered.
    pub fn update(&self, configured: &[Peer], are_expected: bool) -> PeerUpdate {
        let current = self.entries.values().map(|entry| &entry.current);
        let is_listed = |node: &NodeId| configured.iter().any(|peer| peer.node == *node);
        let removed = self.removals.excluded(self.local);
        let registered = self.registered.difference(&removed);
        let brokers = registered.filter(|node| !self.controllers.contains(node));
        let is_uncounted = |peer: &&Peer| {
            let is_counted = are_expected || self.registered.contains(&peer.node);
            !removed.contains(&peer.node) && (!is_counted || self.controllers.contains(&peer.node))
        };
        PeerUpdate {
            addresses: current
                .filter(|it| !configured.contains(it))
                .cloned()
                .collect(),
            removed: removed.iter().copied().collect(),
            unlisted: brokers.filter(|node| !is_listed(node)).count(),
            uncounted: configured.iter().filter(is_uncounted).count(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn peer(node: u16, host: &str) -> Peer {
        Peer::at(NodeId(node), &format!("{host}:1")).expect("an address")
    }

    fn peers() -> PeerAddresses {
        PeerAddresses::new(NodeId(1), &[peer(1, "a"), peer(2, "b"), peer(3, "c")])
    }

    #[test]
    fn nothing_is_queried_while_all_nodes_are_linked_at_their_only_address() {
        let mut peers = peers();

        assert_eq!(peers.round(false, |_| true), []);
        assert_eq!(
            peers.round(false, |node| node.0 == 2),
            [],
            "a link may be reset"
        );
        assert_eq!(
            peers.round(false, |node| node.0 == 2),
            [peer(3, "c"), peer(2, "b")]
        );
    }

    #[test]
    fn a_candidate_replaces_only_an_address_that_does_not_respond() {
        let (old, new) = (peer(2, "b"), peer(2, "new"));
        let mut peers = peers();
        peers.add(Source::Announced, new.clone());

        assert_eq!(peers.round(false, |_| true), [old.clone(), new.clone()]);
        assert!(!peers.on_response(&new), "it may only be faster");
        assert!(!peers.on_response(&old));
        assert_eq!(peers.round(false, |_| true), []);
        peers.round(false, |node| node.0 == 3);
        assert!(!peers.on_response(&new));
        peers.round(false, |node| node.0 == 3);
        assert!(peers.on_response(&new));
        assert_eq!(peers.update(&[old, peer(3, "c")], true).addresses, [new]);
    }

    #[test]
    fn no_source_brings_a_removed_node_back() {
        let mut peers = peers();

        peers.merge_removals(&[NodeId(3)], &[]);
        peers.add(Source::Reported, peer(3, "c"));

        assert_eq!(peers.round(false, |_| false), [peer(2, "b")]);
    }
}
