//! The partitions that a shard owns: appends, reads and queries for any shard, its own included.
//!
//! Knows: the shard's journal, batches that wait for it, replies that wait for a flush or a read;
//! which partition is being compacted.
//! Must not know: clients, requests.
//! May use: `message`, `turn`, `timers`.
//!
//! Replies go into an outbox. One that waits for a flush or for a read of the journal is sent by a
//! later `settle`. Begin at `Owner::produce`, then `acks`.

mod acks;
mod budget;
pub mod committed;
mod compaction;
pub mod damage;
mod fetch;
mod offsets;
mod produce;
mod query;
mod reads;
mod refusals;
mod topic_history;
pub mod unverified;

use std::collections::{BTreeMap, VecDeque};

use crate::base::{Now, ShardId, Span, Ticks, is_planted};
use crate::journal::{Journal, JournalError, ReadDone, StreamId};
use crate::log::{
    AckToken, COMPACTION_READ, Compactor, Decided, FetchToken, Inquiry, LogError, Partitions,
    RetentionClock, Round, Settled, WatchToken,
};
use crate::replication::ShardStorage;
use crate::replication::replicator::FIRST_READ;
use crate::runtime::{DiskDone, DiskOp};
use crate::shard::message::{Message, Outbox};
use crate::shard::timers::Token;
use crate::shard::turn::Turn;

use acks::Acks;
use budget::Budget;
use damage::ReportedDamage;
use reads::Reads;
use refusals::Refusals;
use topic_history::TopicHistory;
use unverified::Unverified;

/// After a long sleep, links are made anew and the metadata is brought up to date within this.
const NEWS_WAIT: Span = Span::millis(200);

/// The partitions of a shard, its journal, and the requests that wait for them.
pub struct Owner {
    pub journal: Journal,
    pub partitions: Partitions,
    settled: Settled,
    acks: Acks,
    reads: Reads,
    /// Batches that the journal was too busy for, in order of arrival. While there are any, later
    /// ones are queued behind them.
    pending_produces: VecDeque<produce::PendingProduce>,
    /// The journal may take more of them now: the next turn is to go on.
    has_more_to_stage: bool,
    /// The journal was too busy for the first of them, and no disk operation has ended since. To
    /// ask it before would be in vain, and is not free: some batches are decompressed first.
    journal_is_busy: bool,
    /// Requests with a batch whose records take several turns to check, and later ones of the same
    /// connections. The first is worked on; those of other connections overtake them.
    long_checks: VecDeque<produce::PendingProduce>,
    /// The journal was too busy for the first of them when it was last asked: its room is theirs
    /// next, however many small batches wait for it.
    checks_are_due: bool,
    /// Requests with a batch of a transaction that a coordinator is asked about.
    unverified: Unverified,
    /// Batches that were refused with a retriable error and have not been resent.
    refusals: Refusals,
    /// When this shard last created a partition for a new or grown topic.
    pub created_at: Option<Ticks>,
    /// Which producers must start at sequence 0 in a partition that never had a record.
    pub topic_history: TopicHistory,
    /// Queries that the journal was too busy for, or the last turn had no time for.
    pending_queries: VecDeque<query::PendingQueries>,
    /// Searches within a batch that go on in the next turn.
    long_searches: VecDeque<offsets::LongSearch>,
    /// Queries wait for the next turn, and for nothing else.
    has_more_to_answer: bool,
    /// What this turn may still do.
    budget: Budget,
    /// The wall clock is in doubt: new batches of clients are asked.
    pub clock_inquiry: Option<Inquiry>,
    /// The journal has failed, and every request that waited for it was answered with the error.
    failed: bool,
    /// The last append failed because the disk is full.
    full: bool,
    /// Other nodes may lead what is replicated: their clients are sent there.
    is_cut_off: bool,
    /// Another node may lead by now: see `unless_unsure`.
    pub is_unsure: bool,
    /// As `QuorumSeen::was_current`.
    pub was_current: bool,
    /// This process did nothing for long, and hears by then who leads.
    doubts_until: Ticks,
    /// None until the metadata is known.
    pub retention: Option<RetentionClock>,
    /// Damaged records that were logged already.
    pub reported_damage: ReportedDamage,
    /// Reads for followers that have ended.
    pub follower_reads: Vec<ReadDone>,
    pub(super) compactor: Compactor,
    /// Rounds of compaction that have ended, to be told of.
    compacted: Vec<Round>,
    /// Transactions that have ended in a partition, for the groups that committed offsets in them.
    pub decided: Vec<Decided>,
}

