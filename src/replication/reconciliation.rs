//! Log reconciliation and follower truncation. On each new link or leader epoch, the leader finds
//! where a follower's logs diverge by comparing leader epochs (as in KIP-101).

use super::divergence::{Divergence, Reported};
use super::follower::FrameError;
use super::frame::{Frame, HISTORIES_MAX, Round};
use super::leader::Phase;
use super::replicator::{IsrChange, Link, Replicator, Role, ShardStorage};
use thalweg_base::scale::Limit;
use thalweg_base::{NodeId, Now, is_planted};
use thalweg_cluster::{Metadata, NodeShard, SetId};
use thalweg_journal::StreamId;
use thalweg_log::{History, LeaderEpoch, LogError, Offset, RefillStart};

impl Replicator {
    /// Returns true if the set's leader is connected, but has not yet reconciled this follower's
    /// logs.
    pub fn awaits_leader(&self, set: SetId) -> bool {
        let Some(Role::Follows {
            leader: Some(leader),
            is_aligned: false,
            ..
        }) = self.roles.get(&set)
        else {
            return false;
        };
        self.is_linked(self.peer_in(set, *leader))
    }

    /// Forgets the sets that the metadata has deleted. They had no partitions.
    pub(super) fn drop_deleted_sets(
        &mut self,
        metadata: &Metadata,
        storage: &mut ShardStorage<'_>,
    ) {
        self.next_set = metadata.next_set();
        for (set, _) in self
            .roles
            .extract_if(.., |set, _| metadata.set(*set).is_none())
        {
            storage.partitions.forget_set(set);
            for link in self.links.values_mut() {
                link.sending.sets.remove(&set);
            }
        }
    }

    /// Requests a follower's offsets and leader epochs for a set that this shard leads.
    pub(super) fn start_reconciliation(&mut self, set: SetId, peer: NodeShard) {
        let Some(Role::Leads(state)) = self.roles.get_mut(&set) else {
            return;
        };
        let node = peer.node;
        if state.set.shard_on(node) != peer.shard {
            return;
        }
        state.reset_follower(node);
        let (epoch, version) = (state.set.epoch, Some(self.version));
        let is_replica = node != self.local_node && state.set.nodes.contains(&node);
        if let Some(link) = self
            .links
            .get_mut(&peer)
            .filter(|link| link.is_up && is_replica)
        {
            self.rounds += 1;
            self.idle_at = None;
            let round = self.rounds;
            let phase = Phase::Asked(round, Reported::default());
            link.sending.sets.insert(set, phase);
            let request = Frame::Begin {
                set,
                epoch,
                round,
                version,
            };
            self.out.push(peer, request);
        }
    }

    /// Handles a follower's `Frame::Refused`, and has its logs reconciled again.
    pub(super) fn on_refused(&mut self, from: NodeShard, set: SetId, epoch: LeaderEpoch, now: Now) {
        // A refusal that arrives during reconciliation concerns entries that were sent before it.
        if let Some(Role::Leads(state)) = self.roles.get_mut(&set)
            && state.set.epoch == epoch
            && let Some(Link { sending, .. }) = self.links.get_mut(&from)
            && !matches!(sending.sets.get(&set), Some(Phase::Asked(..)))
        {
            state.on_follower_failed(from.node, sending, now.ticks);
            sending.sets.remove(&set);
            self.reconcile_early(set, from);
        }
    }

    /// Starts a reconciliation that would otherwise wait for `tick`, unless one has started early
    /// for this version of the metadata. A follower refuses a set when a partition leaves it, and
    /// the producers of all its other partitions wait meanwhile.
    pub(super) fn reconcile_early(&mut self, set: SetId, peer: NodeShard) {
        let link = self.links.get(&peer).filter(|link| link.is_up);
        if let Some(Role::Leads(state)) = self.roles.get_mut(&set)
            && link.is_some_and(|link| !link.sending.sets.contains_key(&set))
            && !self.offline.contains(peer)
            && state.reconciled_early.insert(peer.node, self.version) != Some(self.version)
        {
            self.start_reconciliation(set, peer);
        }
    }

