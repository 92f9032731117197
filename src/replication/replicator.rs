//! One shard's replica sets and links: its role in each set, and the dispatch of frames.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::following::{Receiving, Trouble};
use super::frame::Frame;
use super::leading::{LeaderState, Phase, Sending};
use super::resting::Resting;
use super::throttle::Throttle;
use crate::base::{NodeId, Now, ShardId, Ticks, is_planted};
use crate::cluster::{Metadata, RELAXED_LEVEL, REPAIR_LEVEL, ReplicaSet, SetId};
use crate::journal::{CopyNumber, Journal, ReadToken, Sequence, StreamId};
use crate::log::{AckToken, LeaderEpoch, LogError, Partitions, SetNumber};

/// Reads of this room are numbered from here on, those of others from 1.
pub const FIRST_READ: u64 = 1 << 63;

/// The journal and the partitions of one shard.
pub struct ShardStorage<'a> {
    pub journal: &'a mut Journal,
    pub partitions: &'a mut Partitions,
}

/// A proposal to the controller about a set. `version` is that of the set, as its leader knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IsrChange {
    /// Expands the ISR by a replica that has all committed records.
    Enter {
        set: SetId,
        version: u32,
        node: NodeId,
    },
    /// Shrinks the ISR. A leader that names itself resigns.
    Leave {
        set: SetId,
        version: u32,
        node: NodeId,
        /// The replica lacks records that it had confirmed, and must not stay eligible to lead.
        has_lost: bool,
    },
    /// The leader of this epoch lacks records that this replica has, and another is to lead.
    Distrust {
        set: SetId,
        epoch: LeaderEpoch,
        /// The records are below the high watermark. Otherwise they were on the disk at the start,
        /// and may never have been acknowledged.
        is_committed: bool,
    },
    /// This shard leads the set in this epoch and has lost records. `to` has all committed ones.
    Resign {
        set: SetId,
        epoch: LeaderEpoch,
        to: NodeId,
    },
}

/// The names of these types in release 0.2.0.
#[doc(hidden)]
pub type Wish = IsrChange;
#[doc(hidden)]
pub type Seat<'a> = ShardStorage<'a>;

/// This shard's role in a set.
#[derive(Debug)]
pub enum Role {
    Leads(LeaderState),
    Follows {
        leader: Option<NodeId>,
        epoch: LeaderEpoch,
        /// What is here agrees with the leader: its entries may follow.
        is_aligned: bool,
        /// The leader has asked for this replica's log in this epoch, so it knows the set.
        is_compared: bool,
        /// All that is committed is here: it is in sync, or was the last to leave.
        has_all: bool,
    },
}

impl Role {
    pub(super) fn epoch(&self) -> LeaderEpoch {
        match self {
            Self::Leads(led) => led.set.epoch,
            Self::Follows { epoch, .. } => *epoch,
        }
    }
}

/// A link to the shard of the same number on another node.
#[derive(Debug)]
pub struct Link {
    pub is_up: bool,
    /// When it came, or went.
    pub since: Ticks,
    pub sending: Sending,
    pub receiving: Receiving,
}

impl Link {
    /// True if the link may have frames to handle, send or confirm. In most turns it has none.
    fn has_work(&self, storage: &ShardStorage<'_>, flushed: Sequence) -> bool {
        let may_send = self.sending.sent != storage.journal.sealed()
            || self.sending.copies.sent != storage.partitions.last_led_copy()
            || self.sending.may_lack;
        self.is_up && (may_send || self.receiving.has_work(flushed))
    }
}

