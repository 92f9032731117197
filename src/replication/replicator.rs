//! One shard's replica sets and links: its role in each set, and the dispatch of frames.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::follower::{FrameError, Receiving, log_malformed};
use super::frame::{Frame, Round};
use super::leader::{LeaderState, Sending};
use super::links::Outgoing;
use super::move_scrub::MoveScrub;
use super::offline::OfflineReplicas;
use super::resignation::Resignations;
use super::set_index::SetIndex;
use super::throttle::Throttle;
use thalweg_base::{NodeId, Now, ShardId, Ticks};
use thalweg_cluster::{Metadata, MetadataVersion, NodeShard, ReplicaSet, SetId, Uuid};
use thalweg_journal::{CopyNumber, FIRST_CATCH_UP, Journal, ReadToken, Sequence, StreamId};
use thalweg_log::{AckToken, LeaderEpoch, LogError, Partitions, RefillStart};

/// The journal and the partitions of one shard.
pub struct ShardStorage<'a> {
    pub journal: &'a mut Journal,
    pub partitions: &'a mut Partitions,
}

impl ShardStorage<'_> {
    /// Starts a set's new leader epoch. Returns the tokens of the appends that waited in the last.
    fn begin_epoch(&mut self, set: &ReplicaSet, leads: bool) -> Vec<AckToken> {
        // A follower's high watermark does not advance before log reconciliation.
        let newest = self.journal.newest_staged();
        let group = if leads { newest } else { Sequence(u64::MAX) };
        self.partitions.lead_set(set.id, leads);
        self.partitions.begin_set_epoch(set.id, set.epoch, group)
    }

    /// Starts a set's new epoch as its leader. Appends can be waiting only if this shard has led
    /// their partitions until now, and go on waiting.
    fn lead_on(&mut self, set: &ReplicaSet) {
        let newest = self.journal.newest_staged();
        self.partitions.lead_set(set.id, true);
        self.partitions.continue_in_epoch(set.id, set.epoch, newest);
    }
}

/// An ISR or leader change that is proposed to the controller, like Kafka's AlterPartition.
/// `version` is the set's version as its leader knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IsrChange {
    /// Expands the ISR by a replica that has all committed records.
    Expand {
        set: SetId,
        version: u32,
        node: NodeId,
    },
    /// Shrinks the ISR. A leader that names itself resigns.
    Shrink {
        set: SetId,
        version: u32,
        node: NodeId,
        /// Whether the replica has lost acknowledged records, and so must not join the ELR.
        has_lost: bool,
    },
    /// Requests a new leader, because the leader of this epoch lacks records that this replica has.
    Distrust {
        set: SetId,
        epoch: LeaderEpoch,
        /// The records are below the high watermark. Otherwise they were on the disk at the start,
        /// and may never have been acknowledged.
        is_committed: bool,
    },
    /// Transfers leadership from this shard, which has lost records, to the complete replica `to`.
    Resign {
        set: SetId,
        epoch: LeaderEpoch,
        to: NodeId,
    },
    /// Resigns because no follower receives records. The caller must apply the metadata again after
    /// this and after its rejection: the shard does not lead the set in between.
    StepDown { set: SetId, epoch: LeaderEpoch },
    /// Requests a planned leader change. The ISR has flushed all acknowledged records.
    Transfer { set: SetId, version: u32 },
    /// Moves a topic from this relaxed set to a flushed one. The ISR has flushed all committed
    /// records.
    MoveTopic {
        set: SetId,
        version: u32,
        topic: Uuid,
    },
}

/// This shard's role in a set.
#[derive(Debug)]
pub enum Role {
    Leads(Box<LeaderState>),
    Follows {
        leader: Option<NodeId>,
        epoch: LeaderEpoch,
        /// Whether the local logs are truncated to match the leader's, so that entries can be
        /// appended.
        is_aligned: bool,
        /// Whether the leader has started log reconciliation in this epoch, and so knows the set.
        is_compared: bool,
        /// Whether this replica is in the ISR or the ELR, and so has all committed records.
        has_all: bool,
    },
}

impl Role {
    pub(super) fn epoch(&self) -> LeaderEpoch {
        match self {
            Self::Leads(state) => state.set.epoch,
            Self::Follows { epoch, .. } => *epoch,
        }
    }
}

