//! The leader's comparison of its logs with what a follower has reported of its own.

use std::collections::{BTreeMap, BTreeSet};

use super::frame::HISTORIES_MAX;
use super::replicator::ShardStorage;
use thalweg_base::is_planted;
use thalweg_base::scale::Limit;
use thalweg_journal::StreamId;
use thalweg_log::{History, Offset, Overlap, Partitions, RefillStart};

/// A follower's responses in one log reconciliation.
#[derive(Debug, Default)]
pub struct Reported {
    histories: BTreeMap<StreamId, History>,
    /// The partitions for which earlier epochs were requested, and none have arrived. The follower
    /// does not know any then.
    requested: BTreeSet<StreamId>,
    pub refills: BTreeMap<StreamId, RefillStart>,
    /// See `Partitions::bound_to_report`.
    pub compaction_bounds: BTreeMap<StreamId, Offset>,
    /// The set's `had_unclean_election` when those bounds arrived.
    pub had_unclean_election: bool,
}

/// The differences between a leader's logs and a follower's.
#[derive(Default)]
pub struct Divergence {
    /// The partitions that the follower must truncate, with their new log start and end offsets.
    pub ends: Vec<(StreamId, Offset, Offset)>,
    /// The partitions in which the follower lags, with the first missing offset.
    pub behind: BTreeMap<StreamId, Offset>,
    /// Partitions whose whole logs the follower truncates, although they may have records that the
    /// leader has too. It may have keys whose tombstones the leader has dropped, or lack keys whose
    /// newer values it truncates, or the epochs that would show the common records are unknown.
    pub discarded: Vec<StreamId>,
    /// The partitions that the follower copies from the leader's log start.
    pub refilled: Vec<StreamId>,
    /// The discarded logs with records that are damaged on the leader.
    pub unproven: Vec<StreamId>,
}

impl Reported {
    /// Adds a response to `Frame::Begin`, or the epochs of one to `Frame::Earlier`.
    pub fn add(&mut self, histories: &[History]) {
        for history in histories {
            let Some(merged) = self.histories.get_mut(&history.stream) else {
                self.histories.insert(history.stream, history.clone());
                continue;
            };
            let (first, count) = (merged.epochs.first().map(|it| it.0), merged.epochs.len());
            let earlier = history.epochs.iter().copied();
            let earlier = earlier.take_while(|it| first.is_none_or(|first| it.0 < first));
            merged.epochs.splice(..0, earlier);
            if merged.epochs.len() > count {
                self.requested.remove(&history.stream);
            }
        }
    }

    pub fn has(&self, stream: StreamId) -> bool {
        self.histories.contains_key(&stream)
    }

    /// Requests the missing local epochs that the comparison needs. Returns true if there are any.
    pub fn awaits_local_epochs(&self, partitions: &mut Partitions) -> bool {
        let mut awaits = false;
        for history in self.histories.values() {
            awaits |= partitions.overlap(history) == Overlap::NeedsLocalEpochs
                && !is_planted("epochs are not restored")
                && partitions.restore_epochs(history.stream);
        }
        awaits
    }

    /// Returns the content of the next `Frame::Earlier`, which is empty if none is needed.
    pub fn earlier_epochs_to_request(
        &mut self,
        partitions: &Partitions,
    ) -> Vec<(StreamId, Offset)> {
        let needed = self.histories.values().filter_map(|history| {
            let Overlap::NeedsOtherEpochs(end) = partitions.overlap(history) else {
                return None;
            };
            let is_new = self.requested.insert(history.stream);
            (is_new && !is_planted("no earlier epochs")).then_some((history.stream, end))
        });
        needed
            .take(Limit::ReportedPartitions.scaled(HISTORIES_MAX, 2))
            .collect()
    }

