//! Decides which batches from another replica are the ones that were lost locally.
//!
//! An offset alone does not identify a record: a replica that was offline may still have a deposed
//! leader's tail there. Two logs are identical up to any offset that both have in the same leader
//! epoch (KIP-101), and every log that follows the leader has all records that any replica knows to
//! be committed. The exception is an unclean election: a deposed leader has committed other
//! records, and its compaction has removed shared ones in their favour.

use super::message::Offer;
use thalweg_journal::{EntryHead, Slice};
use thalweg_log::{DamagedRange, History, LeaderEpoch, Offset, Partitions};

/// A damaged range to repair, with the local log's leader epochs.
pub struct RepairTarget<'a> {
    pub local: &'a History,
    pub range: &'a DamagedRange,
    /// The first offset that is needed: the log may begin inside of the range.
    pub from: Offset,
    /// Whether entry headers were lost, so that `local` may miss a leader epoch starting in the
    /// range.
    pub is_incomplete: bool,
    /// Whether a leader may have lacked records that a replica outside the ISR has committed.
    pub had_unclean_election: bool,
}

/// The next action of a leader with a lost tail, given another replica's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TailStep {
    /// The other log has nothing that this one lacks.
    Keep,
    /// Truncate to this offset, and copy the other log from there.
    CopyFrom(Offset),
}

impl RepairTarget<'_> {
    /// Returns the offered batches, from `from` on, that are known to be the lost ones. Gap markers
    /// may be among them. `may_lead` is true if the source is in the ISR or the ELR.
    pub fn same_batches(&self, offer: &Offer, may_lead: bool) -> Vec<Slice> {
        let first = offer.batches.first();
        if first.is_none_or(|it| !(it.head.first..it.head.end()).contains(&self.from.into())) {
            return Vec::new();
        }
        let batches = offer.batches.iter().cloned();
        let inside = batches.take_while(|it| Offset::from(it.head.first) < self.range.end);
        let clipped = inside.map(|mut batch| {
            if batch.head.is_hole() {
                // The records around the range are intact here, and stay.
                let excess = (batch.head.end().0 - self.range.end.0).max(0);
                batch.head.count -= excess as u32;
            }
            batch
        });
        let may_be_deposed = !may_lead && self.had_unclean_election || self.contradicts(offer);
        let same = clipped.take_while(|it| self.is_same(&it.head, offer, may_be_deposed));
        let needs_all_records = !may_lead && self.may_lack_newer_values(offer);
        let is_usable = |it: &Slice| {
            !needs_all_records
                || self.range.row == Some(it.head)
                || !Partitions::is_compacted_batch(it)
        };
        same.take_while(is_usable).collect()
    }

    /// Returns the next offset at which a replica without a good batch at `from` may have one.
    pub fn useless_until(&self, offer: &Offer) -> Offset {
        let first = offer.batches.first().map(|batch| &batch.head);
        let is_compacted = offer
            .batches
            .first()
            .is_some_and(Partitions::is_compacted_batch);
        let until = match first {
            Some(head) if Offset::from(head.first) > self.from => head.first.into(),
            Some(head) if head.is_gap_marker() => head.end().into(),
            Some(head) if is_compacted && !self.range.is_intact() => head.end().into(),
            Some(_) | None => self.range.end,
        };
        until.min(self.range.end)
    }

    /// Returns true if the source has committed a record at an offset where this log has a later
    /// epoch. Lost rows can only make a local epoch seem earlier.
    fn contradicts(&self, offer: &Offer) -> bool {
        let last = Offset(offer.high_watermark.min(self.local.end).0 - 1);
        epoch_at(&offer.history, last).is_some_and(|it| Some(it) < epoch_at(self.local, last))
    }

    /// Returns true if the source's compaction may have covered records that this log lacks.
    fn may_lack_newer_values(&self, offer: &Offer) -> bool {
        let compacted = offer.compaction.until.max(offer.compaction.forgotten);
        // A running round is bounded only by the high watermark.
        let covered = compacted.max(offer.high_watermark);
        self.local.agreed_end(&offer.history) < Some(covered)
    }

    fn is_same(&self, head: &EntryHead, offer: &Offer, may_be_deposed: bool) -> bool {
        let (epoch, end) = (LeaderEpoch::from(head.term), Offset::from(head.end()));
        if let Some(row) = self.range.row.filter(|row| !row.is_hole())
            && (row.term != head.term || !head.is_hole() && row.end() != head.end())
        {
            return false;
        }
        let is_certain = !self.is_incomplete || self.range.row.is_some() || self.range.is_intact();
        let anchor = if is_certain {
            epoch_at(self.local, Offset::from(head.first).max(self.from))
        } else {
            // A range that was split ends among the lost rows, where `local` may miss an epoch.
            epoch_at(self.local, self.range.end).max(self.range.term.map(LeaderEpoch::from))
        };
        // After an unclean election, a deposed leader's hole can extend into the next local epoch.
        let spans_epochs = is_certain && epoch_at(self.local, Offset(end.0 - 1)) > Some(epoch);
        let fits =
            !spans_epochs && anchor.is_none_or(|it| epoch == it || !is_certain && epoch < it);
        let shares_epoch = |(shared, _): &(LeaderEpoch, Offset)| {
            let ends = self
                .local
                .epoch_end(*shared)
                .zip(offer.history.epoch_end(*shared));
            ends.is_some_and(|(local, other)| end <= local.min(other))
        };
        let is_early = |(it, _): &(LeaderEpoch, Offset)| Some(*it) < anchor || *it < epoch;
        let late_enough = &self.local.epochs[self.local.epochs.partition_point(is_early)..];
        let is_committed = !may_be_deposed && end <= offer.high_watermark.min(self.local.end);
        // A batch that overlaps an intact one is from another history.
        let first = Offset::from(head.first).max(self.local.start);
        let is_inside = head.is_hole() || self.from <= first && end <= self.range.end;
        is_committed && fits && is_inside || late_enough.iter().any(shares_epoch)
    }
}