/// Replication state of one shard: its role in each replica set, and its links to peers.
pub struct Replicator {
    pub(super) own: NodeId,
    pub(super) shard: ShardId,
    /// Of the metadata.
    pub(super) version: u64,
    /// Every node understands the frames of metadata level 8.
    pub(super) has_new_frames: bool,
    pub(super) roles: BTreeMap<SetId, Role>,
    /// The id of the next new set: a lower one without a role here is deleted.
    pub(super) next_set: SetId,
    /// Nodes that are about to stop: they enter no set.
    pub(super) leaving: BTreeSet<NodeId>,
    pub(super) links: BTreeMap<NodeId, Link>,
    pub(super) reads: BTreeMap<ReadToken, (NodeId, SetId, StreamId)>,
    pub(super) next_read: u64,
    /// Questions to followers so far: `Frame::Begin`.
    rounds: u64,
    /// Counts the frames, ticks and metadata changes that have been handled.
    pub(super) inputs: u64,
    /// The flushed and the sealed write group, the stored copy and `inputs`, when high watermarks
    /// were last computed. They cannot advance before one of these does.
    progress: (Sequence, Sequence, CopyNumber, u64),
    pub(super) out: Vec<(NodeId, Frame)>,
    pub(super) proposals: Vec<IsrChange>,
    /// How often this shard has begun to lead a set.
    pub(super) led: u64,
    pub(super) resting: Resting,
    pub(super) throttle: Throttle,
    /// Nodes that are registered and not fenced.
    pub(super) live: BTreeSet<NodeId>,
    /// Errors of the local log that made this follower refuse a set, until they are logged.
    pub(super) errors: Vec<(SetId, LogError)>,
    #[cfg(test)]
    pub plant: Option<super::Plant>,
}

impl Replicator {
    pub fn new(own: NodeId, shard: ShardId) -> Self {
        Self {
            own,
            shard,
            version: 0,
            has_new_frames: false,
            roles: BTreeMap::new(),
            next_set: SetId(0),
            leaving: BTreeSet::new(),
            links: BTreeMap::new(),
            reads: BTreeMap::new(),
            next_read: FIRST_READ,
            rounds: 0,
            inputs: 0,
            progress: Default::default(),
            out: Vec::new(),
            proposals: Vec::new(),
            led: 0,
            resting: Resting::default(),
            throttle: Throttle::default(),
            live: BTreeSet::new(),
            errors: Vec::new(),
            #[cfg(test)]
            plant: None,
        }
    }

    /// For a test that has failed.
    #[cfg(test)]
    pub fn state(&self) -> String {
        let mut lines = String::new();
        for (set, role) in &self.roles {
            lines += &format!("\n    {set:?}: {role:?}");
        }
        for (node, link) in &self.links {
            lines += &format!("\n    to {node:?}: {link:?}");
        }
        lines
    }

    /// What is to be sent, in order.
    pub fn frames(&mut self) -> Vec<(NodeId, Frame)> {
        std::mem::take(&mut self.out)
    }

    pub fn wishes(&mut self) -> Vec<IsrChange> {
        std::mem::take(&mut self.proposals)
    }

    /// Returns the errors for which this follower has refused a set since the last call.
    pub fn errors(&mut self) -> Vec<(SetId, LogError)> {
        std::mem::take(&mut self.errors)
    }

    /// Sets the leader's and the follower's throttle rate of the static configuration. Dynamic
    /// values in the metadata take precedence.
    pub fn set_static_rates(&mut self, rates: [Option<i64>; 2]) {
        self.throttle.static_rates = rates;
    }

    /// The version that `Begin` and `Holds` carry.
    pub(super) fn frame_version(&self) -> Option<u64> {
        self.has_new_frames.then_some(self.version)
    }

    /// True if this shard leads the set, and enough replicas are in sync to commit.
    pub fn can_commit(&self, set: SetId) -> bool {
        matches!(self.roles.get(&set), Some(Role::Leads(led)) if led.set.has_minimum())
    }

    /// True if this shard leads a set that another could lead.
    pub fn leads(&self) -> bool {
        let mut roles = self.roles.values();
        roles.any(|role| matches!(role, Role::Leads(led) if led.set.in_sync.len() > 1))
    }

