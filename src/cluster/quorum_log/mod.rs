//! The replicated metadata log. Any node proposes commands, the controller (the Raft leader)
//! decides them, a majority persists them, and all nodes apply them in the same order.
//!
//! Each Raft entry names its proposer, which learns of its success by applying it. Only rejections
//! get a response. It carries the `Metadata::version` that the rejection is based on, and the
//! proposer recomputes the reason. After a controller change, pending commands are resent once all
//! entries of earlier terms are applied locally, so that no command runs twice.
//!
//! Committed changes are stored in the metadata stream, as on a single node. The quorum stream
//! holds votes and Raft entries, and is compacted when it grows long.

mod bootstrap;
mod forward;
mod recover;
mod rejections;
mod storage;

use std::collections::{BTreeMap, VecDeque};

use super::change::{Change, ChangeKind};
use super::command::Command;
use super::encode::{Logged, change_of, decode, encode_change_after};
use super::metadata::Metadata;
use super::metadata_log::{MetadataError, MetadataLog, ProposalToken, Settlement};
use super::ownership::MetadataOwner;
use super::quorum::{
    Change as VoterChange, CommittedEntry, In, MessageError, Out, Quorum, RaftLogSummary, Voters,
};
use super::record_stream::{RecordStream, read_records};
use super::snapshot;
use thalweg_base::NodeId;
use thalweg_journal::{Journal, Sequence, StreamId};
use thalweg_runtime::Directory;

const RAFT: u8 = 0;
const PROPOSE: u8 = 1;
const REFUSED: u8 = 2;

/// An encoded message for another quorum node, with its destination.
pub type QuorumMessage = (NodeId, Vec<u8>);

/// The proposer of an entry. `id` is unique on that node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Origin {
    node: NodeId,
    id: u64,
}

/// A local command that has no result yet.
struct PendingCommand {
    token: ProposalToken,
    command: Command,
    /// The Raft term in which the command was last sent to the controller.
    sent_in_term: Option<u64>,
    /// The request ids under which the command was sent, newest last. A success under any id
    /// completes it, but a rejection only under the newest, because a retry may be accepted.
    sent_as: Vec<u64>,
    /// What replaces the command if it cannot be sent at once, or is sent again.
    if_delayed: Option<Command>,
}

/// A rejection that is delivered once the metadata is applied up to `version`.
struct Refused {
    version: u64,
    origin: Origin,
}

/// A Raft step whose record is not yet durable.
struct UnflushedStep {
    number: u64,
    /// The write group of the record, or `None` while it waits for journal capacity.
    group: Option<Sequence>,
    /// The record, until it is staged. A step may have none.
    record: Option<Vec<u8>>,
}

/// One node's Raft state, its committed metadata, and its pending commands.
pub struct QuorumLog {
    local_node: NodeId,
    quorum: Quorum,
    /// The log of all committed changes that are applied locally.
    applied_log: MetadataLog,
    /// On the active controller, the metadata including its uncommitted proposals.
    speculative: Option<Metadata>,
    /// Committed entries that are not yet applied.
    committed: VecDeque<CommittedEntry>,
    /// The term of the last applied entry. All commits of earlier terms are applied.
    applied_term: u64,
    /// Commands that arrived while this Raft leader could not process them.
    deferred: Vec<(Origin, Command)>,
    pending: BTreeMap<u64, PendingCommand>,
    next_id: u64,
    refused: Vec<Refused>,
    unflushed: VecDeque<UnflushedStep>,
    stream: RecordStream,
    records_bytes: u64,
    /// Whether the stream has records, possibly unreadable, from an earlier quorum membership.
    has_stale_records: bool,
    /// Whether the quorum has committed a change that only a newer release understands.
    is_outdated: bool,
    outbox: Vec<QuorumMessage>,
    settled: Vec<Settlement>,
    is_replaced: bool,
    placements: u64,
}

impl QuorumLog {
    /// Restores the Raft state at startup. The inner `Err` returns the metadata log if this node
    /// has no usable Raft state.
    pub fn open(
        local_node: NodeId,
        mut applied_log: MetadataLog,
        journal: &mut Journal,
        directory: &mut dyn Directory,
        seed: u64,
    ) -> Result<Result<Self, MetadataLog>, MetadataError> {
        if journal.range(StreamId::QUORUM).is_none() {
            return Ok(Err(applied_log));
        }
        let slices = match read_records(journal, directory, StreamId::QUORUM) {
            Ok(slices) => slices,
            Err(error) => {
                // With a lost vote, this node could vote twice in one term.
                thalweg_base::error!(
                    ?error,
                    "this node's Raft log is damaged: it rejoins the quorum as a learner"
                );
                return Ok(Err(applied_log));
            }
        };
        let records: Vec<&[u8]> = slices.iter().map(|slice| &slice.payload[..]).collect();
        let version = applied_log.metadata().version();
        let Some(quorum) = Quorum::restored(local_node, &records, version) else {
            let owner =
                MetadataOwner::classify(local_node, &applied_log, RaftLogSummary::of(&records));
            applied_log.owner = Some(match owner {
                // The node stopped after installing a snapshot, but before recording it in the Raft
                // log.
                MetadataOwner::Diverged if !applied_log.has_changes() => MetadataOwner::Shared,
                owner => owner,
            });
            return Ok(Err(applied_log));
        };
        let mut log = Self::new(local_node, quorum, applied_log, journal, seed);
        log.records_bytes = records.iter().map(|record| record.len() as u64).sum();
        log.has_stale_records = false;
        Ok(Ok(log))
    }

