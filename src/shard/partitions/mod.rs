//! The partitions that a shard owns: serves appends, reads and queries for all shards.
//!
//! Knows: the shard's journal, batches that wait for it, replies that wait for a flush or a read;
//! which partition is being compacted.
//! Must not know: clients, requests.
//! May use: `message`, `turn`, `timers`.
//!
//! Replies go into an outbox. A later `settle` sends those that wait for a flush or a journal read.
//! Start reading at `ReplicaManager::produce`, then `acks`.

mod acks;
mod append_times;
mod budget;
mod compaction;
pub mod damage;
mod fetch;
pub mod high_watermarks;
mod offsets;
mod produce;
mod query;
mod reads;
mod refusals;
pub mod retention;
mod tiered;
mod topic_history;
pub mod unverified;

use std::collections::VecDeque;

use crate::message::{Message, Outbox, ProducePart, ShardMoveMessage};
use crate::timers::Token;
use crate::turn::Turn;
use thalweg_base::{Now, ShardId, Span, Ticks};
use thalweg_journal::{
    FIRST_COPY, Journal, JournalError, READ_BACK, ReadDone, ReadToken, Reader, StreamId,
};
use thalweg_log::{
    AckToken, Compactor, Decided, EvictedProducers, FetchToken, LogError, Partitions, Round,
    Settled, WatchToken,
};
use thalweg_replication::ShardStorage;
use thalweg_runtime::{DiskDone, DiskOp};
use thalweg_tier::Tiering;

use acks::Acks;
use budget::Budget;
use damage::ReportedDamage;
pub use query::disk_use_of;
use reads::Reads;
use refusals::Refusals;
use retention::Retention;
use tiered::TieredRequests;
use topic_history::TopicHistory;
use unverified::Unverified;

/// The time needed after a process pause to reconnect links and refresh the metadata.
const PAUSE_RECOVERY_WAIT: Span = Span::millis(200);

/// The token of the journal reads that copy a replica to another shard.
pub const COPY_READ: ReadToken = FIRST_COPY;

/// The partitions of a shard, its journal, and the requests that wait for them.
pub struct ReplicaManager {
    pub journal: Journal,
    pub partitions: Partitions,
    settled: Settled,
    acks: Acks,
    pub commit_times: Option<Box<fetch::commit_times::CommitTimes>>,
    reads: Reads,
    next_reads: fetch::tails::NextReads,
    #[cfg(feature = "testing")]
    pub fetch_counts: fetch::FetchCounts,
    /// Batches that the journal was too busy for, in order of arrival. While there are any, later
    /// ones are queued behind them.
    pending_produces: VecDeque<produce::PendingProduce>,
    /// The emptied list of the last request, which the next one fills.
    pub spare_parts: Vec<ProducePart>,
    /// Whether the next turn should continue staging `pending_produces`.
    has_more_to_stage: bool,
    /// Whether the journal rejected a batch as busy and no disk operation has completed since. An
    /// earlier retry would fail, and is expensive: some batches are decompressed first.
    journal_is_busy: bool,
    backlog: thalweg_journal::BacklogShare,
    /// Requests whose record validation takes several turns, and later requests of the same
    /// connections. Only the first makes progress; other connections overtake them.
    long_checks: VecDeque<produce::PendingProduce>,
    /// Whether `long_checks` found the journal busy. If so, it goes first once the journal has
    /// capacity, so that small batches cannot starve it.
    checks_are_due: bool,
    /// Requests that wait for transaction verification by a coordinator (KIP-890).
    unverified: Unverified,
    /// Mirror appends in order of arrival. Only the first makes progress.
    mirror_appends: VecDeque<produce::mirror::PendingMirror>,
    /// Whether they go before `pending_produces`. This alternates whenever the journal has
    /// capacity, so that neither starves.
    mirror_goes_first: bool,
    /// Batches that were refused with a retriable error and have not been resent.
    refusals: Refusals,
    /// When this shard last created a partition for a new or grown topic.
    pub created_at: Option<Ticks>,
    /// When a partition of a standalone node last moved to this shard from another.
    pub moved_in_at: Option<Ticks>,
    /// The topic deletions that decide which producers must start at sequence 0 in an empty
    /// partition.
    pub topic_history: TopicHistory,
    /// Queries deferred because the journal was busy or the turn's budget was spent.
    pending_queries: VecDeque<query::PendingQueries>,
    /// Timestamp searches within a batch that continue in the next turn.
    long_searches: VecDeque<offsets::LongSearch>,
    /// Whether some pending queries can proceed in the next turn.
    has_more_to_answer: bool,
    /// The remaining work budget of this turn.
    budget: Budget,
    /// Whether the journal has failed and all requests that waited for it got the error.
    failed: bool,
    /// Whether the log has reported a full disk, and no free space since.
    full: bool,
    /// The evictions of producers that are logged, and the earliest time to log further ones.
    logged_evictions: (EvictedProducers, Ticks),
    /// Whether this node has lost the quorum, and so redirects clients of replicated partitions.
    is_isolated: bool,
    /// Whether this node's leadership may be stale; see `not_leader_if_stale`.
    pub may_be_stale: bool,
    /// Whether this node's metadata has been current before; a copy of `QuorumStatus::was_current`.
    pub was_current: bool,
    /// The time until which leadership counts as possibly stale after a process pause.
    stale_until: Ticks,
    pub retention: Retention,
    /// Damaged records that were logged already.
    pub reported_damage: ReportedDamage,
    pub fault_monitor: query::FaultMonitor,
    pub follower_lag: query::LagTracker,
    /// Completed journal reads for follower catch-up.
    pub follower_reads: Vec<ReadDone>,
    pub(super) compactor: Compactor,
    /// Completed compaction rounds that have not been logged yet.
    compacted: Vec<Round>,
    /// Transactions that have ended in a partition, for the groups that committed offsets in them.
    pub decided: Vec<Decided>,
    /// The remote records of the tiered partitions that this shard leads.
    pub tiering: Tiering,
    tiered: TieredRequests,
}

