//! All transactional ids whose partition of `__transaction_state` is on this shard.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::config::TxnConfig;
use super::dispatch::{
    initial_transition, next_transition, success_response, transition_after_loss,
};
use super::error::TxnError;
use super::invariants::assert_transition;
use super::long_running::{LongTransaction, WARN_AFTER_MS};
use super::records::Record;
use super::request::{Caller, Id, Producer, TopicPartition, TxnRequest, TxnResponse};
use super::transaction::{State, Transaction, Transition};
use thalweg_base::limits::TRANSACTION_MEMORY_BYTES;
use thalweg_base::{ByteCount, Now, Span, Ticks, WallMs, is_planted};

/// The delay before unconfirmed markers are resent and waiting requests fail with
/// CONCURRENT_TRANSACTIONS.
const MARKER_WAIT: Span = Span::millis(200);
/// The delay before a failed state write, such as an abort on timeout, is retried.
const RETRY_WAIT: Span = Span::seconds(1);
/// The maximum number of queued requests per transactional id. With KIP-890 clients, every
/// partition leader may send one.
const WAITING_MAX: usize = 64;
/// Estimated memory of a transactional id (excluding its name) and of each partition in it.
const ENTRY_BYTES: usize = 256;
const PARTITION_BYTES: usize = 48;
/// The maximum number of transactional ids checked for expiration per tick.
const EXPIRY_PER_TICK: usize = 1_000;

/// The output of handling a request, a write completion or a timer.
#[derive(Debug, Default)]
pub struct Effects {
    pub answers: Vec<(Caller, TxnResponse)>,
    /// Batches to append to `__transaction_state` in order. Report each to `written`.
    pub writes: Vec<Write>,
    /// Transaction markers to write. Report each to `on_marker_written`.
    pub marks: Vec<TxnMarker>,
    /// Long-running transactions to log.
    pub held_up: Vec<LongTransaction>,
}

impl Effects {
    /// Logs a warning for each long-running or timed-out transaction.
    pub fn log_warnings(&self) {
        for txn in &self.held_up {
            thalweg_base::warn!(
                id = &*txn.id,
                client = &*txn.client,
                producer = txn.producer,
                began = %txn.start_time(),
                seconds = txn.seconds,
                partitions = &*txn.partitions,
                "{}",
                txn.message()
            );
        }
    }
}

/// A monotonically increasing identifier of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WriteId(pub u64);

/// One batch for one partition of `__transaction_state`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Write {
    pub id: WriteId,
    pub partition: u32,
    pub records: Vec<Record>,
}

/// A transaction marker (COMMIT or ABORT) to write to one partition of the transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TxnMarker {
    pub id: Id,
    /// The `__transaction_state` partition, whose leader epoch is the coordinator epoch.
    pub partition: u32,
    pub place: TopicPartition,
    pub producer: Producer,
    pub commits: bool,
}

/// An in-flight write: the id, its next state (`None` for a tombstone), and the deferred response.
type PendingWrite = (Id, Option<Transaction>, Option<(Caller, TxnResponse)>);

/// One transactional id.
#[derive(Debug, Default)]
pub(super) struct Entry {
    pub partition: u32,
    /// The durable state, or `None` while the first record is in flight.
    pub transaction: Option<Transaction>,
    /// The in-flight write of the next state.
    writing: Option<WriteId>,
    /// The partitions whose transaction marker is not yet confirmed.
    pending_markers: BTreeSet<TopicPartition>,
    waiting: VecDeque<(Caller, TxnRequest)>,
    timer: Option<Ticks>,
    /// The start time of the last transaction that was logged as long-running.
    warned: Option<WallMs>,
    /// The producer id that was loaded from the log.
    pub loaded_id: Option<i64>,
}

/// One partition of `__transaction_state`.
#[derive(Debug, Default)]
pub(super) struct StatePartition {
    pub is_loaded: bool,
    /// Whether the partition has replicas on other nodes, one of which may have become leader.
    pub is_replicated: bool,
    /// Whether the partition may have lost records, and with them epochs that producers have used.
    pub may_lack_epochs: bool,
}

