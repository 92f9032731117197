//! The replicated metadata log. Any node proposes commands, the controller (the Raft leader)
//! decides them, a majority persists them, and all nodes apply them in the same order.
//!
//! Each Raft entry names its proposer, which learns of its success by applying it. Only rejections
//! get a response. It carries the `Metadata::version` that the rejection is based on, and the
//! proposer recomputes the reason. After a controller change, pending commands are resent once all
//! entries of earlier terms are applied locally, so that no command runs twice.
//!
//! A client's command has a deadline. Its proposer gives it up then (`forward`), the controller
//! checks it before the decision (`held`), and a delayed one never undoes a later one (`recent`).
//!
//! Committed changes are stored in the metadata stream, as on a single node. The quorum stream
//! holds votes and Raft entries, and is compacted when it grows long.

mod bootstrap;
mod decisions;
mod forward;
mod held;
mod recent;
mod recover;
mod rejections;
mod storage;

use std::collections::{BTreeMap, VecDeque};

pub use self::recover::BootJournal;

use self::forward::PendingCommand;
use self::held::{Held, Probe};
use self::recent::{CommandId, RecentChanges};
use super::change::{Change, ChangeKind};
use super::command::Command;
use super::encode::{Logged, change_of, decode};
use super::metadata::Metadata;
use super::metadata_log::{MetadataError, MetadataLog, ProposalToken, Settlement};
use super::ownership::MetadataOwner;
use super::quorum::{
    Change as VoterChange, CommittedEntry, In, MessageError, Out, Quorum, RaftLogSummary, Voters,
};
use super::record_stream::{RecordStream, read_records};
use super::snapshot;
use thalweg_base::liveness::STALLED_TICKS_MAX;
use thalweg_base::{NodeId, Ticks};
use thalweg_journal::{Journal, Sequence, StreamId};
use thalweg_runtime::Directory;

const RAFT: u8 = 0;
const PROPOSE: u8 = 1;
const REFUSED: u8 = 2;
const PROPOSE_FOR_CLIENT: u8 = 3;
const PROBE: u8 = 4;
const PROBE_RESPONSE: u8 = 5;
const EXPIRED: u8 = 6;
const SUPERSEDED: u8 = 7;

/// The bit of an entry's id that marks a client's command. No node's ids have it.
const OF_CLIENT: u64 = 1 << 63;

/// An encoded message for another quorum node, with its destination.
pub type QuorumMessage = (NodeId, Vec<u8>);

/// The proposer of a command. `id` is unique on that node, and new each time that it is sent.
#[derive(Clone, Copy, Debug)]
struct Origin {
    node: NodeId,
    id: u64,
    client: Option<ClientOrigin>,
}

/// What the controller knows about the request behind a client's command.
#[derive(Clone, Copy, Debug)]
struct ClientOrigin {
    command: CommandId,
    /// As in `Deadline`.
    known_version: u64,
    /// Whether the command was resent or has waited, so that later requests may have overtaken it.
    is_delayed: bool,
}

/// A rejection that is delivered once the metadata is applied up to `version`.
struct Refused {
    version: u64,
    node: NodeId,
    id: u64,
    verdict: Verdict,
}