impl ReplicaManager {
    /// Creates the manager of one of a node's `shards`.
    pub fn new(journal: Journal, partitions: Partitions, shards: usize) -> Self {
        Self {
            tiering: Tiering::new(journal.cache_bytes()),
            tiered: TieredRequests::new(shards),
            journal,
            partitions,
            settled: Settled::default(),
            acks: Acks::default(),
            commit_times: None,
            reads: Reads::default(),
            next_reads: Default::default(),
            #[cfg(feature = "testing")]
            fetch_counts: fetch::FetchCounts::default(),
            pending_produces: VecDeque::new(),
            spare_parts: Vec::new(),
            has_more_to_stage: false,
            journal_is_busy: false,
            backlog: Default::default(),
            long_checks: VecDeque::new(),
            checks_are_due: false,
            unverified: Unverified::default(),
            mirror_appends: VecDeque::new(),
            mirror_goes_first: false,
            refusals: Refusals::default(),
            created_at: None,
            moved_in_at: None,
            topic_history: TopicHistory::default(),
            pending_queries: VecDeque::new(),
            long_searches: VecDeque::new(),
            has_more_to_answer: false,
            budget: Budget::default(),
            failed: false,
            fault_monitor: query::FaultMonitor::default(),
            follower_lag: query::LagTracker::default(),
            full: false,
            logged_evictions: (EvictedProducers::default(), Ticks(0)),
            is_isolated: false,
            may_be_stale: false,
            was_current: false,
            stale_until: Ticks(0),
            retention: Retention::default(),
            reported_damage: ReportedDamage::default(),
            follower_reads: Vec::new(),
            compactor: Compactor::default(),
            compacted: Vec::new(),
            decided: Vec::new(),
        }
    }

    /// Sets the time of the current event, for the stages of the replies that it completes.
    pub fn set_time(&mut self, now: Ticks) {
        self.acks.now = now;
    }

    /// Starts to measure the stages of appends.
    pub fn time_appends(&mut self) {
        self.acks.times.get_or_insert_default();
    }

    /// Passes a completed disk operation to the journal.
    pub fn completed(&mut self, now: Now, done: DiskDone) {
        self.journal_is_busy = false;
        self.journal.completed(now, done);
    }

