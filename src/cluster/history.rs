//! The controller epochs that the metadata has passed through, like a partition's leader epochs.
//!
//! Voters that are restored from a backup, and a new cluster at the same addresses, use versions
//! and stream ids again for other changes. A node that took such metadata for a later state of its
//! own would delete the records of the topics that it lacks, or serve them as another topic's.
//! A version together with its epoch identifies a change and all changes before it, because a voter
//! skips a random number of terms at each start, and the epoch also depends on the cluster's name.
//!
//! An earlier release records no epochs. Its entries clear the history, so the histories of two
//! nodes may begin at different versions, but they never contradict each other.

use std::cmp::Ordering;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::lineage::stable_hash;
use super::metadata::Metadata;
use thalweg_journal::{Index, Journal, JournalError, StreamId};
use thalweg_log::LeaderEpoch;

/// The number of epochs that are kept. Nothing is known about the versions before them.
const EPOCHS_MAX: usize = 4_096;
/// An epoch's id is a hash of the cluster's name, followed by one of the name and the term. Their
/// widths leave 35 bits for the version in a `HistoryPosition`.
const NAME_BITS: u32 = 8;
const TERM_BITS: u32 = 20;
const ID_BITS: u32 = NAME_BITS + TERM_BITS;

/// Producer ids are divided into ranges of 2^20, and an epoch uses one in 2^16 of these. Each epoch
/// in which ids are allocated so skips about 2^35, which lasts for 2^28 epochs.
const PRODUCER_RANGE_BITS: u32 = 20;
const PRODUCER_RANGES: i64 = 1 << 16;

/// The first version and the id of each epoch, in the order of the versions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(super) struct History(Arc<Vec<(u64, u32)>>);

/// A version of the metadata and the id of its epoch, as one number that grows with the version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct HistoryPosition(i64);

impl HistoryPosition {
    /// Returns the position that a shard has stored, as the first index of an empty stream.
    pub fn stored_in(journal: &Journal) -> Option<Self> {
        let (first, _) = journal.range(StreamId::HISTORY)?;
        Some(Self(first.0))
    }

    /// Replaces the position that a shard has stored. It goes back only after an accepted loss.
    ///
    /// # Errors
    /// The journal takes no write now.
    pub fn store_in(self, journal: &mut Journal) -> Result<(), JournalError> {
        match Self::stored_in(journal).cmp(&Some(self)) {
            Ordering::Less => journal.trim(StreamId::HISTORY, Index(self.0)).map(drop),
            Ordering::Equal => Ok(()),
            Ordering::Greater => journal.truncate(StreamId::HISTORY, Index(self.0)).map(drop),
        }
    }

    /// Returns false if the cluster is known to have had another name at this position.
    pub fn may_be_of(self, cluster_name: &str) -> bool {
        (self.0.unsigned_abs() >> TERM_BITS) % (1 << NAME_BITS) == name_hash(cluster_name)
    }
}

impl History {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Records that the changes from `version` on are made in this Raft term of this cluster.
    pub fn begin_epoch(&mut self, version: u64, cluster_name: &str, term: u64) {
        let of_term = hash(cluster_name, term) % (1 << TERM_BITS);
        let id = (name_hash(cluster_name) << TERM_BITS | of_term) as u32;
        if self.0.last().is_none_or(|(_, last)| *last != id) {
            let epochs = Arc::make_mut(&mut self.0);
            epochs.push((version, id));
            epochs.drain(..epochs.len().saturating_sub(EPOCHS_MAX));
        }
    }

    /// Returns the first of `count` producer ids for the current epoch, at or after `next`.
    ///
    /// Partitions and running producers remember ids that a restored backup of the metadata does
    /// not. A new producer with such an id would have its batches taken for duplicates. The first
    /// recorded epoch skips ids too, because it may continue the snapshot of an earlier release.
    pub fn producer_ids_from(&self, next: i64, count: u32) -> i64 {
        let [.., (_, id)] = self.0[..] else {
            return next;
        };
        let last_range = next.saturating_add(i64::from(count) - 1) >> PRODUCER_RANGE_BITS;
        let skipped = (i64::from(id) - last_range).rem_euclid(PRODUCER_RANGES);
        next.max((last_range + skipped).saturating_mul(1 << PRODUCER_RANGE_BITS))
    }

