//! Recovers a lost tail on a leader. A follower needs none of this: it truncates the tail, which
//! holds no record, and catches up.
//!
//! The leader copies what it lacks from a *witness*, a replica that may lead and has lost no rows
//! of the partition. Without one it waits for every replica, and copies from the longest log that
//! continues its own. Followers are not compared with the leader meanwhile, so they keep all.

use super::choice::{TailStep, is_start_proven, tail_step};
use super::message::Offer;
use super::repairer::{Context, JobState, RETRY_DELAY, Repairer, Round};
use super::report::RepairEvent;
use thalweg_base::NodeId;
use thalweg_journal::{Entry, StreamId};
use thalweg_log::{LogError, Offset};

impl Repairer {
    /// Continues a tail repair with the offers received.
    pub(super) fn on_tail_offers(&mut self, round: &Round, context: &mut Context<'_>) -> JobState {
        let stream = round.request.stream;
        let (local, set) = (
            context.partitions.stored_history(stream),
            context.set_of(stream),
        );
        let Some((local, set)) = local.zip(set) else {
            return JobState::Finished;
        };
        let mut offers = round.offers.iter();
        let witness = offers.find(|(node, offer)| offer.is_complete && set.may_lead(*node));
        if witness.is_none() && !round.is_over() {
            return JobState::Waiting;
        }
        let retry_at = context.now.ticks + RETRY_DELAY;
        if witness.is_none() && !round.unavailable.is_empty() {
            if self.tail_retries.insert(stream, retry_at).is_none() {
                let (first, silent) = (local.end, round.unavailable.clone());
                self.report.add(RepairEvent::Waiting {
                    stream,
                    first,
                    silent,
                });
            }
            return JobState::Finished;
        }
        let step = |offer: &Offer| tail_step(&local, &offer.history, witness.is_some());
        let longer = round
            .offers
            .iter()
            .filter(|(node, it)| set.may_lead(*node) || is_start_proven(&local, &it.history))
            .filter(|it| step(&it.1) != TailStep::Keep);
        let newest = |offer: &Offer| {
            (
                offer.history.epochs.last().map(|it| it.0),
                offer.history.end,
            )
        };
        let source = witness.or(longer.max_by_key(|it| newest(&it.1)));
        let outcome = match source.map(|(node, offer)| (*node, offer, step(offer))) {
            Some((node, offer, TailStep::CopyFrom(from))) => {
                self.copy_tail(node, offer, from, context)
            }
            Some(_) | None => self.end_tail(stream, witness.is_some(), context),
        };
        if outcome.is_err() || context.partitions.lost_tail(stream) == Some(local.end) {
            self.tail_retries.insert(stream, retry_at);
        }
        JobState::Finished
    }

    /// Truncates the log to `from`, and appends the offered batches that continue it.
    fn copy_tail(
        &mut self,
        source: NodeId,
        offer: &Offer,
        from: Offset,
        context: &mut Context<'_>,
    ) -> Result<(), LogError> {
        let (partitions, journal) = (&mut *context.partitions, &mut *context.journal);
        let stream = offer.history.stream;
        partitions.truncate_lost_tail(journal, stream)?;
        let mut outcome =
            partitions.truncate_to_leader(journal, stream, (offer.history.start, from));
        for batch in &offer.batches {
            let (entry, group) = (Entry::copy_of(batch), journal.staged());
            let append = |()| partitions.follow(journal, &entry, group, context.now);
            outcome = outcome.and_then(append).map(drop);
        }
        // The first batch may begin before the source's log start offset.
        outcome =
            outcome.and_then(|()| partitions.follow_start(journal, stream, offer.history.start));
        partitions.continue_tail_repair(stream);
        if let Some(end) = partitions.lost_tail(stream).filter(|end| *end > from) {
            self.report.add(RepairEvent::Repaired {
                stream,
                first: from,
                end,
                source,
            });
        }
        outcome
    }

    fn end_tail(
        &mut self,
        stream: StreamId,
        is_confirmed: bool,
        context: &mut Context<'_>,
    ) -> Result<(), LogError> {
        let partitions = &mut *context.partitions;
        partitions.truncate_lost_tail(context.journal, stream)?;
        if let Some(end) = partitions.lost_tail(stream).filter(|_| !is_confirmed) {
            self.report.add(RepairEvent::EndUnconfirmed { stream, end });
        }
        partitions.end_tail_repair(stream);
        Ok(())
    }
}