    /// Sends the replies that the journal's progress allows, and retries deferred work. Runs once
    /// per turn.
    pub fn settle(&mut self, turn: &mut Turn) {
        let out = &mut turn.outbox;
        if let Some(times) = &mut self.acks.times {
            times.note_stored(&self.journal, turn.now.ticks);
        }
        self.partitions.settle(&self.journal, &mut self.settled);
        if !self.settled.is_empty() {
            self.send_settled(out);
        }
        self.fail_if_journal_failed(out);
        self.has_more_to_stage = false;
        self.has_more_to_answer = false;
        if self.has_deferred_requests() {
            self.continue_deferred_requests(turn);
        }
        let mut set_aside = None;
        if self.journal.may_have_finished() {
            set_aside = self.dispatch_finished_reads(turn);
        }
        (self.partitions).continue_set_aside(&mut self.journal, set_aside, turn.now);
        if self.compactor.current().is_some() {
            self.compact(turn);
        }
    }

    fn has_deferred_requests(&self) -> bool {
        let has_appends = !self.pending_produces.is_empty()
            || !self.long_checks.is_empty()
            || !self.mirror_appends.is_empty();
        has_appends || !self.pending_queries.is_empty() || !self.long_searches.is_empty()
    }

    /// Continues the requests that have waited for the journal or for the budget of a new turn.
    #[inline(never)]
    fn continue_deferred_requests(&mut self, turn: &mut Turn) {
        let has_mirror_appends = !self.mirror_appends.is_empty();
        if has_mirror_appends {
            self.mirror_goes_first ^= !self.journal_is_busy;
            if self.mirror_goes_first {
                self.continue_mirror_appends(turn);
            }
        }
        let checks_first = !self.journal_is_busy && std::mem::take(&mut self.checks_are_due);
        if checks_first {
            self.continue_checks(turn);
        }
        self.retry_produces(turn);
        if !checks_first {
            self.continue_checks(turn);
        }
        if has_mirror_appends && !self.mirror_goes_first {
            self.continue_mirror_appends(turn);
        }
        self.continue_searches(&mut turn.outbox);
        self.retry_queries(turn);
    }

    /// Completes the appends that have become durable, and wakes the fetches of their partitions.
    #[inline(never)]
    fn send_settled(&mut self, out: &mut Outbox) {
        if let Some(times) = &mut self.commit_times {
            times.on_advanced(&self.settled.advanced, &self.partitions, self.acks.now);
        }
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
    }

    /// Passes the journal's completed reads to their readers. Returns that of `SET_ASIDE_READ`.
    #[inline(never)]
    fn dispatch_finished_reads(&mut self, turn: &mut Turn) -> Option<ReadDone> {
        let mut set_aside = None;
        for done in self.journal.take_finished() {
            match done.token.reader() {
                Reader::Fetch => self.read_finished(done, turn),
                Reader::CatchUp | Reader::Repair => self.follower_reads.push(done),
                Reader::Compaction => self.compactor.read_ended(done),
                Reader::SetAside => set_aside = Some(done),
                Reader::Move if done.token == READ_BACK => {
                    turn.send_shard_move(turn.shard_id, ShardMoveMessage::ReadBack(done))
                }
                Reader::Move => turn.send_shard_move(turn.shard_id, ShardMoveMessage::Read(done)),
                Reader::Tier => self.tiering.on_journal_read(done),
                Reader::Lag | Reader::Cleaner | Reader::Sorter | Reader::Scrub => {
                    unreachable!("the journal keeps the result of {:?}", done.token)
                }
            }
        }
        set_aside
    }

    /// Hands the journal's next disk operations to the driver.
    pub fn end_turn(&mut self, now: Now, disk: &mut Vec<DiskOp>) {
        self.journal.end_turn(now, &self.partitions, disk);
        if let Some(times) = &mut self.acks.times {
            times.note_sealed(&self.journal, now.ticks);
        }
        self.budget = Budget::default();
    }

    /// Fails pending appends with NOT_LEADER_OR_FOLLOWER after this replica has lost leadership.
    pub fn depose(&mut self, tokens: Vec<AckToken>, out: &mut Outbox) {
        for token in tokens {
            self.acks.failed(token, LogError::NotLeader, out);
        }
        // Retry the batches that wait for journal capacity, so that they get the error too.
        self.journal_is_busy = false;
    }

    /// Records whether this node has lost the quorum. On loss, client writes that await replication
    /// fail with NOT_LEADER_OR_FOLLOWER; the broker's internal writes keep waiting.
    pub fn set_isolated(&mut self, is_isolated: bool, out: &mut Outbox) {
        if is_isolated && !self.is_isolated {
            for token in self.partitions.waiting_for_others() {
                self.acks.refuse_client(token, LogError::NotLeader, out);
            }
        }
        self.is_isolated = is_isolated;
    }

