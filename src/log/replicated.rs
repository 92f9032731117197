//! Partitions that several nodes have: what the leader appends, or a follower takes over, becomes
//! visible once enough of them hold it. Which those are is decided elsewhere.

use std::collections::BTreeSet;

use super::error::LogError;
use super::offset::{AckToken, LeaderEpoch, Offset};
use super::partition::Partition;
use super::partitions::{Partitions, partition_at};
use super::pending::Pending;
use crate::base::{Now, is_planted};
use crate::journal::{Entry, EntryHead, Journal, JournalError, Sequence, StreamId};

/// The number of a replica set.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SetNumber(pub u32);

/// What a replica has of a partition, to be compared with another's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct History {
    pub stream: StreamId,
    pub start: Offset,
    pub end: Offset,
    /// Epochs that have records, and where each begins.
    pub epochs: Vec<(LeaderEpoch, Offset)>,
}

/// What became of an entry that a leader sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Followed {
    Taken,
    /// It was here already.
    Known,
    /// Something is missing before it.
    Gap,
}

impl History {
    /// The offset up to which a follower's log is known to equal this one, the leader's. An epoch
    /// has one leader, so two logs that share an epoch are equal up to where it ends in either.
    ///
    /// None: nothing of the follower's log is known to be right. That includes its records below
    /// the leader's log start, from which it has derived producer and transaction state.
    pub fn agreed_end(&self, follower: &Self) -> Option<Offset> {
        // Everything below a log start was committed, so the follower's state up to its own start
        // is right.
        let has_start = (self.start..=self.end).contains(&follower.start);
        self.common_end(follower)
            .or(has_start.then_some(follower.start))
    }

    /// As `agreed_end`, for a follower that may have missed an unclean election. What it has
    /// deleted may then be other records than the leader has at those offsets.
    pub(crate) fn proven_end(&self, follower: &Self) -> Option<Offset> {
        let has_start = follower.start == self.start;
        self.common_end(follower)
            .or(has_start.then_some(follower.start))
    }

    /// Where the last epoch that both logs have ends in either, unless that is below a log start.
    fn common_end(&self, follower: &Self) -> Option<Offset> {
        let start = self.start.max(follower.start);
        let theirs = follower.epoch_ends();
        let mut own = self.epoch_ends().into_iter().rev();
        own.find_map(|(epoch, end)| {
            let (_, their_end) = theirs.iter().find(|(other, _)| *other == epoch)?;
            Some(end.min(*their_end)).filter(|agreed| *agreed >= start)
        })
    }

    /// Each epoch with the offset behind its last record.
    fn epoch_ends(&self) -> Vec<(LeaderEpoch, Offset)> {
        let ends = self.epochs.iter().skip(1).map(|(_, start)| *start);
        let epochs = self.epochs.iter().map(|(epoch, _)| *epoch);
        epochs.zip(ends.chain([self.end])).collect()
    }
}

impl Partitions {
    /// Takes the high watermarks that were saved at the last clean stop, before `enter_set`.
    pub fn restore_high_watermarks(&mut self, saved: impl Iterator<Item = (StreamId, Offset)>) {
        self.saved_high_watermarks.extend(saved);
    }

    /// The partition belongs to this replica set. Beyond its saved high watermark nothing is known
    /// to be on enough replicas, so nothing more is visible before `commit_set` says so.
    pub fn enter_set(&mut self, stream: StreamId, set: SetNumber) {
        let lost_from = self.lost_tail(stream);
        let saved = self.saved_high_watermarks.remove(&stream);
        let Some(partition) = self.find_mut(stream) else {
            return;
        };
        if partition.set().is_some() {
            return self.change_set(stream, set);
        }
        partition.enter(set);
        let end = partition.end;
        partition.found = lost_from.unwrap_or(end);
        let saved = saved.unwrap_or(Offset(0)).min(partition.found);
        partition.high_watermark = saved.max(partition.log_start);
        if end > partition.log_start {
            // Until the set has a leader whose groups count.
            let pending = pending(Sequence(u64::MAX), stream, end, 0);
            self.pending.push_to_set(set, pending);
        }
    }