    fn position_at(&self, version: u64) -> Option<HistoryPosition> {
        let begun = self.0.partition_point(|(first, _)| *first <= version);
        let (_, id) = self.0[..begun].last()?;
        let number = version.checked_mul(1 << ID_BITS)? | u64::from(*id);
        i64::try_from(number).ok().map(HistoryPosition)
    }
}

impl Metadata {
    /// Returns the position of this state, or `None` if an earlier release has begun its epoch.
    pub fn history_position(&self) -> Option<HistoryPosition> {
        self.history.position_at(self.version)
    }

    /// Returns the highest leader epoch and the next stream id. Records carry both, and another
    /// history would assign them again.
    pub fn assigned_numbers(&self) -> (LeaderEpoch, StreamId) {
        (self.highest_epoch, self.next_stream())
    }

    /// Returns a producer id above all that have been allocated.
    pub fn next_producer_id(&self) -> i64 {
        self.next_producer_id
    }

    /// Returns true if a whole epoch lies between `position` and the current epoch.
    pub fn has_epoch_since(&self, position: HistoryPosition) -> bool {
        let version = position.0.unsigned_abs() >> ID_BITS;
        matches!(self.history.0[..], [.., (previous, _), _] if previous > version)
    }

    /// Returns true if this metadata is known never to have been in the state at `position`.
    ///
    /// On a single node, a position in a forgotten epoch counts too. Its shards store a position at
    /// each successful start, while the failed starts on a backup would outlast the history.
    pub fn lacks(&self, position: HistoryPosition) -> bool {
        let version = position.0.unsigned_abs() >> ID_BITS;
        let passed = self.history.position_at(version);
        let needs_epoch = self.nodes.len() == 1 && self.history.0.len() == EPOCHS_MAX;
        version > self.version || passed.map_or(needs_epoch, |passed| passed != position)
    }
}

fn name_hash(cluster_name: &str) -> u64 {
    hash(cluster_name, 0) % (1 << NAME_BITS)
}