    /// Starts without Raft state, and waits for the controller to add this node.
    pub fn join(
        local_node: NodeId,
        applied_log: MetadataLog,
        journal: &Journal,
        seed: u64,
    ) -> Self {
        let quorum = Quorum::joining(local_node);
        Self::new(local_node, quorum, applied_log, journal, seed)
    }

    /// Creates a log that appends after any records of an earlier quorum membership.
    fn new(
        local_node: NodeId,
        quorum: Quorum,
        applied_log: MetadataLog,
        journal: &Journal,
        seed: u64,
    ) -> Self {
        let applied_term = quorum.applied_term();
        Self {
            local_node,
            quorum,
            applied_log,
            speculative: None,
            committed: VecDeque::new(),
            applied_term,
            deferred: Vec::new(),
            pending: BTreeMap::new(),
            // Random, because entries from an earlier incarnation may still be in flight.
            next_id: seed & (u64::MAX >> 1),
            refused: Vec::new(),
            unflushed: VecDeque::new(),
            stream: RecordStream::at_end(journal, StreamId::QUORUM),
            records_bytes: 0,
            has_stale_records: journal.range(StreamId::QUORUM).is_some(),
            is_outdated: false,
            outbox: Vec::new(),
            settled: Vec::new(),
            is_replaced: false,
            placements: 0,
        }
    }

    /// Returns the committed metadata, as far as it is applied locally.
    pub fn metadata(&self) -> &Metadata {
        self.applied_log.metadata()
    }

    pub fn leader(&self) -> Option<NodeId> {
        self.quorum.leader()
    }

    pub fn leads(&self) -> bool {
        self.quorum.leads()
    }

    pub fn term(&self) -> u64 {
        self.quorum.term()
    }

    pub fn voters(&self) -> &Voters {
        self.quorum.voters()
    }

    /// Returns a follower's Raft match index, as known to the leader.
    pub fn match_index(&self, follower: NodeId) -> Option<u64> {
        self.quorum.match_index(follower)
    }

    /// Returns the index of the last local Raft entry, committed or not.
    pub fn last(&self) -> u64 {
        self.quorum.last()
    }

    pub fn tick(&mut self) {
        self.quorum.tick();
    }

    /// Returns true on the controller while `voters` lacks a change that it has proposed.
    pub fn is_changing_voters(&self) -> bool {
        self.quorum.is_changing_voters()
    }

    pub fn change_voters(&mut self, change: VoterChange) -> bool {
        let Some(speculative) = &mut self.speculative else {
            return false;
        };
        let changed = self.quorum.propose_voters(change);
        if changed {
            // The voter change occupies a Raft index, and so advances `Metadata::version`.
            let version = speculative.version() + 1;
            let kind = ChangeKind::QuorumMoved;
            speculative.apply_change(&Change { version, kind });
        }
        changed
    }

    pub fn hand_over(&mut self, to: NodeId) {
        self.quorum.hand_over(to);
    }

    /// Starts an early election, because the controller's process is known to have exited.
    pub fn leader_is_gone(&mut self, leader: NodeId) {
        self.quorum.leader_is_gone(leader);
    }

    /// Handles a new link to a node, and resends commands that may have been lost. A duplicate
    /// command is rejected or has no effect; for reassignments see `delayed`.
    pub fn link_began(&mut self, to: NodeId) {
        self.quorum.link_was_lost(to);
        self.quorum.greet();
        self.quorum.announce_term(to);
        // The peer may be the controller, even if this node does not know that yet.
        self.resend_commands();
    }

    /// Queues a command for the controller. `settle` returns its result.
    pub fn propose(&mut self, command: &Command, token: ProposalToken) {
        self.next_id += 1;
        let mut pending = PendingCommand {
            token,
            command: command.clone(),
            sent_in_term: None,
            sent_as: Vec::new(),
            if_delayed: self.metadata().delayed(command),
        };
        if self.active_controller().is_none() {
            pending.mark_delayed();
        }
        self.pending.insert(self.next_id, pending);
    }