    /// A partition that is in use belongs to this set from now on. Whoever is in sync there has
    /// what was committed, so it stays visible. What waited for the former set waits for this one;
    /// what waited for the own disk alone goes on doing so.
    pub fn change_set(&mut self, stream: StreamId, set: SetNumber) {
        let Some(partition) = self.find_mut(stream) else {
            return;
        };
        let before = partition.set();
        if before == Some(set) {
            return;
        }
        partition.enter(set);
        if let Some(before) = before {
            self.pending.change_set(stream, before, set);
        }
    }

    /// A mistake that tests must catch: who waits goes on waiting for the former set.
    #[cfg(test)]
    pub fn change_set_alone(&mut self, stream: StreamId, set: SetNumber) {
        if let Some(partition) = self.find_mut(stream) {
            partition.enter(set);
        }
    }

    /// A mistake that tests must catch: what a replica has not shown yet is taken for uncommitted.
    pub fn cut_unshown(&mut self, journal: &mut Journal, set: SetNumber) {
        for own in self.histories(set) {
            let shown = self
                .find(own.stream)
                .map_or(own.end, |it| it.high_watermark);
            let _ = self.align(journal, own.stream, (own.start, shown));
        }
    }

    pub fn set_of(&self, stream: StreamId) -> Option<SetNumber> {
        self.find(stream)?.set()
    }

    /// Whether this node leads the set. Nothing else is appended: what was on its way when another
    /// began to lead would take the place of that leader's records.
    pub fn lead_set(&mut self, set: SetNumber, leads: bool) {
        match leads {
            true => self.led.insert(set),
            false => self.led.remove(&set),
        };
    }

    /// Whether the set has fewer replicas in sync than its minimum, and whether other nodes have
    /// it, too.
    pub fn note_replicas(&mut self, set: SetNumber, is_short: bool, is_shared: bool) {
        for (all, is_in) in [(&mut self.short, is_short), (&mut self.shared, is_shared)] {
            match is_in {
                true => all.insert(set),
                false => all.remove(&set),
            };
        }
    }

    /// True if another node could lead the partition.
    pub fn is_shared(&self, stream: StreamId) -> bool {
        let set = self.set_of(stream);
        set.is_some_and(|set| self.shared.contains(&set))
    }

    /// True if nothing can be committed now, for want of replicas.
    pub fn lacks_replicas(&self, stream: StreamId) -> bool {
        let is_short = |set| self.short.contains(&set);
        !self.short.is_empty() && self.set_of(stream).is_some_and(is_short)
    }

    /// Who waits in sets that lack replicas.
    pub fn waiting_in_short_sets(&self) -> BTreeSet<AckToken> {
        let short = self.short.iter();
        short
            .flat_map(|set| self.pending.waiting_in(*set))
            .collect()
    }

    /// Who waits for other nodes.
    pub fn waiting_for_others(&self) -> Vec<AckToken> {
        let shared = self.shared.iter();
        shared
            .flat_map(|set| self.pending.waiting_in(*set))
            .collect()
    }

    /// The change that was made last, under this token, is acknowledged once it is on the leader's
    /// own disk (acks=1). It becomes visible with the others.
    pub fn trust_leader(&mut self, journal: &Journal, stream: StreamId, token: AckToken) {
        if let Some(set) = self.set_of(stream) {
            let group = journal.newest_staged();
            self.pending.trust_leader(set, token, group);
        }
    }

    /// Enough replicas hold everything of the set up to this group of the leader's journal.
    pub fn commit_set(&mut self, set: SetNumber, up_to: Sequence) {
        self.pending.commit(set, up_to);
    }

    /// The set is led in a new epoch, here or elsewhere: what waits is committed with `group` of
    /// that leader. Returns the tokens of those who waited for the former leader.
    pub fn begin_set_epoch(
        &mut self,
        set: SetNumber,
        epoch: LeaderEpoch,
        group: Sequence,
    ) -> Vec<AckToken> {
        for partition in self.slots.iter_mut().flatten() {
            if partition.set() == Some(set) && partition.epoch < epoch {
                partition.epoch = epoch;
                self.waiters.disturbed(partition.stream);
                self.watches.changed(partition.stream);
            }
        }
        self.pending.begin_anew(set, group)
    }

