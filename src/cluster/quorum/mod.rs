//! The Raft quorum that orders metadata changes.
//!
//! Only this directory uses the `raft` crate, a pure state machine. It consumes ticks and messages,
//! and produces steps with data to persist, send and apply. Responses are held until the data that
//! they acknowledge is durable: see `Quorum::on_persisted`.
//!
//! An entry's index equals the resulting `Metadata::version`, so Raft's control entries (a new
//! leader, a voter change) also count as changes.

mod bytes;
mod codec;
mod longest;
mod retention;
mod start;
mod storage;
mod validation;
mod vote_guard;
mod voters;

use std::collections::VecDeque;

use raft::eraftpb::{Entry, Message, MessageType, Snapshot};
use raft::{Config, RawNode, SnapshotStatus, StateRole};

pub use self::bytes::{In, Out};
use self::codec::{decode, encode};
use self::longest::LongestLog;
use self::retention::Retention;
pub use self::storage::RaftLogSummary;
use self::storage::RaftStorage;
use self::vote_guard::VoteGuard;
use self::voters::removal;
pub use self::voters::{Change, Voters};
use thalweg_base::liveness::{ELECTION_TICKS, HEARTBEAT_TICKS};
use thalweg_base::scale::Limit;
use thalweg_base::{NodeId, is_planted};

/// After the leader is known to have exited, a node runs this many pre-vote rounds with each tick
/// counting as `FAST_TICK`. The real vote has the usual timeout, because each vote needs a flush.
const FAST_ATTEMPTS: u8 = 4;
const FAST_TICK: usize = 4;
/// The election timeout doubles with each term that ends without a leader, up to 4.8 s. A vote
/// needs two flushes in a row, which can take longer than the first timeout on saturated disks.
const ELECTION_DOUBLINGS_MAX: u32 = 3;
/// Maximum bytes of entries per Raft message.
const MESSAGE_BYTES_MAX: u64 = 1 << 20;
const MESSAGES_IN_FLIGHT_MAX: usize = 64;

/// Maps a node id to a Raft id. The `raft` crate reserves 0, which is a valid node id in Kafka.
fn raft_id(node: NodeId) -> u64 {
    u64::from(node.0) + 1
}

fn node(number: u64) -> NodeId {
    NodeId((number - 1) as u16)
}

/// Encoded Raft messages with their destinations.
type Messages = Vec<(NodeId, Vec<u8>)>;

/// The output of one Raft `Ready`. The caller handles the fields in order.
#[derive(Debug, Default)]
pub struct Step {
    /// The number to pass to `on_persisted` once `record` is durable. Steps persist in order.
    pub number: u64,
    /// A snapshot from the leader, which replaces all earlier state.
    pub snapshot: Option<CommittedEntry>,
    /// The hard state and entries to persist, if any.
    pub record: Option<Vec<u8>>,
    /// Messages that can be sent without waiting for the flush.
    pub messages: Messages,
    /// Newly committed entries, in order and without gaps.
    pub committed: Vec<CommittedEntry>,
}

/// A committed Raft entry, or a snapshot of the state up to such an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommittedEntry {
    pub index: u64,
    /// The term in which the entry was appended.
    pub term: u64,
    /// The payload, or `None` for a Raft control entry.
    pub data: Option<Vec<u8>>,
}

/// The reason why a quorum message was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MessageError {
    /// No correct node sends this message.
    Malformed,
    /// The committed logs of the two nodes conflict: a majority of the disks was rolled back.
    Diverged,
    /// The local disk has lost entries that this node had acknowledged to the sender.
    Lost,
}

/// One node's Raft state machine.
pub struct Quorum {
    local_node: NodeId,
    node: RawNode<RaftStorage>,
    /// Responses that wait until their step is durable, with the step's number and term.
    held_responses: VecDeque<(u64, u64, Messages)>,
    durable_term: u64,
    elections: Elections,
    /// The index of the last entry returned to the caller as committed.
    applied: u64,
    /// The remaining pre-vote rounds with a shortened election timeout.
    fast_attempts: u8,
    /// A pre-vote request that arrived while this node still had a leader.
    deferred_pre_vote: Option<Message>,
    vote_guard: VoteGuard,
    longest: LongestLog,
    retention: Retention,
}

