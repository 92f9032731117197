//! The leader's comparison of its logs with what a follower has reported of its own.

use std::collections::{BTreeMap, BTreeSet};

use super::frame::HISTORIES_MAX;
use super::replicator::ShardStorage;
use thalweg_base::is_planted;
use thalweg_base::scale::scaled;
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
}

/// The differences between a leader's logs and a follower's.
#[derive(Default)]
pub struct Divergence {
    /// The partitions that the follower must truncate, with their new log start and end offsets.
    pub ends: Vec<(StreamId, Offset, Offset)>,
    /// The partitions in which the follower lags, with the first missing offset.
    pub behind: BTreeMap<StreamId, Offset>,
    /// Partitions whose whole logs the follower truncates, although they may have records that the
    /// leader has too. Either it may have keys whose tombstones the leader has dropped, or the
    /// epochs that would show the common records are unknown.
    pub discarded: Vec<StreamId>,
    /// The partitions that the follower copies from the leader's log start.
    pub refilled: Vec<StreamId>,
}

impl Reported {
    /// Adds a response to `Frame::Begin`, or the epochs of one to `Frame::Earlier`.
    pub fn add(&mut self, histories: &[History]) {
        for history in histories {
            let Some(known) = self.histories.get_mut(&history.stream) else {
                self.histories.insert(history.stream, history.clone());
                continue;
            };
            let (first, count) = (known.epochs.first().map(|it| it.0), known.epochs.len());
            let earlier = history.epochs.iter().copied();
            let earlier = earlier.take_while(|it| first.is_none_or(|first| it.0 < first));
            known.epochs.splice(..0, earlier);
            if known.epochs.len() > count {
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
        needed.take(scaled(HISTORIES_MAX, 2)).collect()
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
                    let (agreed, is_discarded) =
                        self.agreed_end(local, follower, may_lead, storage);
                    found.discarded.extend(is_discarded.then_some(stream));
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

    /// Returns the offset up to which the follower keeps its log, and whether it belongs to
    /// `Divergence::discarded`.
    fn agreed_end(
        &self,
        local: &History,
        follower: &History,
        may_lead: bool,
        storage: &ShardStorage<'_>,
    ) -> (Option<Offset>, bool) {
        let (stream, partitions) = (local.stream, &*storage.partitions);
        let overlap = partitions.overlap(follower);
        let agreed = match overlap {
            Overlap::Until(end) => Some(end),
            // These keep no record, but may let the follower keep its log start.
            _ if may_lead => local.agreed_end(follower),
            _ => local.proven_end(follower),
        };
        let refill = self.refills.get(&stream);
        let may_miss_tombstones = agreed.is_some_and(|agreed| {
            follower.start < agreed
                && agreed < partitions.forgotten(storage.journal, stream)
                && !refill.is_some_and(|start| partitions.may_resume_refill(stream, *start))
        });
        let is_unknown = matches!(
            overlap,
            Overlap::NeedsOtherEpochs(_) | Overlap::NeedsLocalEpochs
        ) && !is_planted("unknown epochs count as different");
        (
            agreed.filter(|_| !may_miss_tombstones),
            may_miss_tombstones || is_unknown,
        )
    }
}