/// Compares the stored part of a leader's log with another replica's. `is_witness`: that replica
/// has every committed record, so its log counts even where the two have diverged.
pub fn tail_step(local: &History, other: &History, is_witness: bool) -> TailStep {
    if other.start > local.end {
        // The lost rows included a deletion of records.
        return TailStep::CopyFrom(local.end);
    }
    match other.agreed_end(local) {
        Some(agreed) if agreed < other.end && (is_witness || agreed == local.end) => {
            TailStep::CopyFrom(agreed)
        }
        None if is_witness && other.start > local.start => TailStep::CopyFrom(local.start),
        Some(_) | None => TailStep::Keep,
    }
}

/// Returns false if `other` starts beyond the leader's records, and no leader epoch shows that it
/// has deleted those. A replica that has missed an unclean election has deleted different ones.
pub fn is_start_proven(local: &History, other: &History) -> bool {
    let last = local.epochs.last().filter(|_| local.start < local.end);
    other.start <= local.end || last.is_none_or(|(epoch, _)| other.epoch_end(*epoch).is_some())
}

fn epoch_at(history: &History, offset: Offset) -> Option<LeaderEpoch> {
    let after = history
        .epochs
        .partition_point(|(_, start)| *start <= offset);
    Some(history.epochs[after.checked_sub(1)?].0)
}

#[cfg(test)]
pub mod tests {
    use std::ops::Range;

    use super::*;
    use thalweg_base::Position;
    use thalweg_journal::{Index, LostRange, StreamId};
    use thalweg_runtime::FileId;

    const STREAM: StreamId = StreamId(16);

    fn history(epochs: &[(i32, i64)], end: i64) -> History {
        let epochs = epochs
            .iter()
            .map(|(it, at)| (LeaderEpoch(*it), Offset(*at)));
        History {
            stream: STREAM,
            start: Offset(0),
            end: Offset(end),
            epochs: epochs.collect(),
        }
    }

    /// Builds an offer of single-record batches, with a high watermark of zero.
    pub fn offer(epochs: &[(i32, i64)], end: i64, offsets: Range<i64>) -> Offer {
        let history = history(epochs, end);
        let batch = |offset| Slice {
            head: EntryHead {
                stream: STREAM,
                first: Index(offset),
                term: epoch_at(&history, Offset(offset)).expect("known").into(),
                count: 1,
                time_max: 5,
                note: [1; 16],
                length: 5,
            },
            payload: "batch".into(),
        };
        Offer {
            batches: offsets.map(batch).collect(),
            history,
            high_watermark: Offset(0),
            is_complete: false,
            compaction: Default::default(),
        }
    }

    /// Counts the offered records that a replica accepts after losing offsets 10 to 14 with their
    /// headers.
    fn taken(local: &History, is_incomplete: bool, offer: &Offer) -> u32 {
        taken_from(local, is_incomplete, offer, true)
    }

    fn lost_rows() -> DamagedRange {
        DamagedRange::from(LostRange {
            stream: STREAM,
            first: Index(10),
            end: Index(15),
            row: None,
            term: None,
            file: FileId(1),
            at: Position(0),
        })
    }

    fn taken_from(local: &History, is_incomplete: bool, offer: &Offer, may_lead: bool) -> u32 {
        let range = lost_rows();
        let target = RepairTarget {
            local,
            range: &range,
            from: range.first,
            is_incomplete,
            had_unclean_election: true,
        };
        let batches = target.same_batches(offer, may_lead);
        batches.iter().map(|batch| batch.head.count).sum()
    }

    #[test]
    fn batches_are_taken_as_far_as_both_logs_are_known_to_be_the_same() {
        let local = history(&[(1, 0), (3, 12)], 20);
        for (other, expected) in [
            (offer(&[(1, 0), (3, 12)], 30, 10..18), 5),
            (offer(&[(1, 0), (3, 12)], 14, 10..14), 4),
            // The tails of deposed leaders.
            (offer(&[(1, 0)], 30, 10..15), 2),
            (offer(&[(1, 0), (2, 8)], 30, 10..15), 0),
            // The other replica's log starts later.
            (offer(&[(1, 0), (3, 12)], 30, 11..15), 0),
        ] {
            assert_eq!(
                taken(&local, false, &other),
                expected,
                "{:?}",
                other.history
            );
        }
    }