/// The elections since this node last knew a leader.
#[derive(Debug, Default)]
struct Elections {
    /// The term at the last tick, and how often it has changed.
    term: u64,
    rounds: u32,
    ticks: u32,
}

impl Elections {
    /// Returns whether a tick of a node without a leader counts towards its election timeout.
    fn counts_tick(&mut self, term: u64) -> bool {
        self.rounds += u32::from(std::mem::replace(&mut self.term, term) != term);
        self.ticks = self.ticks.wrapping_add(1);
        let doublings = self.rounds.saturating_sub(1).min(ELECTION_DOUBLINGS_MAX);
        self.ticks.is_multiple_of(1 << doublings)
    }
}

impl Quorum {
    fn with(local_node: NodeId, storage: RaftStorage, applied: u64) -> Self {
        let config = Config {
            id: raft_id(local_node),
            election_tick: ELECTION_TICKS,
            heartbeat_tick: HEARTBEAT_TICKS,
            // The timeout is fixed. The caller provides jitter by varying its tick interval.
            min_election_tick: ELECTION_TICKS,
            max_election_tick: ELECTION_TICKS + 1,
            applied,
            max_size_per_msg: Limit::RaftMessageBytes.scaled(MESSAGE_BYTES_MAX, 2_000),
            max_inflight_msgs: MESSAGES_IN_FLIGHT_MAX,
            check_quorum: true,
            pre_vote: true,
            ..Config::default()
        };
        let is_alone = storage.voters.all().eq([local_node]);
        let vote_guard = VoteGuard::new(storage.hard.term, local_node, &storage.voters);
        let durable_term = storage.hard.term;
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let mut node = RawNode::new(&config, storage, &logger).expect("the Raft config is valid");
        if is_alone {
            // A single voter need not wait for an election timeout.
            let _ = node.campaign();
        }
        Self {
            local_node,
            node,
            held_responses: VecDeque::new(),
            durable_term,
            elections: Elections {
                term: durable_term,
                ..Elections::default()
            },
            applied,
            fast_attempts: 0,
            deferred_pre_vote: None,
            vote_guard,
            longest: LongestLog::default(),
            retention: Retention::default(),
        }
    }

    /// Advances the heartbeat and election timers by one tick.
    pub fn tick(&mut self) {
        self.retention.tick();
        if self.awaits_longer_log() || !self.leads() && !self.may_campaign() {
            return;
        }
        let raft = &mut self.node.raft;
        if raft.leader_id != raft::INVALID_ID {
            self.fast_attempts = 0;
            (self.elections.term, self.elections.rounds) = (raft.term, 0);
        } else if !self.elections.counts_tick(raft.term) || self.durable_term < raft.term {
            // No other node has got this one's vote or request before it is flushed.
            return;
        }
        if self.fast_attempts > 0 && raft.state != StateRole::Candidate {
            raft.election_elapsed += FAST_TICK - 1;
            let is_due = raft.election_elapsed + 1 >= ELECTION_TICKS;
            self.fast_attempts -= u8::from(is_due);
        }
        self.node.tick();
    }

    /// Returns the Raft leader, if one is known.
    pub fn leader(&self) -> Option<NodeId> {
        let leader = self.node.raft.leader_id;
        (leader != raft::INVALID_ID).then(|| node(leader))
    }

    pub fn leads(&self) -> bool {
        self.node.raft.state == StateRole::Leader
    }

    pub fn term(&self) -> u64 {
        self.node.raft.term
    }

    pub fn voters(&self) -> &Voters {
        &self.node.store().voters
    }

    /// Returns the index of the last local entry, committed or not.
    pub fn last(&self) -> u64 {
        self.node.raft.raft_log.last_index()
    }

    /// Returns true if this node leads and has applied an entry of its own term, and so all earlier
    /// ones.
    pub fn may_decide(&self) -> bool {
        let log = &self.node.raft.raft_log;
        self.leads() && log.term(self.applied).is_ok_and(|term| term == self.term())
    }

    /// Returns true if other nodes have committed entries that the local disk has not flushed.
    pub fn is_disk_behind(&self) -> bool {
        let log = &self.node.raft.raft_log;
        log.persisted < log.committed
    }

