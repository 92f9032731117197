//! The start and end of links, and their frames.
//!
//! A *direct* link leads to the shard with the same number on another node, and exists whenever the
//! two are connected. A *relayed* link leads to a shard with another number, and exists only once a
//! set needs it. Both deliver frames in order, and replication treats them alike.

use std::collections::BTreeSet;

use super::follower::Receiving;
use super::frame::Frame;
use super::leader::Sending;
use super::replicator::{Link, Replicator, Role, ShardStorage};
use thalweg_base::{NodeId, Now, ShardId, Span};
use thalweg_cluster::{NodeShard, SetId};
use thalweg_journal::Journal;

/// The frames that wait to be sent.
#[derive(Debug)]
pub struct Outgoing {
    shard: ShardId,
    direct: Vec<(NodeId, Frame)>,
    relayed: Vec<(NodeShard, Frame)>,
    /// The relayed links that must be closed for a malformed frame.
    pub broken: Vec<NodeShard>,
}

impl Outgoing {
    pub fn new(shard: ShardId) -> Self {
        Self {
            shard,
            direct: Vec::new(),
            relayed: Vec::new(),
            broken: Vec::new(),
        }
    }

    #[inline]
    pub fn push(&mut self, to: NodeShard, frame: Frame) {
        if to.shard == self.shard {
            self.direct.push((to.node, frame));
        } else {
            self.relayed.push((to, frame));
        }
    }
}

impl Link {
    fn new(is_up: bool, journal: &Journal, now: Now) -> Self {
        Self {
            is_up,
            since: now.ticks,
            has_reported_logs: false,
            sending: Sending::new(journal.sealed()),
            receiving: Receiving::default(),
        }
    }
}

impl Replicator {
    /// Returns the other end of the direct link to a node.
    pub(super) fn direct(&self, node: NodeId) -> NodeShard {
        let shard = self.shard;
        NodeShard { node, shard }
    }

    /// Returns the other end of the link to a node's replica of a local set.
    pub fn peer_in(&self, set: SetId, node: NodeId) -> NodeShard {
        let set = self.mixed_sets.get(&set);
        set.map_or(self.direct(node), |set| set.replica(node))
    }

    /// Sets how long records and their acknowledgement currently spend on each link.
    /// The follower's timeout is longer by that much.
    pub fn set_link_delays(&mut self, delay_to: impl Fn(NodeShard) -> Span) {
        for (peer, link) in &mut self.links {
            link.sending.link_delay = delay_to(*peer);
        }
    }

    pub(super) fn is_linked(&self, peer: NodeShard) -> bool {
        self.links.get(&peer).is_some_and(|link| link.is_up)
    }

    /// Returns the other ends of the relayed links that the local sets need, once for each set.
    pub(super) fn relayed_peers(&self) -> impl Iterator<Item = NodeShard> {
        let replicas = self.mixed_sets.values().flat_map(|set| set.replicas());
        replicas.filter(|it| it.shard != self.shard)
    }

    /// Returns the relayed links that are needed for the first time, and must be opened. They count
    /// as just lost, which gives them time to come up before an ISR shrinks.
    pub fn take_new_links(&mut self, journal: &Journal, now: Now) -> BTreeSet<NodeShard> {
        let is_new = |peer: &NodeShard| !self.links.contains_key(peer);
        let new: BTreeSet<NodeShard> = self.relayed_peers().filter(is_new).collect();
        let down = |peer: &NodeShard| (*peer, Link::new(false, journal, now));
        self.links.extend(new.iter().map(down));
        new
    }

    /// Removes and returns the outgoing frames of direct links, in order.
    pub fn frames(&mut self) -> Vec<(NodeId, Frame)> {
        std::mem::take(&mut self.out.direct)
    }

    /// Returns true if `take_relayed` would return anything.
    #[inline]
    pub fn has_relayed(&self) -> bool {
        !self.out.relayed.is_empty() || !self.out.broken.is_empty()
    }

    /// Removes and returns the outgoing frames of relayed links, in order, and the relayed links
    /// that must be closed for a malformed frame.
    pub fn take_relayed(&mut self) -> (Vec<(NodeShard, Frame)>, Vec<NodeShard>) {
        let frames = std::mem::take(&mut self.out.relayed);
        (frames, std::mem::take(&mut self.out.broken))
    }

    /// `on_link_up` for a direct link.
    pub fn link_began(&mut self, node: NodeId, journal: &Journal, now: Now) {
        self.on_link_up(self.direct(node), journal, now);
    }

    /// `on_link_down` for a direct link.
    pub fn link_ended(&mut self, node: NodeId, journal: &Journal, now: Now) {
        self.on_link_down(self.direct(node), journal, now);
    }

    /// `on_link_frame` for a direct link.
    #[inline]
    pub fn on_frame(
        &mut self,
        from: NodeId,
        frame: Frame,
        storage: &mut ShardStorage<'_>,
        now: Now,
    ) -> bool {
        self.on_link_frame(self.direct(from), frame, storage, now)
    }

    /// Handles a new link, and starts log reconciliation for the sets that its other end follows.
    pub fn on_link_up(&mut self, peer: NodeShard, journal: &Journal, now: Now) {
        self.links.insert(peer, Link::new(true, journal, now));
        // The other end counts frames from the start of the link.
        self.out.relayed.retain(|(to, _)| *to != peer);
        // `tick` starts those whose backoff has not ended.
        let due = self.roles.iter().filter(|(_, role)| {
            !matches!(role, Role::Leads(state) if state.is_backing_off(peer.node, now.ticks))
        });
        let sets: Vec<SetId> = due.map(|(set, _)| *set).collect();
        sets.into_iter()
            .for_each(|set| self.start_reconciliation(set, peer));
    }

    /// Handles the loss of a link, and discards its frames in flight.
    pub fn on_link_down(&mut self, peer: NodeShard, journal: &Journal, now: Now) {
        if let Some(link) = self.links.get_mut(&peer).filter(|link| link.is_up) {
            let lost = std::mem::replace(link, Link::new(false, journal, now));
            for set in lost.sending.sets.keys() {
                if let Some(Role::Leads(state)) = self.roles.get_mut(set) {
                    state.on_follower_failed(peer.node, &lost.sending, now.ticks);
                }
            }
        }
        let mut roles = std::mem::take(&mut self.roles);
        for (set, role) in &mut roles {
            if let Role::Follows {
                leader: Some(leader),
                is_aligned,
                ..
            } = role
                && self.peer_in(*set, *leader) == peer
            {
                *is_aligned = false;
            }
        }
        self.roles = roles;
    }

    /// Handles a received frame. Returns false if it is malformed, and the link must be closed.
    pub fn on_link_frame(
        &mut self,
        from: NodeShard,
        frame: Frame,
        storage: &mut ShardStorage<'_>,
        now: Now,
    ) -> bool {
        let Some(link) = self.links.get_mut(&from).filter(|link| link.is_up) else {
            return true;
        };
        link.receiving.add_frame(frame);
        self.read_inbox(from, storage, now)
    }
}
