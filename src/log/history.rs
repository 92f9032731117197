//! Compares the logs of two replicas by their leader epochs (KIP-101, KIP-279).
//!
//! An epoch has one leader, so two logs that share an epoch are equal up to where it ends in
//! either. A partition can have any number of epochs. A follower therefore reports only its newest,
//! and earlier ones if the leader has none of those.

use super::offset::{LeaderEpoch, Offset};
use super::partition::Partition;
use super::partitions::Partitions;
use super::replicated::SetId;
use thalweg_base::scale::Limit;
use thalweg_journal::StreamId;

/// Returns how many epochs of a partition a follower reports at once.
fn reported_epochs_max() -> usize {
    Limit::ReportedEpochs.scaled(32, 2)
}

/// A replica's offset range and leader epochs for one partition, used in log reconciliation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct History {
    pub stream: StreamId,
    pub start: Offset,
    pub end: Offset,
    /// Leader epochs that have records, each with its start offset. The oldest may be left out.
    pub epochs: Vec<(LeaderEpoch, Offset)>,
}

/// What the leader epochs show about a local log and another replica's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Overlap {
    /// The logs are equal up to this offset, and have no record in common from there on.
    Until(Offset),
    /// The logs have no record in common.
    Disjoint,
    /// The answer depends on the other replica's epochs below this offset, which it has not listed.
    NeedsOtherEpochs(Offset),
    /// The answer depends on local epochs that are missing: see `Partitions::restore_epochs`.
    NeedsLocalEpochs,
}

impl History {
    /// Returns the offset up to which a follower's log is known to equal this one, the leader's.
    ///
    /// Returns `None` if none of the follower's log can be trusted. That includes its records below
    /// the leader's log start, from which it has derived producer and transaction state.
    pub fn agreed_end(&self, follower: &Self) -> Option<Offset> {
        // Everything below a log start was committed, so the follower's state up to its own start
        // is right.
        let has_start = (self.start..=self.end).contains(&follower.start);
        self.common_end(follower)
            .or(has_start.then_some(follower.start))
    }

    /// Like `agreed_end`, for a follower that may have missed an unclean election. The records that
    /// it has deleted may then differ from the leader's at those offsets.
    pub fn proven_end(&self, follower: &Self) -> Option<Offset> {
        let has_start = follower.start == self.start;
        self.common_end(follower)
            .or(has_start.then_some(follower.start))
    }

    /// Returns the end offset of `epoch`, if it is listed.
    pub fn epoch_end(&self, epoch: LeaderEpoch) -> Option<Offset> {
        let index = self.epochs.binary_search_by_key(&epoch, |it| it.0).ok()?;
        Some(self.epochs.get(index + 1).map_or(self.end, |next| next.1))
    }

    /// Returns the lower end offset of the last epoch that both logs share, unless it is below a
    /// log start.
    fn common_end(&self, follower: &Self) -> Option<Offset> {
        let shared = follower.last_shared_end(|epoch| self.epoch_end(epoch));
        shared.filter(|end| *end >= self.start.max(follower.start))
    }

    /// Returns the lower end offset of the last listed epoch for which `other_end` has one.
    fn last_shared_end(&self, other_end: impl Fn(LeaderEpoch) -> Option<Offset>) -> Option<Offset> {
        let mut epochs = self.epochs.iter().rev();
        epochs.find_map(|(epoch, _)| Some(other_end(*epoch)?.min(self.epoch_end(*epoch)?)))
    }
}

impl Partition {
    /// Returns the first offset whose leader epoch is known, or the log end offset.
    pub fn epochs_known_from(&self) -> Offset {
        let first = self.epochs.iter().next();
        first.map_or(self.end, |first| first.start)
    }

    /// Returns the history of the records below `end`, with at most `count` epochs.
    fn history(&self, end: Option<Offset>, count: usize) -> History {
        let epochs = (self.epochs).newest_below(end.unwrap_or(Offset(i64::MAX)), count);
        History {
            stream: self.stream,
            start: self.local_start,
            end: end.map_or(self.end, |end| end.clamp(self.local_start, self.end)),
            epochs: epochs.iter().map(|it| (it.epoch, it.start)).collect(),
        }
    }