    /// Returns a follower's match index, as known to the leader.
    pub fn match_index(&self, follower: NodeId) -> Option<u64> {
        let progress = self.node.raft.prs().get(raft_id(follower))?;
        Some(progress.matched)
    }

    /// Proposes an entry. Returns false if this node is not the leader, or Raft drops the proposal.
    pub fn propose(&mut self, data: Vec<u8>) -> bool {
        assert!(!data.is_empty(), "empty entries are reserved for Raft");
        self.leads() && self.node.propose(Vec::new(), data).is_ok()
    }

    /// Returns true on the leader while a proposed voter change is not applied.
    pub fn is_changing_voters(&self) -> bool {
        self.node.raft.pending_conf_index > self.node.raft.raft_log.applied
    }

    /// Proposes a voter change. Returns false if it is not possible now.
    pub fn propose_voters(&mut self, change: Change) -> bool {
        // Only one change may be pending. The crate would turn a second one into an empty entry.
        let is_pending = self.is_changing_voters();
        // There are no snapshots while two nodes join, so they must not lack any earlier entry.
        let lacks = |node: &NodeId| self.match_index(*node) != Some(self.last());
        let is_early = matches!(change, Change::Pair(both) if both.iter().any(lacks));
        let raft = self.voters().change(change);
        let Some(raft) = raft.filter(|_| self.leads() && !is_pending && !is_early) else {
            return false;
        };
        let proposed = self.node.propose_conf_change(change.context(), raft);
        proposed.is_ok()
    }

    /// Transfers leadership before a shutdown. Does nothing during a transfer, which a second would
    /// abort.
    pub fn hand_over(&mut self, to: NodeId) {
        if self.node.raft.lead_transferee.is_none() {
            self.node.transfer_leader(raft_id(to));
        }
    }

    /// Starts an early election, because the leader's process is known to have exited.
    ///
    /// All other nodes detect that at the same time, and a split vote would cost `ELECTION_TICKS`.
    /// So the voter with the lowest id campaigns first, and the others slightly later. A pre-vote
    /// request that arrived before this call is answered now.
    pub fn leader_is_gone(&mut self, leader: NodeId) {
        if self.leader() != Some(leader) || leader == self.local_node {
            return;
        }
        let term = self.term();
        let mut others = self.voters().voters.iter().filter(|it| **it != leader);
        let is_first = others.all(|it| self.local_node <= *it);
        self.node.raft.become_follower(term, raft::INVALID_ID);
        self.fast_attempts = FAST_ATTEMPTS;
        // The longest announced log may belong to the dead leader.
        self.longest = LongestLog::default();
        let request = self.deferred_pre_vote.take();
        match request.filter(|request| request.term == term + 1) {
            Some(request) if self.could_vote_for(&request) => {
                let _ = self.node.step(request);
            }
            None if !is_first => {}
            _ => self.campaign(),
        }
    }

    /// Returns true if the candidate's log is at least as up to date as the local log.
    fn could_vote_for(&self, request: &Message) -> bool {
        let log = &self.node.raft.raft_log;
        log.is_up_to_date(request.index, request.log_term)
    }

    /// Returns false while a snapshot, or an entry that was discarded from memory, is not yet
    /// durable. The crate would read those entries before an election, and panic.
    fn may_campaign(&self) -> bool {
        self.node.raft.raft_log.applied >= self.node.store().before.0
    }

    fn campaign(&mut self) {
        if self.voters().voters.contains(&self.local_node) && self.may_campaign() {
            let _ = self.node.campaign();
        }
    }

    /// Reports to Raft that recent messages to this node may have been lost.
    pub fn link_was_lost(&mut self, to: NodeId) {
        self.node.report_unreachable(raft_id(to));
        self.node
            .report_snapshot(raft_id(to), SnapshotStatus::Failure);
    }

    /// Sends heartbeats now if this node leads, so that a newly connected node finds the leader.
    pub fn greet(&mut self) {
        self.node.ping();
    }

    /// Validates and handles a Raft message from another node.
    pub fn on_message(&mut self, from: NodeId, message: &[u8]) -> Result<(), MessageError> {
        self.on_message_with(from, message, &|_| false)
    }

