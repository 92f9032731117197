//! The quorum: nodes that agree, by majority, on one order of entries (raft).
//!
//! Only this folder names the `raft` crate, a pure state machine: it is told of ticks and messages,
//! and answers with steps, each with something to write, to send and to apply. What is written must
//! be durable before the answers to it leave: `Quorum::kept`.
//!
//! An entry's index is the version of the metadata that it leads to, so the entries of the quorum's
//! own (a new leader, other voters) count as changes, too.

mod bytes;
mod codec;
mod kept;
mod longest;
mod past;
mod retention;
mod voters;

use std::collections::VecDeque;

use raft::eraftpb::{Entry, Message, MessageType, Snapshot};
use raft::{Config, RawNode, SnapshotStatus, StateRole};

pub use self::bytes::{In, Out};
use self::codec::{decode, encode};
use self::kept::Kept;
pub use self::kept::Standing;
pub(super) use self::kept::split_record;
use self::longest::LongestLog;
use self::past::Past;
use self::retention::Retention;
use self::voters::removal;
pub use self::voters::{Change, Voters};
use crate::base::scale::scaled;
use crate::base::{NodeId, is_planted};

/// Ticks between two heartbeats of the leader, and without one before another node tries to lead.
const HEARTBEAT_TICKS: usize = 2;
const ELECTION_TICKS: usize = 12;
/// When the leader has surely ended, a node that would take its place asks the others so often at a
/// quicker pace whether it may try: each of its ticks counts for more. Once it asks for votes it
/// has the usual time: they take a flush each.
const HASTY_ATTEMPTS: u8 = 4;
const HASTY_TICK: usize = 4;
/// Entries of one message.
const MESSAGE_BYTES_MAX: u64 = 1 << 20;
const MESSAGES_IN_FLIGHT_MAX: usize = 64;
/// Far above every term and index that can come about, and far below an overflow.
const NUMBER_MAX: u64 = 1 << 60;

/// The crate has no node 0, and Kafka has.
fn number(node: NodeId) -> u64 {
    u64::from(node.0) + 1
}

fn node(number: u64) -> NodeId {
    NodeId((number - 1) as u16)
}

/// To whom, and what.
type Messages = Vec<(NodeId, Vec<u8>)>;

/// What is to be done next, in this order.
#[derive(Debug, Default)]
pub struct Step {
    /// To be told to `kept` once `record` is durable; steps are kept in their order.
    pub number: u64,
    /// Takes the place of everything that was decided before.
    pub snapshot: Option<Agreed>,
    /// None: nothing to write.
    pub record: Option<Vec<u8>>,
    /// May leave at once.
    pub messages: Messages,
    /// Decided for good, in order and without gaps.
    pub committed: Vec<Agreed>,
}

/// An entry that most of the voters have; or a snapshot of everything up to one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Agreed {
    pub index: u64,
    /// That of the node which led when it was added.
    pub term: u64,
    /// None: the quorum's own.
    pub data: Option<Vec<u8>>,
}

/// Why a message was not taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Odd {
    /// It can not come from a node that works as it should.
    Malformed,
    /// The two were told different decisions: most of the cluster's disks are older than one of
    /// theirs.
    Parted,
    /// The sender knows that this node had more than it has: its disk has lost something.
    Lost,
}

/// One node's part in the quorum.
pub struct Quorum {
    own: NodeId,
    node: RawNode<Kept>,
    /// Answers that wait until what they speak of is durable, with the number of their step.
    unkept: VecDeque<(u64, Messages)>,
    /// How far the changes are that were given out.
    applied: u64,
    /// Attempts to lead that are made at a quicker pace from now on.
    hasty_attempts: u8,
    /// Another node asked whether it may try to lead, while this one still knew a leader.
    unheeded: Option<Message>,
    past: Past,
    longest: LongestLog,
    retention: Retention,
}