    /// What is here of each partition of a set.
    pub fn histories(&self, set: SetNumber) -> Vec<History> {
        let all = self.slots.iter().flatten();
        let own = all.filter(|partition| partition.set() == Some(set));
        let history = |partition: &super::partition::Partition| History {
            stream: partition.stream,
            start: partition.log_start,
            end: partition.end,
            epochs: (partition.epochs.iter())
                .map(|known| (known.epoch, known.start))
                .collect(),
        };
        own.map(history).collect()
    }

    /// Takes over an entry as the leader has it. `group` is that of the leader's journal, by which
    /// it will be committed. After an error of the journal nothing has happened.
    pub fn follow(
        &mut self,
        journal: &mut Journal,
        entry: &Entry<'_>,
        group: Sequence,
        now: Now,
    ) -> Result<Followed, LogError> {
        let place = self.place(entry.stream)?;
        let partition = partition_at(&mut self.slots, place);
        let first = Offset::from(entry.first);
        let head = EntryHead {
            stream: entry.stream,
            first: entry.first,
            term: entry.term,
            count: entry.count,
            time_max: entry.time_max,
            note: entry.note,
            length: (entry.head.len() + entry.body.len()) as u32,
        };
        if Offset::from(head.end()) <= partition.end {
            // Other records in its place: the next comparison cuts them.
            let is_other = !head.is_hole() && partition.has_other(&head);
            // This would hide the second bug, if a test plants it.
            let bugs = ["an offset names its record", "NothingCut"];
            return Ok(match is_other && !bugs.into_iter().any(is_planted) {
                true => Followed::Gap,
                false => Followed::Known,
            });
        }
        if first < partition.log_start && partition.log_start == partition.end {
            // The leader's log begins within this batch, and so does this one once `follow_start`
            // has said where.
            journal.cut(entry.stream, entry.first)?;
            self.cut_at(place, first);
        }
        let partition = partition_at(&mut self.slots, place);
        if first != partition.end {
            return Ok(Followed::Gap);
        }
        let flush_within = partition.flush_within(0, &self.relaxed);
        journal.stage(&Entry {
            flush_within,
            ..*entry
        })?;
        let producers = partition.producers.len();
        partition.took(&head, now.ticks);
        self.producer_count
            .changed(producers, &mut partition.producers);
        let end = partition.end;
        if let Some(set) = partition.set() {
            let pending = pending(group, entry.stream, end, head.length);
            self.pending.push_to_set(set, pending);
        }
        if head.is_gap_marker() {
            self.note_gap_marker(&head);
        }
        Ok(Followed::Taken)
    }

    /// True if this entry was once written here, and is gone by a cut.
    pub fn has_cut(&self, head: &EntryHead) -> bool {
        let partition = self.find(head.stream);
        partition.is_some_and(|it| Offset::from(head.end()) > it.end || it.has_other(head))
    }

    /// True if consumers may have read records from `end` on.
    pub fn has_shown(&self, stream: StreamId, end: Offset) -> bool {
        let partition = self.find(stream);
        partition.is_some_and(|partition| partition.high_watermark > end)
    }

    /// True if there were records from `end` on when the process started. When all nodes lose their
    /// power at once, nothing else tells of what was acknowledged.
    pub fn has_found(&self, stream: StreamId, end: Offset) -> bool {
        let partition = self.find(stream);
        partition.is_some_and(|partition| partition.found > end)
    }

    /// The leader has given up everything below `start`.
    pub fn follow_start(
        &mut self,
        journal: &mut Journal,
        stream: StreamId,
        start: Offset,
    ) -> Result<(), LogError> {
        let place = self.place(stream)?;
        let partition = partition_at(&mut self.slots, place);
        // What is not here yet comes without it, or is compared again.
        let start = start.min(partition.end);
        if start > partition.log_start {
            journal.trim(stream, start.into())?;
            partition.trim(start);
            self.watches.changed(stream);
        }
        Ok(())
    }

