//! The controller of the metadata, on shard 0.
//!
//! A proposed command is decided by the metadata state machine, written to the metadata log,
//! applied by every shard, and only then answered: whoever created a topic finds it on any shard.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};

use crate::base::{NodeId, ShardId};
use crate::cluster::{
    Belonging, Change, Command, MetadataLog, ProposalToken, QuorumLog, Refusal, Settlement,
};
use crate::journal::{Journal, JournalError};
use crate::log::LeaderEpoch;
use crate::shard::message::{Message, Outbox, Outcome};
use crate::shard::timers::Token;

/// Who decides.
enum Decider {
    /// This node alone.
    Alone(MetadataLog),
    /// A quorum of several, wherever its leader is.
    Several(Box<QuorumLog>),
    /// There may be one; it is not known yet. Nothing is decided meanwhile.
    Unknown(Option<MetadataLog>),
}

/// The metadata log, and the proposals that are not answered yet.
pub struct Controller {
    decider: Decider,
    /// All shards but this one.
    others: Vec<ShardId>,
    next_id: u64,
    /// The request of each undecided command, and the command's index in it.
    pending: HashMap<ProposalToken, (RequestId, usize)>,
    requests: BTreeMap<RequestId, Request>,
    /// Commands that the journal was too busy for, in order: proposed again in the next turn, and
    /// before any later one.
    retries: VecDeque<(ProposalToken, Command)>,
    /// Replies that wait until every shard has applied the metadata version given first.
    replies: VecDeque<(u64, ShardId, Message)>,
    own: ShardId,
    /// The metadata version of each shard that has a copy.
    applied: BTreeMap<ShardId, u64>,
    /// Shards that asked for the metadata before the node was registered.
    waiting_to_join: Vec<ShardId>,
    /// Shards whose partitions are open.
    joined: BTreeSet<ShardId>,
    /// The latest leader epoch in them.
    latest_epoch: LeaderEpoch,
    /// The node is registered, and other shards may have the metadata.
    ready: bool,
    /// The journal has failed.
    is_abandoned: bool,
}

impl Decider {
    /// False: the same is to be proposed again later.
    fn propose(&mut self, journal: &mut Journal, command: &Command, token: ProposalToken) -> bool {
        match self {
            Self::Alone(log) => log.propose(journal, command, token),
            Self::Several(log) => {
                log.propose(command, token);
                true
            }
            Self::Unknown(_) => false,
        }
    }

    fn settle(&mut self, journal: &mut Journal) -> Vec<Settlement> {
        match self {
            Self::Alone(log) => log.settle(journal),
            Self::Several(log) => log.settle(journal),
            Self::Unknown(_) => Vec::new(),
        }
    }