impl Owner {
    pub fn new(journal: Journal, partitions: Partitions) -> Self {
        Self {
            journal,
            partitions,
            settled: Settled::default(),
            acks: Acks::default(),
            reads: Reads::default(),
            pending_produces: VecDeque::new(),
            has_more_to_stage: false,
            journal_is_busy: false,
            long_checks: VecDeque::new(),
            checks_are_due: false,
            unverified: Unverified::default(),
            refusals: Refusals::default(),
            created_at: None,
            topic_history: TopicHistory::default(),
            pending_queries: VecDeque::new(),
            long_searches: VecDeque::new(),
            has_more_to_answer: false,
            budget: Budget::default(),
            clock_inquiry: None,
            failed: false,
            full: false,
            is_cut_off: false,
            is_unsure: false,
            was_current: false,
            doubts_until: Ticks(0),
            retention: None,
            reported_damage: ReportedDamage::default(),
            follower_reads: Vec::new(),
            compactor: Compactor::default(),
            compacted: Vec::new(),
            decided: Vec::new(),
        }
    }

    /// A disk operation ended.
    pub fn completed(&mut self, now: Now, done: DiskDone) {
        self.journal_is_busy = false;
        self.journal.completed(now, done);
    }

    /// Once per turn: sends the replies that the journal's progress allows, and retries what it was
    /// too busy for.
    pub fn settle(&mut self, turn: &mut Turn) {
        let out = &mut turn.outbox;
        self.partitions.settle(&self.journal, &mut self.settled);
        for ack in self.settled.acked.drain(..) {
            self.acks.durable(ack, out);
        }
        for token in self.settled.woken.drain(..) {
            let (requester, token) = requester_of(token);
            out.push_back((requester, Message::Woken { token }));
        }
        self.notify_sessions(out);
        self.decided.append(&mut self.settled.decided);
        self.settled.clear();
        self.fail_if_journal_failed(out);
        let checks_first = !self.journal_is_busy && std::mem::take(&mut self.checks_are_due);
        if checks_first {
            self.continue_checks(turn);
        }
        self.retry_produces(turn);
        if !checks_first {
            self.continue_checks(turn);
        }
        self.continue_searches(&mut turn.outbox);
        self.retry_queries(turn);
        for done in self.journal.take_finished() {
            if done.token == COMPACTION_READ {
                self.compactor.read_ended(done);
                continue;
            }
            match done.token.0 >= FIRST_READ {
                true => self.follower_reads.push(done),
                false => self.read_finished(done, &mut turn.outbox),
            }
        }
        self.compact(turn);
    }

    /// Notifies fetch sessions of the watched streams that have changed.
    fn notify_sessions(&mut self, out: &mut Outbox) {
        if self.settled.changed.is_empty() {
            return;
        }
        let mut changed = BTreeMap::<WatchToken, Vec<StreamId>>::new();
        for (token, stream) in self.settled.changed.drain(..) {
            changed.entry(token).or_default().push(stream);
        }
        for (token, streams) in changed {
            let (requester, session) = watcher_of(token);
            out.push_back((requester, Message::Changed { session, streams }));
        }
    }

    /// Hands the journal's next disk operations to the driver.
    pub fn end_turn(&mut self, now: Now, disk: &mut Vec<DiskOp>) {
        self.journal.end_turn(now, &self.partitions, disk);
        self.budget = Budget::default();
    }

    /// These appends are not acknowledged: another replica leads now.
    pub fn depose(&mut self, tokens: Vec<AckToken>, out: &mut Outbox) {
        for token in tokens {
            match is_planted("old leader acknowledges") {
                true => self.acks.durable(token, out),
                false => self.acks.failed(token, LogError::NotLeader, out),
            }
        }
        // Those that wait for room in the journal may wait in vain, and are to hear of it, too.
        self.journal_is_busy = false;
    }