    /// Computes where the follower must truncate and catch up. `may_lead` is true if it is in the
    /// ISR or the ELR.
    pub fn find_divergence(
        &self,
        local: &[History],
        may_lead: bool,
        storage: &ShardStorage<'_>,
    ) -> Divergence {
        let mut found = Divergence::default();
        for local in local {
            let (stream, start) = (local.stream, local.start);
            let end = match self.histories.get(&stream) {
                Some(follower) => {
                    let (common, is_unknown) = common_end(local, follower, may_lead, storage);
                    let is_stale = common.is_some_and(|end| {
                        follower.start < end
                            && (self.may_miss_tombstones(stream, end, storage)
                                || !may_lead && self.may_miss_values(follower, end, storage))
                    });
                    let agreed = common.filter(|_| !is_stale);
                    let is_discarded = is_stale || is_unknown;
                    found.discarded.extend(is_discarded.then_some(stream));
                    if is_discarded && may_have_last_copy(follower, storage) {
                        found.unproven.push(stream);
                    } else if is_stale {
                        found.ends.extend(common.map(|end| (stream, start, end)));
                    }
                    // Without a common offset the follower truncates the whole log.
                    let end = agreed.unwrap_or(follower.start.min(start));
                    if follower.end > end || follower.start < start {
                        found.ends.push((stream, start, end));
                    }
                    end
                }
                None if local.end > Offset(0) => {
                    found.ends.push((stream, start, start));
                    start
                }
                None => start,
            };
            assert!(
                end <= local.end,
                "a follower keeps more than {local:?}: {end:?}"
            );
            if end.max(start) < local.end {
                found.behind.insert(stream, end.max(start));
                found.refilled.extend((end <= start).then_some(stream));
            }
        }
        found
    }

    /// Returns true if compaction may have removed values from one of the two logs in favour of
    /// committed records that the leader lacks. Those values would be the newest in the other log.
    fn may_miss_values(&self, follower: &History, end: Offset, storage: &ShardStorage<'_>) -> bool {
        let (stream, partitions) = (follower.stream, &*storage.partitions);
        let mut reported = self.compaction_bounds.get(&stream).copied();
        if reported == Some(Offset(0)) && !is_planted("only the follower's holes count") {
            let may_have_holes = partitions.compaction_bound(stream).is_some();
            reported = may_have_holes.then(|| follower.end.plus(1));
        }
        let bound = match reported {
            Some(bound) if self.had_unclean_election => bound,
            // A gap or a lost page cache discards no log that is a prefix of its own.
            Some(bound) => follower.end.min(bound),
            None if partitions.has_compaction(stream) => follower.end,
            None => return false,
        };
        let was_deposed = partitions.unclean_epoch(stream) > follower.epochs.last().map(|it| it.0);
        was_deposed && end < bound && !is_planted("a deposed leader's holes stay")
    }

    /// Returns true if a log up to `end` may have keys whose tombstones the leader has dropped.
    fn may_miss_tombstones(&self, id: StreamId, end: Offset, storage: &ShardStorage<'_>) -> bool {
        let may_resume = |start: &RefillStart| storage.partitions.may_resume_refill(id, *start);
        end < storage.partitions.forgotten(storage.journal, id)
            && !self.refills.get(&id).is_some_and(may_resume)
    }
}

/// Returns the offset up to which the two logs are equal, and whether the epochs that would show it
/// are unknown.
fn common_end(
    local: &History,
    follower: &History,
    may_lead: bool,
    storage: &ShardStorage<'_>,
) -> (Option<Offset>, bool) {
    let overlap = storage.partitions.overlap(follower);
    let end = match overlap {
        Overlap::Until(end) => Some(end),
        // These keep no record, but may let the follower keep its log start.
        _ if may_lead => local.agreed_end(follower),
        _ => local.proven_end(follower),
    };
    let is_unknown = matches!(
        overlap,
        Overlap::NeedsOtherEpochs(_) | Overlap::NeedsLocalEpochs
    ) && !is_planted("unknown epochs count as different");
    (end, is_unknown)
}

/// Returns true if the follower has offsets that the leader cannot read. That the follower had no
/// copy at the last repair attempt proves nothing, because it may have had another disk then.
fn may_have_last_copy(follower: &History, storage: &ShardStorage<'_>) -> bool {
    let offsets = (follower.start, follower.end);
    storage.partitions.has_damage_in(follower.stream, offsets)
}