    /// The metadata has changed, and is applied to the partitions. Returns the tokens of the
    /// appends that waited in sets which this shard no longer leads.
    pub fn metadata_changed(
        &mut self,
        metadata: &Metadata,
        seat: &mut ShardStorage<'_>,
    ) -> Vec<AckToken> {
        self.inputs += 1;
        self.version = metadata.version();
        self.has_new_frames = metadata.level() >= REPAIR_LEVEL;
        let nodes = metadata.nodes().map(|(node, _)| node);
        self.live = nodes.filter(|node| metadata.is_there(*node)).collect();
        self.throttle.on_metadata(metadata, self.own);
        self.note_resting(metadata);
        self.drop_deleted_sets(metadata, seat);
        let may_relax = metadata.level() >= RELAXED_LEVEL;
        let relaxed = metadata.sets().filter(|set| set.is_relaxed && may_relax);
        seat.partitions
            .set_relaxed_sets(relaxed.map(|set| SetNumber(set.id.0)).collect());
        let mut refused = Vec::new();
        for set in metadata.sets() {
            if set.shard == self.shard && set.nodes.contains(&self.own) {
                self.note_filled(set, seat);
                self.set_changed(set, seat, &mut refused);
                if let Some(Role::Leads(led)) = self.roles.get_mut(&set.id) {
                    led.has_partitions = metadata.set_load(set.id) > 0;
                }
                let (is_short, is_shared) = (!set.has_minimum(), set.nodes.len() > 1);
                let number = SetNumber(set.id.0);
                seat.partitions.note_replicas(number, is_short, is_shared);
            }
        }
        refused
    }

    fn set_changed(
        &mut self,
        set: &Arc<ReplicaSet>,
        seat: &mut ShardStorage<'_>,
        refused: &mut Vec<AckToken>,
    ) {
        let leads = set.leader == Some(self.own);
        match self.roles.get_mut(&set.id) {
            Some(Role::Leads(led)) if leads && led.set.epoch == set.epoch => {
                return led.changed(set);
            }
            Some(Role::Follows {
                leader,
                epoch,
                has_all,
                ..
            }) if *leader == set.leader && *epoch == set.epoch => {
                *has_all = set.may_lead(self.own);
                return;
            }
            Some(Role::Follows {
                leader: Some(leader),
                epoch,
                is_aligned: true,
                ..
            }) => {
                // In order before any later confirmation, which tells nothing of this set any more.
                let (set, epoch) = (set.id, *epoch);
                self.out.push((*leader, Frame::Refused { set, epoch }));
            }
            _ => {}
        }
        // A follower commits nothing until the leader has compared their logs.
        let newest = seat.journal.newest_staged();
        let group = if leads { newest } else { Sequence(u64::MAX) };
        let number = SetNumber(set.id.0);
        if !leads && is_planted("truncation by HW") {
            seat.partitions.cut_unshown(seat.journal, number);
        }
        seat.partitions.lead_set(number, leads);
        refused.extend(seat.partitions.begin_set_epoch(number, set.epoch, group));
        for link in self.links.values_mut() {
            link.sending.sets.remove(&set.id);
        }
        let role = match leads {
            true => Role::Leads(self.led(set)),
            false => Role::Follows {
                leader: set.leader,
                epoch: set.epoch,
                is_aligned: false,
                is_compared: false,
                has_all: set.may_lead(self.own),
            },
        };
        self.roles.insert(set.id, role);
        if leads {
            set.nodes.iter().for_each(|node| self.begin(set.id, *node));
        }
    }

    fn led(&mut self, set: &Arc<ReplicaSet>) -> LeaderState {
        self.led += 1;
        let mut led = LeaderState::new(set.clone());
        if planted!(self, ReachedKept) {
            let all = self.links.iter().filter(|(_, link)| link.is_up);
            let reached = all.map(|(node, link)| (*node, link.sending.sent));
            led.reached = reached.collect();
        }
        led
    }