impl Quorum {
    /// A cluster begins: `own` alone votes, and everything up to `version` is decided; something
    /// is, so that others begin with a snapshot, which tells them who votes. The record is to be
    /// kept before anything else happens.
    pub fn found(own: NodeId, version: u64) -> (Self, Vec<u8>) {
        assert!(version > 0, "a cluster has a name before it has a quorum");
        let mut kept = Kept::default();
        let voters = Voters {
            voters: vec![own],
            ..Voters::default()
        };
        kept.hard.term = 1;
        kept.hard.commit = version;
        kept.begin((version, 1), voters.clone());
        let record = kept.whole_record(version, &voters);
        (Self::with(own, kept, version), record)
    }

    /// Has nothing yet, and waits for a leader that takes it in.
    pub fn joining(own: NodeId) -> Self {
        Self::with(own, Kept::default(), 0)
    }

    /// Goes on after a stop. `applied` is the version that is known from elsewhere. None: the
    /// records do not fit together, or lack something.
    pub fn restored(own: NodeId, records: &[&[u8]], applied: u64) -> Option<Self> {
        let mut kept = Kept::default();
        for record in records {
            kept.follow(record)?;
        }
        if !(kept.before.0..=kept.last()).contains(&applied) {
            return None;
        }
        kept.settle_voters(applied);
        kept.hard.commit = kept.hard.commit.clamp(applied, kept.last());
        Some(Self::with(own, kept, applied))
    }

    fn with(own: NodeId, kept: Kept, applied: u64) -> Self {
        let config = Config {
            id: number(own),
            election_tick: ELECTION_TICKS,
            heartbeat_tick: HEARTBEAT_TICKS,
            // One value only: chance comes from the pace at which the caller ticks.
            min_election_tick: ELECTION_TICKS,
            max_election_tick: ELECTION_TICKS + 1,
            applied,
            max_size_per_msg: scaled(MESSAGE_BYTES_MAX, 2_000),
            max_inflight_msgs: MESSAGES_IN_FLIGHT_MAX,
            check_quorum: true,
            pre_vote: true,
            ..Config::default()
        };
        let is_alone = kept.voters.all().eq([own]);
        let past = Past::new(kept.hard.term, own, &kept.voters);
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let mut node = RawNode::new(&config, kept, &logger).expect("the settings are sound");
        if is_alone {
            // Nobody else can be waited for.
            let _ = node.campaign();
        }
        Self {
            own,
            node,
            unkept: VecDeque::new(),
            applied,
            hasty_attempts: 0,
            unheeded: None,
            past,
            longest: LongestLog::default(),
            retention: Retention::default(),
        }
    }

    /// Time passes; see `ELECTION_TICKS`.
    pub fn tick(&mut self) {
        self.retention.tick();
        if self.awaits_longer_log() || !self.leads() && !self.may_stand() {
            return;
        }
        let raft = &mut self.node.raft;
        if raft.leader_id != raft::INVALID_ID {
            self.hasty_attempts = 0;
        }
        if self.hasty_attempts > 0 && raft.state != StateRole::Candidate {
            raft.election_elapsed += HASTY_TICK - 1;
            let is_due = raft.election_elapsed + 1 >= ELECTION_TICKS;
            self.hasty_attempts -= u8::from(is_due);
        }
        self.node.tick();
    }

    /// The node that decides, as far as is known.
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

    /// The last entry here, decided or not.
    pub fn last(&self) -> u64 {
        self.node.raft.raft_log.last_index()
    }

    /// True for a leader that has decided something: then it knows all that was decided before.
    pub fn may_decide(&self) -> bool {
        let log = &self.node.raft.raft_log;
        self.leads() && log.term(self.applied).is_ok_and(|term| term == self.term())
    }

    /// How far a follower has come, as the leader knows.
    pub fn reached(&self, follower: NodeId) -> Option<u64> {
        let progress = self.node.raft.prs().get(number(follower))?;
        Some(progress.matched)
    }

    /// Adds an entry; false if this node does not lead.
    pub fn propose(&mut self, data: Vec<u8>) -> bool {
        assert!(!data.is_empty(), "an empty entry is the quorum's own");
        self.leads() && self.node.propose(Vec::new(), data).is_ok()
    }

