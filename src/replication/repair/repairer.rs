//! The repairs of one shard: which range comes next, and the steps from finding it to replacing it.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use bytes::Bytes;

use super::message::{Message, Offer, Request};
use super::report::Report;
use super::source::Source;
use crate::Replicator;
use thalweg_base::{NodeId, Now, Span, Ticks};
use thalweg_cluster::{Metadata, NodeShard, ReplicaSet, SetId};
use thalweg_journal::{DAMAGED_ROWS, EntryHead, Journal, ROWS_ONLY, ReadDone, StreamId, VERIFY};
use thalweg_log::{LeaderEpoch, Offset, Partitions};

/// The interval between scans for damaged ranges whose repair is due.
const SCAN_INTERVAL: Span = Span::millis(100);
/// The time after which a connected replica without a response counts as unreachable.
const RESPONSE_TIMEOUT: Span = Span::seconds(10);
/// The delay before the next attempt, if a replica was unreachable or the journal was busy.
pub(super) const RETRY_DELAY: Span = Span::millis(500);
/// Maximum repair steps per turn.
const STEPS_PER_TURN: usize = 64;
/// Maximum messages queued for the next turn. A peer has one request in flight at a time.
const INBOX_MAX: usize = 1_024;

/// The shard state that a repair borrows for one call.
pub struct Context<'a> {
    pub journal: &'a mut Journal,
    pub partitions: &'a mut Partitions,
    pub replicator: &'a mut Replicator,
    pub metadata: &'a Metadata,
    pub now: Now,
}

/// One request to all other replicas of a partition.
#[derive(Debug)]
pub(super) struct Round {
    pub request: Request,
    pub deadline: Ticks,
    pub pending: Vec<NodeShard>,
    /// Replicas that were unreachable, or responded without an offer.
    pub unavailable: Vec<NodeId>,
    pub offers: Vec<(NodeId, Offer)>,
    /// The damaged batches at the end of the request, which follow the range that it is for.
    pub following: Vec<EntryHead>,
}

/// The operation that a partition's repair is waiting for.
#[derive(Debug)]
pub(super) enum Step {
    /// A reread of the entry at this offset from the local disk.
    Verify(Offset),
    /// A read of the batches after this damaged one, to find how many are damaged too.
    Measure(Range<Offset>),
    /// A request to the other replicas for a damaged range.
    FetchRange(Round),
    /// A request to the other replicas for a lost tail.
    FetchTail(Round),
    /// A read of entry headers from the local journal, to rebuild the partition's state.
    Replay,
    /// A read of entry headers from the local journal, to restore the partition's oldest epochs.
    ScanEpochs,
}

#[derive(Debug)]
struct Job {
    stream: StreamId,
    /// The step's result is dropped if the replica has changed its role, or truncated, meanwhile.
    role: Option<(SetId, LeaderEpoch)>,
    truncations: u64,
    step: Step,
}

/// Repair state of one shard.
#[derive(Debug, Default)]
pub struct Repairer {
    job: Option<Job>,
    /// The result of the job's read from the local journal.
    pub(super) read: Option<ReadDone>,
    /// Partitions with damage that the current scan has not finished with.
    queue: VecDeque<StreamId>,
    next_scan: Ticks,
    requests_sent: u64,
    inbox: Vec<(NodeShard, Message)>,
    source: Source,
    out: Vec<(NodeShard, Message)>,
    /// The next retry time of each partition whose tail repair had to wait.
    pub(super) tail_retries: BTreeMap<StreamId, Ticks>,
    pub(super) report: Report,
}

/// Whether a repair job has ended, or waits for a read or for offers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum JobState {
    Finished,
    Waiting,
}

impl Context<'_> {
    pub(super) fn set_of(&self, stream: StreamId) -> Option<&ReplicaSet> {
        let set = self.partitions.set_of(stream)?;
        self.metadata.set(set).map(|set| &**set)
    }

    /// Returns the other replicas of the partition.
    pub(super) fn peers_of(&self, stream: StreamId) -> Vec<NodeShard> {
        let all = self
            .set_of(stream)
            .into_iter()
            .flat_map(ReplicaSet::replicas);
        all.filter(|it| it.node != self.replicator.local_node)
            .collect()
    }

    fn role_in(&self, stream: StreamId) -> Option<(SetId, LeaderEpoch)> {
        let set = SetId(self.partitions.set_of(stream)?.0);
        Some((set, self.replicator.reconciled_epoch(set)?))
    }
}

impl Round {
    /// Returns the end of the requested offsets without the `following` batches.
    pub fn range_end(&self) -> Offset {
        let first = self.following.first();
        first.map_or(self.request.until, |head| head.first.into())
    }