    /// Like `on_message`. `has_diverged` tests the data of a snapshot before it is installed.
    pub(crate) fn on_message_with(
        &mut self,
        from: NodeId,
        message: &[u8],
        has_diverged: &dyn Fn(&[u8]) -> bool,
    ) -> Result<(), MessageError> {
        let mut message = decode(message).ok_or(MessageError::Malformed)?;
        // An empty node must not vote, because it may have voted before it lost its log.
        let is_vote = matches!(
            message.get_msg_type(),
            MessageType::MsgRequestVote | MessageType::MsgRequestPreVote
        );
        // A leader that is unaware of the loss still refers to the lost entries.
        let assumes_log = match message.get_msg_type() {
            MessageType::MsgHeartbeat => message.commit > 0,
            kind => kind == MessageType::MsgHeartbeatResponse,
        };
        if self.last() == 0 && (is_vote || assumes_log || self.is_voter_in_snapshot(&message)) {
            return Ok(());
        }
        self.check(&message, has_diverged)?;
        message.from = raft_id(from);
        message.to = raft_id(self.local_node);
        let is_transfer = message.get_msg_type() == MessageType::MsgTimeoutNow;
        if self.is_outranked(&message)
            || self.prevent_double_vote(&message)
            || is_transfer && !self.may_campaign()
        {
            return Ok(());
        }
        let is_pre_vote = message.get_msg_type() == MessageType::MsgRequestPreVote;
        if is_pre_vote && self.leader().is_some() {
            self.deferred_pre_vote = Some(message.clone());
        }
        // The candidate's log is behind, so of the remaining nodes only this one can win.
        let must_lead = is_pre_vote && self.fast_attempts > 0 && !self.could_vote_for(&message);
        let candidate =
            (message.get_msg_type() == MessageType::MsgRequestVote).then_some(message.from);
        // Errors here only concern messages from nodes that have left the quorum.
        let _ = self.node.step(message);
        if candidate == Some(self.node.raft.vote) {
            // This node has voted for the candidate, so it allows the full election timeout.
            self.fast_attempts = 0;
        }
        if must_lead && self.node.raft.state != StateRole::Candidate {
            self.campaign();
        }
        Ok(())
    }

    /// Returns the next batch of work to persist, send and apply, if there is any.
    pub fn step(&mut self) -> Option<Step> {
        if !self.node.has_ready() {
            return None;
        }
        let mut ready = self.node.ready();
        let mut step = Step {
            number: ready.number(),
            messages: encoded(&ready.take_messages()),
            ..Step::default()
        };
        let mut later = ready.take_persisted_messages();
        if self.durable_term == self.term() && !is_planted("heartbeats wait for the disk") {
            let early = Vec::from_iter(later.extract_if(.., |it| claims_only_term(it)));
            step.messages.extend(encoded(&early));
        }
        let entries = ready.take_entries();
        let must_sync = ready.must_sync();
        let store = self.node.mut_store();
        if let Some(hard) = ready.hs() {
            store.hard = hard.clone();
        }
        let snapshot = ready.snapshot().clone();
        if !snapshot.is_empty() {
            let header = snapshot.get_metadata();
            let voters = Voters::of(header.get_conf_state());
            store.reset(header.index, header.term, voters);
            self.applied = header.index;
            step.snapshot = Some(CommittedEntry {
                index: header.index,
                term: header.term,
                data: Some(snapshot.data.to_vec()),
            });
        }
        store.append(&entries);
        step.record = match &step.snapshot {
            // Entries may have followed the snapshot since the last step.
            Some(snapshot) => Some(store.checkpoint_record(snapshot.index, &store.voters)),
            None => must_sync.then(|| store.step_record(&entries)),
        };
        self.node.advance_append_async(ready);
        step.committed = self.take_committed();
        self.note_applied();
        self.held_responses
            .push_back((step.number, self.term(), encoded(&later)));
        // Two joining voters cannot catch up by a snapshot, and nothing commits without them.
        if self.voters().joining.is_none() {
            let spare = self.retention.discardable(self.applied);
            self.node.mut_store().compact(spare);
        }
        Some(step)
    }