    fn abandon(&mut self) -> Vec<ProposalToken> {
        match self {
            Self::Alone(log) => log.abandon(),
            Self::Several(log) => log.abandon(),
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
    /// One per command; None: not decided yet.
    outcomes: Vec<Option<Outcome>>,
}

impl Controller {
    pub fn new(log: MetadataLog, own: ShardId, shards: &[ShardId]) -> Self {
        let version = log.metadata().version();
        Self::with(Decider::Alone(log), version, own, shards)
    }

    /// One node of several. Err: it has not been in a quorum, and `found` or `join_quorum` follows.
    pub fn of_several(
        log: Result<QuorumLog, MetadataLog>,
        own: ShardId,
        shards: &[ShardId],
    ) -> Self {
        let decider = match log {
            Ok(log) => Decider::Several(Box::new(log)),
            Err(archive) => Decider::Unknown(Some(archive)),
        };
        Self::with(decider, 0, own, shards)
    }

    fn with(decider: Decider, version: u64, own: ShardId, shards: &[ShardId]) -> Self {
        Self {
            decider,
            others: shards.iter().copied().filter(|id| *id != own).collect(),
            next_id: 0,
            pending: HashMap::new(),
            requests: BTreeMap::new(),
            retries: VecDeque::new(),
            replies: VecDeque::new(),
            own,
            applied: BTreeMap::from([(own, version)]),
            waiting_to_join: Vec::new(),
            joined: BTreeSet::new(),
            latest_epoch: LeaderEpoch(0),
            ready: false,
            is_abandoned: false,
        }
    }

    /// The quorum, if this node belongs to one.
    pub fn quorum(&mut self) -> Option<&mut QuorumLog> {
        match &mut self.decider {
            Decider::Several(log) => Some(log),
            Decider::Alone(_) | Decider::Unknown(_) => None,
        }
    }

    /// The same, to be looked at.
    pub fn seen_quorum(&self) -> Option<&QuorumLog> {
        match &self.decider {
            Decider::Several(log) => Some(log),
            Decider::Alone(_) | Decider::Unknown(_) => None,
        }
    }

    /// This node has never been in a quorum with others, and has metadata that none of them knows.
    pub fn was_alone(&self) -> bool {
        let is_own = |log: &MetadataLog| {
            let known = log.metadata();
            let is_enrolled = known.nodes().any(|(node, _)| known.member(node).is_some());
            let is_first = known.version() > 0 && !is_enrolled;
            is_first || log.belongs() == Some(Belonging::Own)
        };
        matches!(&self.decider, Decider::Unknown(Some(log)) if is_own(log))
    }

    /// This node was in a quorum, and has forgotten what that had decided.
    pub fn has_lost(&self) -> bool {
        matches!(&self.decider, Decider::Unknown(Some(log)) if log.is_lost())
    }

    /// It is not known which quorum this node belongs to.
    pub fn is_undecided(&self) -> bool {
        matches!(self.decider, Decider::Unknown(_))
    }

    /// Begins a cluster with what is here.
    pub fn found(
        &mut self,
        node: NodeId,
        cluster_id: &str,
        journal: &mut Journal,
        seed: u64,
    ) -> Result<(), JournalError> {
        if let Decider::Unknown(archive) = &mut self.decider
            && let Some(archive) = archive.take()
        {
            let log = QuorumLog::found(node, archive, cluster_id, journal, seed)?;
            self.decider = Decider::Several(Box::new(log));
        }
        Ok(())
    }

    /// Waits to be taken in by a cluster that is there.
    pub fn join_quorum(&mut self, node: NodeId, journal: &Journal, seed: u64) {
        if let Decider::Unknown(archive) = &mut self.decider
            && let Some(archive) = archive.take()
        {
            self.decider =
                Decider::Several(Box::new(QuorumLog::join(node, archive, journal, seed)));
        }
    }

    /// Proposes `commands` in order. `Message::Proposed` follows when all are decided, durable and
    /// applied by every shard.
    pub fn propose(
        &mut self,
        journal: &mut Journal,
        from: ShardId,
        token: Token,
        commands: Vec<Command>,
    ) {
        let id = RequestId(self.next_id);
        self.next_id += 1;
        let request = Request {
            from,
            token,
            outcomes: vec![None; commands.len()],
        };
        self.requests.insert(id, request);
        for (place, command) in commands.into_iter().enumerate() {
            let proposal = ProposalToken(self.next_id);
            self.next_id += 1;
            self.pending.insert(proposal, (id, place));
            if !self.retries.is_empty() || !self.decider.propose(journal, &command, proposal) {
                self.retries.push_back((proposal, command));
            }
        }
    }

    /// Returns the changes that have become durable, in order. Call `publish` with them.
    pub fn settle(&mut self, journal: &mut Journal) -> Vec<Change> {
        while let Some((proposal, command)) = self.retries.front()
            && self.decider.propose(journal, command, *proposal)
        {
            self.retries.pop_front();
        }
        let mut changes = Vec::new();
        let settlements = self.decider.settle(journal);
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

    /// Sends `changes`, which lead to `version`, to the other shards. The requests that are decided
    /// get their replies once every shard has applied them.
    pub fn publish(&mut self, version: u64, changes: &[Change], out: &mut Outbox) {
        // As in most turns.
        if changes.is_empty() && self.requests.is_empty() {
            return;
        }
        if !changes.is_empty() {
            let others = self.applied.keys().filter(|shard| **shard != self.own);
            for shard in others {
                let changes = changes.to_vec();
                out.push_back((*shard, Message::Changes { changes }));
            }
        }
        let done = |request: &Request| request.outcomes.iter().all(Option::is_some);
        let ended: Vec<RequestId> = self
            .requests
            .iter()
            .filter(|(_, request)| done(request))
            .map(|(id, _)| *id)
            .collect();
        for id in ended {
            let Some(request) = self.requests.remove(&id) else {
                continue;
            };
            let message = Message::Proposed {
                token: request.token,
                outcomes: request.outcomes.into_iter().flatten().collect(),
            };
            self.replies.push_back((version, request.from, message));
        }
        self.send_replies(out);
    }

    /// A shard has applied the metadata up to `version`.
    pub fn applied(&mut self, shard: ShardId, version: u64, out: &mut Outbox) {
        self.applied.insert(shard, version);
        self.send_replies(out);
    }

    /// The journal has failed: every undecided command fails, and no further one is decided.
    pub fn abandon(&mut self, version: u64, out: &mut Outbox) {
        self.is_abandoned = true;
        let stopped = || Err(Refusal::Journal(JournalError::Stopped));
        for proposal in self.decider.abandon() {
            self.record(proposal, stopped());
        }
        for (proposal, _) in std::mem::take(&mut self.retries) {
            self.record(proposal, stopped());
        }
        self.publish(version, &[], out);
    }

    /// A shard asks for the metadata. True if it may have it now; if not, `ready` returns it.
    pub fn join(&mut self, shard: ShardId, version: u64) -> bool {
        if !self.ready {
            self.waiting_to_join.push(shard);
            return false;
        }
        self.applied.insert(shard, version);
        true
    }

    pub fn is_ready(&self) -> bool {
        self.ready
    }

    /// True if a proposal waits for nothing but the next turn.
    pub fn has_unasked(&self) -> bool {
        self.seen_quorum().is_some_and(QuorumLog::has_unasked)
    }

    /// The node is registered. Returns the shards that asked for the metadata before.
    pub fn ready(&mut self) -> Vec<ShardId> {
        self.ready = true;
        std::mem::take(&mut self.waiting_to_join)
    }

    /// A shard has opened its partitions, whose latest leader epoch is `epoch`.
    pub fn joined(&mut self, shard: ShardId, epoch: LeaderEpoch) {
        self.joined.insert(shard);
        self.latest_epoch = self.latest_epoch.max(epoch);
    }

    pub fn latest_epoch(&self) -> LeaderEpoch {
        self.latest_epoch
    }

    pub fn all_joined(&self) -> bool {
        self.ready && self.joined.len() == self.others.len()
    }

    /// True when every proposal is answered, or none will be: of several nodes too few are left or
    /// have come yet, or this one has no journal to follow their decisions in.
    pub fn is_idle(&self) -> bool {
        let is_cut_off = match &self.decider {
            Decider::Several(log) => self.is_abandoned || log.leader().is_none(),
            Decider::Alone(_) => false,
            Decider::Unknown(_) => true,
        };
        is_cut_off || (self.requests.is_empty() && self.replies.is_empty())
    }

    fn record(&mut self, proposal: ProposalToken, outcome: Outcome) {
        let Some((id, place)) = self.pending.remove(&proposal) else {
            return;
        };
        if let Some(request) = self.requests.get_mut(&id) {
            request.outcomes[place] = Some(outcome);
        }
    }

    fn send_replies(&mut self, out: &mut Outbox) {
        let applied_by_all = self.applied.values().copied().min().unwrap_or(u64::MAX);
        while let Some((version, _, _)) = self.replies.front() {
            if *version > applied_by_all {
                return;
            }
            if let Some((_, from, message)) = self.replies.pop_front() {
                out.push_back((from, message));
            }
        }
    }
}