    /// Returns true if no further offer is expected.
    pub fn is_over(&self) -> bool {
        self.pending.is_empty()
    }

    fn on_response(&mut self, from: NodeShard, id: u64, offer: Option<Offer>) {
        if id != self.request.id || !self.pending.contains(&from) {
            return;
        }
        self.pending.retain(|other| *other != from);
        match offer.filter(|offer| offer.history.stream == self.request.stream) {
            Some(offer) => self.offers.push((from.node, offer)),
            None => self.unavailable.push(from.node),
        }
    }

    fn expire_pending(&mut self, context: &Context<'_>) {
        let is_late = context.now.ticks >= self.deadline;
        let is_silent = |peer: &mut NodeShard| is_late || !context.replicator.is_linked(*peer);
        self.unavailable
            .extend(self.pending.extract_if(.., is_silent).map(|it| it.node));
    }
}

impl Repairer {
    /// Queues a peer's message for the next `advance`. Returns false if it is malformed.
    pub fn on_frame(&mut self, from: NodeShard, frame: &Bytes) -> bool {
        let Some(message) = Message::decode(frame) else {
            return false;
        };
        if self.inbox.len() < INBOX_MAX {
            self.inbox.push((from, message));
        }
        true
    }

    /// Answers all queued requests without an offer, while the shard's partitions are not yet open.
    pub fn decline_requests(&mut self) {
        for (peer, message) in self.inbox.drain(..) {
            if let Message::Request(Request { id, .. }) = message {
                self.out.push((peer, Message::Response { id, offer: None }));
            }
        }
    }

    /// Removes and returns the outgoing messages, each encoded as a list of buffers.
    pub fn take_frames(&mut self) -> impl Iterator<Item = (NodeShard, Vec<Bytes>)> {
        let all = self.out.drain(..).chain(self.source.responses.drain(..));
        all.map(|(peer, message)| (peer, message.encode()))
    }

    pub(super) fn is_busy(&self) -> bool {
        self.job.is_some()
    }

    /// Drives the repairs, and removes their completed journal reads from `reads`. Called every
    /// turn.
    pub fn advance(&mut self, reads: &mut Vec<ReadDone>, context: &mut Context<'_>) {
        self.take_input(reads, context);
        let now = context.now.ticks;
        if context.partitions.collect_damage(context.journal) {
            self.next_scan = now;
        }
        if self.queue.is_empty() && now >= self.next_scan {
            self.next_scan = now + SCAN_INTERVAL;
            self.queue = context.partitions.damaged_streams().into();
            let partitions = &*context.partitions;
            self.tail_retries
                .retain(|stream, _| partitions.lost_tail(*stream).is_some());
        }
        for _ in 0..STEPS_PER_TURN {
            if self.job.is_none() {
                self.start_job(context);
            }
            let Some(mut job) = self.job.take() else {
                return;
            };
            if self.continue_job(&mut job, context) == JobState::Waiting {
                self.job = Some(job);
                return;
            }
        }
    }

    fn take_input(&mut self, reads: &mut Vec<ReadDone>, context: &mut Context<'_>) {
        let source = &self.source;
        let is_for_job = |token| matches!(token, VERIFY | ROWS_ONLY | DAMAGED_ROWS);
        let is_repair_read = |it: &mut ReadDone| is_for_job(it.token) || source.awaits(it.token);
        for done in reads.extract_if(.., is_repair_read).collect::<Vec<_>>() {
            if is_for_job(done.token) {
                self.read = Some(done);
            } else {
                self.source.on_read(done, context);
            }
        }
        for (peer, message) in std::mem::take(&mut self.inbox) {
            let step = self.job.as_mut().map(|job| &mut job.step);
            match (message, step) {
                (Message::Request(request), _) => self.source.on_request(peer, request, context),
                (
                    Message::Response { id, offer },
                    Some(Step::FetchRange(round) | Step::FetchTail(round)),
                ) => round.on_response(peer, id, offer),
                (Message::Response { .. }, _) => {}
            }
        }
    }

    /// Starts the next step of the first partition in the queue that has one due. Without
    /// one, it continues the restoration of leader epochs.
    fn start_job(&mut self, context: &mut Context<'_>) {
        while let Some(stream) = self.queue.front().copied() {
            let role = context.role_in(stream);
            let may_start = role.is_some() || context.partitions.set_of(stream).is_none();
            if may_start && let Some(step) = self.next_step(stream, context) {
                self.job = Some(Job {
                    stream,
                    role,
                    truncations: context.partitions.truncated,
                    step,
                });
                return;
            }
            self.queue.pop_front();
        }
        if let Some((stream, from, until)) = context.partitions.rows_to_scan(context.journal) {
            self.read = context.journal.read_rows(stream, from.into(), until.into());
            self.job = Some(Job {
                stream,
                role: context.role_in(stream),
                truncations: context.partitions.truncated,
                step: Step::ScanEpochs,
            });
        }
    }