    /// Returns newly committed entries, even if they are not yet durable locally, which the crate
    /// would wait for. A node with a hung disk must still learn the new leaders of its partitions.
    fn take_committed(&mut self) -> Vec<CommittedEntry> {
        let committed = self.node.raft.raft_log.committed;
        let entries = self.node.store().between(self.applied, committed);
        entries.iter().map(|entry| self.apply(entry)).collect()
    }

    fn apply(&mut self, entry: &Entry) -> CommittedEntry {
        self.applied = entry.index;
        if let Some(change) = Change::of(entry)
            && let Some(raft) = self.voters().change(change)
        {
            let store = self.node.mut_store();
            store.voters.apply(change);
            // The cached snapshot lists the old members, and a node that is not listed rejects it.
            store.snapshot = None;
            if let Change::Learner(node) = change {
                // Reset the node's progress: after a disk loss its earlier acknowledgements are
                // void.
                let _ = self.node.apply_conf_change(&removal(node));
            }
            let applied = self.node.apply_conf_change(&raft);
            debug_assert!(applied.is_ok(), "{change:?}: {applied:?}");
        }
        to_committed(entry)
    }

    /// Reports the applied index to Raft, unless it is not yet durable.
    fn note_applied(&mut self) {
        let log = &self.node.raft.raft_log;
        if self.applied > log.applied && self.applied <= log.committed.min(log.persisted) {
            self.node.advance_apply_to(self.applied);
        }
    }

    /// Marks all steps up to `number` as durable, and returns the responses that waited for them.
    pub fn on_persisted(&mut self, number: u64) -> Vec<(NodeId, Vec<u8>)> {
        self.node.on_persist_ready(number);
        self.note_applied();
        let mut messages = Vec::new();
        while let Some((_, term, later)) = self.held_responses.pop_front_if(|it| it.0 <= number) {
            self.durable_term = term;
            messages.extend(later);
        }
        messages
    }

    /// Returns the index of the last entry that `step` has returned as committed.
    pub fn applied(&self) -> u64 {
        self.applied
    }

    /// Returns the term of the last applied entry.
    pub fn applied_term(&self) -> u64 {
        self.node.raft.raft_log.term(self.applied).unwrap_or(0)
    }

    /// Returns a record that replaces all earlier ones, provided that the metadata log is durable
    /// up to `applied()`.
    pub fn checkpoint_record(&self) -> Vec<u8> {
        let store = self.node.store();
        store.checkpoint_record(self.applied, &store.voters)
    }

    /// Returns true if a follower needs a snapshot. The caller must then call `offer_snapshot`.
    pub fn wants_snapshot(&self) -> bool {
        self.node.store().is_snapshot_wanted.take()
    }

    /// Provides a snapshot at the applied index for lagging followers. It is ignored during joint
    /// consensus, which a snapshot cannot represent, and is requested again later.
    pub fn offer_snapshot(&mut self, data: Vec<u8>) {
        if self.voters().joining.is_some() {
            return;
        }
        let (index, term) = (self.applied, self.applied_term());
        self.retention.on_snapshot(index);
        let store = self.node.mut_store();
        let mut snapshot = Snapshot::default();
        let header = snapshot.mut_metadata();
        header.index = index;
        header.term = term;
        header.set_conf_state(store.voters.state());
        snapshot.data = data.into();
        store.snapshot = Some(snapshot);
    }
}

/// Returns true for a message that promises nothing about the sender's log or vote. It need not
/// wait for a flush, so a saturated disk does not cost the leader its quorum.
fn claims_only_term(message: &Message) -> bool {
    use MessageType::{MsgHeartbeatResponse, MsgRequestPreVote, MsgRequestPreVoteResponse};
    let kinds = [
        MsgHeartbeatResponse,
        MsgRequestPreVote,
        MsgRequestPreVoteResponse,
    ];
    kinds.contains(&message.get_msg_type())
}

fn to_committed(entry: &Entry) -> CommittedEntry {
    let is_control = entry.data.is_empty() || Change::of(entry).is_some();
    CommittedEntry {
        index: entry.index,
        term: entry.term,
        data: (!is_control).then(|| entry.data.to_vec()),
    }
}

fn encoded(messages: &[Message]) -> Vec<(NodeId, Vec<u8>)> {
    let all = messages.iter();
    all.filter_map(|message| Some((node(message.to), encode(message)?)))
        .collect()
}

#[cfg(test)]
mod tests;
