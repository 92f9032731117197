//! Detects whether this node is cut off from the metadata quorum.
//!
//! Such a node may have been fenced without knowing it, so shard 0 pings its peers five times a
//! second. Liveness counts from a ping's send time, because the response may have been delayed.
//!
//! Reaching a majority is not enough, since changes come only from the quorum leader. If only that
//! link is down, the symptom is a peer with newer metadata. A link that loses only large packets
//! comes back again and again, so the node stays cut off until it has received a change.
//!
//! A node whose link has closed is fenced sooner, after `DISCONNECTED_TIMEOUT`. If it has not
//! noticed the close, it returns its committed offsets for the rest of its session. They are not
//! stale, because `FencedLeaders` keeps its successor from accepting a commit until then.

use crate::Peers;
use crate::failure_detector::Contact;
use thalweg_base::liveness::{HEARTBEAT_INTERVAL, PEER_TICK, SESSION_TIMEOUT, SUSPECT_SILENCE};
use thalweg_base::{NodeId, Span, Ticks, is_planted};
use thalweg_cluster::{Metadata, SetId};

/// How long after its last bytes a node may believe that it is up to date. Its last ping may be a
/// heartbeat later than those bytes, and it checks its session once per tick.
const BELIEF_MAX: Span = Span(SESSION_TIMEOUT.0 + HEARTBEAT_INTERVAL.0 + 3 * PEER_TICK.0);

/// The state of a node that has found the quorum leader silent, and its own metadata outdated.
#[derive(Debug)]
pub(crate) struct LeftOut {
    /// The local version at that time.
    version: u64,
    silent: Vec<NodeId>,
    /// The last time at which the leader was silent.
    silent_at: Ticks,
    is_reported: bool,
}

/// The nodes that were fenced a moment ago while they led internal topics.
#[derive(Debug, Default)]
pub struct FencedLeaders(Vec<FencedLeader>);

#[derive(Debug)]
struct FencedLeader {
    node: NodeId,
    /// The incarnation that is fenced.
    process: u64,
    /// The version of the metadata that fences it.
    version: u64,
    /// The time at which its session has certainly ended.
    until: Ticks,
    /// The internal replica sets that it led.
    sets: Vec<SetId>,
}

impl Peers {
    /// Returns the connected nodes that do not have the cluster's metadata.
    pub fn empty(&self) -> Vec<NodeId> {
        let empty = self.contacts().filter(|(_, it)| it.is_empty());
        empty.map(|(node, _)| node).collect()
    }

    /// Returns whether the local metadata is up to date: a majority of voters responded within a
    /// session, and no peer has a newer version. Unlike `lost_quorum`, it gives no grace period
    /// after a pause or while catching up. Called once per tick.
    pub fn is_current(&mut self, voters: &[NodeId], now: Ticks) -> bool {
        let linked = || self.contacts().filter(|(_, it)| it.link.is_some());
        // A node that is still starting names no version, and may know of a newer one.
        let responsive =
            linked().filter(|(_, it)| it.has_responded(self.resumed_at, now) && it.version > 0);
        let responsive = responsive.map(|(node, _)| node).chain([self.local_node]);
        let is_majority =
            responsive.filter(|node| voters.contains(node)).count() * 2 > voters.len();
        let newest = linked().map(|(_, it)| it.version).max().unwrap_or(0);
        // Some node always gets a change first, so an up-to-date node has one tick to follow.
        let is_current = is_majority && self.version >= self.due_version.unwrap_or(newest);
        self.due_version = is_current.then_some(newest);
        is_current
    }

    /// Returns the voters that are silent for a session or have an empty disk, if their absence
    /// cuts this node off from the quorum. `leader` is the last known quorum leader.
    pub fn lost_quorum(
        &mut self,
        voters: &[NodeId],
        leader: Option<NodeId>,
        now: Ticks,
    ) -> Option<Vec<NodeId>> {
        let is_silent = |node: &NodeId| {
            let contact = self.contacts.get(node);
            let alive_at = contact.map_or(Ticks(0), Contact::last_alive);
            let is_empty = contact.is_some_and(Contact::is_empty);
            *node != self.local_node
                && (is_empty || now.since(alive_at.max(self.resumed_at)) >= SESSION_TIMEOUT)
        };
        let silent: Vec<NodeId> = voters.iter().copied().filter(is_silent).collect();
        let knows_more = |(node, it): (NodeId, &Contact)| {
            it.link.is_some() && !is_silent(&node) && it.version > self.version
        };
        let is_left_out = leader.as_ref().is_none_or(is_silent) && self.contacts().any(knows_more);
        let is_minority = silent.len() * 2 >= voters.len();
        let is_behind = self.contacts().any(|(_, it)| it.version > self.version);
        (self.left_out).take_if(|it| {
            it.version != self.version || !is_behind || is_planted("a link counts as progress")
        });
        if silent.is_empty() || !is_minority && !is_left_out {
            return self.left_out.as_ref().map(|it| it.silent.clone());
        }
        if is_left_out {
            let new = LeftOut {
                version: self.version,
                silent: silent.clone(),
                silent_at: now,
                is_reported: false,
            };
            self.left_out.get_or_insert(new).silent_at = now;
        }
        Some(silent)
    }

    /// Returns true once if this node stays cut off although its link to the quorum leader is back.
    /// The controller takes it for alive, so it must ask to be fenced.
    pub fn must_request_fencing(&mut self, now: Ticks) -> bool {
        self.left_out.as_mut().is_some_and(|it| {
            let is_due = now.since(it.silent_at) >= SUSPECT_SILENCE;
            is_due && !std::mem::replace(&mut it.is_reported, true)
        })
    }
}

impl FencedLeaders {
    /// Records that the next change of `metadata` fences a node.
    pub fn on_fenced(&mut self, node: NodeId, metadata: &Metadata, peers: &Peers, now: Ticks) {
        self.0.retain(|it| now < it.until);
        let Some((contact, member)) = peers.contact(node).zip(metadata.member(node)) else {
            return;
        };
        // A process that lacks this shard has never sent anything to it.
        let alive_at = if contact.process == member.process {
            contact.last_received
        } else {
            now
        };
        let led = metadata.sets().filter(|set| set.leader == Some(node));
        let internal = led.filter(|set| set.kind.is_internal);
        self.0.push(FencedLeader {
            node,
            process: member.process,
            version: metadata.version() + 1,
            until: alive_at + BELIEF_MAX,
            sets: internal.map(|set| set.id).collect(),
        });
    }

    /// Returns true if a former leader of the set may run, and may not know that it is fenced.
    #[inline]
    pub fn may_still_answer(&self, set: SetId, peers: &Peers, now: Ticks) -> bool {
        self.0.iter().any(|fenced| {
            let contact = peers.contact(fenced.node);
            // A shard that had no link to the process may have seen an earlier one exit.
            let has_exited = |it: &Contact| it.has_ended && it.process == fenced.process;
            now < fenced.until
                && fenced.sets.contains(&set)
                && contact.is_some_and(|it| !has_exited(it) && it.version < fenced.version)
                && !is_planted("a new coordinator does not wait")
        })
    }
}