    /// Asks a follower what it has of a set that is led here.
    pub(super) fn begin(&mut self, set: SetId, node: NodeId) {
        let Some(Role::Leads(led)) = self.roles.get_mut(&set) else {
            return;
        };
        // It forgets what was committed when it compares.
        led.told.remove(&node);
        let keeps = [planted!(self, ReachedForGood), planted!(self, ReachedKept)];
        if !keeps.contains(&true) {
            // Its disk may be another by now.
            led.reached.remove(&node);
        }
        let (epoch, version) = (led.set.epoch, self.has_new_frames.then_some(self.version));
        let is_replica = node != self.own && led.set.nodes.contains(&node);
        if let Some(link) = self
            .links
            .get_mut(&node)
            .filter(|link| link.is_up && is_replica)
        {
            self.rounds += 1;
            let round = self.rounds;
            let asked = Phase::Asked(round, Vec::new());
            link.sending.sets.insert(set, asked);
            self.out.push((
                node,
                Frame::Begin {
                    set,
                    epoch,
                    round,
                    version,
                },
            ));
        }
    }

    /// There is a new link to this node.
    pub fn link_began(&mut self, node: NodeId, journal: &Journal, now: Now) {
        let link = Link {
            is_up: true,
            since: now.ticks,
            sending: Sending::new(journal.sealed()),
            receiving: Receiving::default(),
        };
        self.links.insert(node, link);
        let sets: Vec<SetId> = self.roles.keys().copied().collect();
        sets.into_iter().for_each(|set| self.begin(set, node));
    }

    /// The link is gone, and with it what was on its way.
    pub fn link_ended(&mut self, node: NodeId, journal: &Journal, now: Now) {
        if let Some(link) = self.links.get_mut(&node).filter(|link| link.is_up) {
            link.is_up = false;
            link.since = now.ticks;
            link.sending = Sending::new(journal.sealed());
            link.receiving = Receiving::default();
        }
        for role in self.roles.values_mut() {
            if let Role::Follows {
                leader, is_aligned, ..
            } = role
                && *leader == Some(node)
            {
                *is_aligned = false;
            }
        }
    }

    /// A frame came. False: it is malformed, and the link is to be closed.
    pub fn hear(
        &mut self,
        from: NodeId,
        frame: Frame,
        seat: &mut ShardStorage<'_>,
        now: Now,
    ) -> bool {
        let Some(link) = self.links.get_mut(&from).filter(|link| link.is_up) else {
            return true;
        };
        link.receiving.inbox.push_back(frame);
        self.read_inbox(from, seat, now)
    }

    /// Deals with what came, up to what must wait.
    fn read_inbox(&mut self, from: NodeId, seat: &mut ShardStorage<'_>, now: Now) -> bool {
        while let Some(link) = self.links.get_mut(&from)
            && let Some(frame) = link.receiving.inbox.pop_front()
        {
            match self.handle(from, &frame, seat, now) {
                Ok(()) => self.inputs += 1,
                Err(Trouble::Malformed) => return false,
                Err(Trouble::Later) => {
                    if let Some(link) = self.links.get_mut(&from) {
                        link.receiving.inbox.push_front(frame);
                    }
                    return true;
                }
            }
        }
        true
    }

    fn handle(
        &mut self,
        from: NodeId,
        frame: &Frame,
        seat: &mut ShardStorage<'_>,
        now: Now,
    ) -> Result<(), Trouble> {
        match frame {
            Frame::Begin { version, .. } if *version > Some(self.version) => Err(Trouble::Later),
            // The set was deleted since.
            Frame::Begin { set, version, .. }
                if version.is_some() && !self.roles.contains_key(set) =>
            {
                Ok(())
            }
            Frame::Begin {
                set, epoch, round, ..
            } => self.asked(from, (*set, *epoch, *round), seat),
            Frame::Holds {
                set,
                epoch,
                round,
                histories,
                is_last,
                version,
            } => {
                let request = (*set, *epoch, *round);
                self.held(from, request, (histories, *is_last), *version, seat);
                Ok(())
            }
            Frame::Align {
                set,
                epoch,
                version,
                group,
                ends,
            } => self.align(from, (*set, *epoch, *version), *group, ends, seat),
            Frame::Entries(entries) => self.on_entries(from, entries, false, seat, now),
            Frame::RelaxedEntries(entries) => self.on_entries(from, entries, true, seat, now),
            Frame::Buffered { frames } => self.on_buffered(from, *frames),
            Frame::Confirmed { frames } => self.on_confirmed(from, *frames, now),
            Frame::Refused { set, epoch } => {
                self.on_refused(from, *set, *epoch);
                Ok(())
            }
            Frame::Committed { set, epoch, group } => {
                if self.follows(from, *set) == Some(*epoch) {
                    seat.partitions.commit_set(SetNumber(set.0), *group);
                }
                Ok(())
            }
        }
    }