    fn overlap(&self, other: &History) -> Overlap {
        let start = self.local_start.max(other.start);
        let local_end = |epoch| Some(self.epochs.find(epoch)?.1.unwrap_or(self.end));
        if let Some(end) = other.last_shared_end(local_end) {
            return match end >= start {
                true => Overlap::Until(end),
                false => Overlap::Disjoint,
            };
        }
        let listed_from = other.epochs.first().map_or(other.end, |first| first.1);
        if start >= self.end.min(other.end) {
            Overlap::Disjoint
        } else if self.epochs_known_from() > start {
            Overlap::NeedsLocalEpochs
        } else if listed_from > start {
            Overlap::NeedsOtherEpochs(listed_from)
        } else {
            Overlap::Disjoint
        }
    }
}

impl Partitions {
    /// Returns the offset range and the newest leader epochs of each partition in the set.
    pub fn histories(&self, set: SetId) -> Vec<History> {
        let history = |it: &Partition| it.history(None, reported_epochs_max());
        self.members(set).map(history).collect()
    }

    /// Like `histories`, but without lost tails.
    pub fn stored_histories(&self, set: SetId) -> Vec<History> {
        let history = |it: &Partition| it.history(self.lost_tail(it.stream), reported_epochs_max());
        self.members(set).map(history).collect()
    }

    /// Returns the history of the partition with all its epochs, but without its lost tail.
    pub fn stored_history(&self, stream: StreamId) -> Option<History> {
        Some(
            self.find(stream)?
                .history(self.lost_tail(stream), usize::MAX),
        )
    }

    /// Returns the history of the partition's records below `end`, with their newest epochs.
    pub fn history_below(&self, stream: StreamId, end: Offset) -> Option<History> {
        Some(self.find(stream)?.history(Some(end), reported_epochs_max()))
    }

    /// Compares another replica's history with all local epochs of its partition.
    pub fn overlap(&self, other: &History) -> Overlap {
        let partition = self.find(other.stream);
        partition.map_or(Overlap::Disjoint, |it| it.overlap(other))
    }

    pub(super) fn members(&self, set: SetId) -> impl Iterator<Item = &Partition> {
        let listed = self.set_slots.get(&set).into_iter().flatten();
        let all = listed.filter_map(|slot| self.slots[*slot as usize].as_ref());
        all.filter(move |partition| partition.set() == Some(set))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use thalweg_base::random::Random;

    /// Returns a partition with one record for each of `terms`, from offset `start` on.
    fn partition(terms: &[i32], start: usize) -> Partition {
        let mut partition = Partition::new(StreamId(16), LeaderEpoch(0), Arc::default());
        for term in terms {
            partition.epochs.note(LeaderEpoch(*term), partition.end);
            partition.end = partition.end.plus(1);
        }
        partition.trim(Offset(start as i64));
        partition
    }

    /// Appends up to `count` records. New epochs have this remainder modulo three.
    fn extend(terms: &mut Vec<i32>, remainder: i32, count: u64, random: &mut Random) {
        for number in 0..random.below(count) {
            let last = terms.last().copied().unwrap_or(0);
            let is_new = number == 0 || random.one_in(2);
            terms.push(if is_new {
                last / 3 * 3 + 3 + remainder
            } else {
                last
            });
        }
    }

    #[test]
    fn asking_for_earlier_epochs_finds_exactly_the_common_records_of_any_two_logs() {
        let mut steps_max = 0;
        for seed in 0..2_000 {
            let random = &mut Random::with_seed(seed);
            let mut common = Vec::new();
            extend(&mut common, 0, 200, random);
            let [leader, follower] = [1, 2].map(|remainder| {
                let mut terms = common.clone();
                extend(&mut terms, remainder, 200, random);
                let start = random.below(terms.len() as u64 + 1) * random.below(2);
                partition(&terms, start as usize)
            });

            let (mut reported, mut steps) = (follower.history(None, 32), 0);
            while let Overlap::NeedsOtherEpochs(end) = leader.overlap(&reported) {
                let earlier = follower.history(Some(end), 32).epochs;
                assert!(!earlier.is_empty(), "seed {seed}");
                reported.epochs.splice(..0, earlier);
                steps += 1;
            }

            let (found, end) = (leader.overlap(&reported), Offset(common.len() as i64));
            let has_common = end > leader.local_start.max(follower.local_start);
            let is_right =
                found == Overlap::Until(end) || !has_common && found == Overlap::Disjoint;
            assert!(is_right, "seed {seed}: {found:?}, not {end:?}");
            steps_max = steps_max.max(steps);
        }
        assert!(steps_max >= 2, "no log has diverged by many epochs");
    }
}
