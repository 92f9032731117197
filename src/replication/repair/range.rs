//! The repair of one damaged range, from the failed read to the stored copy or the reported gap.

use std::cmp::Reverse;
use std::ops::Range;

use super::choice::RepairTarget;
use super::message::{Offer, Request};
use super::repairer::{Context, JobState, RETRY_DELAY, Repairer, Round, Step};
use super::report::RepairEvent;
use crate::IsrChange;
use thalweg_base::{NodeId, Span};
use thalweg_cluster::ReplicaSet;
use thalweg_journal::{JournalError, Slice, StreamId};
use thalweg_log::{DamagedRange, History, Offset, Partitions, RepairStatus};

/// The delay before the repair of a gap is retried, since a read error may be transient.
const GAP_RETRY_DELAY: Span = Span::seconds(60);

impl Repairer {
    /// Handles the local reread of a damaged range, and requests it from the peers if it failed
    /// again.
    pub(super) fn on_verified(
        &mut self,
        stream: StreamId,
        from: Offset,
        result: Result<Vec<Slice>, JournalError>,
        context: &mut Context<'_>,
    ) -> Option<Step> {
        let partitions = &mut *context.partitions;
        partitions.collect_damage(context.journal);
        let range = partitions.damaged_at(stream, from)?;
        let must_copy = range.is_intact() || partitions.completes_resync(stream, &range);
        let (readable_until, lost_until) = match &result {
            // Compaction has left nothing of a range that is to be resynced.
            Ok(entries) if entries.is_empty() && must_copy => (Some(range.end.into()), None),
            Ok(entries) => (entries.last().map(|last| last.head.end()), None),
            Err(JournalError::Lost { first, end, .. }) => (Some(*first), Some(*end)),
            Err(_) => (None, None),
        };
        let readable_until = readable_until.map(Offset::from).filter(|it| *it > from);
        let until = match readable_until {
            Some(until) if !must_copy => {
                partitions.note_readable(stream, (range.first, until));
                return None;
            }
            Some(until) => Some(until),
            None => lost_until.map(Offset::from),
        };
        let Some(until) = until.map(|until| until.min(range.end)) else {
            postpone(stream, &range, context);
            return None;
        };
        let is_whole_batch = range
            .row
            .is_some_and(|row| Offset::from(row.end()) == until);
        if is_whole_batch && !must_copy && range.status == RepairStatus::Found {
            self.read = context.journal.damaged_rows(stream, until.into());
            return Some(Step::Measure(from..until));
        }
        self.request_range(stream, from..until, &[], context)
    }

    /// Requests damaged offsets from the peers, with the damaged batches that follow them.
    pub(super) fn request_range(
        &mut self,
        stream: StreamId,
        offsets: Range<Offset>,
        following: &[Slice],
        context: &mut Context<'_>,
    ) -> Option<Step> {
        context.partitions.damaged_at(stream, offsets.start)?;
        // Compaction may have merged the batches meanwhile.
        let is_adjacent = |next: &Slice| Offset::from(next.head.first) == offsets.end;
        let following = if following.first().is_some_and(is_adjacent) {
            Vec::from_iter(following.iter().map(|it| it.head))
        } else {
            Vec::new()
        };
        let until = following.last().map_or(offsets.end, |it| it.end().into());
        let round = self.request_from_peers(stream, offsets.start..until, context);
        Some(Step::FetchRange(Round { following, ..round }))
    }