    /// This node has lost the quorum, or has it again. Clients that wait for replicas are sent
    /// away; what the broker itself has written waits on.
    pub fn cut_off(&mut self, is_cut_off: bool, out: &mut Outbox) {
        if is_cut_off && !self.is_cut_off {
            for token in self.partitions.waiting_for_others() {
                self.acks.refuse_client(token, LogError::NotLeader, out);
            }
        }
        self.is_cut_off = is_cut_off;
    }

    /// For an error that says that a client is ahead of a partition. It may be, if another node has
    /// led meanwhile. Such errors are final: a consumer would go on at the beginning or at the end,
    /// and some producers give up.
    fn unless_unsure(&self, error: LogError, stream: StreamId) -> LogError {
        match self.is_unsure && self.partitions.is_shared(stream) {
            true => LogError::NotLeader,
            false => error,
        }
    }

    /// The process did nothing for half a second or more, and another node may lead by now. This
    /// one would judge the next batch by old knowledge of its producer, and some clients give up
    /// after such an error. So for 200 ms it sends producers away.
    pub fn slept(&mut self, now: Ticks) {
        self.doubts_until = now + NEWS_WAIT;
    }

    /// True if other nodes may have become leaders without this one knowing it yet. Its replicas
    /// may then be outdated, so clients are not told offsets or a coordinator's state from them.
    pub fn may_be_deposed(&self, now: Ticks) -> bool {
        self.is_cut_off || self.is_unsure && self.was_current || now < self.doubts_until
    }

    /// Of several nodes too few may be in sync: who waits for them is answered in time.
    pub fn end_late(&mut self, now: Ticks, out: &mut Outbox) {
        let short = || self.partitions.waiting_in_short_sets();
        self.acks.end_late(now, short, out);
    }

    /// No more is staged or compacted, so that the journal comes to rest.
    pub fn close(&mut self) {
        self.compactor = Compactor::default();
        self.journal.close();
    }

    /// What replication works with.
    pub fn seat(&mut self) -> ShardStorage<'_> {
        ShardStorage {
            journal: &mut self.journal,
            partitions: &mut self.partitions,
        }
    }

    /// There is work that waits for the next turn only.
    pub fn has_more_to_do(&self) -> bool {
        let checks = !self.long_checks.is_empty() && !self.journal_is_busy;
        let more = self.has_more_to_stage || self.has_more_to_answer || checks;
        let reads = self.journal.has_unchecked_reads() || self.journal.rewrites_on();
        more || !self.long_searches.is_empty() || reads
    }

    /// True if no append or deletion waits for the journal.
    pub fn is_idle(&self) -> bool {
        self.pending_produces.is_empty() && self.unverified.is_empty() && self.acks.is_empty()
    }

    /// True once the journal has failed and its requests are answered.
    pub fn has_failed(&self) -> bool {
        self.failed
    }

    fn fail_if_journal_failed(&mut self, out: &mut Outbox) {
        if self.failed || self.journal.failure().is_none() {
            return;
        }
        self.failed = true;
        let stopped = LogError::Journal(JournalError::Stopped);
        for ack in self.partitions.abandon() {
            self.acks.failed(ack, stopped, out);
        }
        self.pending_produces.append(&mut self.long_checks);
        self.pending_produces.extend(self.unverified.take());
        while let Some(pending) = self.pending_produces.pop_front() {
            self.fail(pending, stopped, out);
        }
    }
}

/// Names the wait of a fetch by the shard that sent it and that shard's token.
fn wait_token(requester: ShardId, token: Token) -> FetchToken {
    assert!(token.0 < 1 << 48, "tokens have run out");
    FetchToken(u64::from(requester.0) << 48 | token.0)
}

/// Names the watch of a fetch session by the session's shard and its id there.
fn watch_token(requester: ShardId, session: i32) -> WatchToken {
    WatchToken(u64::from(requester.0) << 32 | u64::from(session.cast_unsigned()))
}

fn watcher_of(token: WatchToken) -> (ShardId, i32) {
    let session = (token.0 & u64::from(u32::MAX)) as u32;
    (ShardId((token.0 >> 32) as u16), session.cast_signed())
}

fn requester_of(token: FetchToken) -> (ShardId, Token) {
    let requester = ShardId((token.0 >> 48) as u16);
    (requester, Token(token.0 & ((1 << 48) - 1)))
}