/// Why the controller has rejected a command. The values are the kinds of the messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
enum Verdict {
    /// The metadata does not allow the command. Its proposer computes the reason.
    Invalid = REFUSED,
    Expired = EXPIRED,
    Superseded = SUPERSEDED,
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
    held: Held,
    /// The clients' changes that are applied locally, and those that this controller has proposed.
    recently_applied: RecentChanges,
    recently_proposed: RecentChanges,
    /// The version after which this process has seen every change, rather than a snapshot.
    seen_since: u64,
    /// The time of the current turn: see `set_time`.
    now: Ticks,
    /// The last committed index, and the ticks for which later entries have waited for their
    /// commit.
    uncommitted: (u64, u32),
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
    has_balance_start: bool,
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
        let Some(quorum) = Quorum::restored_with_seed(local_node, &records, version, seed) else {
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
        applied_log.begin_history(quorum.applied_term());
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
        let seen_since = applied_log.metadata().version();
        Self {
            local_node,
            quorum,
            applied_log,
            speculative: None,
            committed: VecDeque::new(),
            applied_term,
            deferred: Vec::new(),
            held: Held::default(),
            recently_applied: RecentChanges::default(),
            recently_proposed: RecentChanges::default(),
            seen_since,
            now: Ticks(0),
            uncommitted: (0, 0),
            pending: BTreeMap::new(),
            // Random, because entries from an earlier incarnation may still be in flight.
            next_id: seed % (OF_CLIENT / 2),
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
            has_balance_start: false,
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
        self.held.is_probe_due = true;
        let (committed, (before, ticks)) = (self.quorum.applied(), self.uncommitted);
        let waits = committed == before && committed < self.quorum.last();
        self.uncommitted = (committed, if waits { ticks.saturating_add(1) } else { 0 });
    }

    /// Returns true if changes have long waited for a commit, as when most voters' disks hang.
    pub fn is_stalled(&self) -> bool {
        self.uncommitted.1 >= 2 * STALLED_TICKS_MAX
    }

    /// Returns true if the voters have committed what this node's disk has not flushed.
    pub fn is_disk_behind(&self) -> bool {
        self.quorum.is_disk_behind()
    }

    /// Sets the time against which deadlines are checked. Must precede `on_message` and `settle` in
    /// each turn.
    pub fn set_time(&mut self, now: Ticks) {
        self.now = now;
        self.recently_applied.expire(now);
        self.recently_proposed.expire(now);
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
            let term = self.quorum.term();
            let kind = ChangeKind::ControllerEpoch { term };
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
    /// command is rejected or has no effect; for those of clients see `recent`.
    pub fn link_began(&mut self, to: NodeId) {
        self.quorum.link_was_lost(to);
        self.quorum.greet();
        self.quorum.announce_term(to);
        // The peer may be the controller, even if this node does not know that yet.
        self.resend_commands();
    }

    /// Returns true if this node is the Raft leader and has applied all entries of earlier terms.
    pub fn is_active_controller(&self) -> bool {
        self.speculative.is_some()
    }

    /// Handles a message from another node: one of Raft, a command, a probe or a rejection.
    pub fn on_message(&mut self, from: NodeId, message: &[u8]) -> Result<(), MessageError> {
        let (kind, rest) = message.split_first().ok_or(MessageError::Malformed)?;
        let mut bytes = In(rest);
        let handled = match *kind {
            RAFT => {
                let has_diverged = |data: &[u8]| self.applied_log.must_refuse(data);
                return self.quorum.on_message_with(from, rest, &has_diverged);
            }
            PROPOSE => self.on_command(from, bytes),
            PROPOSE_FOR_CLIENT => self.on_client_command(from, bytes),
            PROBE => Probe::read(&mut bytes).map(|probe| self.on_probe(from, probe)),
            PROBE_RESPONSE => self.on_probe_response(from, bytes),
            REFUSED => self.on_rejection(Verdict::Invalid, bytes),
            EXPIRED => self.on_rejection(Verdict::Expired, bytes),
            SUPERSEDED => self.on_rejection(Verdict::Superseded, bytes),
            _ => None,
        };
        handled.ok_or(MessageError::Malformed)
    }

    /// Rejects an unknown command from a node that runs a newer release.
    fn refuse_unknown(&mut self, origin: Origin) {
        thalweg_base::warn!(
            node = origin.node.0,
            "a node of a newer version has proposed an unknown metadata change: it is refused \
             until this node runs the newer version, too"
        );
        self.reject(origin, Verdict::Invalid);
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
            self.decide_held();
            self.settle_refusals();
            if !self.step(journal) {
                break;
            }
        }
        self.expire_commands();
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
            self.seen_since = snapshot.index;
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
        let framed = |(to, message): QuorumMessage| (to, [&[RAFT], &message[..]].concat());
        self.outbox.extend(messages.into_iter().map(framed));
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
            let mut pending = None;
            if let Some((node, id)) = origin {
                let first_id = id & !OF_CLIENT;
                if id != first_id {
                    (self.recently_applied).record(&change, CommandId { node, first_id });
                }
                if node == self.local_node {
                    pending = self.take_pending(first_id);
                }
            }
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
                    self.recently_proposed = RecentChanges::default();
                }
                self.deferred.clear();
                self.held.clear();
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

/// The node that has proposed an entry, and the entry's id there.
type Proposer = (NodeId, u64);

/// Decodes a committed entry into its proposer and its change, given the preceding state.
fn decode_entry(
    entry: &CommittedEntry,
    before: &Metadata,
) -> Result<(Option<Proposer>, Change), &'static str> {
    let Some(data) = &entry.data else {
        let version = entry.index;
        let kind = ChangeKind::ControllerEpoch { term: entry.term };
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
    Ok((Some((NodeId(origin.0), origin.1)), change))
}

#[cfg(test)]
mod tests;
