//! Changes on their way to the device, in order.

use std::collections::{BTreeMap, VecDeque};

use super::offset::{AckToken, Offset};
use super::replicated::SetNumber;
use crate::journal::{CopyNumber, Sequence, StreamId};

/// A change that takes effect once its group is durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Pending {
    pub group: Sequence,
    /// Its copy in the write buffer, by which it may take effect earlier.
    pub copy: Option<CopyNumber>,
    pub stream: StreamId,
    /// The high watermark is at least this then.
    pub end: Offset,
    /// Bytes that become visible.
    pub bytes: u32,
    pub token: Option<AckToken>,
}

impl Pending {
    fn is_reached(&self, group: Sequence, copy: CopyNumber) -> bool {
        self.group <= group || self.copy.is_some_and(|own| own <= copy)
    }
}

/// From this length on, what nobody waits for is merged. It only comes to that while replicas are
/// missing and producers with acks=0 or 1 go on.
const MERGED_MIN: usize = 16_384;

/// What waits in one replica set.
#[derive(Debug, Default)]
struct SetQueue {
    waiting: VecDeque<Pending>,
    /// Enough replicas hold everything up to this group.
    committed: Sequence,
    /// Of a relaxed set that is led here: enough replicas hold the changes up to this copy.
    committed_copy: CopyNumber,
    /// Changes that were left when some were last merged.
    merged: usize,
}

