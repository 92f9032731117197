//! Queues of appends and deletions that wait for durability or replication.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::offset::{AckToken, Offset};
use super::replicated::SetId;
use thalweg_journal::{CopyNumber, Sequence, StreamId};

/// A change that takes effect once its group is durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Pending {
    pub group: Sequence,
    /// The change's copy in the write buffer, by which it may take effect earlier.
    pub copy: Option<CopyNumber>,
    pub stream: StreamId,
    /// The offset to which the high watermark advances when the change takes effect.
    pub end: Offset,
    /// Bytes that become visible.
    pub bytes: u32,
    pub token: Option<AckToken>,
}

impl Pending {
    fn is_reached(&self, group: Sequence, copy: CopyNumber) -> bool {
        self.group <= group || self.copy.is_some_and(|it| it <= copy)
    }
}

/// The queue length from which changes without a waiting client are merged. Only reached while
/// replicas are missing and producers continue with acks=0 or 1.
const MERGED_MIN: usize = 16_384;

/// The uncommitted changes of one replica set.
#[derive(Debug, Default)]
struct SetQueue {
    waiting: VecDeque<Pending>,
    /// The leader's write group up to which changes are committed.
    committed: Sequence,
    /// The write buffer copy up to which changes are committed, in a relaxed set that this node
    /// leads.
    committed_copy: CopyNumber,
    /// The queue length after the last merge.
    merged: usize,
    /// Whether a change was acknowledged with acks=1 since this node became the leader.
    has_leader_acks: bool,
}

impl SetQueue {
    /// Merges each partition's changes that have no waiting client into its last one.
    fn merge(&mut self) {
        let mut newest = BTreeMap::new();
        let mut kept: Vec<Pending> = Vec::new();
        for pending in self.waiting.drain(..).rev() {
            if pending.token.is_none() {
                let next = kept.len();
                let index = *newest.entry(pending.stream).or_insert(next);
                if let Some(later) = kept.get_mut(index) {
                    later.copy = None;
                    later.end = later.end.max(pending.end);
                    later.bytes = later.bytes.saturating_add(pending.bytes);
                    continue;
                }
            }
            kept.push(pending);
        }
        self.merged = kept.len();
        self.waiting.extend(kept.into_iter().rev());
    }
}

/// A request that is acknowledged once its change is durable on the leader alone (acks=1).
#[derive(Clone, Copy, Debug)]
struct LeaderAck {
    set: SetId,
    change: Pending,
    token: AckToken,
}

/// Pending changes in write group order, with one queue per condition. The unreplicated queues are
/// bounded by the journal's staging limit.
#[derive(Debug, Default)]
pub(super) struct PendingQueue {
    /// Changes that wait for the flush.
    strict: VecDeque<Pending>,
    /// Changes that wait only for the write (`flush.messages`, `flush.ms`).
    relaxed: VecDeque<Pending>,
    /// Changes that wait for their write buffer copy or the write, whichever comes first.
    copied: VecDeque<Pending>,
    /// Changes that wait for replication, by replica set.
    sets: BTreeMap<SetId, SetQueue>,
    /// False only if nothing in `sets` is due. It saves a scan of them in every turn.
    may_be_due: bool,
    /// The acks=1 requests that wait for a local flush (index 0) or a write buffer copy (index 1).
    leader_acks: [VecDeque<LeaderAck>; 2],
    /// Among changes in replica sets led here, the last buffer copy, and the last group with an
    /// uncopied change.
    pub last_led_copy: CopyNumber,
    pub last_led_uncopied: Sequence,
}

impl PendingQueue {
    /// Queues a change made as the leader of a partition, which may belong to a replica set.
    pub fn push_of(&mut self, set: Option<SetId>, pending: Pending, relaxed: bool) {
        let Some(set) = set else {
            return self.push(pending, relaxed);
        };
        match pending.copy {
            Some(copy) => self.last_led_copy = copy,
            None => self.last_led_uncopied = pending.group,
        }
        self.push_to_set(set, pending);
    }

    /// Queues a change that waits for replication in `set`.
    pub fn push_to_set(&mut self, set: SetId, mut pending: Pending) {
        let queue = self.sets.entry(set).or_default();
        if queue.waiting.len() >= MERGED_MIN.max(2 * queue.merged) {
            queue.merge();
        }
        // Keep the queue ordered: a change after a new leader's uncommitted records may wait longer
        // than needed, but never less.
        let last = queue.waiting.back();
        let last = last.map_or(Sequence(0), |last| last.group);
        pending.group = pending.group.max(last);
        self.may_be_due |= pending.group <= queue.committed;
        queue.waiting.push_back(pending);
    }