    /// Replaces an error that says the client is ahead of the log with `NotLeader`, if another node
    /// may have led meanwhile. Such errors are not retriable: a consumer would reset its offset,
    /// and some producers fail.
    fn not_leader_if_stale(&self, error: LogError, stream: StreamId) -> LogError {
        if self.may_be_stale && self.partitions.is_shared(stream) {
            LogError::NotLeader
        } else {
            error
        }
    }

    /// Rejects produces for 200 ms after a process pause of half a second or more. Another node may
    /// lead by now, and stale producer state would cause errors that are fatal to some clients.
    pub fn on_process_paused(&mut self, now: Ticks) {
        self.stale_until = now + PAUSE_RECOVERY_WAIT;
    }

    /// Returns true if a pause of the process has just ended.
    pub fn was_paused(&self, now: Ticks) -> bool {
        now < self.stale_until
    }

    /// Returns true if this node may have lost leadership without knowing it. Its replicas may then
    /// be stale, so it serves no offsets or coordinator state from them.
    pub fn may_be_deposed(&self, now: Ticks) -> bool {
        self.is_isolated || self.may_be_stale && self.was_current || self.was_paused(now)
    }

    /// Fails requests whose timeout expired while they waited for replication.
    pub fn expire_requests(&mut self, now: Ticks, out: &mut Outbox) {
        let under_min_isr = || self.partitions.waiting_in_short_sets();
        self.acks.expire(now, under_min_isr, out);
    }

    /// Stops staging and compaction, so that the journal can drain.
    pub fn close(&mut self) {
        self.compactor = Compactor::default();
        self.partitions.stop_set_aside();
        self.journal.close();
    }

    /// Borrows the journal and the partitions for replication.
    pub fn storage(&mut self) -> ShardStorage<'_> {
        ShardStorage {
            journal: &mut self.journal,
            partitions: &mut self.partitions,
        }
    }

    /// Returns when the partitions need a turn, unless an event comes first.
    #[inline]
    pub fn wake_at(&self, now: Ticks) -> Option<Ticks> {
        if self.has_more_to_do() {
            return Some(now);
        }
        match self.tiering.wake_at() {
            None => self.journal.wake_at(),
            Some(at) => Ticks::earliest([Some(at.max(now)), self.journal.wake_at()]),
        }
    }

    /// Returns true if there is work that the next turn can do without waiting for I/O.
    fn has_more_to_do(&self) -> bool {
        let has_long = !self.long_checks.is_empty() || !self.mirror_appends.is_empty();
        let long = has_long && !self.journal_is_busy;
        let more = self.has_more_to_stage || self.has_more_to_answer || long;
        let reads = self.journal.has_unchecked_reads() || self.journal.rewrites_on();
        more || !self.long_searches.is_empty() || reads
    }

    /// Returns true if no append or deletion waits for the journal.
    pub fn is_idle(&self) -> bool {
        self.pending_produces.is_empty() && self.unverified.is_empty() && self.acks.is_empty()
    }

    /// Returns true once the journal has failed and its requests are answered.
    pub fn has_failed(&self) -> bool {
        self.failed
    }

    fn fail_if_journal_failed(&mut self, out: &mut Outbox) {
        if self.failed || self.journal.failure().is_none() {
            return;
        }
        self.failed = true;
        self.fail_tiered(out);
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

/// Packs the requesting shard and its token into the id of a delayed fetch's wait.
fn wait_token(requester: ShardId, token: Token) -> FetchToken {
    assert!(token.0 < 1 << Token::BITS, "tokens have run out");
    FetchToken(u64::from(requester.0) << Token::BITS | token.0)
}

/// Packs a fetch session's shard and session id into the id of its watch.
fn watch_token(requester: ShardId, session: i32) -> WatchToken {
    WatchToken(u64::from(requester.0) << 32 | u64::from(session.cast_unsigned()))
}

fn watcher_of(token: WatchToken) -> (ShardId, i32) {
    let session = (token.0 & u64::from(u32::MAX)) as u32;
    (ShardId((token.0 >> 32) as u16), session.cast_signed())
}

fn requester_of(token: FetchToken) -> (ShardId, Token) {
    let requester = ShardId((token.0 >> Token::BITS) as u16);
    (requester, Token(token.0 & ((1 << Token::BITS) - 1)))
}