    /// Changes who votes; false if it can not now.
    pub fn propose_voters(&mut self, change: Change) -> bool {
        let log = &self.node.raft.raft_log;
        // One at a time: the crate would turn the second into an empty entry.
        let is_under_way = self.node.raft.pending_conf_index > log.applied;
        // There are no snapshots while two nodes join, so they must not lack any earlier entry.
        let lacks = |node: &NodeId| self.reached(*node) != Some(self.last());
        let is_early = matches!(change, Change::Pair(both) if both.iter().any(lacks));
        let raft = self.voters().change(change);
        let Some(raft) = raft.filter(|_| self.leads() && !is_under_way && !is_early) else {
            return false;
        };
        let proposed = self.node.propose_conf_change(change.context(), raft);
        proposed.is_ok()
    }

    /// Another node should lead, as this one is about to stop. While one is on its way to that, a
    /// second would only put an end to it.
    pub fn hand_over(&mut self, to: NodeId) {
        if self.node.raft.lead_transferee.is_none() {
            self.node.transfer_leader(number(to));
        }
    }

    /// The leader's process has surely ended, so an election can begin at once. All nodes that are
    /// left notice it together. If they also asked for votes together, each would vote for itself,
    /// and the next attempt would come only after `ELECTION_TICKS`. So the node with the lowest id
    /// asks first, and the others a little later. If it asked before this node noticed, it gets its
    /// answer now.
    pub fn leader_is_gone(&mut self, leader: NodeId) {
        if self.leader() != Some(leader) || leader == self.own {
            return;
        }
        let term = self.term();
        let mut others = self.voters().voters.iter().filter(|it| **it != leader);
        let is_first = others.all(|it| self.own <= *it);
        self.node.raft.become_follower(term, raft::INVALID_ID);
        self.hasty_attempts = HASTY_ATTEMPTS;
        // The longest log may be that of the leader, which has ended.
        self.longest = LongestLog::default();
        let asked = self.unheeded.take();
        match asked.filter(|asked| asked.term == term + 1) {
            Some(asked) if self.could_vote_for(&asked) => {
                let _ = self.node.step(asked);
            }
            None if !is_first => {}
            _ => self.try_to_lead(),
        }
    }

    /// True if the candidate has all that this node has.
    fn could_vote_for(&self, asks: &Message) -> bool {
        let log = &self.node.raft.raft_log;
        log.is_up_to_date(asks.index, asks.log_term)
    }

    /// False while the disk lacks what is no longer in memory as entries, such as a snapshot.
    /// Before an election the crate would look for these, and panic.
    fn may_stand(&self) -> bool {
        self.node.raft.raft_log.applied >= self.node.store().before.0
    }

    fn try_to_lead(&mut self) {
        if self.voters().voters.contains(&self.own) && self.may_stand() {
            let _ = self.node.campaign();
        }
    }

    /// What was sent to this node lately may not have arrived.
    pub fn link_was_lost(&mut self, to: NodeId) {
        self.node.report_unreachable(number(to));
        self.node
            .report_snapshot(number(to), SnapshotStatus::Failure);
    }

    /// Tells other nodes at once that this one leads, if it does: one that has just connected would
    /// learn it only from the next heartbeat.
    pub fn greet(&mut self) {
        self.node.ping();
    }

    /// Another node says something.
    pub fn hear(&mut self, from: NodeId, message: &[u8]) -> Result<(), Odd> {
        let mut message = decode(message).ok_or(Odd::Malformed)?;
        // Without entries it knows nothing, and may have voted before it lost them.
        let is_vote = matches!(
            message.get_msg_type(),
            MessageType::MsgRequestVote | MessageType::MsgRequestPreVote
        );
        // A leader who does not know yet that they are gone speaks of them.
        let is_of_lost = match message.get_msg_type() {
            MessageType::MsgHeartbeat => message.commit > 0,
            kind => kind == MessageType::MsgHeartbeatResponse,
        };
        if self.last() == 0 && (is_vote || is_of_lost || self.would_count(&message)) {
            return Ok(());
        }
        self.check(&message)?;
        message.from = number(from);
        message.to = number(self.own);
        let is_handed_over = message.get_msg_type() == MessageType::MsgTimeoutNow;
        if self.is_outranked(&message)
            || self.was_forgotten(&message)
            || is_handed_over && !self.may_stand()
        {
            return Ok(());
        }
        let is_question = message.get_msg_type() == MessageType::MsgRequestPreVote;
        if is_question && self.leader().is_some() {
            self.unheeded = Some(message.clone());
        }
        // It lacks something: of those that are left only this one can win.
        let must_lead = is_question && self.hasty_attempts > 0 && !self.could_vote_for(&message);
        let candidate =
            (message.get_msg_type() == MessageType::MsgRequestVote).then_some(message.from);
        // Its errors tell of messages from nodes that are not in the quorum any more.
        let _ = self.node.step(message);
        if candidate == Some(self.node.raft.vote) {
            // It has this node's vote, and time to win.
            self.hasty_attempts = 0;
        }
        if must_lead && self.node.raft.state != StateRole::Candidate {
            self.try_to_lead();
        }
        Ok(())
    }

