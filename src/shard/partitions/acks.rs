//! An owner's pending replies, which wait for writes to become durable or for journal searches.

use std::collections::{BTreeSet, VecDeque};

use crate::message::{Message, Outbox, PartIndex, QueryResult, Results};
use crate::timers::Token;
use thalweg_base::stages::AppendStages;
use thalweg_base::{IdMap, ShardId, Ticks};
use thalweg_log::{AckToken, Appended, LogError, Offset};

use super::append_times::{AppendTimes, BatchTimes};

/// A reply to a produce or query message whose partition results are not all complete.
#[derive(Debug)]
pub struct PendingReply {
    requester: ShardId,
    token: Token,
    parts: Parts,
    /// The number of partition results that are not durable yet or are being read.
    missing: usize,
    /// Whether all partition results have been added.
    closed: bool,
    /// The deadline from the request's timeout.
    until: Ticks,
    /// When the request arrived at this shard.
    since: Ticks,
    /// The times of the batch that completed last.
    last: BatchTimes,
}

impl PendingReply {
    /// Counts the result that was added last as incomplete, and returns its index.
    fn wait_for_last(&mut self) -> u32 {
        self.missing += 1;
        self.parts.len() as u32 - 1
    }

    fn is_done(&self) -> bool {
        self.closed && self.missing == 0
    }
}

/// The results, in reply to `Message::Produce` or `Message::Query`.
#[derive(Debug)]
enum Parts {
    Produced(Results<Appended>),
    Queried(Results<QueryResult>),
}

impl Parts {
    fn len(&self) -> usize {
        match self {
            Self::Produced(parts) => parts.len(),
            Self::Queried(parts) => parts.len(),
        }
    }

    fn fail(&mut self, index: usize, error: LogError) {
        match self {
            Self::Produced(parts) => parts[index].1 = Err(error),
            Self::Queried(parts) => parts[index].1 = Err(error),
        }
    }
}

/// The id of a pending reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReplyId(u64);

/// All pending replies of a shard. Acknowledgement tokens are issued in order and complete nearly
/// in order, so a sliding window maps them to the parts that wait.
#[derive(Debug, Default)]
pub struct Acks {
    replies: IdMap<ReplyId, PendingReply>,
    next: u64,
    first: u64,
    waiting: VecDeque<Option<(ReplyId, u32)>>,
    /// The time of the current event.
    pub now: Ticks,
    /// The progress of the batches in `waiting`, if metrics have a reader.
    pub times: Option<Box<AppendTimes>>,
}

impl Acks {
    pub fn is_empty(&self) -> bool {
        self.replies.is_empty()
    }

    /// Opens a pending reply to `Message::Produce`.
    pub fn open(&mut self, to: ShardId, token: Token, parts: usize, until: Ticks) -> ReplyId {
        self.open_with(to, token, Parts::Produced(Vec::with_capacity(parts)), until)
    }

    /// Opens a pending reply to `Message::Query`.
    pub fn open_query(&mut self, to: ShardId, token: Token, parts: usize, until: Ticks) -> ReplyId {
        self.open_with(to, token, Parts::Queried(Vec::with_capacity(parts)), until)
    }

    #[inline(always)]
    fn open_with(
        &mut self,
        requester: ShardId,
        token: Token,
        parts: Parts,
        until: Ticks,
    ) -> ReplyId {
        let id = ReplyId(self.next);
        self.next += 1;
        let reply = PendingReply {
            requester,
            token,
            parts,
            missing: 0,
            closed: false,
            until,
            since: self.now,
            last: BatchTimes::NONE,
        };
        self.replies.insert(id, reply);
        id
    }

    /// Returns the acknowledgement token for the next write that must become durable.
    pub fn next_token(&self) -> AckToken {
        AckToken(self.first + self.waiting.len() as u64)
    }

    /// Adds an append result. If `waits`, the batch is staged under `next_token` and not durable
    /// yet.
    #[inline(always)]
    pub fn add(
        &mut self,
        id: ReplyId,
        part_index: PartIndex,
        part: Result<Appended, LogError>,
        waits: bool,
    ) {
        let reply = self.replies.get_mut(&id).expect("the reply is open");
        match &mut reply.parts {
            Parts::Produced(parts) => parts.push((part_index, part)),
            Parts::Queried(_) => unreachable!("a batch in the reply to a query"),
        }
        if waits {
            self.waiting.push_back(Some((id, reply.wait_for_last())));
        }
    }

