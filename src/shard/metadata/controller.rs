//! The metadata controller on shard 0.
//!
//! A proposed command is validated by the metadata state machine, written to the metadata log and
//! applied by every shard before the response is sent. A client that creates a topic therefore
//! finds it on any shard.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};

use crate::message::{Message, Outbox, Outcome};
use crate::timers::Token;
use thalweg_base::{NodeId, ShardId, Ticks};
use thalweg_cluster::deadline::{Deadline, Pauses};
use thalweg_cluster::{
    Change, Command, MetadataLog, MetadataOwner, ProposalToken, QuorumLog, Refusal, Settlement,
};
use thalweg_journal::{Journal, JournalError};
use thalweg_log::LeaderEpoch;

/// The node is not registered yet. `Controller::ready` returns the shard that has to wait.
pub struct NotReady;

/// The log that commits metadata commands.
enum Backend {
    /// The local log of a standalone node.
    Standalone(MetadataLog),
    /// The Raft log of a cluster, whichever node leads it.
    Quorum(Box<QuorumLog>),
    /// The node has not found its quorum yet. Nothing is committed in this state.
    Unknown(Option<MetadataLog>),
}

/// The metadata log, and the proposals that are not answered yet.
pub struct Controller {
    backend: Backend,
    /// The number of shards of this node.
    shard_count: usize,
    next_id: u64,
    /// The request of each undecided command, and the command's index in it.
    pending: HashMap<ProposalToken, (RequestId, usize)>,
    requests: BTreeMap<RequestId, Request>,
    /// Commands that the journal was too busy for, in order: proposed again in the next turn, and
    /// before any later one.
    retries: VecDeque<Proposal>,
    /// The time of the current turn.
    now: Ticks,
    pauses: Pauses,
    /// Replies that wait until every shard has applied the metadata version given first.
    replies: VecDeque<(u64, ShardId, Message)>,
    shard_id: ShardId,
    /// The metadata version of each shard that has a copy.
    applied: BTreeMap<ShardId, u64>,
    /// Shards that asked for the metadata before the node was registered.
    waiting_to_join: Vec<ShardId>,
    /// Shards whose partitions are open.
    joined: BTreeSet<ShardId>,
    /// The latest leader epoch among the joined shards' partitions.
    latest_epoch: LeaderEpoch,
    /// The node is registered, and other shards may have the metadata.
    ready: bool,
    /// The journal has failed.
    is_abandoned: bool,
}

/// A command that the log has not accepted yet.
struct Proposal {
    token: ProposalToken,
    command: Command,
    deadline: Option<Deadline>,
}

impl Backend {
    /// Proposes a command. Returns false if the caller must retry later.
    fn propose(&mut self, journal: &mut Journal, it: &Proposal) -> bool {
        match self {
            Self::Standalone(log) => log.propose(journal, &it.command, it.token),
            Self::Quorum(log) => {
                log.propose_until(&it.command, it.token, it.deadline);
                true
            }
            Self::Unknown(_) => false,
        }
    }

    fn settle(&mut self, journal: &mut Journal) -> Vec<Settlement> {
        match self {
            Self::Standalone(log) => log.settle(journal),
            Self::Quorum(log) => log.settle(journal),
            Self::Unknown(_) => Vec::new(),
        }
    }