    /// Stores the first good copy received, or waits for more offers.
    pub(super) fn on_range_offers(&mut self, round: &Round, context: &mut Context<'_>) -> JobState {
        let Request { stream, from, .. } = round.request;
        let (partitions, set) = (&*context.partitions, context.set_of(stream));
        let damaged = partitions.damaged_at(stream, from);
        let Some((mut range, local)) = damaged.zip(partitions.stored_history(stream)) else {
            return JobState::Finished;
        };
        range.end = range.end.min(round.range_end());
        let wanted = RepairTarget {
            local: &local,
            range: &range,
            from,
            is_incomplete: partitions.is_incomplete(stream),
            had_unclean_election: set.is_some_and(|it| doubts_commits(it, round)),
        };
        let chosen = range.resync.map(|resync| resync.source);
        let offers = usable_offers(round, chosen, partitions);
        let mut row_only = None;
        for (source, offer) in &offers {
            let mut copies = wanted.same_batches(offer, set.is_some_and(|it| it.may_lead(*source)));
            let good = copies.iter().take_while(|it| !it.head.is_gap_marker());
            let good = good.count();
            if good > 0 {
                copies.truncate(good);
                add_following(&mut copies, &range, round, offer);
                self.store(*source, offer, &copies, &range, context);
                return JobState::Finished;
            }
            let first = copies.into_iter().next();
            let marker = first.filter(|it| range.row.is_none() && Partitions::has_row(&it.head));
            row_only = row_only.or(marker.map(|marker| (marker, &offer.compaction)));
        }
        if !round.is_over() {
            return JobState::Waiting;
        }
        if self.resign_if_uncommitted(round, &local, &range, context) {
            return JobState::Finished;
        }
        let partitions = &mut *context.partitions;
        let useless_until = offers.iter().map(|it| wanted.useless_until(&it.1)).min();
        match (useless_until, row_only) {
            (Some(until), _) if range.is_intact() => {
                on_missing_piece(stream, &range, until, partitions)
            }
            _ if chosen.is_some() => partitions.abandon_resync(stream),
            // The batch is damaged there too, but its row is enough for the partition's state.
            (_, Some((marker, remote))) => {
                if (partitions.repair(context.journal, &[marker], remote)).is_err() {
                    postpone(stream, &range, context);
                }
            }
            (until, None) => {
                range.end = until.unwrap_or(range.end);
                let lacking = round.offers.iter();
                lacking.for_each(|(node, _)| partitions.note_no_copy(stream, range.first, *node));
                self.on_no_copy(round, range, context);
            }
        }
        JobState::Finished
    }

    /// Hands the leadership to a replica that has every committed record, and none of the damaged
    /// ones. Those were never committed, then. As a follower this replica truncates them, whereas
    /// as the leader it would commit a gap, and acknowledge the lost batch when it is resent.
    /// Returns true if it has proposed that, or waits for more replicas to confirm it.
    fn resign_if_uncommitted(
        &mut self,
        round: &Round,
        local: &History,
        range: &DamagedRange,
        context: &mut Context<'_>,
    ) -> bool {
        let Request { stream, from, .. } = round.request;
        let is_led = |set: &&ReplicaSet| set.leader == Some(context.replicator.local_node);
        let Some(set) = context.set_of(stream).filter(is_led) else {
            return false;
        };
        if range.is_intact() || context.partitions.has_shown(stream, from) {
            return false;
        }
        let lacks = |offer: &Offer| {
            local
                .agreed_end(&offer.history)
                .is_some_and(|end| end <= from)
        };
        let eligible = round.offers.iter().filter(|(node, _)| set.may_lead(*node));
        let witnesses = eligible
            .clone()
            .filter(|(_, it)| it.is_complete && lacks(it));
        // A replica that has restarted may lack the records only because its disk was rolled back.
        let has_restarted = |node: &NodeId| set.candidates.restarted.contains(node);
        let Some(to) = witnesses.map(|(node, _)| *node).min_by_key(has_restarted) else {
            return false;
        };
        if has_restarted(&to) && !eligible.clone().all(|(_, offer)| lacks(offer)) {
            return false;
        }
        if has_restarted(&to) && round.unavailable.iter().any(|node| set.may_lead(*node)) {
            self.on_no_copy(round, *range, context);
        } else {
            let (set, epoch) = (set.id, set.epoch);
            (context.replicator.proposals).push(IsrChange::Resign { set, epoch, to });
            postpone(stream, range, context);
        }
        true
    }