    /// Adds a query result. If `waits`, its write is staged under `next_token` and not durable yet.
    pub fn add_query_result(
        &mut self,
        id: ReplyId,
        part_index: PartIndex,
        part: Result<QueryResult, LogError>,
        waits: bool,
    ) {
        let reply = self.replies.get_mut(&id).expect("the reply is open");
        match &mut reply.parts {
            Parts::Queried(parts) => parts.push((part_index, part)),
            Parts::Produced(_) => unreachable!("a query result in the reply to a Produce"),
        }
        if waits {
            self.waiting.push_back(Some((id, reply.wait_for_last())));
        }
    }

    /// Adds a query whose result needs a search of the journal. Returns its index, for
    /// `search_finished`.
    pub fn add_search(&mut self, id: ReplyId, part_index: PartIndex) -> usize {
        let none = Err(LogError::UnknownPartition);
        self.add_query_result(id, part_index, none, false);
        self.hold_last(id)
    }

    /// Makes a reply wait once more for the result that was added last, and returns its index.
    pub fn hold_last(&mut self, id: ReplyId) -> usize {
        let reply = self.replies.get_mut(&id).expect("the reply is open");
        reply.wait_for_last() as usize
    }

    /// Stores the new log start offset of a tiered partition, for which a DeleteRecords or a mirror
    /// append has waited.
    pub fn deletion_finished(
        &mut self,
        id: ReplyId,
        index: usize,
        log_start: Result<Offset, LogError>,
        out: &mut Outbox,
    ) {
        match self.replies.get_mut(&id).map(|reply| &mut reply.parts) {
            Some(Parts::Queried(parts)) => parts[index].1 = log_start.map(QueryResult::LogStart),
            Some(Parts::Produced(parts)) => {
                let with_start = |it| log_start.map(|log_start| Appended { log_start, ..it });
                parts[index].1 = parts[index].1.and_then(with_start);
            }
            None => {}
        }
        self.part_completed(id, None, out);
    }

    /// Stores the result of a search that `add_search` registered.
    pub fn search_finished(
        &mut self,
        id: ReplyId,
        index: usize,
        found: Result<QueryResult, LogError>,
        out: &mut Outbox,
    ) {
        if let Some(PendingReply { parts, .. }) = self.replies.get_mut(&id) {
            match parts {
                Parts::Queried(parts) => parts[index].1 = found,
                Parts::Produced(_) => unreachable!("a search for the reply to a Produce"),
            }
        }
        self.part_completed(id, None, out);
    }

    /// Marks a reply as having all its partitions. It is sent once all of them are complete.
    pub fn close(&mut self, id: ReplyId, out: &mut Outbox) {
        let reply = self.replies.get_mut(&id).expect("the reply is open");
        reply.closed = true;
        // Whatever has completed so far, the last batch to be appended or refused comes after it.
        reply.last = BatchTimes::NONE;
        if reply.is_done() {
            self.send(id, out);
        }
    }

    /// Completes the write identified by `ack`, which has become durable.
    pub fn durable(&mut self, ack: AckToken, out: &mut Outbox) {
        if let Some((id, _)) = self.take(ack) {
            self.part_completed(id, Some(ack), out);
        }
    }

    /// Fails the write identified by `ack` with `error`.
    pub fn failed(&mut self, ack: AckToken, error: LogError, out: &mut Outbox) {
        let Some((id, index)) = self.take(ack) else {
            return;
        };
        if let Some(reply) = self.replies.get_mut(&id) {
            reply.parts.fail(index as usize, error);
        }
        self.part_completed(id, Some(ack), out);
    }

    /// Fails the writes whose request has timed out; they may still become durable. `under_min_isr`
    /// returns the writes to partitions below `min.insync.replicas`.
    pub fn expire(
        &mut self,
        now: Ticks,
        under_min_isr: impl FnOnce() -> BTreeSet<AckToken>,
        out: &mut Outbox,
    ) {
        let is_late = |reply: &PendingReply| reply.closed && reply.until <= now;
        if !self.replies.values().any(is_late) {
            return;
        }
        let under_min_isr = under_min_isr();
        let tokens = (self.first..).map(AckToken).zip(&self.waiting);
        let late = tokens.filter(|(_, waits)| {
            let reply = waits.as_ref().and_then(|(id, _)| self.replies.get(id));
            reply.is_some_and(is_late)
        });
        let is_batch = |id: &ReplyId| {
            let reply = self.replies.get(id);
            reply.is_some_and(|reply| matches!(reply.parts, Parts::Produced(_)))
        };
        let late = late.map(|(token, waits)| {
            let is_batch = waits.as_ref().is_some_and(|(id, _)| is_batch(id));
            if is_batch && under_min_isr.contains(&token) {
                (token, LogError::NotEnoughReplicasAfterAppend)
            } else {
                (token, LogError::TimedOut)
            }
        });
        for (token, error) in late.collect::<Vec<_>>() {
            self.failed(token, error, out);
        }
    }

