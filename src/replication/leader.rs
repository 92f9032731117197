//! The leader's side: follower progress and the high watermark.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use super::divergence::Reported;
use super::failed_catch_up::FailedCatchUp;
use super::move_scrub::Pass;
use super::rejoining::Rejoining;
use super::relaxed::SentCopies;
use super::replicator::IsrChange;
use super::resignation::Isolation;
use super::second_copy::SecondCopy;
use super::throttle::{Window, is_move};
use super::topic_move::TopicMove;
use thalweg_base::liveness::FOLLOWER_TIMEOUT;
use thalweg_base::{NodeId, Span, Ticks, is_planted};
use thalweg_cluster::{ReplicaSet, SetId};
use thalweg_journal::{CopyNumber, Sequence, StreamId};
use thalweg_log::Offset;

/// A frame of this size does not fit in one packet, except on a link with jumbo frames.
const LARGE_FRAME_BYTES: usize = 9_000;

/// The state of a replica set that this shard leads.
#[derive(Debug)]
pub struct LeaderState {
    pub set: Arc<ReplicaSet>,
    pub has_partitions: bool,
    /// The write group up to which each follower has flushed the set's entries, in this epoch.
    pub reached: BTreeMap<NodeId, Sequence>,
    /// The high watermark of the set, as the last write group that the whole ISR has flushed.
    pub high_watermark: Sequence,
    /// In a relaxed set, the write buffer position up to which the whole ISR has the entries.
    pub committed_copy: CopyNumber,
    /// The move of a topic to a flushed set. `committed_copy` does not advance during it.
    pub topic_move: Option<TopicMove>,
    /// During a planned leader change, the last write group that may have records which were
    /// acknowledged before their commit.
    pub transfer_after: Option<Sequence>,
    /// Whether the planned change was requested for this version of the set.
    pub has_requested_transfer: bool,
    /// The first tick of this epoch, and whether `LEADS_MIN` has passed since.
    pub leads_since: Option<Ticks>,
    pub has_led_long: bool,
    /// During a shutdown, the time since which a follower that can lead has had that write group.
    pub successor_ready_since: Option<Ticks>,
    /// During a shutdown, the `awaited_successors`.
    pub successors: Vec<NodeId>,
    /// The high watermark that was last sent to each follower.
    pub sent_watermarks: BTreeMap<NodeId, Sequence>,
    /// Replicas with a pending ISR expansion. The high watermark already waits for them (KIP-497).
    pub pending_isr: BTreeSet<NodeId>,
    /// Followers outside the ISR that have finished their catch-up.
    pub rejoining: BTreeMap<NodeId, Rejoining>,
    /// Replicas that lack committed records. Their removal from the ISR and the ELR is proposed as
    /// soon as no other proposal is pending.
    pub incomplete: BTreeSet<NodeId>,
    /// The ISR and ELR members that their last log reconciliation has told to truncate.
    pub truncating: BTreeSet<NodeId>,
    pub isolation: Isolation,
    /// Whether this node is demoted.
    pub is_demoted: bool,
    /// The replicas that the controller has named slow, or that are demoted.
    pub slow_replicas: Vec<NodeId>,
    /// The demoted replicas that the ISR does not need. They neither join it nor are awaited.
    pub kept_out: Vec<NodeId>,
    pub second_copy: SecondCopy,
    /// The start time of each follower's current log reconciliation or catch-up.
    pub unready: BTreeMap<NodeId, Ticks>,
    /// The followers that have refused the set or lost their link, and not caught up since.
    pub failed: BTreeMap<NodeId, FailedCatchUp>,
    /// The metadata version at which each follower was last reconciled ahead of the tick.
    pub reconciled_early: BTreeMap<NodeId, u64>,
    /// The set version for which an ISR change is pending.
    pub proposed_version: Option<u32>,
    /// Whether the controller has rejected the pending ISR change.
    pub is_refused: bool,
    /// The time at which the completion of the set's move was last requested, for this version.
    pub completion_requested: Option<Ticks>,
    /// Whether the replicas were asked again for the gaps, before the completion of the move.
    pub has_retried_gaps: bool,
    /// The scrub that precedes the next request to complete the set's move.
    pub scrub: Option<Pass>,
}