    /// The crate panics at what a sound node never says; so that is found before.
    fn check(&self, message: &Message) -> Result<(), Odd> {
        let log = &self.node.raft.raft_log;
        let numbers = [
            message.term,
            message.log_term,
            message.index,
            message.commit,
        ];
        if message.term == 0 || numbers.iter().any(|number| *number > NUMBER_MAX) {
            return Err(Odd::Malformed);
        }
        // What an older leader says is not acted on.
        if message.term < self.term() {
            return Ok(());
        }
        let follows = |(place, entry): (usize, &Entry)| {
            entry.index == message.index + 1 + place as u64 && entry.term <= message.term
        };
        match message.get_msg_type() {
            MessageType::MsgAppend => {
                let is_whole = message.entries.iter().enumerate().all(follows);
                let differs = |entry: &Entry| {
                    let is_decided = entry.index <= log.committed;
                    let known = log.term(entry.index);
                    is_decided && known.is_ok_and(|term| term != 0 && term != entry.term)
                };
                match message.entries.iter().any(differs) {
                    _ if !is_whole => Err(Odd::Malformed),
                    true => Err(Odd::Parted),
                    false => Ok(()),
                }
            }
            MessageType::MsgHeartbeat if message.commit > log.last_index() => Err(Odd::Lost),
            MessageType::MsgAppendResponse | MessageType::MsgHeartbeatResponse
                if self.leads() && message.index.max(message.commit) > log.last_index() =>
            {
                Err(Odd::Parted)
            }
            MessageType::MsgSnapshot => {
                let about = message.get_snapshot().get_metadata();
                let is_sound = about.index > 0 && !about.get_conf_state().voters.is_empty();
                is_sound.then_some(()).ok_or(Odd::Malformed)
            }
            _ => Ok(()),
        }
    }