/// The transaction coordinator of one shard.
#[derive(Debug)]
pub struct Transactions {
    config: TxnConfig,
    pub(super) entries: BTreeMap<Id, Entry>,
    pub(super) partitions: BTreeMap<u32, StatePartition>,
    /// Lower producer ids are from a backup that the operator has declared as restored.
    pub restored_below: i64,
    timers: BTreeSet<(Ticks, Id)>,
    writes: BTreeMap<WriteId, PendingWrite>,
    /// Estimated memory used by all transactional ids.
    pub(super) usage: usize,
    /// The usage from which new transactional ids are refused.
    pub memory: ByteCount,
    next_write: u64,
    /// The id at which the expiration scan resumes.
    expiry_cursor: Id,
}

impl Entry {
    pub fn new(partition: u32, transaction: Option<Transaction>) -> Self {
        Self {
            partition,
            loaded_id: transaction.as_ref().map(|it| it.producer.id),
            transaction,
            ..Self::default()
        }
    }

    fn is_writing(&self) -> bool {
        self.writing.is_some()
    }

    /// Returns the entry's estimated memory, including its id.
    fn bytes(&self, id: &Id) -> usize {
        let txn = self.transaction.as_ref();
        let txn = txn.map_or(0, |txn| {
            txn.partitions.len() * PARTITION_BYTES + txn.client.len()
        });
        ENTRY_BYTES + 2 * id.len() + txn
    }
}

impl Transactions {
    pub fn new(config: TxnConfig) -> Self {
        Self {
            config,
            entries: BTreeMap::new(),
            partitions: BTreeMap::new(),
            restored_below: 0,
            timers: BTreeSet::new(),
            writes: BTreeMap::new(),
            usage: 0,
            memory: TRANSACTION_MEMORY_BYTES,
            next_write: 0,
            expiry_cursor: "".into(),
        }
    }

    /// Handles a request for a transactional id of `partition`. The response may be deferred.
    pub fn handle(
        &mut self,
        caller: Caller,
        partition: u32,
        request: TxnRequest,
        now: Now,
        out: &mut Effects,
    ) {
        if let Err(error) = self.check(partition, &request) {
            return out.answers.push((caller, request.refused(error)));
        }
        let response = match &request {
            TxnRequest::Describe { id } => TxnResponse::Described(self.described(id)),
            TxnRequest::List(filter) => TxnResponse::Listed(Ok(self.listed(filter, now.wall))),
            TxnRequest::Begin(_)
            | TxnRequest::Add { .. }
            | TxnRequest::Verify { .. }
            | TxnRequest::End { .. } => {
                return self.process(caller, partition, request, now, out);
            }
        };
        out.answers.push((caller, response));
    }

    fn check(&self, partition: u32, request: &TxnRequest) -> Result<(), TxnError> {
        if request.id().is_some_and(|id| id.is_empty()) {
            return Err(TxnError::NoId);
        }
        if let TxnRequest::Begin(request) = request
            && !(1..=self.config.timeout_ms_max).contains(&request.timeout_ms)
        {
            return Err(TxnError::InvalidTimeout);
        }
        let mut all = self.partitions.values();
        let is_loaded = match request.id() {
            None => all.all(|hosted| hosted.is_loaded),
            Some(_) => match self.partitions.get(&partition) {
                Some(hosted) => hosted.is_loaded,
                None => return Err(TxnError::NotCoordinator),
            },
        };
        is_loaded.then_some(()).ok_or(TxnError::Loading)
    }