    /// Fails the write identified by `ack` if it is a client's. Internal writes wait indefinitely.
    pub fn refuse_client(&mut self, ack: AckToken, error: LogError, out: &mut Outbox) {
        let position = ack.0.checked_sub(self.first);
        let waits = position.and_then(|it| self.waiting.get(it as usize)?.as_ref());
        let reply = waits.and_then(|(id, _)| self.replies.get(id));
        if reply.is_some_and(|reply| reply.until < Ticks::MAX) {
            self.failed(ack, error, out);
        }
    }

    fn take(&mut self, ack: AckToken) -> Option<(ReplyId, u32)> {
        let position = ack.0.checked_sub(self.first)?;
        let taken = self.waiting.get_mut(position as usize)?.take();
        while let Some(None) = self.waiting.front() {
            self.waiting.pop_front();
            self.first += 1;
        }
        taken
    }

    fn part_completed(&mut self, id: ReplyId, ack: Option<AckToken>, out: &mut Outbox) {
        let Some(reply) = self.replies.get_mut(&id) else {
            return;
        };
        assert!(reply.missing > 0, "a part was answered twice");
        reply.missing -= 1;
        if let (Some(times), Some(ack)) = (&mut self.times, ack) {
            reply.last = times.take(ack, AckToken(self.first));
        }
        if reply.is_done() {
            self.send(id, out);
        }
    }

    fn send(&mut self, id: ReplyId, out: &mut Outbox) {
        let Some(PendingReply {
            requester,
            token,
            parts,
            since,
            last,
            ..
        }) = self.replies.remove(&id)
        else {
            return;
        };
        let message = match parts {
            Parts::Produced(parts) => Message::Produced {
                token,
                parts,
                took: match self.times {
                    Some(_) => last.stages(since, self.now),
                    None => AppendStages::default(),
                },
            },
            Parts::Queried(parts) => Message::Queried { token, parts },
        };
        out.push_back((requester, message));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thalweg_journal::JournalError;

    fn appended(offset: i64) -> Result<Appended, LogError> {
        Ok(Appended {
            base_offset: Offset(offset),
            log_append_time: -1,
            record_time: -1,
            log_start: Offset(0),
            duplicate: false,
            settled: false,
        })
    }

    #[test]
    fn a_reply_is_sent_when_its_last_part_is_durable_and_not_before() {
        let (mut acks, mut out) = (Acks::default(), Outbox::new());
        let id = acks.open(ShardId(1), Token(9), 2, Ticks::MAX);
        let first = acks.next_token();
        acks.add(id, PartIndex(0), appended(5), true);
        let second = acks.next_token();
        acks.add(id, PartIndex(1), appended(6), true);
        acks.close(id, &mut out);

        acks.durable(second, &mut out);
        assert!(out.is_empty());
        acks.failed(first, LogError::Journal(JournalError::Stopped), &mut out);

        let ([(ShardId(1), Message::Produced { token, parts, .. })], []) = out.as_slices() else {
            panic!("{out:?}");
        };
        assert_eq!(*token, Token(9));
        assert!(parts[0].1.is_err());
        assert_eq!(parts[1].1, appended(6));
        assert!(acks.is_empty());
        assert_eq!(acks.next_token(), AckToken(2));
    }

    #[test]
    fn an_expired_request_gets_a_timeout_and_no_second_reply() {
        let (mut acks, mut out) = (Acks::default(), Outbox::new());
        let (late, patient) = (Ticks(10), Ticks(20));
        let ids = [late, patient].map(|until| acks.open(ShardId(1), Token(until.0), 1, until));
        let tokens = ids.map(|id| {
            let token = acks.next_token();
            acks.add(id, PartIndex(0), appended(5), true);
            acks.close(id, &mut out);
            token
        });

        acks.expire(Ticks(9), BTreeSet::new, &mut out);
        assert!(out.is_empty());
        acks.expire(Ticks(10), BTreeSet::new, &mut out);
        let Some((_, Message::Produced { token, parts, .. })) = out.pop_front() else {
            panic!("no answer");
        };
        assert_eq!((token, parts[0].1), (Token(10), Err(LogError::TimedOut)));
        acks.durable(tokens[0], &mut out);
        assert!(out.is_empty());
        acks.durable(tokens[1], &mut out);

        let Some((_, Message::Produced { token, parts, .. })) = out.pop_front() else {
            panic!("no answer");
        };
        assert_eq!((token, parts[0].1), (Token(20), appended(5)));
    }
}