    fn next_step(&mut self, stream: StreamId, context: &mut Context<'_>) -> Option<Step> {
        if let Some(from) = context.partitions.lost_tail(stream) {
            if context.peers_of(stream).is_empty() {
                // As on a single node: no offset that may have been used is used again.
                context.partitions.end_tail_repair(stream);
            } else {
                let retry_at = self.tail_retries.get(&stream);
                let is_due = retry_at.is_none_or(|at| *at <= context.now.ticks);
                let wanted = is_due.then_some(from..Offset(i64::MAX))?;
                return Some(Step::FetchTail(
                    self.request_from_peers(stream, wanted, context),
                ));
            }
        }
        if let Some(from) = context.partitions.damage_due(stream, context.now.ticks) {
            let range = context.partitions.damaged_at(stream, from)?;
            self.read = if range.is_intact() {
                // The rows are read only for their index, which a replacement needs in memory.
                (context.journal).read_rows(stream, from.into(), range.end.into())
            } else {
                context.journal.verify(stream, from.into())
            };
            return Some(Step::Verify(from));
        }
        let (from, until) = context.partitions.rows_to_replay(context.journal, stream)?;
        self.read = context.journal.read_rows(stream, from.into(), until.into());
        Some(Step::Replay)
    }

    /// Sends a request to every other replica.
    pub(super) fn request_from_peers(
        &mut self,
        stream: StreamId,
        offsets: Range<Offset>,
        context: &mut Context<'_>,
    ) -> Round {
        let (peers, now) = (context.peers_of(stream), context.now.ticks);
        self.requests_sent += 1;
        let request = Request {
            id: self.requests_sent,
            stream,
            from: offsets.start,
            until: offsets.end,
        };
        let linked = peers.iter().filter(|it| context.replicator.is_linked(**it));
        self.out
            .extend(linked.map(|peer| (*peer, Message::Request(request))));
        Round {
            request,
            deadline: now + RESPONSE_TIMEOUT,
            pending: peers,
            unavailable: Vec::new(),
            offers: Vec::new(),
            following: Vec::new(),
        }
    }

    /// Continues a repair job with its next step, if it has one.
    fn continue_with(
        &mut self,
        job: &mut Job,
        next: Option<Step>,
        context: &mut Context<'_>,
    ) -> JobState {
        next.map_or(JobState::Finished, |step| {
            job.step = step;
            self.continue_job(job, context)
        })
    }

    /// Continues a repair job until it finishes or must wait.
    fn continue_job(&mut self, job: &mut Job, context: &mut Context<'_>) -> JobState {
        let stream = job.stream;
        let is_valid =
            job.role == context.role_in(stream) && job.truncations == context.partitions.truncated;
        if let Step::FetchRange(round) | Step::FetchTail(round) = &mut job.step {
            round.expire_pending(context);
        }
        match &job.step {
            Step::FetchRange(_) | Step::FetchTail(_) if !is_valid => JobState::Finished,
            Step::FetchRange(round) => self.on_range_offers(round, context),
            Step::FetchTail(round) => self.on_tail_offers(round, context),
            Step::Verify(_) | Step::Measure(_) | Step::Replay | Step::ScanEpochs
                if self.read.is_none() =>
            {
                JobState::Waiting
            }
            Step::ScanEpochs => {
                if let Some(done) = self.read.take().filter(|_| is_valid) {
                    context.partitions.scan_rows(stream, done.result);
                }
                JobState::Finished
            }
            Step::Verify(from) => {
                let result = self.read.take().filter(|_| is_valid).map(|it| it.result);
                let next = result.and_then(|it| self.on_verified(stream, *from, it, context));
                self.continue_with(job, next, context)
            }
            Step::Measure(batch) => {
                let result = self.read.take().filter(|_| is_valid).map(|it| it.result);
                let next = result.and_then(|following| {
                    let following = following.unwrap_or_default();
                    self.request_range(stream, batch.clone(), &following, context)
                });
                self.continue_with(job, next, context)
            }
            Step::Replay => {
                context.partitions.collect_damage(context.journal);
                match self.read.take().map(|done| done.result) {
                    Some(Ok(rows)) if is_valid && !rows.is_empty() => {
                        context.partitions.replay_rows(stream, &rows);
                    }
                    // The next scan goes on, and repairs the rows that were missing first.
                    _ => drop(self.queue.pop_front()),
                }
                JobState::Finished
            }
        }
    }
}