    fn abandon(&mut self) -> Vec<ProposalToken> {
        match self {
            Self::Standalone(log) => log.abandon(),
            Self::Quorum(log) => log.abandon(),
            Self::Unknown(_) => Vec::new(),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct RequestId(u64);

/// Commands that one shard proposed together.
#[derive(Debug)]
struct Request {
    from: ShardId,
    token: Token,
    /// The outcome of each command, or `None` while it is pending.
    outcomes: Vec<Option<Outcome>>,
}

impl Controller {
    pub fn new(log: MetadataLog, shard_id: ShardId, shards: &[ShardId]) -> Self {
        let version = log.metadata().version();
        Self::with(Backend::Standalone(log), version, shard_id, shards)
    }

    /// Creates the controller of a cluster member. If `log` is `Err`, the node has no quorum state,
    /// and `found` or `join_quorum` must follow.
    pub fn for_cluster(
        log: Result<QuorumLog, MetadataLog>,
        shard_id: ShardId,
        shards: &[ShardId],
    ) -> Self {
        let backend = match log {
            Ok(log) => Backend::Quorum(Box::new(log)),
            Err(archive) => Backend::Unknown(Some(archive)),
        };
        Self::with(backend, 0, shard_id, shards)
    }

    fn with(backend: Backend, version: u64, shard_id: ShardId, shards: &[ShardId]) -> Self {
        Self {
            backend,
            shard_count: shards.len(),
            next_id: 0,
            pending: HashMap::new(),
            requests: BTreeMap::new(),
            retries: VecDeque::new(),
            now: Ticks(0),
            pauses: Pauses::default(),
            replies: VecDeque::new(),
            shard_id,
            applied: BTreeMap::from([(shard_id, version)]),
            waiting_to_join: Vec::new(),
            joined: BTreeSet::new(),
            latest_epoch: LeaderEpoch(0),
            ready: false,
            is_abandoned: false,
        }
    }

    /// Returns the quorum log, if this node belongs to a quorum.
    pub fn quorum(&mut self) -> Option<&mut QuorumLog> {
        match &mut self.backend {
            Backend::Quorum(log) => Some(log),
            Backend::Standalone(_) | Backend::Unknown(_) => None,
        }
    }

    /// Returns a shared reference to the quorum log, if this node belongs to a quorum.
    pub fn quorum_ref(&self) -> Option<&QuorumLog> {
        match &self.backend {
            Backend::Quorum(log) => Some(log),
            Backend::Standalone(_) | Backend::Unknown(_) => None,
        }
    }

    /// Returns whether this node has standalone metadata that it has never shared with a quorum.
    pub fn was_standalone(&self) -> bool {
        let is_standalone = |log: &MetadataLog| {
            let metadata = log.metadata();
            let is_enrolled = metadata
                .nodes()
                .any(|(node, _)| metadata.member(node).is_some());
            let is_first = metadata.version() > 0 && !is_enrolled;
            is_first || log.belongs() == Some(MetadataOwner::Standalone)
        };
        matches!(&self.backend, Backend::Unknown(Some(log)) if is_standalone(log))
    }

    /// Returns whether this node was a quorum member and has lost its metadata.
    pub fn has_lost(&self) -> bool {
        matches!(&self.backend, Backend::Unknown(Some(log)) if log.is_lost())
    }

    /// Returns whether this node has yet to found or join a quorum.
    pub fn is_undecided(&self) -> bool {
        matches!(self.backend, Backend::Unknown(_))
    }

    /// Founds a new cluster from the local metadata. It can be repeated after an error.
    pub fn found(
        &mut self,
        node: NodeId,
        cluster_id: &str,
        journal: &mut Journal,
        seed: u64,
    ) -> Result<(), JournalError> {
        if let Backend::Unknown(archive) = &mut self.backend
            && let Some(archive) = archive.take()
        {
            match QuorumLog::try_bootstrap(node, archive, cluster_id, journal, seed) {
                Ok(log) => self.backend = Backend::Quorum(Box::new(log)),
                Err((error, archive)) => {
                    self.backend = Backend::Unknown(Some(*archive));
                    return Err(error);
                }
            }
        }
        Ok(())
    }

    /// Prepares to be admitted to an existing quorum.
    pub fn join_quorum(&mut self, node: NodeId, journal: &Journal, seed: u64) {
        if let Backend::Unknown(archive) = &mut self.backend
            && let Some(archive) = archive.take()
        {
            self.backend = Backend::Quorum(Box::new(QuorumLog::join(node, archive, journal, seed)));
        }
    }

    /// Sets the time against which deadlines are checked. Must precede `propose`, `settle` and the
    /// quorum's messages in each turn.
    #[inline]
    pub fn set_time(&mut self, now: Ticks) {
        self.now = now;
        let version = match &mut self.backend {
            Backend::Quorum(log) => {
                log.set_time(now);
                log.metadata().version()
            }
            Backend::Standalone(_) | Backend::Unknown(_) => 0,
        };
        // There are no ticks before the start is complete, or after a failure of the journal.
        if self.all_joined() && !self.is_abandoned {
            self.pauses.on_turn(now, version);
        }
    }

    /// Proposes `commands` in order. `Message::Proposed` follows when all are decided, durable and
    /// applied by every shard, or have missed the `deadline` of a client's request.
    pub fn propose(
        &mut self,
        journal: &mut Journal,
        from: ShardId,
        token: Token,
        commands: Vec<Command>,
        deadline: Option<Deadline>,
    ) {
        let id = RequestId(self.next_id);
        self.next_id += 1;
        let request = Request {
            from,
            token,
            outcomes: vec![None; commands.len()],
        };
        self.requests.insert(id, request);
        let deadline = deadline.map(|it| self.pauses.backdated(it));
        for (index, command) in commands.into_iter().enumerate() {
            let token = ProposalToken(self.next_id);
            self.next_id += 1;
            self.pending.insert(token, (id, index));
            let proposal = Proposal {
                token,
                command,
                deadline,
            };
            if !self.retries.is_empty() || !self.submit(journal, &proposal) {
                self.retries.push_back(proposal);
            }
        }
    }

    /// Passes a command to the log, or fails it if it is late. Returns false if it must be retried.
    fn submit(&mut self, journal: &mut Journal, proposal: &Proposal) -> bool {
        let is_late = |deadline: Deadline| deadline.decide_by() <= self.now;
        if proposal.deadline.is_some_and(is_late) {
            self.record(proposal.token, Err(Refusal::NoController));
            return true;
        }
        self.backend.propose(journal, proposal)
    }

    /// Returns the changes that have become durable, in order. Call `publish` with them.
    pub fn settle(&mut self, journal: &mut Journal) -> Vec<Change> {
        while let Some(proposal) = self.retries.pop_front() {
            if !self.submit(journal, &proposal) {
                self.retries.push_front(proposal);
                break;
            }
        }
        let mut changes = Vec::new();
        let settlements = self.backend.settle(journal);
        if settlements.is_empty() {
            return changes;
        }
        for settlement in settlements {
            if let Ok(change) = &settlement.outcome {
                changes.push(change.clone());
            }
            if let Some(token) = settlement.token {
                self.record(token, settlement.outcome);
            }
        }
        changes
    }

    /// Returns true if `publish` may have a request to complete.
    pub fn has_requests(&self) -> bool {
        !self.requests.is_empty()
    }

    /// Returns true if a standalone node has nothing to settle or to answer, as in most turns.
    #[inline]
    pub fn is_settled(&self) -> bool {
        matches!(&self.backend, Backend::Standalone(log) if log.is_settled())
            && self.retries.is_empty()
            && !self.has_requests()
    }

    /// Sends `changes`, which lead to `version`, to the other shards. The requests that are decided
    /// get their replies once every shard has applied them.
    pub fn publish(&mut self, version: u64, changes: &[Change], out: &mut Outbox) {
        // The fast path, taken in most turns.
        if changes.is_empty() && self.requests.is_empty() {
            return;
        }
        if !changes.is_empty() {
            let others = self.applied.keys().filter(|shard| **shard != self.shard_id);
            for shard in others {
                let changes = changes.to_vec();
                out.push_back((*shard, Message::Changes { changes }));
            }
        }
        let done = |request: &Request| request.outcomes.iter().all(Option::is_some);
        for (_, request) in self.requests.extract_if(.., |_, request| done(request)) {
            let message = Message::Proposed {
                token: request.token,
                outcomes: request.outcomes.into_iter().flatten().collect(),
            };
            self.replies.push_back((version, request.from, message));
        }
        self.send_replies(out);
    }

    /// Records that a shard has applied the metadata up to `version`, and sends the replies now
    /// due.
    pub fn applied(&mut self, shard: ShardId, version: u64, out: &mut Outbox) {
        self.applied.insert(shard, version);
        self.send_replies(out);
    }

    /// Fails all pending commands after a journal failure. No further command is committed.
    pub fn abandon(&mut self, version: u64, out: &mut Outbox) {
        self.is_abandoned = true;
        let stopped = || Err(Refusal::Journal(JournalError::Stopped));
        for proposal in self.backend.abandon() {
            self.record(proposal, stopped());
        }
        for proposal in std::mem::take(&mut self.retries) {
            self.record(proposal.token, stopped());
        }
        self.publish(version, &[], out);
    }

    /// Handles a shard's request for the metadata.
    pub fn join(&mut self, shard: ShardId, version: u64) -> Result<(), NotReady> {
        if !self.ready {
            self.waiting_to_join.push(shard);
            return Err(NotReady);
        }
        self.applied.insert(shard, version);
        Ok(())
    }

    pub fn is_ready(&self) -> bool {
        self.ready
    }

    /// Returns whether a proposal is ready to be sent in the next turn.
    pub fn has_unsent(&self) -> bool {
        self.quorum_ref()
            .is_some_and(QuorumLog::has_unsent_commands)
    }

    /// Marks the node as registered, and returns the shards that are waiting for the metadata.
    pub fn ready(&mut self) -> Vec<ShardId> {
        self.ready = true;
        std::mem::take(&mut self.waiting_to_join)
    }

    /// Records that a shard has opened its partitions, whose latest leader epoch is `epoch`.
    pub fn joined(&mut self, shard: ShardId, epoch: LeaderEpoch) {
        self.joined.insert(shard);
        self.latest_epoch = self.latest_epoch.max(epoch);
    }

    pub fn latest_epoch(&self) -> LeaderEpoch {
        self.latest_epoch
    }

    pub fn all_joined(&self) -> bool {
        self.ready && self.joined.len() + 1 == self.shard_count
    }

    /// Returns whether all proposals are complete, or none can complete because the quorum has no
    /// leader or the local journal has failed.
    pub fn is_idle(&self) -> bool {
        let is_cut_off = match &self.backend {
            Backend::Quorum(log) => self.is_abandoned || log.leader().is_none(),
            Backend::Standalone(_) => false,
            Backend::Unknown(_) => true,
        };
        is_cut_off || (self.requests.is_empty() && self.replies.is_empty())
    }

    fn record(&mut self, proposal: ProposalToken, outcome: Outcome) {
        let Some((id, index)) = self.pending.remove(&proposal) else {
            return;
        };
        if let Some(request) = self.requests.get_mut(&id) {
            request.outcomes[index] = Some(outcome);
        }
    }

    fn send_replies(&mut self, out: &mut Outbox) {
        let applied_by_all = self.applied.values().copied().min().unwrap_or(u64::MAX);
        while let Some((_, to, message)) = self.replies.pop_front_if(|it| it.0 <= applied_by_all) {
            out.push_back((to, message));
        }
    }
}