    /// Applies a request to its transactional id, or queues it behind a transition in progress.
    fn process(
        &mut self,
        caller: Caller,
        partition: u32,
        request: TxnRequest,
        now: Now,
        out: &mut Effects,
    ) {
        let Some(id) = request.id().cloned() else {
            return;
        };
        if matches!(request, TxnRequest::Begin(_)) && !self.entries.contains_key(&id) {
            if self.usage >= self.memory.as_usize() {
                return out.answers.push((caller, request.refused(TxnError::Full)));
            }
            self.insert(id.clone(), Entry::new(partition, None));
        }
        let needs_new_id = matches!(request, TxnRequest::Begin(_)) && self.may_lack_epochs(&id);
        let Some(entry) = self.entries.get_mut(&id) else {
            let refusal = request.refused(TxnError::InvalidMapping);
            return self.refuse(caller, partition, refusal, out);
        };
        let transition = match &entry.transaction {
            _ if entry.is_writing() => Ok(Transition::Wait),
            Some(txn) if needs_new_id => transition_after_loss(txn, &request, now.wall),
            Some(txn) => next_transition(txn, &request, now.wall),
            None => initial_transition(&request, now.wall),
        };
        match transition {
            Err(error) => self.refuse(caller, partition, request.refused(error), out),
            Ok(Transition::Unchanged) => {
                let txn = entry.transaction.as_ref();
                let response = txn.map_or_else(
                    || request.refused(TxnError::InvalidMapping),
                    |txn| success_response(&request, txn),
                );
                out.answers.push((caller, response));
            }
            Ok(Transition::Wait) if entry.waiting.len() >= WAITING_MAX => {
                out.answers
                    .push((caller, request.refused(TxnError::Concurrent)));
            }
            Ok(Transition::Wait) => entry.waiting.push_back((caller, request)),
            Ok(Transition::AbortFirst(next)) => {
                entry.waiting.push_front((caller, request));
                self.write(id, Some(next), None, out);
            }
            Ok(Transition::To(next)) => {
                let mut response = Some((caller, success_response(&request, &next)));
                if is_planted("decision answered before it is flushed") {
                    out.answers.extend(response.take());
                }
                self.write(id, Some(next), response, out);
            }
        }
    }

    fn write(
        &mut self,
        id: Id,
        next: Option<Transaction>,
        response: Option<(Caller, TxnResponse)>,
        out: &mut Effects,
    ) {
        let Some(entry) = self.entries.get_mut(&id) else {
            return;
        };
        assert_eq!(entry.writing, None, "{id}: two writes at a time");
        assert!(
            entry.pending_markers.is_empty(),
            "{id}: a write while markers are missing"
        );
        assert_transition(&id, entry.transaction.as_ref(), next.as_ref());
        entry.writing = Some(WriteId(self.next_write + 1));
        let partition = entry.partition;
        self.append(partition, (id, next, response), out);
    }

    fn append(&mut self, partition: u32, open: PendingWrite, out: &mut Effects) {
        self.next_write += 1;
        let id = WriteId(self.next_write);
        let records = vec![Record::of(&open.0, open.1.as_ref())];
        out.writes.push(Write {
            id,
            partition,
            records,
        });
        self.writes.insert(id, open);
    }

    /// Sends an error that is final for a producer. A deposed coordinator would derive it from
    /// outdated state, so it is sent only after a write has been replicated, which proves that this
    /// node still leads. The write is a tombstone of the empty id, which no producer can have.
    fn refuse(&mut self, caller: Caller, partition: u32, refusal: TxnResponse, out: &mut Effects) {
        if self
            .partitions
            .get(&partition)
            .is_some_and(|it| it.is_replicated)
        {
            self.append(partition, ("".into(), None, Some((caller, refusal))), out)
        } else {
            out.answers.push((caller, refusal))
        }
    }

    /// Completes a write. Must be called for every write, in order within each partition.
    pub fn written(
        &mut self,
        write: WriteId,
        result: Result<(), TxnError>,
        now: Now,
        out: &mut Effects,
    ) {
        let Some((id, next, response)) = self.writes.remove(&write) else {
            return;
        };
        if let Some((caller, response)) = response {
            let response = match result {
                Ok(()) => response,
                Err(error) => response.failed(error),
            };
            out.answers.push((caller, response));
        }
        // Another node may coordinate the id by now, or the id was loaded again since the write.
        let entry = self.entries.get_mut(&id);
        let Some(entry) = entry.filter(|entry| entry.writing == Some(write)) else {
            return;
        };
        entry.writing = None;
        match result {
            Ok(()) => {
                self.usage -= entry.bytes(&id);
                entry.transaction = next;
                self.usage += entry.bytes(&id);
                self.drive(&id, now, out);
            }
            Err(error) => {
                // InitProducerId waits here for the abort that it began. Processed again, it would
                // repeat a write that can fail at once, and the shard's turn would never end.
                let waiting = &mut entry.waiting;
                let init = waiting.pop_front_if(|(_, it)| matches!(it, TxnRequest::Begin(_)));
                out.answers
                    .extend(init.map(|(caller, it)| (caller, it.refused(error))));
                self.set_timer(&id, Some(now.ticks + RETRY_WAIT));
            }
        }
        self.process_waiting(&id, now, out);
    }