    /// Returns true if this node is the Raft leader and has applied all entries of earlier terms.
    pub fn is_active_controller(&self) -> bool {
        self.speculative.is_some()
    }

    /// Proposes a command that originates in the controller, such as fencing. It is not retried
    /// after a failover, because the next controller decides for itself. Returns false if it has no
    /// effect.
    pub fn propose_as_controller(&mut self, command: &Command) -> bool {
        let outcome = self
            .speculative
            .as_ref()
            .map(|speculative| speculative.decide(command));
        if !matches!(outcome, Some(Ok(_))) {
            return false;
        }
        self.next_id += 1;
        let (node, id) = (self.local_node, self.next_id);
        let placements = self.placements;
        self.decide(Origin { node, id }, command);
        self.placements = placements;
        true
    }

    /// Handles a Raft message, a forwarded command or a rejection from another node.
    pub fn on_message(&mut self, from: NodeId, message: &[u8]) -> Result<(), MessageError> {
        let (kind, rest) = message.split_first().ok_or(MessageError::Malformed)?;
        let mut bytes = In(rest);
        match *kind {
            RAFT => self.quorum.on_message(from, rest),
            PROPOSE => {
                let id = bytes.u64().ok_or(MessageError::Malformed)?;
                let origin = Origin { node: from, id };
                match serde_json::from_slice(bytes.0) {
                    Ok(command) => self.decide(origin, &command),
                    Err(_) => self.refuse_unknown(origin),
                }
                Ok(())
            }
            REFUSED => {
                let (id, version) = (bytes.u64(), bytes.u64());
                let (id, version) = id.zip(version).ok_or(MessageError::Malformed)?;
                let node = self.local_node;
                let origin = Origin { node, id };
                self.refused.push(Refused { version, origin });
                Ok(())
            }
            _ => Err(MessageError::Malformed),
        }
    }

    /// Validates a command on the controller and proposes its change. A deposed controller drops
    /// the command, and the proposer resends it to the next one.
    fn decide(&mut self, origin: Origin, command: &Command) {
        let Some(speculative) = &mut self.speculative else {
            if self.quorum.leads() {
                self.deferred.push((origin, command.clone()));
            }
            return;
        };
        match speculative.decide(command) {
            Ok(change) => {
                let mut data = Out::default();
                data.u16(origin.node.0);
                data.u64(origin.id);
                data.0.extend(encode_change_after(&change, speculative));
                if self.quorum.propose(data.0) {
                    speculative.apply_change(&change);
                    self.placements += u64::from(command.is_placement());
                } else {
                    // Leadership is being transferred. If that fails, this node continues in the
                    // same term.
                    self.deferred.push((origin, command.clone()));
                }
            }
            Err(refusal) => self.on_refusal(origin, command, &refusal),
        }
    }

    /// Rejects an unknown command from a node that runs a newer release.
    fn refuse_unknown(&mut self, origin: Origin) {
        thalweg_base::warn!(
            node = origin.node.0,
            "a node of a newer version has proposed an unknown metadata change: it is refused \
             until this node runs the newer version, too"
        );
        if let Some(speculative) = &self.speculative {
            let version = speculative.version();
            self.refused.push(Refused { version, origin });
        }
    }

    /// Records that this node cannot apply the log, and must exit to be upgraded.
    fn note_outdated(&mut self, why: &'static str) {
        if !std::mem::replace(&mut self.is_outdated, true) {
            thalweg_base::error!(
                why,
                "a metadata change cannot be read: this node exits without losing data"
            );
        }
    }

    /// Drives Raft, and returns completed proposals in order; those of other nodes have no token.
    /// Must be called after journal progress and after each message.
    pub fn settle(&mut self, journal: &mut Journal) -> Vec<Settlement> {
        loop {
            self.poll_flushed(journal);
            self.apply(journal);
            self.update_role();
            self.forward_commands();
            self.settle_refusals();
            if !self.step(journal) {
                break;
            }
        }
        let unsent = self.quorum.unsent();
        self.send_raft(unsent);
        self.maybe_compact(journal);
        // The local log has no proposals of its own. This call only continues snapshots.
        let none = self.applied_log.settle(journal);
        debug_assert!(none.is_empty(), "{none:?}");
        std::mem::take(&mut self.settled)
    }

    /// Returns true if a committed change needs a newer release. The process must then exit.
    pub fn is_outdated(&self) -> bool {
        self.is_outdated
    }

    /// Returns true, after `settle`, if committed entries cannot be applied because the journal
    /// rejects writes. The local view of partition leaders may then be stale.
    pub fn is_held_up(&self) -> bool {
        !self.committed.is_empty() && !self.applied_log.is_replacing()
    }