    fn store(
        &mut self,
        source: NodeId,
        offer: &Offer,
        copies: &[Slice],
        range: &DamagedRange,
        context: &mut Context<'_>,
    ) {
        let (partitions, remote) = (&mut *context.partitions, &offer.compaction);
        if partitions.plan_resync(context.journal, (range, &copies[0]), (source, remote)) {
            return;
        }
        let (first, last) = (copies[0].head, copies[copies.len() - 1].head);
        match partitions.repair(context.journal, copies, remote) {
            Ok(()) if range.is_intact() => {}
            Ok(()) => self.report.add(RepairEvent::Repaired {
                stream: first.stream,
                first: first.first.into(),
                end: last.end().into(),
                source,
            }),
            Err(_) => postpone(first.stream, range, context),
        }
    }

    fn on_no_copy(&mut self, round: &Round, range: DamagedRange, context: &mut Context<'_>) {
        let Request { stream, from, .. } = round.request;
        let is_gap = round.unavailable.is_empty() || range.status == RepairStatus::Gap;
        let (status, delay, event) = if is_gap {
            let event = RepairEvent::Gap { stream, range };
            (RepairStatus::Gap, GAP_RETRY_DELAY, event)
        } else {
            let (first, silent) = (from, round.unavailable.clone());
            let event = RepairEvent::Waiting {
                stream,
                first,
                silent,
            };
            (RepairStatus::Waiting, RETRY_DELAY, event)
        };
        let retry_at = context.now.ticks + delay;
        let partitions = &mut *context.partitions;
        partitions.set_repair_status(stream, (from, range.end), status, retry_at);
        if status != range.status {
            self.report.add(event);
        }
    }
}

/// Extends the exact copy of a damaged batch by those of the damaged batches that follow it. An
/// equal row has the same offsets, leader epoch and size, so it is the same batch.
fn add_following(copies: &mut Vec<Slice>, range: &DamagedRange, round: &Round, offer: &Offer) {
    if matches!(&copies[..], [only] if range.row == Some(only.head)) {
        let pairs = offer.batches.iter().skip(1).zip(&round.following);
        let same = pairs.take_while(|(copy, row)| copy.head == **row);
        copies.extend(same.map(|(copy, _)| copy.clone()));
    }
}

/// Returns true if the high watermark of an ineligible replica identifies no record.
/// A leader may have lost its page cache, so such a replica is the last resort after that.
fn doubts_commits(set: &ReplicaSet, round: &Round) -> bool {
    let has_all_offers = round.is_over() && round.unavailable.is_empty();
    set.had_unclean_election || set.unclean_epoch.is_some() && !has_all_offers
}

/// Returns the offers to copy from, the best first. `chosen` is the source of a running resync.
fn usable_offers<'a>(
    round: &'a Round,
    chosen: Option<NodeId>,
    partitions: &Partitions,
) -> Vec<&'a (NodeId, Offer)> {
    let has_failed = |node| partitions.is_failed_source(round.request.stream, node);
    let is_usable = |node| chosen.map_or(round.is_over() || !has_failed(node), |it| it == node);
    let mut offers: Vec<_> = round.offers.iter().filter(|it| is_usable(it.0)).collect();
    let last_epoch = |offer: &Offer| offer.history.epochs.last().map(|it| it.0);
    offers.sort_by_key(|it| (has_failed(it.0), Reverse(last_epoch(&it.1))));
    offers
}

/// Starts a resync again whose source lacks the records up to `until`. If that source was already
/// the last resort, the records stay as they are here.
fn on_missing_piece(
    stream: StreamId,
    range: &DamagedRange,
    until: Offset,
    partitions: &mut Partitions,
) {
    if range
        .resync
        .is_some_and(|it| partitions.note_failed_source(stream, it.source))
    {
        partitions.abandon_resync(stream);
    } else {
        partitions.note_readable(stream, (range.first, until));
    }
}

/// Defers the repair of a range by `RETRY_DELAY`.
fn postpone(stream: StreamId, range: &DamagedRange, context: &mut Context<'_>) {
    let (offsets, retry_at) = ((range.first, range.end), context.now.ticks + RETRY_DELAY);
    let partitions = &mut *context.partitions;
    partitions.set_repair_status(stream, offsets, range.status, retry_at);
}