    /// Makes `token`, which belongs to the set's last change, wait only for the local `group`
    /// (acks=1).
    pub fn ack_on_leader(&mut self, set: SetId, token: AckToken, group: Sequence) {
        let Some(queue) = self.sets.get_mut(&set) else {
            return;
        };
        if let Some(last) = (queue.waiting.back_mut()).filter(|last| last.token == Some(token)) {
            last.token = None;
            queue.has_leader_acks = true;
            let change = Pending { group, ..*last };
            let leader_acks = &mut self.leader_acks[usize::from(change.copy.is_some())];
            leader_acks.push_back(LeaderAck { set, change, token });
        }
    }

    /// Records that the set's log has records which were acknowledged before their commit.
    pub fn note_leader_acks(&mut self, set: SetId) {
        self.sets.entry(set).or_default().has_leader_acks = true;
    }

    /// Returns whether this node has used `ack_on_leader` since it became the set's leader.
    pub fn has_leader_acks(&self, set: SetId) -> bool {
        self.sets.get(&set).is_some_and(|it| it.has_leader_acks)
    }

    /// Moves to `out` the acks=1 tokens whose changes are locally flushed or copied.
    #[inline]
    pub fn take_leader_acks(
        &mut self,
        flushed: Sequence,
        stored: CopyNumber,
        out: &mut Vec<AckToken>,
    ) {
        for queue in &mut self.leader_acks {
            while let Some(first) = queue.pop_front_if(|it| it.change.is_reached(flushed, stored)) {
                out.push(first.token);
            }
        }
    }

    /// Marks the set's changes as committed up to this write group.
    pub fn commit(&mut self, set: SetId, up_to: Sequence) {
        let queue = self.sets.entry(set).or_default();
        queue.committed = queue.committed.max(up_to);
        self.may_be_due |= !queue.waiting.is_empty();
    }

    /// Marks the set's changes as committed up to this write buffer copy.
    pub fn commit_copies(&mut self, set: SetId, up_to: CopyNumber) {
        let queue = self.sets.entry(set).or_default();
        queue.committed_copy = up_to;
        self.may_be_due |= !queue.waiting.is_empty();
    }

    /// Moves the stream's pending changes to another replica set.
    pub fn change_set(&mut self, stream: StreamId, from: SetId, to: SetId) {
        let queue = self.sets.entry(from).or_default();
        let (moved, others) = std::mem::take(&mut queue.waiting)
            .into_iter()
            .partition(|pending| pending.stream == stream);
        queue.waiting = others;
        self.may_be_due = true;
        let moved: VecDeque<Pending> = moved;
        for pending in moved {
            self.push_to_set(
                to,
                Pending {
                    copy: None,
                    ..pending
                },
            );
        }
    }

    /// Returns the tokens that wait for replication in `set`.
    pub fn waiting_in(&self, set: SetId) -> impl Iterator<Item = AckToken> {
        let waiting = self.sets.get(&set).map(|set| set.waiting.iter());
        waiting.into_iter().flatten().filter_map(|it| it.token)
    }

    /// Clamps the stream's pending changes to `end` after a truncation.
    pub fn truncate(&mut self, set: SetId, stream: StreamId, end: Offset) {
        let queue = self.sets.entry(set).or_default();
        let changes = queue.waiting.iter_mut().filter(|it| it.stream == stream);
        changes.for_each(|pending| pending.end = pending.end.min(end));
    }

    /// Removes the queue of a deleted set, unless changes of deleted partitions wait in it.
    pub fn forget_set(&mut self, set: SetId) {
        if self.sets.get(&set).is_some_and(|it| it.waiting.is_empty()) {
            self.sets.remove(&set);
        }
    }

    /// Discards the changes of streams that were emptied while they were in `set`. Those from
    /// before they had a set wait for the local disk only, and keep their tokens.
    pub fn discard(&mut self, set: SetId, streams: &BTreeSet<StreamId>) {
        let queue = self.sets.entry(set).or_default();
        queue.waiting.retain(|it| !streams.contains(&it.stream));
        let local = [&mut self.strict, &mut self.relaxed, &mut self.copied];
        for pending in local.into_iter().flatten() {
            if streams.contains(&pending.stream) {
                pending.end = Offset(0);
            }
        }
    }