/// A link to a shard of another node.
#[derive(Debug)]
pub struct Link {
    pub is_up: bool,
    /// The time at which the link last went up or down.
    pub since: Ticks,
    /// Whether the other end has reported any logs since then, so that its partitions are open.
    pub has_reported_logs: bool,
    pub sending: Sending,
    pub receiving: Receiving,
}

impl Link {
    /// Returns true if the link may have frames to handle, send or acknowledge. Usually it has
    /// none.
    fn has_work(&self, storage: &ShardStorage<'_>, flushed: Sequence) -> bool {
        let is_behind = self.sending.sent != storage.journal.sealed()
            || self.sending.copies.sent != storage.partitions.last_led_copy();
        // In a large cluster most links have no set. The first reconciliation updates `sent`.
        let may_send = is_behind && !self.sending.sets.is_empty() || self.sending.needs_catch_up;
        self.is_up && (may_send || self.receiving.has_work(flushed))
    }
}

/// Replication state of one shard: its role in each replica set, and its links to peers.
pub struct Replicator {
    pub(super) local_node: NodeId,
    pub(super) shard: ShardId,
    /// This process's incarnation id. Without one, any registration of the node counts as its own.
    process: Option<u64>,
    /// The `Metadata::version` that was last applied.
    pub(super) version: u64,
    /// The last `version` in which no topic had to leave a relaxed set that this shard leads.
    pub(super) version_without_moves: u64,
    pub(super) index: SetIndex,
    pub(super) roles: BTreeMap<SetId, Role>,
    /// The sets whose high watermark or ISR may advance, in order. Most sets have no partitions.
    pub(super) active: Vec<SetId>,
    /// The id of the next new set: a lower one without a role here is deleted.
    pub(super) next_set: SetId,
    /// Nodes in controlled shutdown, which may not join an ISR.
    pub(super) leaving: BTreeSet<NodeId>,
    pub(super) links: BTreeMap<NodeShard, Link>,
    /// This shard's sets that have replicas on shards with different numbers.
    pub(super) mixed_sets: BTreeMap<SetId, Arc<ReplicaSet>>,
    pub(super) reads: BTreeMap<ReadToken, (NodeShard, SetId, StreamId)>,
    pub(super) next_read: u64,
    /// The last led copy, if no link had work in the last turn. None has any until it or `progress`
    /// changes, a frame must wait, or a log reconciliation starts.
    pub(super) idle_at: Option<CopyNumber>,
    /// The number of log reconciliations started, which numbers each `Frame::Begin`.
    pub(super) rounds: u64,
    /// Counts the frames, ticks and metadata changes that have been handled.
    pub(super) inputs: u64,
    /// The flushed and the sealed write group, the stored copy and `inputs`, when high watermarks
    /// were last computed. They cannot advance before one of these does.
    progress: (Sequence, Sequence, CopyNumber, u64),
    pub(super) out: Outgoing,
    pub(super) proposals: Vec<IsrChange>,
    /// The number of times that this shard has become the leader of a set.
    pub(super) leader_changes: u64,
    pub(super) offline: OfflineReplicas,
    pub(super) resignations: Resignations,
    pub(super) throttle: Throttle,
    pub(super) move_scrub: MoveScrub,
    /// Nodes that are registered and not fenced.
    pub(super) live: BTreeSet<NodeId>,
    /// Errors of the local log that made this follower refuse a set, until they are logged.
    pub(super) errors: Vec<(SetId, LogError)>,
}

impl Replicator {
    pub fn new(local_node: NodeId, shard: ShardId) -> Self {
        Self {
            local_node,
            shard,
            process: None,
            version: 0,
            version_without_moves: 0,
            index: SetIndex::default(),
            roles: BTreeMap::new(),
            active: Vec::new(),
            next_set: SetId(0),
            leaving: BTreeSet::new(),
            links: BTreeMap::new(),
            mixed_sets: BTreeMap::new(),
            reads: BTreeMap::new(),
            next_read: FIRST_CATCH_UP.0,
            idle_at: None,
            rounds: 0,
            inputs: 0,
            progress: Default::default(),
            out: Outgoing::new(shard),
            proposals: Vec::new(),
            leader_changes: 0,
            offline: OfflineReplicas::default(),
            resignations: Resignations::default(),
            throttle: Throttle::default(),
            move_scrub: MoveScrub::default(),
            live: BTreeSet::new(),
            errors: Vec::new(),
        }
    }