    /// Epoch 3 began at offset 12, in the lost rows.
    #[test]
    fn an_epoch_that_seems_to_cover_lost_rows_proves_nothing_about_them() {
        let local = history(&[(1, 0), (3, 15)], 20);
        let mut stale = offer(&[(1, 0)], 30, 10..15);

        assert_eq!(taken(&local, true, &stale), 0);
        stale.high_watermark = Offset(11);
        assert_eq!(taken(&local, true, &stale), 1);
        assert_eq!(
            taken(&local, true, &offer(&[(1, 0), (3, 12)], 14, 10..14)),
            4
        );
    }

    #[test]
    fn the_first_piece_of_split_lost_rows_is_compared_by_the_epoch_after_all_of_them() {
        let range = DamagedRange {
            end: Offset(13),
            term: Some(LeaderEpoch(3).into()),
            ..lost_rows()
        };
        let target = RepairTarget {
            local: &history(&[(1, 0), (3, 15)], 20),
            range: &range,
            from: range.first,
            is_incomplete: true,
            had_unclean_election: false,
        };

        let offers = [
            offer(&[(1, 0)], 30, 10..15),
            offer(&[(1, 0), (3, 10)], 20, 10..15),
        ];

        assert_eq!(
            offers.map(|it| target.same_batches(&it, false).len()),
            [0, 3]
        );
    }

    #[test]
    fn a_hole_replaces_no_record_outside_of_the_range() {
        let local = history(&[(1, 0)], 20);
        let mut compacted = offer(&[(1, 0)], 20, 10..11);
        let hole = &mut compacted.batches[0].head;
        (hole.count, hole.length) = (8, 0);

        assert_eq!(taken(&local, false, &compacted), 5);
    }

    #[test]
    fn a_committed_hole_replaces_no_record_of_a_later_epoch() {
        let mut deposed = offer(&[(1, 0)], 20, 10..11);
        deposed.high_watermark = Offset(20);
        let hole = &mut deposed.batches[0].head;
        (hole.count, hole.length) = (8, 0);

        let counts = [12, 15].map(|at| taken(&history(&[(1, 0), (3, at)], 20), false, &deposed));

        assert_eq!(counts, [0, 5]);
    }

    #[test]
    fn the_committed_records_of_a_deposed_leader_replace_no_lost_rows() {
        let mut deposed = offer(&[(1, 0)], 30, 10..15);
        deposed.high_watermark = Offset(15);
        let (early, late) = (
            history(&[(1, 0), (3, 5)], 20),
            history(&[(1, 0), (3, 15)], 20),
        );

        assert_eq!(taken(&early, true, &deposed), 0);
        assert_eq!(taken_from(&late, true, &deposed, false), 0);
        assert_eq!(taken(&late, true, &deposed), 5);
    }

    #[test]
    fn a_batch_that_overlaps_intact_records_replaces_no_lost_rows() {
        let mut other = offer(&[(1, 0), (2, 8)], 12, 8..9);
        (other.batches[0].head.count, other.high_watermark) = (4, Offset(12));

        assert_eq!(taken(&history(&[(1, 0), (3, 15)], 20), true, &other), 0);
    }

    #[test]
    fn an_ineligible_replica_supplies_holes_only_if_it_has_compacted_shared_records() {
        let local = history(&[(1, 0), (3, 18)], 20);
        let mut other = offer(&[(1, 0)], 30, 10..11);
        let hole = &mut other.batches[0].head;
        (hole.count, hole.length) = (5, 0);

        let counts = [18, 19].map(|until| {
            other.compaction.until = Offset(until);
            taken_from(&local, false, &other, false)
        });

        assert_eq!(counts, [5, 0]);
    }

    #[test]
    fn only_a_shared_epoch_proves_a_log_start_beyond_the_records_of_the_leader() {
        let starting_later = |epoch| History {
            start: Offset(100),
            ..history(&[(epoch, 100)], 110)
        };
        let local = history(&[(1, 0), (3, 5)], 20);

        let proven = [1, 3, 4].map(|epoch| is_start_proven(&local, &starting_later(epoch)));

        assert_eq!(proven, [false, true, false]);
        assert!(is_start_proven(&history(&[], 0), &starting_later(1)));
    }

    #[test]
    fn a_leader_truncates_stored_records_only_for_a_complete_replica() {
        let local = history(&[(1, 0)], 20);
        let from = |offset| TailStep::CopyFrom(Offset(offset));
        for (other, is_witness, expected) in [
            (history(&[(1, 0), (2, 22)], 25), false, from(20)),
            (history(&[(1, 0)], 15), true, TailStep::Keep),
            (history(&[(1, 0), (2, 18)], 25), false, TailStep::Keep),
            (history(&[(1, 0), (2, 18)], 25), true, from(18)),
        ] {
            assert_eq!(tail_step(&local, &other, is_witness), expected, "{other:?}");
        }
    }
}