    /// Answers `Frame::Begin` with this follower's offsets and leader epochs for the set.
    pub(super) fn on_epochs_request(
        &mut self,
        from: NodeShard,
        round: Round,
        storage: &mut ShardStorage<'_>,
    ) -> Result<(), FrameError> {
        let Round { set, epoch, .. } = round;
        let local_epoch = self.epoch_of(set);
        if local_epoch.is_none() && set < self.next_set {
            // The set is deleted, and the leader does not know that yet.
            return Ok(());
        }
        if local_epoch.is_none_or(|local_epoch| local_epoch < epoch) {
            // Wait until the local metadata has this epoch.
            return Err(FrameError::RetryLater);
        }
        let Some(Role::Follows {
            leader,
            is_aligned,
            is_compared,
            ..
        }) = self.roles.get_mut(&set)
        else {
            return Ok(());
        };
        if local_epoch != Some(epoch) || *leader != Some(from.node) {
            return Ok(());
        }
        (*is_aligned, *is_compared) = (false, true);
        let all = storage.partitions.stored_histories(set);
        let refill = |stream| Some((stream, storage.partitions.refill_from(stream, from.node)?));
        let copied = all.iter().filter(|it| it.start < it.end);
        let bound = |stream| Some((stream, storage.partitions.bound_to_report(stream)?));
        let bounds = Vec::from_iter(copied.clone().filter_map(|it| bound(it.stream)));
        for bounds in bounds.chunks(HISTORIES_MAX).map(<[_]>::to_vec) {
            self.out.push(from, Frame::Compacted(round, bounds));
        }
        let refills = Vec::from_iter(copied.filter_map(|it| refill(it.stream)));
        for starts in refills.chunks(HISTORIES_MAX).map(<[_]>::to_vec) {
            self.out.push(from, Frame::Refills(round, starts));
        }
        self.send_histories(from, round, &all);
        Ok(())
    }

    /// Answers `Frame::Earlier`. The logs have not changed since `Frame::Begin`, because only a
    /// reconciled follower appends.
    pub(super) fn on_earlier_request(
        &mut self,
        from: NodeShard,
        round: Round,
        ends: &[(StreamId, Offset)],
        storage: &ShardStorage<'_>,
    ) {
        if self.epoch_of(round.set) == Some(round.epoch) {
            let history = |(stream, end): &(_, _)| storage.partitions.history_below(*stream, *end);
            let histories = Vec::from_iter(ends.iter().filter_map(history));
            self.send_histories(from, round, &histories);
        }
    }

    fn send_histories(&mut self, to: NodeShard, round: Round, all: &[History]) {
        let mut parts: Vec<Vec<History>> = all
            .chunks(Limit::ReportedPartitions.scaled(HISTORIES_MAX, 2))
            .map(<[_]>::to_vec)
            .collect();
        let last = parts.pop().unwrap_or_default();
        let parts = parts.into_iter().map(|part| (part, false));
        for (histories, is_last) in parts.chain([(last, true)]) {
            let frame = Frame::Holds {
                set: round.set,
                epoch: round.epoch,
                round: round.number,
                version: Some(self.version),
                histories,
                is_last,
            };
            self.out.push(to, frame);
        }
    }

    /// Returns what a follower has reported in this round, unless a newer one has begun.
    fn reported(&mut self, from: NodeShard, round: Round) -> Option<&mut Reported> {
        let Round { set, epoch, number } = round;
        let leads = matches!(self.roles.get(&set), Some(Role::Leads(it)) if it.set.epoch == epoch);
        match self.links.get_mut(&from)?.sending.sets.get_mut(&set)? {
            Phase::Asked(expected, reported) if leads && *expected == number => Some(reported),
            Phase::Asked(..) | Phase::Filling(_) | Phase::Live(_) => None,
        }
    }

    pub(super) fn on_refills(
        &mut self,
        from: NodeShard,
        round: Round,
        starts: &[(StreamId, RefillStart)],
    ) {
        if let Some(reported) = self.reported(from, round) {
            reported.refills.extend(starts.iter().copied());
        }
    }

    pub(super) fn on_compacted(
        &mut self,
        from: NodeShard,
        round: Round,
        bounds: &[(StreamId, Offset)],
    ) {
        let role = self.roles.get(&round.set);
        let is_unclean = matches!(role, Some(Role::Leads(it)) if it.set.had_unclean_election);
        if let Some(reported) = self.reported(from, round) {
            reported.compaction_bounds.extend(bounds.iter().copied());
            reported.had_unclean_election = is_unclean;
        }
    }