impl SetQueue {
    /// Of the changes that nobody waits for, keeps the last one of each partition, which tells of
    /// the others, too.
    fn merge(&mut self) {
        let mut newest = BTreeMap::new();
        let mut kept: Vec<Pending> = Vec::new();
        for pending in self.waiting.drain(..).rev() {
            if pending.token.is_none() {
                let next = kept.len();
                let place = *newest.entry(pending.stream).or_insert(next);
                if let Some(later) = kept.get_mut(place) {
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

/// Who is answered as soon as the leader itself has a change on its disk (acks=1).
#[derive(Clone, Copy, Debug)]
struct Trusting {
    set: SetNumber,
    change: Pending,
    token: AckToken,
}

/// What waits for the flush, for the write, or for enough replicas: a queue each, in the order of
/// groups. The first three are bounded by what the journal lets be staged.
#[derive(Debug, Default)]
pub(super) struct PendingQueue {
    /// Wait for the flush.
    strict: VecDeque<Pending>,
    /// Wait for the end of the write (`flush.messages`, `flush.ms`).
    relaxed: VecDeque<Pending>,
    /// Wait until the write buffer has their copy, or else for the end of the write.
    copied: VecDeque<Pending>,
    /// Wait until enough replicas hold them.
    sets: BTreeMap<SetNumber, SetQueue>,
    /// False only if nothing in `sets` is due. It saves a scan of them in every turn.
    may_be_due: bool,
    /// Wait for the flush of a change that becomes visible later, and for the copy of one.
    trusting: [VecDeque<Trusting>; 2],
    /// Of the changes in sets that are led here: the last copy, and the last group of one without.
    pub last_led_copy: CopyNumber,
    pub last_led_uncopied: Sequence,
}

impl PendingQueue {
    /// A change of a partition, which may belong to a replica set.
    pub fn push_of(&mut self, set: Option<SetNumber>, pending: Pending, relaxed: bool) {
        let Some(set) = set else {
            return self.push(pending, relaxed);
        };
        match pending.copy {
            Some(copy) => self.last_led_copy = copy,
            None => self.last_led_uncopied = pending.group,
        }
        self.push_to_set(set, pending);
    }

    /// A change of a partition that belongs to a replica set.
    pub fn push_to_set(&mut self, set: SetNumber, mut pending: Pending) {
        let queue = self.sets.entry(set).or_default();
        if queue.waiting.len() >= MERGED_MIN.max(2 * queue.merged) {
            queue.merge();
        }
        // What a new leader has found keeps those behind it waiting: they may wait longer than they
        // must, and never less.
        let last = queue.waiting.back();
        let last = last.map_or(Sequence(0), |last| last.group);
        pending.group = pending.group.max(last);
        self.may_be_due |= pending.group <= queue.committed;
        queue.waiting.push_back(pending);
    }

    /// Who waits for the last change of the set waits for this group of the own journal instead.
    pub fn trust_leader(&mut self, set: SetNumber, token: AckToken, group: Sequence) {
        let queue = self.sets.get_mut(&set);
        let last = queue.and_then(|queue| queue.waiting.back_mut());
        if let Some(last) = last.filter(|last| last.token == Some(token)) {
            last.token = None;
            let change = Pending { group, ..*last };
            let trusting = &mut self.trusting[usize::from(change.copy.is_some())];
            trusting.push_back(Trusting { set, change, token });
        }
    }

    /// Adds those for whom the own journal has flushed or copied enough.
    pub fn take_trusting(
        &mut self,
        flushed: Sequence,
        stored: CopyNumber,
        out: &mut Vec<AckToken>,
    ) {
        for queue in &mut self.trusting {
            while let Some(first) = queue.pop_front_if(|it| it.change.is_reached(flushed, stored)) {
                out.push(first.token);
            }
        }
    }

    /// Enough replicas hold everything of the set up to this group.
    pub fn commit(&mut self, set: SetNumber, up_to: Sequence) {
        let queue = self.sets.entry(set).or_default();
        queue.committed = queue.committed.max(up_to);
        self.may_be_due |= !queue.waiting.is_empty();
    }

    /// Enough replicas hold the changes of the set that have copies up to this one.
    pub fn commit_copies(&mut self, set: SetNumber, up_to: CopyNumber) {
        let queue = self.sets.entry(set).or_default();
        queue.committed_copy = up_to;
        self.may_be_due |= !queue.waiting.is_empty();
    }

    /// What waits of this stream waits for another set.
    pub fn change_set(&mut self, stream: StreamId, from: SetNumber, to: SetNumber) {
        let queue = self.sets.entry(from).or_default();
        let (own, others) = std::mem::take(&mut queue.waiting)
            .into_iter()
            .partition(|pending| pending.stream == stream);
        queue.waiting = others;
        self.may_be_due = true;
        let own: VecDeque<Pending> = own;
        for pending in own {
            self.push_to_set(
                to,
                Pending {
                    copy: None,
                    ..pending
                },
            );
        }
    }

    /// Who waits until enough replicas of the set hold something.
    pub fn waiting_in(&self, set: SetNumber) -> impl Iterator<Item = AckToken> {
        let waiting = self.sets.get(&set).map(|set| set.waiting.iter());
        waiting.into_iter().flatten().filter_map(|it| it.token)
    }

    /// The records of this stream from `end` on are given up.
    pub fn cut(&mut self, set: SetNumber, stream: StreamId, end: Offset) {
        let queue = self.sets.entry(set).or_default();
        let own = queue.waiting.iter_mut().filter(|it| it.stream == stream);
        own.for_each(|pending| pending.end = pending.end.min(end));
    }

    /// The set has another leader, whose groups count from now on: what waits is committed with
    /// `group`. Returns the tokens that waited, none of which may be acknowledged by this.
    pub fn begin_anew(&mut self, set: SetNumber, group: Sequence) -> Vec<AckToken> {
        let mut refused = Vec::new();
        for queue in &mut self.trusting {
            refused.extend(queue.iter().filter(|it| it.set == set).map(|it| it.token));
            queue.retain(|it| it.set != set);
        }
        let queue = self.sets.entry(set).or_default();
        queue.committed = Sequence(0);
        self.may_be_due = true;
        let all = queue.waiting.iter_mut();
        let tokens = all.filter_map(|pending| {
            (pending.group, pending.copy) = (group, None);
            pending.token.take()
        });
        refused.extend(tokens);
        refused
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

    /// `token` waits, too, for the batch that ends at `end` of `stream`. False: none is on its way.
    pub fn join(&mut self, stream: StreamId, end: Offset, token: Option<AckToken>) -> bool {
        // A new leader has one entry for everything that it found of a partition.
        let covers = |pending: &Pending| pending.stream == stream && pending.end >= end;
        // The last group in the queue and not that of the original, so that groups stay in order: a
        // repetition may wait a moment longer than it must.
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

    /// The next change that is durable, given how far the journal has come.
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

    /// Gives up everything; the tokens that waited.
    pub fn abandon(&mut self) -> Vec<AckToken> {
        let strict = self.strict.drain(..);
        let relaxed = self.relaxed.drain(..);
        let sets = std::mem::take(&mut self.sets).into_values();
        let sets = sets.flat_map(|set| set.waiting);
        let trusting = std::mem::take(&mut self.trusting);
        strict
            .chain(relaxed)
            .chain(self.copied.drain(..))
            .chain(sets)
            .filter_map(|pending| pending.token)
            .chain(trusting.into_iter().flatten().map(|it| it.token))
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
    fn a_repetition_is_answered_no_earlier_than_its_original() {
        let mut queue = PendingQueue::default();
        queue.push(pending(1, 20, 5), false);

        assert!(queue.join(StreamId(20), Offset(5), Some(AckToken(77))));
        assert!(!queue.join(StreamId(20), Offset(6), Some(AckToken(78))));
        assert!(queue.join(StreamId(20), Offset(4), Some(AckToken(79))));

        assert!(popped(&mut queue, 0, 1).is_empty());
        assert_eq!(popped(&mut queue, 1, 1), [1, 77, 79]);
    }

    #[test]
    fn who_trusts_the_leader_waits_for_its_flush_and_the_others_for_the_set() {
        let (mut queue, set) = (PendingQueue::default(), SetNumber(1));
        let flushed = |queue: &mut PendingQueue, group: u64| {
            let mut out = Vec::new();
            queue.take_trusting(Sequence(group), CopyNumber(0), &mut out);
            out
        };
        for group in 1..=3 {
            queue.push_to_set(set, pending(group, 20, group as i64));
            if group < 3 {
                queue.trust_leader(set, AckToken(group), Sequence(group));
            }
        }

        assert_eq!(flushed(&mut queue, 1), [AckToken(1)]);
        assert!(popped(&mut queue, 9, 9).is_empty());
        assert_eq!(
            queue.begin_anew(set, Sequence(4)),
            [AckToken(2), AckToken(3)]
        );
        assert!(
            flushed(&mut queue, 9).is_empty(),
            "another leads, which may not have it"
        );
    }

    #[test]
    fn what_nobody_waits_for_takes_no_more_memory_than_there_are_partitions() {
        let (mut queue, set) = (PendingQueue::default(), SetNumber(1));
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