    /// Cuts the records from `end` on, which the leader of the newest epoch does not have, or has
    /// others in their place. If all that is here lies before `start`, where that leader's log
    /// begins, nothing of it stays.
    pub fn align(
        &mut self,
        journal: &mut Journal,
        stream: StreamId,
        (start, end): (Offset, Offset),
    ) -> Result<(), LogError> {
        let place = self.place(stream)?;
        let partition = partition_at(&mut self.slots, place);
        if end < partition.end && journal.range(stream).is_some() {
            if end.max(start) < partition.high_watermark
                && let Some((first, last)) = journal.range(StreamId::COMMITTED)
                && first < last
            {
                // Committed records are given up, so saved high watermarks no longer hold.
                journal.trim(StreamId::COMMITTED, last)?;
            }
            // The journal lets only an empty stream begin below its start.
            for end in [end.max(partition.log_start), end] {
                let before = partition_at(&mut self.slots, place).end;
                journal.cut(stream, end.into())?;
                self.truncated += (before.0 - end.0).unsigned_abs();
                self.cut_at(place, end);
            }
        }
        let partition = partition_at(&mut self.slots, place);
        if start > partition.log_start {
            journal.trim(stream, start.into())?;
            self.begin_at(place, start);
        }
        Ok(())
    }
}

impl Partition {
    /// True if the record where this entry begins is of another epoch.
    fn has_other(&self, head: &EntryHead) -> bool {
        let own = self.epochs.at(Offset::from(head.first));
        own.is_some_and(|own| own.0 != head.term.0)
    }
}

fn pending(group: Sequence, stream: StreamId, end: Offset, bytes: u32) -> Pending {
    Pending {
        group,
        copy: None,
        stream,
        end,
        bytes,
        token: None,
    }
}