    /// Collects a follower's offsets and leader epochs, and compares the logs after the last chunk.
    /// A response to an earlier `round` is ignored, because the follower's log may have grown
    /// since.
    pub(super) fn on_epochs_response(
        &mut self,
        from: NodeShard,
        round: Round,
        histories: &[History],
        is_last: bool,
        version: Option<u64>,
        storage: &mut ShardStorage<'_>,
    ) {
        let set = round.set;
        self.retry_gaps_on_new_link(from, storage);
        let may_lead = self.may_lead(set, from.node);
        let is_newer = version > Some(self.version);
        let Some(reported) = self.reported(from, round) else {
            return;
        };
        reported.add(histories);
        if !is_last {
            return;
        }
        let local = storage.partitions.histories(set);
        // A follower with newer metadata may know that a partition was deleted or has left the set.
        // It has lost nothing then.
        let is_outdated = is_newer && !local.iter().all(|it| reported.has(it.stream));
        // The follower may have records that an incomplete log has lost, until that is repaired.
        if is_outdated
            || storage.partitions.has_incomplete(set)
            || reported.awaits_local_epochs(storage.partitions)
        {
            return self.reconcile_later(set, from);
        }
        let ends = reported.earlier_epochs_to_request(storage.partitions);
        if !ends.is_empty() {
            return self.out.push(from, Frame::Earlier(round, ends));
        }
        let differences = reported.find_divergence(&local, may_lead, storage);
        self.start_catch_up(from, round, differences, storage);
    }

    /// Retries the repair of gaps once for each link, because the follower may have another disk.
    fn retry_gaps_on_new_link(&mut self, peer: NodeShard, storage: &mut ShardStorage<'_>) {
        if let Some(link) = self.links.get_mut(&peer)
            && !std::mem::replace(&mut link.has_reported_logs, true)
        {
            storage.partitions.retry_all_gaps();
        }
    }

    /// Abandons a log reconciliation. The next `tick` starts another.
    fn reconcile_later(&mut self, set: SetId, peer: NodeShard) {
        if let Some(link) = self.links.get_mut(&peer) {
            link.sending.sets.remove(&set);
        }
    }

    /// Returns true if this shard leads the set, and the follower is in its ISR or ELR.
    fn may_lead(&self, set: SetId, follower: NodeId) -> bool {
        matches!(self.roles.get(&set), Some(Role::Leads(state)) if state.set.may_lead(follower))
    }

    /// Sends the follower its truncation offsets, and starts its catch-up.
    fn start_catch_up(
        &mut self,
        from: NodeShard,
        Round { set, epoch, .. }: Round,
        Divergence {
            ends,
            behind,
            discarded,
            refilled,
            unproven: streams,
        }: Divergence,
        storage: &mut ShardStorage<'_>,
    ) {
        let may_lead = self.may_lead(set, from.node);
        self.note_truncating(set, from.node, may_lead && !ends.is_empty());
        let Some(link) = self.links.get_mut(&from) else {
            return;
        };
        if !discarded.is_empty() && (may_lead || !may_discard(&discarded, from.node, storage)) {
            // Reconcile again later. Until the controller has removed the follower from the ISR, it
            // would conclude that the leader has lost records.
            link.sending.sets.remove(&set);
            return self.disqualify(set, from.node);
        }
        let mut lacks = behind.iter();
        let lacks = lacks.any(|(stream, next)| storage.partitions.has_shown(*stream, *next));
        link.sending.needs_catch_up = true;
        if self.offline.contains(from) {
            link.sending.sets.remove(&set)
        } else {
            link.sending.sets.insert(set, Phase::Filling(behind))
        };
        let (version, group) = (self.version, storage.journal.newest_staged());
        for stream in refilled {
            (storage.partitions).offer_refill(stream, RefillStart { version, group });
        }
        if !streams.is_empty() {
            self.out.push(from, Frame::Unproven(set, epoch, streams));
        }
        let truncate = Frame::Align {
            set,
            epoch,
            version,
            group,
            ends,
        };
        self.out.push(from, truncate);
        if lacks && !is_planted("data loss ignored") {
            self.disqualify(set, from.node);
        }
    }

    fn note_truncating(&mut self, set: SetId, follower: NodeId, is_truncating: bool) {
        if let Some(Role::Leads(state)) = self.roles.get_mut(&set) {
            state.truncating.remove(&follower);
            state.truncating.extend(is_truncating.then_some(follower));
        }
    }

    /// Proposes to remove a replica from the ISR and the ELR, because it has lost committed
    /// records.
    fn disqualify(&mut self, set: SetId, node: NodeId) {
        if let Some(Role::Leads(state)) = self.roles.get_mut(&set)
            && state.set.may_lead(node)
        {
            state.incomplete.insert(node);
            self.proposals.extend(state.propose_isr_shrink(node));
        }
    }