    /// Rebases the set's pending changes onto `group` of a new leader's journal. Returns the
    /// waiting tokens, which must not be acknowledged.
    pub fn on_new_leader(&mut self, set: SetId, group: Sequence) -> Vec<AckToken> {
        let mut refused = Vec::new();
        for queue in &mut self.leader_acks {
            refused.extend(queue.iter().filter(|it| it.set == set).map(|it| it.token));
            queue.retain(|it| it.set != set);
        }
        self.sets.entry(set).or_default().has_leader_acks = false;
        let waiting = self.rebase(set, group).iter_mut();
        refused.extend(waiting.filter_map(|pending| pending.token.take()));
        refused
    }

    /// Makes the set's pending changes commit with `group`, in a new leader epoch. Returns them.
    pub fn rebase(&mut self, set: SetId, group: Sequence) -> &mut VecDeque<Pending> {
        let queue = self.sets.entry(set).or_default();
        queue.committed = Sequence(0);
        self.may_be_due = true;
        for pending in &mut queue.waiting {
            (pending.group, pending.copy) = (group, None);
        }
        &mut queue.waiting
    }

    pub fn push(&mut self, pending: Pending, relaxed: bool) {
        let queue = match relaxed {
            _ if pending.copy.is_some() => &mut self.copied,
            true => &mut self.relaxed,
            false => &mut self.strict,
        };
        let last = queue.back().map_or(Sequence(0), |last| last.group);
        assert!(last <= pending.group, "groups go back: {last:?}");
        queue.push_back(pending);
    }

    /// Makes `token` also wait for the pending batch that ends at `end`. Returns false if there is
    /// none.
    pub fn join(&mut self, stream: StreamId, end: Offset, token: Option<AckToken>) -> bool {
        // A new leader has a single entry for all of a partition's recovered records.
        let covers = |pending: &Pending| pending.stream == stream && pending.end >= end;
        // Use the queue's last group rather than the original's, to keep the order. A duplicate may
        // wait slightly longer than needed.
        let behind = |last: &Pending| Pending {
            group: last.group,
            copy: None,
            stream,
            end: Offset(0),
            bytes: 0,
            token,
        };
        let sets = self.sets.values_mut().map(|set| &mut set.waiting);
        for queue in [&mut self.strict, &mut self.relaxed, &mut self.copied]
            .into_iter()
            .chain(sets)
        {
            if let Some(last) = queue.back()
                && queue.iter().rev().any(covers)
            {
                queue.push_back(behind(last));
                return true;
            }
        }
        false
    }

    /// Removes and returns the next change that is durable or committed.
    pub fn pop(
        &mut self,
        flushed: Sequence,
        written: Sequence,
        stored: CopyNumber,
    ) -> Option<Pending> {
        let ready = |queue: &VecDeque<Pending>, group, copy| {
            queue
                .front()
                .is_some_and(|first| first.is_reached(group, copy))
        };
        if ready(&self.strict, flushed, stored) {
            return self.strict.pop_front();
        }
        if ready(&self.relaxed, written.max(flushed), stored) {
            return self.relaxed.pop_front();
        }
        if ready(&self.copied, written, stored) {
            return self.copied.pop_front();
        }
        if !self.may_be_due {
            return None;
        }
        let mut sets = self.sets.values_mut();
        let due = sets.find(|set| ready(&set.waiting, set.committed, set.committed_copy));
        self.may_be_due = due.is_some();
        due?.waiting.pop_front()
    }