    /// Returns true if a snapshot has replaced the metadata since the last call.
    pub fn take_replaced(&mut self) -> bool {
        std::mem::take(&mut self.is_replaced)
    }

    /// Removes and returns the outgoing messages.
    pub fn take_messages(&mut self) -> Vec<QuorumMessage> {
        std::mem::take(&mut self.outbox)
    }

    /// Processes one Raft step. Returns false if there is none.
    fn step(&mut self, journal: &mut Journal) -> bool {
        if self.quorum.wants_snapshot() && self.committed.is_empty() {
            let data = snapshot::to_bytes(self.applied_log.metadata());
            self.quorum.offer_snapshot(data);
        }
        let Some(step) = self.quorum.step() else {
            return false;
        };
        self.send_raft(step.messages);
        if let Some(snapshot) = step.snapshot
            && let Some(data) = snapshot.data
        {
            self.committed.clear();
            self.applied_term = snapshot.term;
            // The snapshot may hide the results of pending commands, so they are resent.
            self.resend_commands();
            self.is_replaced = true;
            match snapshot::from_bytes(&data) {
                Ok(metadata) => self.applied_log.replace(metadata),
                Err(why) => self.note_outdated(why),
            }
        }
        self.committed.extend(step.committed);
        self.unflushed.push_back(UnflushedStep {
            number: step.number,
            group: None,
            record: step.record,
        });
        self.write(journal);
        true
    }

    fn send_raft(&mut self, messages: Vec<QuorumMessage>) {
        let framed = messages.into_iter().map(|(to, message)| {
            let mut frame = vec![RAFT];
            frame.extend_from_slice(&message);
            (to, frame)
        });
        self.outbox.extend(framed);
    }

    /// Applies committed entries, and completes the local proposals among them.
    fn apply(&mut self, journal: &mut Journal) {
        // Raft entries must precede their metadata changes in the journal, for recovery.
        let is_written = self.unflushed.iter().all(|step| step.group.is_some());
        if self.applied_log.is_replacing() || !is_written {
            return;
        }
        while let Some(entry) = self.committed.front() {
            let (origin, change) = match decode_entry(entry, self.applied_log.metadata()) {
                Ok(read) => read,
                Err(why) => return self.note_outdated(why),
            };
            // The entry stays queued until the journal has capacity.
            if self.applied_log.append_committed(journal, &change).is_err() {
                return;
            }
            self.applied_term = entry.term;
            self.committed.pop_front();
            let local = origin.filter(|origin| origin.node == self.local_node);
            let pending = local.and_then(|origin| self.take_pending(origin.id));
            self.settled.push(Settlement {
                token: pending.map(|pending| pending.token),
                outcome: Ok(change),
            });
        }
    }

    /// Activates a new controller once it has applied all earlier entries, or deactivates a deposed
    /// one.
    fn update_role(&mut self) {
        let is_settled = self.quorum.last() == self.applied_log.metadata().version();
        let is_ready = self.committed.is_empty() && self.quorum.may_decide() && is_settled;
        match (&self.speculative, is_ready) {
            (None, true) if self.applied_term == self.quorum.term() => {
                self.speculative = Some(self.applied_log.metadata().clone());
            }
            _ if !self.quorum.leads() => {
                if self.speculative.take().is_some() {
                    // These rejections may depend on uncommitted changes. The commands go to the
                    // next controller.
                    self.refused.clear();
                }
                self.deferred.clear();
            }
            _ => {}
        }
        if self.speculative.is_some() {
            for (origin, command) in std::mem::take(&mut self.deferred) {
                self.decide(origin, &command);
            }
        }
    }

    /// Drops all pending commands after a journal failure, and returns their tokens.
    pub fn abandon(&mut self) -> Vec<ProposalToken> {
        let open = std::mem::take(&mut self.pending);
        open.into_values().map(|open| open.token).collect()
    }
}

/// Decodes a committed entry into its proposer and its change, given the preceding state.
fn decode_entry(
    entry: &CommittedEntry,
    before: &Metadata,
) -> Result<(Option<Origin>, Change), &'static str> {
    let Some(data) = &entry.data else {
        let version = entry.index;
        let kind = ChangeKind::QuorumMoved;
        return Ok((None, Change { version, kind }));
    };
    let mut bytes = In(data);
    let origin = bytes
        .u16()
        .zip(bytes.u64())
        .ok_or("the entry is too short")?;
    let Logged::Change(record) = decode(bytes.0)? else {
        return Err("the entry is not a change");
    };
    let change = change_of(record, before)?;
    if change.version != entry.index || change.version != before.version() + 1 {
        return Err("the entry has an unexpected version");
    }
    let (node, id) = (NodeId(origin.0), origin.1);
    Ok((Some(Origin { node, id }), change))
}

#[cfg(test)]
mod tests;