impl LeaderState {
    pub fn new(set: Arc<ReplicaSet>) -> Self {
        assert_leader_is_in_sync(&set);
        Self {
            set,
            has_partitions: true,
            incomplete: BTreeSet::new(),
            truncating: BTreeSet::new(),
            isolation: Isolation::default(),
            is_demoted: false,
            slow_replicas: Vec::new(),
            kept_out: Vec::new(),
            second_copy: SecondCopy::default(),
            reached: BTreeMap::new(),
            high_watermark: Sequence(0),
            committed_copy: CopyNumber(0),
            topic_move: None,
            transfer_after: None,
            has_requested_transfer: false,
            leads_since: None,
            has_led_long: false,
            successor_ready_since: None,
            successors: Vec::new(),
            sent_watermarks: BTreeMap::new(),
            pending_isr: BTreeSet::new(),
            rejoining: BTreeMap::new(),
            unready: BTreeMap::new(),
            failed: BTreeMap::new(),
            reconciled_early: BTreeMap::new(),
            proposed_version: None,
            is_refused: false,
            completion_requested: None,
            has_retried_gaps: false,
            scrub: None,
        }
    }

    /// Applies a change of the set within the same leader epoch, and clears any pending proposal.
    pub fn on_set_changed(&mut self, set: &Arc<ReplicaSet>) {
        if set.version != self.set.version {
            assert_leader_is_in_sync(set);
            assert_eq!(set.epoch, self.set.epoch, "a new epoch needs a new state");
            self.pending_isr.clear();
            self.topic_move = None;
            (self.transfer_after, self.successor_ready_since) = (None, None);
            self.has_requested_transfer = false;
            self.proposed_version = None;
            self.is_refused = false;
            (self.completion_requested, self.has_retried_gaps) = (None, false);
            self.set = set.clone();
        }
    }

    /// Returns the version of the set for a new proposal, or None while another is pending.
    pub fn begin_proposal(&mut self) -> Option<u32> {
        let version = self.set.version;
        (self.proposed_version.replace(version) != Some(version)).then_some(version)
    }

    /// Returns true if the replica is in the ISR, or its addition is pending (KIP-497).
    pub fn is_in_maximal_isr(&self, node: NodeId) -> bool {
        self.set.is_in_sync(node) || self.pending_isr.contains(&node)
    }

    /// Returns true if a replica that may lead has not confirmed its truncation. It may have
    /// refused, and asked the controller to depose this leader.
    pub fn is_disputed(&self) -> bool {
        (self.truncating.iter()).any(|node| !self.reached.contains_key(node))
    }

    /// Returns true if this leader, which is being replaced, must set aside the `acks=1` records
    /// that its successor lacks. It still runs, so Kafka's leader would often have kept the
    /// partition: it was deposed, or was fenced after a short silence. One that has resigned keeps
    /// them in any case.
    ///
    /// After a planned change the successor has all of them. Offline storage is a failure, for
    /// which Kafka's leader is replaced too.
    pub fn must_keep_tail(&self, is_storage_offline: bool) -> bool {
        let is_unplanned = !self.has_requested_transfer && !is_storage_offline;
        self.is_disputed() || is_unplanned && !is_planted("only a disputed leader keeps its tail")
    }

    /// Forgets a follower's progress before a log reconciliation, because its disk may have been
    /// replaced. The follower resets its commit position, so the high watermark is sent again.
    pub fn reset_follower(&mut self, node: NodeId) {
        self.sent_watermarks.remove(&node);
        // Its progress has confirmed the last truncation. Without this, a successor that refuses
        // the old leader's frames after a planned change would seem to dispute that truncation.
        if self.reached.contains_key(&node) {
            self.truncating.remove(&node);
        }
        if !is_planted("progress never reset") {
            self.reached.remove(&node);
        }
    }

    /// Records that a follower has refused the set or lost its link. `sending` is the state of that
    /// link until now.
    pub fn on_follower_failed(&mut self, node: NodeId, sending: &Sending, now: Ticks) {
        let phase = sending.sets.get(&self.set.id);
        let was_sent = matches!(phase, Some(Phase::Filling(_) | Phase::Live(_)));
        if !was_sent {
            return;
        }
        let had_caught_up = sending.flushed(self.set.id).is_some();
        match self.failed.get_mut(&node) {
            Some(failed) if !had_caught_up => failed.on_failure(now),
            _ => _ = self.failed.insert(node, FailedCatchUp::new(now)),
        }
    }

    /// Returns true if the follower's next log reconciliation must wait after its failures.
    pub fn is_backing_off(&self, node: NodeId, now: Ticks) -> bool {
        let failed = self.failed.get(&node);
        failed.is_some_and(|it| it.is_backing_off(now))
    }

    /// Returns the proposal to add a replica to the ISR, or None while another is pending.
    pub fn propose_isr_expansion(&mut self, node: NodeId) -> Option<IsrChange> {
        let (set, version) = (self.set.id, self.begin_proposal()?);
        self.failed.remove(&node);
        if !is_planted("pending ISR not awaited") {
            self.pending_isr.insert(node);
        }
        Some(IsrChange::Expand { set, version, node })
    }