    /// Drops all pending changes and returns their tokens.
    pub fn abandon(&mut self) -> Vec<AckToken> {
        let strict = self.strict.drain(..);
        let relaxed = self.relaxed.drain(..);
        let sets = std::mem::take(&mut self.sets).into_values();
        let sets = sets.flat_map(|set| set.waiting);
        let leader_acks = std::mem::take(&mut self.leader_acks);
        strict
            .chain(relaxed)
            .chain(self.copied.drain(..))
            .chain(sets)
            .filter_map(|pending| pending.token)
            .chain(leader_acks.into_iter().flatten().map(|it| it.token))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pending(group: u64, stream: u64, end: i64) -> Pending {
        Pending {
            group: Sequence(group),
            copy: None,
            stream: StreamId(stream),
            end: Offset(end),
            bytes: 10,
            token: Some(AckToken(group)),
        }
    }

    fn popped(queue: &mut PendingQueue, flushed: u64, written: u64) -> Vec<u64> {
        std::iter::from_fn(|| queue.pop(Sequence(flushed), Sequence(written), CopyNumber(0)))
            .filter_map(|pending| Some(pending.token?.0))
            .collect()
    }

    #[test]
    fn a_strict_change_waits_for_the_flush_and_a_relaxed_one_for_the_write() {
        let mut queue = PendingQueue::default();
        queue.push(pending(1, 20, 5), false);
        queue.push(pending(2, 21, 5), true);
        queue.push(pending(3, 21, 9), true);

        assert_eq!(popped(&mut queue, 0, 2), [2]);
        assert_eq!(popped(&mut queue, 1, 2), [1]);
        assert_eq!(popped(&mut queue, 3, 2), [3]);
    }

    #[test]
    fn a_duplicate_is_acknowledged_no_earlier_than_its_original() {
        let mut queue = PendingQueue::default();
        queue.push(pending(1, 20, 5), false);

        assert!(queue.join(StreamId(20), Offset(5), Some(AckToken(77))));
        assert!(!queue.join(StreamId(20), Offset(6), Some(AckToken(78))));
        assert!(queue.join(StreamId(20), Offset(4), Some(AckToken(79))));

        assert!(popped(&mut queue, 0, 1).is_empty());
        assert_eq!(popped(&mut queue, 1, 1), [1, 77, 79]);
    }

    #[test]
    fn acks_1_waits_for_the_leaders_flush_and_acks_all_for_the_replica_set() {
        let (mut queue, set) = (PendingQueue::default(), SetId(1));
        let flushed = |queue: &mut PendingQueue, group: u64| {
            let mut out = Vec::new();
            queue.take_leader_acks(Sequence(group), CopyNumber(0), &mut out);
            out
        };
        for group in 1..=3 {
            queue.push_to_set(set, pending(group, 20, group as i64));
            if group < 3 {
                queue.ack_on_leader(set, AckToken(group), Sequence(group));
            }
        }

        assert_eq!(flushed(&mut queue, 1), [AckToken(1)]);
        assert!(popped(&mut queue, 9, 9).is_empty());
        assert_eq!(
            queue.on_new_leader(set, Sequence(4)),
            [AckToken(2), AckToken(3)]
        );
        assert!(
            flushed(&mut queue, 9).is_empty(),
            "another leads, which may not have it"
        );
    }

    #[test]
    fn changes_without_a_waiting_client_are_merged_per_partition() {
        let (mut queue, set) = (PendingQueue::default(), SetId(1));
        let count = 3 * MERGED_MIN as u64;
        for group in 1..=count {
            let token = (group == 5).then_some(AckToken(5));
            let change = pending(group, 20 + group % 2, group as i64);
            queue.push_to_set(set, Pending { token, ..change });
        }
        assert!(queue.sets[&set].waiting.len() <= MERGED_MIN);

        queue.commit(set, Sequence(count));
        let all = std::iter::from_fn(|| queue.pop(Sequence(0), Sequence(0), CopyNumber(0)));
        let all: Vec<Pending> = all.collect();

        assert!(all.is_sorted_by_key(|it| it.group));
        assert_eq!(all.iter().filter_map(|it| it.token).count(), 1);
        let bytes: u64 = all.iter().map(|it| u64::from(it.bytes)).sum();
        assert_eq!(bytes, 10 * count);
        let end = |stream| {
            all.iter()
                .filter(move |it| it.stream == stream)
                .map(|it| it.end)
        };
        let ends = [20, 21].map(|stream| end(StreamId(stream)).max());
        assert_eq!(ends, [count, count - 1].map(|end| Some(Offset(end as i64))));
    }

    #[test]
    fn abandoning_gives_every_token_back_and_pops_nothing_after() {
        let mut queue = PendingQueue::default();
        queue.push(pending(1, 20, 5), false);
        queue.push(pending(2, 20, 6), true);

        assert_eq!(queue.abandon(), [AckToken(1), AckToken(2)]);
        assert!(popped(&mut queue, 9, 9).is_empty());
    }
}