    fn on_confirmed(&mut self, from: NodeId, frames: u64, now: Now) -> Result<(), Trouble> {
        let confirms_group = planted!(self, GroupConfirmedWhole);
        let Some(Link { sending, .. }) = self.links.get_mut(&from) else {
            return Ok(());
        };
        if frames > sending.frames_sent() {
            return Err(Trouble::Malformed);
        }
        let last = sending.confirmed(frames, now.ticks);
        if confirms_group {
            let same = sending
                .unacknowledged
                .iter()
                .take_while(|unacknowledged| Some(unacknowledged.0) == last);
            sending.confirmed(frames + same.count() as u64, now.ticks);
        }
        Ok(())
    }

    fn on_refused(&mut self, from: NodeId, set: SetId, epoch: LeaderEpoch) {
        let leads = matches!(self.roles.get(&set), Some(Role::Leads(it)) if it.set.epoch == epoch);
        // A refusal that arrives during a comparison is about entries that were sent before it.
        if let Some(Link { sending, .. }) = self.links.get_mut(&from).filter(|_| leads)
            && !matches!(sending.sets.get(&set), Some(Phase::Asked(..)))
        {
            // `tick` begins the next comparison.
            sending.sets.remove(&set);
        }
    }

    /// The epoch in which this shard follows `leader`, once both agree on what it has.
    pub(super) fn follows(&self, leader: NodeId, set: SetId) -> Option<LeaderEpoch> {
        match self.roles.get(&set)? {
            Role::Follows {
                leader: Some(own),
                epoch,
                is_aligned: true,
                ..
            } if *own == leader => Some(*epoch),
            Role::Follows { .. } | Role::Leads(_) => None,
        }
    }

    /// The epoch that the metadata here has, whoever leads.
    pub(super) fn epoch_of(&self, set: SetId) -> Option<LeaderEpoch> {
        self.roles.get(&set).map(Role::epoch)
    }

    /// Once a turn, after the journal has moved: sends what was sealed, confirms what was flushed,
    /// commits what enough replicas have. Returns links to be closed, as what came is malformed.
    pub fn end_turn(&mut self, seat: &mut ShardStorage<'_>, now: Now) -> Vec<NodeId> {
        let mut broken = Vec::new();
        let flushed = seat.journal.flushed();
        let stored = if planted!(self, StagedConfirmed) {
            Sequence(u64::MAX)
        } else {
            flushed
        };
        let busy = self
            .links
            .iter()
            .filter(|(_, it)| it.has_work(seat, stored));
        let nodes: Vec<NodeId> = busy.map(|(node, _)| *node).collect();
        for node in nodes {
            if !self.read_inbox(node, seat, now) {
                broken.push(node);
            }
            self.push(node, seat, now);
            self.fill_all(node, seat, now);
            if let Some(Link { receiving, .. }) = self.links.get_mut(&node) {
                let confirmed = receiving
                    .confirm(stored)
                    .map(|frames| Frame::Confirmed { frames });
                let frames = confirmed
                    .into_iter()
                    .chain(receiving.buffered(seat.journal));
                self.out.extend(frames.map(|frame| (node, frame)));
            }
        }
        let progress = (
            flushed,
            seat.journal.sealed(),
            seat.journal.stored_copy(),
            self.inputs,
        );
        if std::mem::replace(&mut self.progress, progress) != progress {
            self.commit(seat);
        }
        broken
    }
}