    /// Returns the proposal to remove a replica from the ISR, or None while another is pending.
    pub fn propose_isr_shrink(&mut self, node: NodeId) -> Option<IsrChange> {
        let version = self.begin_proposal()?;
        if is_planted("ISR shrinks early") {
            Arc::make_mut(&mut self.set)
                .in_sync
                .retain(|it| *it != node);
        }
        Some(IsrChange::Shrink {
            set: self.set.id,
            version,
            node,
            has_lost: self.incomplete.contains(&node),
        })
    }

    /// Tracks whether a follower outside the ISR keeps pace, at each tick. `may_join` is true if it
    /// is live and is sent every new entry.
    pub fn track_rejoining(&mut self, node: NodeId, may_join: bool, now: Ticks) {
        let is_outside = !self.is_in_maximal_isr(node) && !self.kept_out.contains(&node);
        match self.reached.get(&node).filter(|_| may_join && is_outside) {
            Some(reached) => {
                let new = Rejoining::new(self.high_watermark, now);
                let state = self.rejoining.entry(node).or_insert(new);
                state.tick(*reached, self.high_watermark, now);
            }
            None => _ = self.rejoining.remove(&node),
        }
    }

    /// Returns the priority of a follower's catch-up on this set.
    pub fn priority_of(&self, node: NodeId) -> CatchUpPriority {
        let mut needed = self.successors.iter().chain(self.second_copy.awaited());
        if self.is_in_maximal_isr(node) {
            CatchUpPriority::Awaited
        } else if !self.set.has_min_isr() || needed.any(|it| *it == node) {
            match self.set.kind.is_internal {
                true => CatchUpPriority::InternalNeeded,
                false => CatchUpPriority::Needed,
            }
        } else {
            match (is_move(&self.set), self.set.kind.is_internal) {
                (false, true) => CatchUpPriority::InternalRepair,
                (false, false) => CatchUpPriority::Repair,
                (true, true) => CatchUpPriority::InternalMove,
                (true, false) => CatchUpPriority::Move,
            }
        }
    }

    /// Returns the followers that the high watermark waits for: the maximal ISR, rejoining
    /// replicas, a demoted one that has the only second copy, and those that a shutdown waits for.
    pub fn awaited_followers(&self) -> impl Iterator<Item = &NodeId> {
        let awaited = self.rejoining.iter().filter(|(_, it)| it.is_awaited());
        let others = self.set.in_sync.iter().chain(&self.pending_isr);
        let others = others.chain(awaited.map(|(node, _)| node));
        let others = others
            .chain(self.second_copy.awaited())
            .chain(&self.successors);
        others.filter(|node| Some(**node) != self.set.leader)
    }

    /// Advances the high watermark to the last write group that the leader and all awaited
    /// followers have flushed, unless the set is under min ISR. Returns true if it has advanced.
    pub fn maybe_advance_high_watermark(&mut self, flushed: Sequence) -> bool {
        if !self.set.has_min_isr() {
            return false;
        }
        assert!(
            self.high_watermark <= flushed,
            "committed beyond the leader's flush: {:?} > {flushed:?}",
            self.high_watermark
        );
        let others = self.awaited_followers();
        let reached = others.map(|node| self.reached.get(node).copied().unwrap_or_default());
        let all = reached.min().unwrap_or(flushed).min(flushed);
        let advances = all > self.high_watermark;
        self.high_watermark = self.high_watermark.max(all);
        advances
    }
}

fn assert_leader_is_in_sync(set: &ReplicaSet) {
    let is_in_sync = set.leader.is_some_and(|leader| set.is_in_sync(leader));
    assert!(is_in_sync, "the leader is not in the ISR: {set:?}");
}

/// The order in which a follower catches up on the replica sets of one link, most urgent first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CatchUpPriority {
    /// The high watermark waits for the follower, so producers are blocked.
    Awaited,
    /// Like `Needed`, for internal topics, on which all offset commits and transactions depend.
    InternalNeeded,
    /// The set takes no writes with acks=all until the follower is in its ISR: it is below its min
    /// ISR, has no other second copy, or its leader shuts down. Of these sets, the one that lacks
    /// least comes first.
    Needed,
    /// Like `Repair`, for internal topics, which are small and which coordinators depend on.
    InternalRepair,
    /// The set has lost redundancy.
    Repair,
    InternalMove,
    /// The set has all replicas that it had before its reassignment.
    Move,
}

/// A follower's replication phase in one replica set, as seen by the leader.
#[derive(Debug)]
pub enum Phase {
    /// Log reconciliation: the round of the request, and the responses so far.
    Asked(u64, Reported),
    /// Catch-up: the next offset to send for each lagging partition.
    Filling(BTreeMap<StreamId, Offset>),
    /// The follower is sent every new entry. It has caught up once it acknowledges this write
    /// group.
    Live(Sequence),
}