    /// Acts on the durable state: sends markers if it is prepared, or schedules the timeout if
    /// ongoing.
    pub(super) fn drive(&mut self, id: &Id, now: Now, out: &mut Effects) {
        let Some(entry) = self.entries.get_mut(id) else {
            return;
        };
        let Some(transaction) = &entry.transaction else {
            return;
        };
        let timer = match transaction.state {
            State::PrepareCommit | State::PrepareAbort => {
                entry.pending_markers = transaction.partitions.clone();
                return self.send_markers(id, now, out);
            }
            State::Ongoing => {
                let mut left = transaction.left_ms(now.wall);
                if entry.warned != transaction.since {
                    let until_warning = WARN_AFTER_MS - transaction.age_ms(now.wall);
                    if until_warning <= 0 && left > 0 {
                        entry.warned = transaction.since;
                        out.held_up
                            .push(LongTransaction::new(id, transaction, now.wall));
                    } else {
                        left = left.min(until_warning);
                    }
                }
                let left = u64::try_from(left).unwrap_or(0);
                Some(now.ticks + Span::millis(left.max(1)))
            }
            State::Empty | State::CompleteCommit | State::CompleteAbort => None,
        };
        self.set_timer(id, timer);
    }

    /// Sends the unconfirmed transaction markers, or completes the transaction if none is left.
    fn send_markers(&mut self, id: &Id, now: Now, out: &mut Effects) {
        let Some(entry) = self.entries.get_mut(id) else {
            return;
        };
        let Some(transaction) = &entry.transaction else {
            return;
        };
        let Some(commits) = transaction.state.decision().filter(|_| !entry.is_writing()) else {
            return;
        };
        if entry.pending_markers.is_empty() {
            let next = transaction.completed(now.wall);
            self.write(id.clone(), Some(next), None, out);
            return self.set_timer(id, None);
        }
        out.marks
            .extend(entry.pending_markers.iter().map(|partition| TxnMarker {
                id: id.clone(),
                partition: entry.partition,
                place: partition.clone(),
                producer: transaction.producer,
                commits,
            }));
        if is_planted("marker counted before it is written") {
            entry.pending_markers.clear();
            return self.send_markers(id, now, out);
        }
        self.set_timer(id, Some(now.ticks + MARKER_WAIT));
    }

    /// Records that a transaction marker is durable, or that its partition was deleted.
    pub fn on_marker_written(&mut self, marker: &TxnMarker, now: Now, out: &mut Effects) {
        let Some(entry) = self.entries.get_mut(&marker.id) else {
            return;
        };
        let txn = entry.transaction.as_ref();
        let is_current = txn.is_some_and(|txn| {
            txn.producer == marker.producer && txn.state.decision() == Some(marker.commits)
        });
        if is_current
            && entry.pending_markers.remove(&marker.place)
            && entry.pending_markers.is_empty()
        {
            self.send_markers(&marker.id, now, out);
        }
    }

    /// Processes the queued requests of a transactional id until one blocks.
    fn process_waiting(&mut self, id: &Id, now: Now, out: &mut Effects) {
        while let Some(entry) = self.entries.get_mut(id) {
            let txn = entry.transaction.as_ref();
            let is_ending = txn.is_some_and(|txn| txn.state.decision().is_some());
            if entry.is_writing() || is_ending {
                return;
            }
            let partition = entry.partition;
            match entry.waiting.pop_front() {
                Some((caller, request)) => self.process(caller, partition, request, now, out),
                None if entry.transaction.is_none() => {
                    self.remove(id);
                }
                None => return,
            }
        }
    }

    pub(super) fn insert(&mut self, id: Id, entry: Entry) {
        self.remove(&id);
        self.usage += entry.bytes(&id);
        self.entries.insert(id, entry);
    }

    pub(super) fn remove(&mut self, id: &Id) -> Option<Entry> {
        self.set_timer(id, None);
        let entry = self.entries.remove(id)?;
        self.usage -= entry.bytes(id);
        Some(entry)
    }