/// True for what a later turn may try again.
pub fn may_pass(error: &LogError) -> bool {
    matches!(
        error,
        LogError::Journal(JournalError::Busy | JournalError::Full)
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::crc::crc32c;
    use crate::journal::{Index, Term};
    use crate::log::admit::NOBODY;
    use crate::log::test_world::{P, World, batch, config, produced, transactional};

    fn history(start: i64, end: i64, epochs: &[(i32, i64)]) -> History {
        let epochs = epochs
            .iter()
            .map(|(epoch, at)| (LeaderEpoch(*epoch), Offset(*at)));
        History {
            stream: StreamId(16),
            start: Offset(start),
            end: Offset(end),
            epochs: epochs.collect(),
        }
    }

    #[test]
    fn two_replicas_agree_up_to_where_the_last_common_epoch_ends_in_either() {
        let leader = history(0, 50, &[(1, 0), (3, 20), (5, 40)]);
        for (follower, agreed) in [
            (history(0, 30, &[(1, 0), (3, 20)]), Some(30)),
            (history(0, 45, &[(1, 0), (3, 20)]), Some(40)),
            // It took more of epoch 1 than the next leader had, and an epoch that was lost.
            (history(0, 35, &[(1, 0), (2, 25)]), Some(20)),
            (history(0, 60, &[(1, 0), (3, 20), (5, 40)]), Some(50)),
            (history(0, 0, &[]), Some(0)),
            (history(10, 30, &[(1, 10), (3, 20)]), Some(30)),
            (history(70, 80, &[(2, 70)]), None),
            (history(70, 70, &[]), None),
        ] {
            assert_eq!(
                leader.agreed_end(&follower),
                agreed.map(Offset),
                "{follower:?}"
            );
        }
        let trimmed = history(40, 50, &[(5, 40)]);
        assert_eq!(
            trimmed.agreed_end(&history(0, 30, &[(1, 0), (3, 20)])),
            None
        );
        // All that is left of one is a tail that the other never had.
        let tail = history(20, 30, &[(2, 20)]);
        assert_eq!(leader.agreed_end(&tail), Some(Offset(20)));
        // The follower's own tail hides what the leader wrote there and has deleted since.
        let diverged = history(0, 45, &[(1, 0), (3, 20)]);
        assert_eq!(trimmed.agreed_end(&diverged), None);
        let emptied = history(50, 50, &[(5, 50)]);
        assert_eq!(emptied.agreed_end(&leader), Some(Offset(50)));
    }

    #[test]
    fn who_waits_when_another_begins_to_lead_is_told_so_and_never_acknowledged() {
        let set = SetNumber(1);
        let mut world = World::with(&[]);
        world.partitions.enter_set(P, set);
        world.partitions.lead_set(set, true);
        let (_, token) = world.append(&batch(&[1])).expect("it leads");
        world.flush();

        world.partitions.lead_set(set, false);
        let last = Sequence(u64::MAX);
        let refused = world.partitions.begin_set_epoch(set, LeaderEpoch(2), last);
        world.partitions.commit_set(set, last);
        world.settle();

        assert_eq!(refused, [AckToken(token)]);
        assert!(world.acked.is_empty());
    }

    /// It had deleted records as the leader, and the next leader never heard of that.
    #[test]
    fn a_follower_truncates_below_its_own_log_start() {
        let mut world = World::with(&[]);
        for time in 0..3 {
            world.append(&batch(&[time])).expect("appended");
        }
        world.flush();
        world.trim(Some(2)).expect("trimmed");

        let (partitions, journal) = (&mut world.partitions, &mut world.journal);
        let aligned = partitions.align(journal, P, (Offset(1), Offset(1)));
        world.flush();
        world.crash();

        assert_eq!(aligned, Ok(()));
        let facts = world.facts(P);
        assert_eq!((facts.log_start, facts.end), (Offset(1), Offset(1)));
    }

    /// What is counted counts against a limit.
    #[test]
    fn producers_whose_batches_a_leaders_batch_replaces_are_no_longer_counted() {
        let mut world = World::with(&[]);
        for id in 1..=3 {
            world.append(&produced(id, 0)).expect("appended");
        }
        world.flush();
        world.trim(None).expect("trimmed");
        assert_eq!(world.partitions.producer_count.0, 3);
        let entry = Entry {
            stream: P,
            first: Index(3),
            term: Term(0),
            count: 9,
            time_max: 7,
            note: NOBODY,
            head: &[],
            body: b"batch",
            body_sum: crc32c(b"batch"),
            flush_within: None,
        };

        let (partitions, journal) = (&mut world.partitions, &mut world.journal);
        let followed = partitions.follow(journal, &entry, Sequence(1), world.now);

        assert_eq!(followed, Ok(Followed::Taken));
        assert_eq!(world.partitions.producer_count.0, 1);
        assert_eq!(world.end(P), 12);
    }

    /// The markers of its transactions were deleted with their records while it was away.
    #[test]
    fn a_replica_that_goes_on_behind_deleted_records_holds_up_no_reader() {
        for restarts in [false, true] {
            let mut world = World::with(&[]);
            world.partitions.enter_set(P, SetNumber(1));
            world.partitions.lead_set(SetNumber(1), true);
            world.append(&transactional(5, 7)).expect("appended");

            let (partitions, journal) = (&mut world.partitions, &mut world.journal);
            let aligned = partitions.align(journal, P, (Offset(30), Offset(1)));
            assert_eq!(aligned, Ok(()));
            world.flush();
            if restarts {
                world.crash();
                world.partitions.create(P, LeaderEpoch(0), config(&[]));
            }
            world.append(&batch(&[8])).expect("appended");
            world.flush();
            world
                .partitions
                .commit_set(SetNumber(1), Sequence(u64::MAX));
            world.settle();

            let partition = world.partitions.find(P).expect("it is there");
            assert_eq!(partition.high_watermark, Offset(31), "{restarts}");
            assert_eq!(partition.stable_end(), Offset(31), "{restarts}");
            // What the producer wrote last was deleted, too: any sequence may follow.
            assert_eq!(world.partitions.producer_count.0, 0, "{restarts}");
            world.append(&produced(5, 100)).expect("appended");
        }
    }

    #[test]
    fn a_replicated_record_is_flushed_at_once_unless_its_set_is_relaxed() {
        let mut world = World::with(&[("flush.messages", "1000000")]);
        world.partitions.enter_set(P, SetNumber(1));
        world.partitions.lead_set(SetNumber(1), true);

        world.append(&batch(&[1])).expect("it leads");
        (0..5).for_each(|_| world.step());

        assert_eq!(world.journal.flushed(), world.journal.newest_staged());
    }
}
