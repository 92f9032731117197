//! The leader's side: how far each follower has come, and what that commits.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use super::rejoining::Rejoining;
use super::relaxed::SentCopies;
use super::replicator::IsrChange;
use super::throttle::Window;
use crate::base::limits::FOLLOWER_TIMEOUT;
use crate::base::{NodeId, Span, Ticks};
use crate::cluster::{ReplicaSet, SetId};
use crate::journal::{CopyNumber, Sequence, StreamId};
use crate::log::{History, Offset};

/// A set that this shard leads.
#[derive(Debug)]
pub struct LeaderState {
    pub set: Arc<ReplicaSet>,
    pub has_partitions: bool,
    /// Up to which group each follower has everything of the set on its disk, in this epoch.
    pub reached: BTreeMap<NodeId, Sequence>,
    /// On enough replicas.
    pub committed: Sequence,
    /// In the write buffers of enough replicas, if the set is relaxed.
    pub committed_copy: CopyNumber,
    /// What each follower was told of `committed`.
    pub told: BTreeMap<NodeId, Sequence>,
    /// Replicas with a pending ISR expansion. The high watermark already waits for them (KIP-497).
    pub entering: BTreeSet<NodeId>,
    /// Followers outside the ISR that have finished their catch-up.
    pub rejoining: BTreeMap<NodeId, Rejoining>,
    /// Replicas that were found to lack committed records. They are to lose their place in the ISR
    /// and among the eligible leaders, as soon as no other proposal is pending.
    pub incomplete: BTreeSet<NodeId>,
    /// Since when this leader has had no link to followers that could commit without it.
    pub isolated_since: Option<Ticks>,
    /// Since when a follower is being compared, or is catching up.
    pub unready: BTreeMap<NodeId, Ticks>,
    /// The version of the set for which a change was proposed.
    pub asked: Option<u32>,
    /// The quorum did not make it.
    pub is_refused: bool,
}

impl LeaderState {
    pub fn new(set: Arc<ReplicaSet>) -> Self {
        assert_leader_is_in_sync(&set);
        Self {
            set,
            has_partitions: true,
            incomplete: BTreeSet::new(),
            isolated_since: None,
            reached: BTreeMap::new(),
            committed: Sequence(0),
            committed_copy: CopyNumber(0),
            told: BTreeMap::new(),
            entering: BTreeSet::new(),
            rejoining: BTreeMap::new(),
            unready: BTreeMap::new(),
            asked: None,
            is_refused: false,
        }
    }

    /// The quorum has changed the set, and this node leads on.
    pub fn changed(&mut self, set: &Arc<ReplicaSet>) {
        if set.version != self.set.version {
            assert_leader_is_in_sync(set);
            assert_eq!(set.epoch, self.set.epoch, "a new epoch needs a new state");
            self.entering.clear();
            self.asked = None;
            self.is_refused = false;
            self.set = set.clone();
        }
    }

    /// Returns the version of the set for a new proposal, or None while another is pending.
    pub fn begin_proposal(&mut self) -> Option<u32> {
        let version = self.set.version;
        (self.asked.replace(version) != Some(version)).then_some(version)
    }

    /// Returns the proposal to remove a replica from the ISR, or None while another is pending.
    pub fn propose_shrink(&mut self, node: NodeId) -> Option<IsrChange> {
        Some(IsrChange::Leave {
            set: self.set.id,
            version: self.begin_proposal()?,
            node,
            has_lost: self.incomplete.contains(&node),
        })
    }

    /// Called at each tick for each follower. `may_join`: it is alive, and is sent every new entry.
    pub fn track_rejoining(&mut self, node: NodeId, may_join: bool, now: Ticks) {
        let is_outside = !self.set.is_in_sync(node) && !self.entering.contains(&node);
        match self.reached.get(&node).filter(|_| may_join && is_outside) {
            Some(reached) => {
                let new = Rejoining::new(self.committed, now);
                let state = self.rejoining.entry(node).or_insert(new);
                state.tick(*reached, self.committed, now);
            }
            None => _ = self.rejoining.remove(&node),
        }
    }

    /// How soon a follower needs what it lacks of this set.
    pub fn need_of(&self, node: NodeId) -> Need {
        if self.set.is_in_sync(node) || self.entering.contains(&node) {
            Need::Awaited
        } else if self.set.kind.is_internal {
            Need::Internal
        } else {
            Need::Other
        }
    }

    /// Returns the followers without which nothing is committed.
    pub fn awaited_followers(&self) -> impl Iterator<Item = &NodeId> {
        let awaited = self.rejoining.iter().filter(|(_, it)| it.is_awaited());
        let others = self.set.in_sync.iter().chain(&self.entering);
        let others = others.chain(awaited.map(|(node, _)| node));
        others.filter(|node| Some(**node) != self.set.leader)
    }

    /// Commits what is on the disks of all replicas in sync, this one's among them, if they are
    /// enough. True if there is more than before.
    pub fn commit(&mut self, flushed: Sequence) -> bool {
        if !self.set.has_minimum() {
            return false;
        }
        assert!(
            self.committed <= flushed,
            "committed beyond the leader's flush: {:?} > {flushed:?}",
            self.committed
        );
        let others = self.awaited_followers();
        let reached = others.map(|node| self.reached.get(node).copied().unwrap_or_default());
        let all = reached.min().unwrap_or(flushed).min(flushed);
        let moves = all > self.committed;
        self.committed = self.committed.max(all);
        moves
    }
}