pub(super) fn hash(text: &str, number: u64) -> u64 {
    stable_hash(text.bytes().chain(number.to_le_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::encode::{Logged, change_of, decode, encode_change};
    use crate::{Change, ChangeKind, MetadataLog, snapshot};

    fn after(before: &Metadata, kinds: impl IntoIterator<Item = ChangeKind>) -> Metadata {
        let mut metadata = before.clone();
        for kind in kinds {
            let version = metadata.version() + 1;
            let stored = encode_change(&Change { version, kind });
            let Ok(Logged::Change(record)) = decode(&stored) else {
                panic!("a change is not decoded as one");
            };
            metadata.apply_change(&change_of(record, &metadata).expect("it is valid"));
        }
        snapshot::from_bytes(&snapshot::to_bytes(&metadata)).expect("it is valid")
    }

    fn cluster(name: &str) -> Metadata {
        let cluster_id = name.into();
        let kinds = [ChangeKind::ClusterNamed { cluster_id }, term(1), other()];
        after(&Metadata::default(), kinds)
    }

    fn term(term: u64) -> ChangeKind {
        ChangeKind::ControllerEpoch { term }
    }

    fn other() -> ChangeKind {
        ChangeKind::ProducerIds { first: 0, count: 1 }
    }

    fn lacks(metadata: &Metadata, state: &Metadata) -> bool {
        metadata.lacks(state.history_position().expect("it has an epoch"))
    }

    #[test]
    fn a_restored_backup_lacks_every_later_change_of_the_original() {
        let backup = cluster("a");
        let original = after(&backup, [other()]);
        let continued = after(&original, [term(2), other(), term(3)]);
        let restored = after(&backup, [term(900), other(), other()]);

        assert!(!lacks(&continued, &original) && !lacks(&restored, &backup));
        assert!(lacks(&restored, &original) && lacks(&restored, &continued));
        assert!(lacks(&backup, &original));
    }

    #[test]
    fn two_continuations_of_a_backup_allocate_different_producer_ids() {
        let blocks = [2, 900].map(|number| {
            let history = after(&cluster("a"), [term(number)]).history;
            let next = |first: &i64| Some(history.producer_ids_from(first + 1_000, 1_000));
            Vec::from_iter(std::iter::successors(Some(0), next).skip(1).take(3_000))
        });

        for firsts in &blocks {
            let steps = Vec::from_iter(firsts.windows(2).map(|pair| pair[1] - pair[0]));
            assert!(steps.iter().all(|step| *step >= 1_000));
            assert_eq!(steps.iter().filter(|step| **step > 1_000).count(), 2);
        }
        let overlaps = |one: &i64| blocks[1].iter().any(|it| (it - one).abs() < 1_000);
        assert!(!blocks[0].iter().any(overlaps));
    }

    #[test]
    fn two_upgrades_of_a_backup_without_epochs_allocate_different_producer_ids() {
        let backup = after(&cluster("a"), [ChangeKind::QuorumMoved]);

        let histories = [2, 900].map(|number| after(&backup, [term(number)]).history);
        let [first, second] = histories.map(|it| it.producer_ids_from(1_000, 1_000));

        assert!(first.abs_diff(second) >= 1_000);
    }

    #[test]
    fn another_cluster_with_the_same_terms_lacks_the_changes_of_the_first() {
        assert!(lacks(&after(&cluster("b"), [other()]), &cluster("a")));
    }

    #[test]
    fn nothing_is_concluded_from_epochs_that_were_not_recorded_or_are_forgotten() {
        let (backup, original) = (cluster("a"), after(&cluster("a"), [other()]));
        let by_earlier_release = after(&backup, [ChangeKind::QuorumMoved, term(900)]);
        let long_after = after(&backup, (0..=EPOCHS_MAX as u64).map(|it| term(900 + it)));

        assert!(!lacks(&by_earlier_release, &original));
        assert!(!lacks(&long_after, &original));
        assert_eq!(long_after.history.0.len(), EPOCHS_MAX);
    }

    #[test]
    fn no_number_of_failed_starts_hides_that_a_single_node_has_a_backup_of_its_metadata() {
        let (node, shards) = (thalweg_base::NodeId(1), Arc::default());
        let backup = after(&cluster("a"), [ChangeKind::NodeRegistered { node, shards }]);
        let original = after(&backup, [other()]);

        let restarted = after(&backup, (0..=EPOCHS_MAX as u64).map(|it| term(900 + it)));

        assert!(lacks(&restarted, &original));
        assert!(!lacks(&after(&restarted, [term(2)]), &restarted));
    }

    #[test]
    fn a_node_that_was_just_upgraded_takes_its_epoch_from_the_raft_log() {
        let mut world = thalweg_log::test_world::World::empty();
        let upgraded = after(&cluster("a"), [ChangeKind::QuorumMoved, other()]);
        let mut log = MetadataLog::lost(&world.journal);
        log.replace(upgraded);

        log.begin_history(5);

        let position = log.metadata().history_position().expect("it has begun");
        assert!(!after(&cluster("a"), [term(5), other()]).lacks(position));
        assert!(after(&cluster("a"), [term(6), other()]).lacks(position));
        for stored in [position, HistoryPosition(position.0 - 1)] {
            stored.store_in(&mut world.journal).expect("it has space");
            assert_eq!(HistoryPosition::stored_in(&world.journal), Some(stored));
        }
    }

    #[test]
    fn an_epoch_is_stored_as_the_change_that_earlier_releases_know() {
        let (version, kind) = (7, term(3));

        let stored = encode_change(&Change { version, kind });

        let expected = br#"{"version":7,"change":"quorum_moved","term":3}"#;
        assert_eq!((stored[1], &stored[2..]), (3, &expected[..]));
    }
}