/// The send state of a link.
#[derive(Debug, Default)]
pub struct Sending {
    /// The last sealed write group that was scanned for entries to send.
    pub sent: Sequence,
    /// The last write group that was scanned while still open, and the number of rows scanned.
    pub sent_open: (Sequence, usize),
    pub copies: SentCopies,
    /// The number of frames that the follower has acknowledged.
    pub confirmed: u64,
    /// The write group, size and send time of each unacknowledged frame.
    pub unacknowledged: VecDeque<(Sequence, usize, Ticks)>,
    pub unacknowledged_bytes: usize,
    /// The time that frames and their acknowledgement currently spend on the link.
    pub link_delay: Span,
    /// The time of the follower's last acknowledgement.
    pub progressed: Ticks,
    /// How long that acknowledgement took.
    pub last_delay: Span,
    /// When the follower last acknowledged a frame of `LARGE_FRAME_BYTES`, or sent a full
    /// frame of log reconciliation.
    pub large_frame_at: Ticks,
    /// Whether the follower has made no progress for too long, as of the last tick.
    pub has_timed_out: bool,
    pub catch_up: Window,
    /// False only if no set is catching up. It saves a scan of `sets` in every turn.
    pub needs_catch_up: bool,
    pub sets: BTreeMap<SetId, Phase>,
    /// Whether new entries were ever left to catch-up, because the link was backed up.
    pub has_deferred: bool,
    /// The bytes that the follower lacked at `ranked_at`, of each `CatchUpPriority::Needed` set.
    pub lacking: BTreeMap<SetId, u64>,
    pub ranked_at: Ticks,
}

impl Sending {
    pub fn new(sealed: Sequence) -> Self {
        Self {
            sent: sealed,
            sent_open: (sealed, 0),
            ..Self::default()
        }
    }

    /// Returns each set in catch-up with the next partition and offset, or `None` if all is sent.
    /// It skips the partitions that are `reading`, and a set that has no others.
    pub fn catch_up_positions(
        &self,
        reading: &[StreamId],
    ) -> impl Iterator<Item = (SetId, Option<(StreamId, Offset)>)> {
        self.sets.iter().filter_map(|(set, phase)| match phase {
            Phase::Filling(behind) if behind.is_empty() => Some((*set, None)),
            Phase::Filling(behind) => {
                let (stream, from) = behind.iter().find(|it| !reading.contains(it.0))?;
                Some((*set, Some((*stream, *from))))
            }
            Phase::Asked(..) | Phase::Live(_) => None,
        })
    }

    /// Returns how many rows of this write group were scanned while it was open.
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

    /// Records that the follower has flushed `frames` frames in total.
    pub fn on_ack(&mut self, frames: u64, now: Ticks) {
        self.catch_up.on_acknowledged(frames, now);
        self.copies.on_acknowledged(frames);
        while self.confirmed < frames
            && let Some((_, bytes, sent)) = self.unacknowledged.pop_front()
        {
            self.confirmed += 1;
            self.unacknowledged_bytes -= bytes;
            (self.progressed, self.last_delay) = (now, now.since(sent));
            self.has_timed_out = false;
            if bytes >= LARGE_FRAME_BYTES {
                self.large_frame_at = now;
            }
        }
    }

    /// Returns the write group up to which the follower has flushed everything that it was sent.
    pub fn reached(&self) -> Sequence {
        let first = self.unacknowledged.front();
        let first = first.filter(|_| !is_planted("sent counts as flushed"));
        first.map_or(self.sent, |(group, _, _)| {
            Sequence(group.0.saturating_sub(1))
        })
    }

    /// Returns the write group up to which the follower has flushed all entries of the set, or
    /// `None` until it has acknowledged its catch-up.
    #[inline]
    pub fn flushed(&self, set: SetId) -> Option<Sequence> {
        let Phase::Live(mark) = self.sets.get(&set)? else {
            return None;
        };
        Some(self.reached()).filter(|it| it >= mark || is_planted("catch-up needs no ack"))
    }

    /// Returns the send time of the oldest unacknowledged frame.
    pub fn waits_since(&self) -> Option<Ticks> {
        self.unacknowledged.front().map(|(_, _, since)| *since)
    }

    /// Returns for how long frames have been pending without any acknowledgement.
    pub fn stalled_for(&self, now: Ticks) -> Span {
        (self.waits_since()).map_or(Span(0), |since| now.since(since.max(self.progressed)))
    }

    /// Returns true if the follower has made no progress for too long. A long queue alone only
    /// slows producers down. `unready` is the start time of its current log reconciliation or
    /// catch-up.
    pub fn is_lagging(&self, unready: Option<Ticks>, now: Ticks) -> bool {
        let waits_since = unready.or(self.waits_since().map(|since| since.max(self.progressed)));
        waits_since.is_some_and(|since| now.since(since + self.link_delay) >= FOLLOWER_TIMEOUT)
    }
}