    /// Formats all roles and links, for the output of a failed test.
    #[cfg(any(test, feature = "testing"))]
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

    /// Removes and returns the ISR changes to propose to the controller.
    pub fn take_isr_changes(&mut self) -> Vec<IsrChange> {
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

    /// Sets this process's incarnation id. The shard leads nothing while another one is registered.
    pub fn set_process(&mut self, process: u64) {
        self.process = Some(process);
    }

    /// Returns true if this shard leads the set, and the set reaches min ISR.
    pub fn can_commit(&self, set: SetId) -> bool {
        matches!(self.roles.get(&set), Some(Role::Leads(state)) if state.set.has_min_isr())
    }

    /// Returns true if this shard leads a set that has another replica in its ISR.
    pub fn leads(&self) -> bool {
        let mut roles = self.roles.values();
        roles.any(|role| matches!(role, Role::Leads(state) if state.set.in_sync.len() > 1))
    }

    /// Updates all roles after a metadata change, which must already be applied to the partitions.
    /// Returns the tokens of the appends that waited in sets which this shard no longer leads.
    pub fn metadata_changed(
        &mut self,
        metadata: &Metadata,
        storage: &mut ShardStorage<'_>,
    ) -> Vec<AckToken> {
        self.index = SetIndex::of(metadata, self.direct(self.local_node));
        self.update_local_sets(metadata, storage)
    }

    /// Does the work of `metadata_changed`, once `index` is up to date.
    pub(super) fn update_local_sets(
        &mut self,
        metadata: &Metadata,
        storage: &mut ShardStorage<'_>,
    ) -> Vec<AckToken> {
        self.inputs += 1;
        self.version = metadata.version();
        storage.partitions.has_older_nodes = !metadata.supports(MetadataVersion::FaultModel);
        let nodes = metadata.nodes().map(|(node, _)| node);
        self.live = nodes.filter(|node| metadata.is_live(*node)).collect();
        (self.throttle).on_metadata(metadata, &self.index, self.local_node);
        let local = Vec::from_iter(self.index.local.iter().filter_map(|id| metadata.set(*id)));
        let mixed = local.iter().filter(|set| set.has_mixed_shards());
        self.mixed_sets = mixed.map(|set| (set.id, Arc::clone(set))).collect();
        self.update_offline_replicas(metadata);
        self.drop_deleted_sets(metadata, storage);
        (storage.partitions).set_relaxed_sets(self.index.relaxed.clone());
        let mut refused = Vec::new();
        self.active.clear();
        for set in local {
            self.update_set(set, metadata, storage, &mut refused);
        }
        refused
    }

    /// Applies the state of a set that has a replica on this shard.
    pub(super) fn update_set(
        &mut self,
        set: &Arc<ReplicaSet>,
        metadata: &Metadata,
        storage: &mut ShardStorage<'_>,
        refused: &mut Vec<AckToken>,
    ) {
        self.note_caught_up(set, storage);
        (storage.partitions).note_unclean_epoch(set.id, set.unclean_epoch);
        // A process with another disk may have been elected while this one was cut off.
        let processes = self.process.zip(metadata.member(self.local_node));
        let is_leader = set.leader == Some(self.local_node);
        let has_resigned = is_leader && self.resignations.has_stepped_down(set);
        let leads = is_leader
            && !has_resigned
            && processes.is_none_or(|(local, registered)| local == registered.process);
        if !leads
            && let Some(Role::Leads(state)) = self.roles.get(&set.id)
            && (has_resigned
                || state.must_keep_tail(metadata.is_storage_offline(self.local_node, self.shard)))
        {
            storage.partitions.keep_leader_acks(storage.journal, set.id);
        }
        self.update_role(set, leads, storage, refused);
        if let Some(Role::Leads(state)) = self.roles.get_mut(&set.id) {
            state.has_partitions = metadata.set_load(set.id) > 0;
            state.is_demoted = metadata.is_demoted(self.local_node);
            let is_slow = |it: &NodeId| metadata.is_slow(*it) || metadata.is_demoted(*it);
            state.slow_replicas = set.nodes.iter().copied().filter(is_slow).collect();
            let kept_out = |node: &NodeId| metadata.is_kept_out_of_isr(set, *node);
            state.kept_out = set.nodes.iter().copied().filter(kept_out).collect();
            (state.second_copy).set_followers(metadata.demoted_second_copies(set));
            state.update_transfer(metadata, storage);
        }
        self.update_active(set.id);
        set.replicas()
            .for_each(|peer| self.reconcile_early(set.id, peer));
        let (is_under_min_isr, is_shared) = (!set.has_min_isr(), set.nodes.len() > 1);
        (storage.partitions).note_replicas(set.id, is_under_min_isr, is_shared);
    }

    /// Becomes the leader or a follower of a set (Kafka's `makeLeader` and `makeFollower`).
    fn update_role(
        &mut self,
        set: &Arc<ReplicaSet>,
        leads: bool,
        storage: &mut ShardStorage<'_>,
        refused: &mut Vec<AckToken>,
    ) {
        match self.roles.get_mut(&set.id) {
            Some(Role::Leads(state)) if leads && state.set.epoch == set.epoch => {
                return state.on_set_changed(set);
            }
            Some(Role::Follows {
                leader,
                epoch,
                has_all,
                ..
            }) if !leads && *leader == set.leader && *epoch == set.epoch => {
                *has_all = set.may_lead(self.local_node);
                return;
            }
            Some(Role::Follows {
                leader: Some(leader),
                epoch,
                is_aligned: true,
                ..
            }) => {
                // This must precede later acknowledgements, which no longer cover this set.
                let (leader, set, epoch) = (set.replica(*leader), set.id, *epoch);
                self.out.push(leader, Frame::Refused { set, epoch });
            }
            _ => {}
        }
        // A coordinator loads its partition again, and must not get the results of older writes.
        if leads && !set.kind.is_internal {
            storage.lead_on(set);
        } else {
            refused.extend(storage.begin_epoch(set, leads));
        }
        for link in self.links.values_mut() {
            link.sending.sets.remove(&set.id);
        }
        let role = if leads {
            self.leader_changes += 1;
            (storage.partitions).store_reconciled(storage.journal, set.id, set.epoch);
            Role::Leads(Box::new(LeaderState::new(set.clone())))
        } else {
            Role::Follows {
                leader: set.leader,
                epoch: set.epoch,
                is_aligned: false,
                is_compared: false,
                has_all: set.may_lead(self.local_node),
            }
        };
        self.roles.insert(set.id, role);
        if leads {
            set.replicas()
                .for_each(|peer| self.start_reconciliation(set.id, peer));
        }
    }

    /// Handles queued frames until one must wait. Returns false if one is malformed.
    pub(super) fn read_inbox(
        &mut self,
        from: NodeShard,
        storage: &mut ShardStorage<'_>,
        now: Now,
    ) -> bool {
        while let Some(link) = self.links.get_mut(&from)
            && let Some(frame) = link.receiving.take_frame()
        {
            match self.handle(from, &frame, storage, now) {
                Ok(()) => self.inputs += 1,
                Err(FrameError::Malformed) => {
                    log_malformed(from);
                    return false;
                }
                Err(FrameError::RetryLater) => {
                    self.idle_at = None;
                    if let Some(link) = self.links.get_mut(&from) {
                        link.receiving.put_back(frame);
                    }
                    return true;
                }
            }
        }
        true
    }

    fn handle(
        &mut self,
        from: NodeShard,
        frame: &Frame,
        storage: &mut ShardStorage<'_>,
        now: Now,
    ) -> Result<(), FrameError> {
        match frame {
            Frame::Begin { version, .. } if *version > Some(self.version) => {
                return Err(FrameError::RetryLater);
            }
            // The set was deleted since.
            Frame::Begin { set, version, .. }
                if version.is_some() && !self.roles.contains_key(set) => {}
            Frame::Begin {
                set, epoch, round, ..
            } => self.on_epochs_request(from, Round::new(*set, *epoch, *round), storage)?,
            Frame::Earlier(round, ends) => self.on_earlier_request(from, *round, ends, storage),
            Frame::Compacted(round, bounds) => self.on_compacted(from, *round, bounds),
            Frame::Refills(round, starts) => self.on_refills(from, *round, starts),
            Frame::Holds {
                set,
                epoch,
                round,
                histories,
                is_last,
                version,
            } => {
                let round = Round::new(*set, *epoch, *round);
                self.on_epochs_response(from, round, histories, *is_last, *version, storage);
                if let Some(link) = self.links.get_mut(&from).filter(|_| !is_last) {
                    link.sending.large_frame_at = now.ticks;
                }
            }
            Frame::Align {
                set,
                epoch,
                version,
                group,
                ends,
            } => {
                let (version, group) = (*version, *group);
                let sent_at = RefillStart { version, group };
                self.truncate_to_leader(from, *set, *epoch, sent_at, ends, storage)?;
            }
            Frame::Unproven(_, _, streams) => storage.partitions.note_unproven(streams),
            Frame::NeedsSpace(set, epoch, starts) => {
                self.on_space_request(from, (*set, *epoch), starts, storage);
            }
            Frame::Entries(entries) => self.on_entries(from, entries, false, storage, now)?,
            Frame::RelaxedEntries(entries) => self.on_entries(from, entries, true, storage, now)?,
            Frame::Buffered { frames } => self.on_buffered(from, *frames)?,
            Frame::Confirmed { frames } => self.on_ack(from, *frames, now)?,
            Frame::Refused { set, epoch } => self.on_refused(from, *set, *epoch, now),
            Frame::Committed { set, epoch, group } => {
                self.on_committed(from, *set, *epoch, *group, storage)
            }
        }
        Ok(())
    }

    fn on_ack(&mut self, from: NodeShard, frames: u64, now: Now) -> Result<(), FrameError> {
        let Some(Link { sending, .. }) = self.links.get_mut(&from) else {
            return Ok(());
        };
        if frames > sending.frames_sent() {
            return Err(FrameError::Malformed);
        }
        sending.on_ack(frames, now.ticks);
        Ok(())
    }

    /// Returns the epoch in which this shard follows `leader`, once their logs are reconciled.
    pub(super) fn follows(&self, leader: NodeShard, set: SetId) -> Option<LeaderEpoch> {
        match self.roles.get(&set)? {
            Role::Follows {
                leader: Some(current),
                epoch,
                is_aligned: true,
                ..
            } if *current == leader.node => Some(*epoch),
            Role::Follows { .. } | Role::Leads(_) => None,
        }
    }

    /// Returns the set's leader epoch according to the local metadata.
    pub(super) fn epoch_of(&self, set: SetId) -> Option<LeaderEpoch> {
        self.roles.get(&set).map(Role::epoch)
    }

    /// Sends sealed write groups, acknowledges flushed frames, and advances high watermarks. Called
    /// once per turn, after the journal. Returns the nodes whose direct links must be closed for a
    /// malformed frame.
    pub fn end_turn(&mut self, storage: &mut ShardStorage<'_>, now: Now) -> Vec<NodeId> {
        let mut broken = Vec::new();
        let flushed = storage.journal.flushed();
        let copy = storage.partitions.last_led_copy();
        if self.idle_at == Some(copy) && self.progress == self.progress_in(storage.journal) {
            return broken;
        }
        self.idle_at = Some(copy);
        let busy = self
            .links
            .iter()
            .filter(|(_, it)| it.has_work(storage, flushed));
        let peers: Vec<NodeShard> = busy.map(|(peer, _)| *peer).collect();
        for peer in peers {
            match self.read_inbox(peer, storage, now) {
                true => {}
                false if peer.shard == self.shard => broken.push(peer.node),
                false => self.out.broken.push(peer),
            }
            self.idle_at = None;
            self.push(peer, storage, now);
            self.drive_catch_up(peer, storage, now);
            if let Some(Link { receiving, .. }) = self.links.get_mut(&peer) {
                let confirmed = receiving
                    .take_ack(flushed)
                    .map(|frames| Frame::Confirmed { frames });
                let frames = confirmed
                    .into_iter()
                    .chain(receiving.buffered(storage.journal));
                frames.for_each(|frame| self.out.push(peer, frame));
            }
        }
        let progress = self.progress_in(storage.journal);
        if std::mem::replace(&mut self.progress, progress) != progress {
            self.on_progress(storage);
        }
        broken
    }

    fn progress_in(&self, journal: &Journal) -> (Sequence, Sequence, CopyNumber, u64) {
        let (flushed, sealed) = (journal.flushed(), journal.sealed());
        (flushed, sealed, journal.stored_copy(), self.inputs)
    }
}