    /// What is to be done next; None: nothing.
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
        if is_planted("vote not flushed") {
            let is_vote = |it: &mut Message| it.msg_type == MessageType::MsgRequestVoteResponse;
            let votes: Vec<Message> = later.extract_if(.., is_vote).collect();
            step.messages.extend(encoded(&votes));
        }
        let entries = ready.take_entries();
        let must_be_kept = ready.must_sync();
        let store = self.node.mut_store();
        if let Some(hard) = ready.hs() {
            store.hard = hard.clone();
        }
        let snapshot = ready.snapshot().clone();
        if !snapshot.is_empty() {
            let about = snapshot.get_metadata();
            let voters = Voters::of(about.get_conf_state());
            store.begin((about.index, about.term), voters);
            self.applied = about.index;
            step.snapshot = Some(Agreed {
                index: about.index,
                term: about.term,
                data: Some(snapshot.data.to_vec()),
            });
        }
        store.append(&entries);
        step.record = match &step.snapshot {
            // Entries may have come behind the snapshot since the last step.
            Some(snapshot) => Some(store.whole_record(snapshot.index, &store.voters)),
            None => must_be_kept.then(|| store.step_record(&entries)),
        };
        self.node.advance_append_async(ready);
        if is_planted("commit without own flush") && self.leads() {
            self.node.on_persist_ready(step.number);
        }
        step.committed = self.take_decided();
        self.note_applied();
        self.unkept.push_back((step.number, encoded(&later)));
        // Two nodes that join cannot catch up by a snapshot, and nothing is decided without them.
        if self.voters().joining.is_none() {
            let spare = self.retention.discardable(self.applied);
            self.node.mut_store().forget(spare);
        }
        Some(step)
    }

    /// What most voters have is decided, whether it is on this node's disk or not: one whose disk
    /// does nothing must still hear who leads in its place. (The core itself gives out only what is
    /// on both.)
    fn take_decided(&mut self) -> Vec<Agreed> {
        let log = &self.node.raft.raft_log;
        let committed = match self.leads() && is_planted("speculative state shown") {
            true => log.last_index(),
            false => log.committed,
        };
        let entries = self.node.store().between(self.applied, committed);
        entries.iter().map(|entry| self.apply(entry)).collect()
    }

    fn apply(&mut self, entry: &Entry) -> Agreed {
        self.applied = entry.index;
        if let Some(change) = Change::of(entry)
            && let Some(raft) = self.voters().change(change)
        {
            let store = self.node.mut_store();
            store.voters.apply(change);
            // It names those who voted before, and a node that is not among them refuses it.
            store.snapshot = None;
            if let Change::Learner(node) = change {
                // Who has lost its disk begins anew: what it had confirmed before counts no more.
                let _ = self.node.apply_conf_change(&removal(node));
            }
            let applied = self.node.apply_conf_change(&raft);
            debug_assert!(applied.is_ok(), "{change:?}: {applied:?}");
        }
        agreed(entry)
    }

    /// Tells the core how far changes are applied, but for a snapshot that is not durable yet.
    fn note_applied(&mut self) {
        let log = &self.node.raft.raft_log;
        if self.applied > log.applied && self.applied <= log.committed.min(log.persisted) {
            self.node.advance_apply_to(self.applied);
        }
    }

    /// Everything that steps up to this one had to write is durable. Returns the answers that
    /// waited for it.
    pub fn kept(&mut self, number: u64) -> Vec<(NodeId, Vec<u8>)> {
        self.node.on_persist_ready(number);
        self.note_applied();
        let mut messages = Vec::new();
        while let Some((_, later)) = self.unkept.pop_front_if(|(step, _)| *step <= number) {
            messages.extend(later);
        }
        messages
    }

    /// The last change that was given out.
    pub fn applied(&self) -> u64 {
        self.applied
    }

    /// What is behind that: whether it is decided, this node does not know.
    pub fn rest(&self) -> Vec<Agreed> {
        let entries = self.node.store().between(self.applied, self.last());
        entries.iter().map(agreed).collect()
    }

    /// The term in which that was added.
    pub fn applied_term(&self) -> u64 {
        self.node.raft.raft_log.term(self.applied).unwrap_or(0)
    }

    /// A record from which a start can begin without all earlier ones, given that everything up to
    /// `applied()` is kept elsewhere.
    pub fn whole_record(&self) -> Vec<u8> {
        let store = self.node.store();
        store.whole_record(self.applied, &store.voters)
    }

    /// True if a follower lacks more than what is in memory: `offer_snapshot` is to follow.
    pub fn wants_snapshot(&self) -> bool {
        self.node.store().is_snapshot_wanted.take()
    }

    /// `data` is everything that was decided up to the last change given out. While two nodes get
    /// their votes there is none: it could not say so. The follower asks again.
    pub fn offer_snapshot(&mut self, data: Vec<u8>) {
        if self.voters().joining.is_some() {
            return;
        }
        let (index, term) = (self.applied, self.applied_term());
        self.retention.on_snapshot(index);
        let store = self.node.mut_store();
        let mut snapshot = Snapshot::default();
        let about = snapshot.mut_metadata();
        about.index = index;
        about.term = term;
        about.set_conf_state(store.voters.state());
        snapshot.data = data.into();
        store.snapshot = Some(snapshot);
    }
}

fn agreed(entry: &Entry) -> Agreed {
    let is_own = entry.data.is_empty() || Change::of(entry).is_some();
    Agreed {
        index: entry.index,
        term: entry.term,
        data: (!is_own).then(|| entry.data.to_vec()),
    }
}

fn encoded(messages: &[Message]) -> Vec<(NodeId, Vec<u8>)> {
    let all = messages.iter();
    all.filter_map(|message| Some((node(message.to), encode(message)?)))
        .collect()
}

#[cfg(test)]
#[path = "tests.rs"]
mod tests;