    /// Truncates this follower's logs to the offsets where they diverge from the leader's, and
    /// starts to follow it. An ISR or ELR member rejects a truncation below its high watermark.
    pub(super) fn truncate_to_leader(
        &mut self,
        from: NodeShard,
        set: SetId,
        epoch: LeaderEpoch,
        sent_at: RefillStart,
        ends: &[(StreamId, Offset, Offset)],
        storage: &mut ShardStorage<'_>,
    ) -> Result<(), FrameError> {
        if sent_at.version > self.version {
            return Err(FrameError::RetryLater);
        }
        let is_electable = match self.roles.get(&set) {
            Some(Role::Follows {
                leader,
                epoch: local,
                has_all: is_electable,
                ..
            }) if *leader == Some(from.node) && *local == epoch => *is_electable,
            _ => return Ok(()),
        };
        if let Err(error) = storage.partitions.truncate_lost_tails(storage.journal, set) {
            self.on_log_error(set, error)?;
            self.refuse(from, set, epoch);
            return Ok(());
        }
        if is_electable && let Err(distrust) = check_truncation(set, epoch, ends, storage) {
            // The leader retries until it is replaced, or until this node learns that it has left
            // the ISR.
            self.proposals.push(distrust);
            self.refuse(from, set, epoch);
            return Ok(());
        }
        if let Err(error) = truncate_logs(set, ends, storage) {
            self.on_log_error(set, error)?;
            self.refuse(from, set, epoch);
            return Ok(());
        }
        if let Some(Role::Follows { is_aligned, .. }) = self.roles.get_mut(&set) {
            *is_aligned = true;
        }
        (storage.partitions).store_reconciled(storage.journal, set, epoch);
        (storage.partitions).start_refills(set, from.node, sent_at);
        let waited = storage
            .partitions
            .begin_set_epoch(set, epoch, sent_at.group);
        assert!(waited.is_empty(), "producers wait for a follower");
        Ok(())
    }
}

/// Checks that a truncation removes no committed records, and none that were recovered at startup
/// and so may be committed. The error is the proposal to replace the leader, which lacks them.
fn check_truncation(
    set: SetId,
    epoch: LeaderEpoch,
    ends: &[(StreamId, Offset, Offset)],
    storage: &ShardStorage<'_>,
) -> Result<(), IsrChange> {
    let (mut is_committed, mut is_recovered) = (false, false);
    // A partition that has left the set may have grown since, under another leader.
    let is_in_set = |stream| storage.partitions.set_of(stream) == Some(set);
    for (stream, start, end) in ends.iter().filter(|it| is_in_set(it.0)) {
        is_committed |= storage.partitions.has_shown(*stream, *start.max(end));
        is_recovered |= storage.partitions.has_found(*stream, *start.max(end));
    }
    is_recovered &= !is_planted("recovered records truncated");
    if (is_committed || is_recovered) && !is_planted("committed records truncated") {
        return Err(IsrChange::Distrust {
            set,
            epoch,
            is_committed,
        });
    }
    Ok(())
}

/// Truncates a set's logs to these start and end offsets. It is idempotent, so it can be retried.
fn truncate_logs(
    set: SetId,
    ends: &[(StreamId, Offset, Offset)],
    storage: &mut ShardStorage<'_>,
) -> Result<(), LogError> {
    let (partitions, mut result) = (&mut *storage.partitions, Ok(()));
    let logs = ends.chunk_by(|one, next| one.0 == next.0);
    for listed in logs.filter(|_| !is_planted("no truncation")) {
        let (stream, start, common_end) = listed[0];
        let end = listed[listed.len() - 1].2;
        // The leader may not know yet that the partition was deleted or has left the set.
        if partitions.set_of(stream) == Some(set) {
            match partitions.truncate_follower(storage.journal, stream, (start, end), common_end) {
                // The records of all partitions are set aside before the next attempt.
                unproven @ Err(LogError::RemovalUnproven) => result = unproven,
                other => other?,
            }
        }
    }
    result
}

/// Returns true if the follower may discard these logs. It may have the only good copy of a record,
/// so the leader first scrubs its own logs and repairs any damage from the follower.
fn may_discard(streams: &[StreamId], follower: NodeId, storage: &mut ShardStorage<'_>) -> bool {
    let is_needed = |stream: &StreamId| storage.partitions.may_repair_from(*stream, follower);
    !streams.iter().any(is_needed) && storage.journal.scrub_now(streams)
}