    fn set_timer(&mut self, id: &Id, at: Option<Ticks>) {
        let Some(entry) = self.entries.get_mut(id) else {
            return;
        };
        if let Some(before) = std::mem::replace(&mut entry.timer, at) {
            self.timers.remove(&(before, id.clone()));
        }
        if let Some(at) = at {
            self.timers.insert((at, id.clone()));
        }
    }

    /// Returns the start time of the oldest incomplete transaction. Each of those has a timer.
    pub fn oldest(&self) -> Option<WallMs> {
        let watched = self.timers.iter();
        let watched = watched.filter_map(|(_, id)| self.entries.get(id)?.transaction.as_ref());
        let open = watched.filter(|it| it.state == State::Ongoing || it.state.decision().is_some());
        open.filter_map(|it| it.since).min()
    }

    /// Returns the time of the next timer, when `wake` must be called.
    pub fn wake_at(&self) -> Option<Ticks> {
        self.timers.first().map(|(at, _)| *at)
    }

    /// Fires due timers: resends markers and aborts transactions that timed out.
    pub fn wake(&mut self, now: Now, out: &mut Effects) {
        while self.wake_at().is_some_and(|at| at <= now.ticks) {
            let Some((_, id)) = self.timers.pop_first() else {
                return;
            };
            let Some(entry) = self.entries.get_mut(&id) else {
                continue;
            };
            entry.timer = None;
            let Some(transaction) = &entry.transaction else {
                continue;
            };
            if transaction.state.decision().is_some() {
                // Fail queued requests, which would otherwise wait as long as a partition is
                // leaderless.
                for (caller, request) in entry.waiting.drain(..) {
                    out.answers
                        .push((caller, request.refused(TxnError::Concurrent)));
                }
                self.send_markers(&id, now, out);
            } else if transaction.is_timed_out(now.wall) {
                self.abort_timed_out(&id, now, out);
            } else {
                self.drive(&id, now, out);
            }
        }
    }

    fn abort_timed_out(&mut self, id: &Id, now: Now, out: &mut Effects) {
        let Some(entry) = self.entries.get(id) else {
            return;
        };
        let Some(transaction) = entry.transaction.as_ref().filter(|_| !entry.is_writing()) else {
            return self.set_timer(id, Some(now.ticks + RETRY_WAIT));
        };
        out.held_up
            .push(LongTransaction::new(id, transaction, now.wall));
        let next = transaction.aborted_by_coordinator(now.wall);
        self.write(id.clone(), Some(next), None, out);
    }

    /// Expires unused ids incrementally. `wall` must come from a clock that cannot jump forward.
    pub fn tick(&mut self, wall: WallMs, out: &mut Effects) {
        let from = std::mem::replace(&mut self.expiry_cursor, "".into());
        let mut rest = self.entries.range(from..);
        let mut expired = Vec::new();
        for (id, entry) in rest.by_ref().take(EXPIRY_PER_TICK) {
            let idle = entry.transaction.as_ref().filter(|txn| {
                !entry.is_writing() && txn.state != State::Ongoing && txn.state.decision().is_none()
            });
            let is_loaded = |partition| {
                self.partitions
                    .get(partition)
                    .is_some_and(|it| it.is_loaded)
            };
            if idle.is_some_and(|txn| self.is_expired(txn, wall)) && is_loaded(&entry.partition) {
                expired.push(id.clone());
            }
        }
        if let Some((next, _)) = rest.next() {
            self.expiry_cursor = next.clone();
        }
        for id in expired {
            self.write(id, None, None, out);
        }
    }

    fn is_expired(&self, txn: &Transaction, wall: WallMs) -> bool {
        wall.0.saturating_sub(txn.updated.0) >= self.config.expiration_ms
    }

    /// Unloads a partition on leader change or shutdown. Queued requests fail with NOT_COORDINATOR.
    pub fn close(&mut self, partition: u32, out: &mut Effects) {
        let ids = self
            .entries
            .iter()
            .filter(|(_, it)| it.partition == partition);
        let ids: Vec<Id> = ids.map(|(id, _)| id.clone()).collect();
        for id in ids {
            if let Some(entry) = self.remove(&id) {
                let refused = |(caller, request): (Caller, TxnRequest)| {
                    (caller, request.refused(TxnError::NotCoordinator))
                };
                out.answers.extend(entry.waiting.into_iter().map(refused));
            }
        }
        self.partitions.remove(&partition);
    }
}