fn assert_leader_is_in_sync(set: &ReplicaSet) {
    let is_in_sync = set.leader.is_some_and(|leader| set.is_in_sync(leader));
    assert!(is_in_sync, "the leader is not in the ISR: {set:?}");
}

/// The order in which a follower gets what it lacks of the sets that one link carries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Need {
    /// Nothing of the set is committed without it: producers wait.
    Awaited,
    /// Groups and transactions depend on it, and it is small.
    Internal,
    Other,
}

/// How far a follower is in one set that is led here.
#[derive(Debug)]
pub enum Phase {
    /// It was asked what it has, in this round; this came so far.
    Asked(u64, Vec<History>),
    /// It gets what it lacks of these partitions, from these offsets on.
    Filling(BTreeMap<StreamId, Offset>),
    /// It gets everything as it comes. It has all that came before once this group is confirmed.
    Live(Sequence),
}

/// A link to the shard of the same number on another node.
#[derive(Debug)]
pub struct Sending {
    /// Write groups up to this one were looked through for it.
    pub sent: Sequence,
    /// The last group of which rows were looked through while it was open, and their number.
    pub sent_open: (Sequence, usize),
    pub copies: SentCopies,
    /// Frames that it has confirmed.
    pub confirmed: u64,
    /// Those that it has not: of which group each is, its bytes, and when it was sent.
    pub unacknowledged: VecDeque<(Sequence, usize, Ticks)>,
    pub unacknowledged_bytes: usize,
    /// The time that frames and their acknowledgement currently spend on the link.
    pub link_delay: Span,
    /// When the follower last confirmed a frame.
    progressed: Ticks,
    pub catch_up: Window,
    /// False only if no set is in `Phase::Filling`. It saves a scan of `sets` in every turn.
    pub may_lack: bool,
    pub sets: BTreeMap<SetId, Phase>,
}

impl Sending {
    pub fn new(sealed: Sequence) -> Self {
        Self {
            sent: sealed,
            sent_open: (sealed, 0),
            copies: SentCopies::default(),
            confirmed: 0,
            unacknowledged: VecDeque::new(),
            unacknowledged_bytes: 0,
            link_delay: Span(0),
            progressed: Ticks(0),
            catch_up: Window::default(),
            may_lack: false,
            sets: BTreeMap::new(),
        }
    }

    /// The sets that are being filled, each with where that goes on; None: all of it was sent.
    pub fn lacking(&self) -> impl Iterator<Item = (SetId, Option<(StreamId, Offset)>)> {
        self.sets.iter().filter_map(|(set, phase)| match phase {
            Phase::Filling(behind) => {
                let next = behind.first_key_value();
                Some((*set, next.map(|(stream, from)| (*stream, *from))))
            }
            Phase::Asked(..) | Phase::Live(_) => None,
        })
    }

    /// Returns how many rows of this group were looked through while it was open.
    pub fn rows_sent_of(&self, group: Sequence) -> usize {
        let (open, rows) = self.sent_open;
        if open == group { rows } else { 0 }
    }

    pub fn on_sent(&mut self, group: Sequence, bytes: usize, now: Ticks) {
        let last = self.unacknowledged.back().map_or(group, |last| last.0);
        assert!(last <= group, "write groups go back: {last:?} -> {group:?}");
        self.unacknowledged.push_back((group, bytes, now));
        self.unacknowledged_bytes += bytes;
    }

    pub fn frames_sent(&self) -> u64 {
        self.confirmed + self.unacknowledged.len() as u64
    }

    /// The follower has this number of frames on its disk. Returns the group of the last one.
    pub fn confirmed(&mut self, frames: u64, now: Ticks) -> Option<Sequence> {
        self.catch_up.on_acknowledged(frames, now);
        self.copies.on_acknowledged(frames);
        let mut last = None;
        while self.confirmed < frames
            && let Some((group, bytes, _)) = self.unacknowledged.pop_front()
        {
            self.confirmed += 1;
            self.unacknowledged_bytes -= bytes;
            self.progressed = now;
            last = Some(group);
        }
        last
    }

    /// Everything that was sent of groups up to this one is on the follower's disk.
    pub fn reached(&self) -> Sequence {
        let first = self.unacknowledged.front();
        first.map_or(self.sent, |(group, _, _)| {
            Sequence(group.0.saturating_sub(1))
        })
    }

    /// When the oldest unacknowledged frame was sent.
    pub fn waits_since(&self) -> Option<Ticks> {
        self.unacknowledged.front().map(|(_, _, since)| *since)
    }

    /// True if the follower has made no progress for too long. A long queue alone only slows
    /// producers down. `unready`: since when it is being compared or is catching up.
    pub fn is_late(&self, unready: Option<Ticks>, now: Ticks) -> bool {
        let waits_since = unready.or(self.waits_since().map(|since| since.max(self.progressed)));
        waits_since.is_some_and(|since| now.since(since + self.link_delay) >= FOLLOWER_TIMEOUT)
    }
}
