//! Loads a partition of `__consumer_offsets` into its groups.

use crate::message::{FetchedPart, PartIndex};
use crate::partitions::Owner;
use crate::timers::Token;
use crate::turn::Turn;
use thalweg_cluster::{Metadata, PartitionLocation, Topic};
use thalweg_groups::Effects;
use thalweg_log::{Decided, LogError};

use super::groups::GroupCoordinator;
use super::loader::LogEntry;

impl GroupCoordinator {
    /// Starts loading this shard's partitions of `__consumer_offsets`.
    pub fn open(&mut self, topic: &Topic, first: u32, turn: &mut Turn) {
        for partition in self.log.open(topic, first, turn) {
            self.groups.open(partition);
        }
    }

    /// Loads and unloads groups after leadership changes in `__consumer_offsets`.
    pub fn follow_leaders(
        &mut self,
        topic: &Topic,
        is_led: impl Fn(PartitionLocation) -> bool,
        turn: &mut Turn,
    ) {
        let moved = self.log.follow_leaders(topic, is_led, turn);
        let mut effects = Effects::default();
        for partition in moved.gained {
            self.groups.open(partition);
        }
        for partition in moved.lost {
            self.groups.close(partition, turn.now, &mut effects);
        }
        self.perform(effects, turn);
    }

    /// Continues loading, and activates the partitions that have finished.
    pub fn load(&mut self, owner: &Owner, known: Option<&Metadata>, turn: &mut Turn) {
        if let Some(known) = known
            && !std::mem::replace(&mut self.knows_topics, true)
        {
            known.topics().for_each(|topic| self.topic_changed(topic));
        }
        for partition in self.log.load(owner, turn) {
            let is_topic = |name: &str| known.is_some_and(|known| known.topic(name).is_some());
            let mut effects = Effects::default();
            let groups = &mut self.groups;
            groups.loaded(partition, &is_topic, turn.now, &mut effects);
            self.perform(effects, turn);
        }
    }

    /// Replays a slice that was read, if `token` belongs to the loader.
    pub fn on_slice_read(
        &mut self,
        token: Token,
        parts: Vec<(PartIndex, Result<FetchedPart, LogError>)>,
        turn: &mut Turn,
    ) {
        let Some(slice) = self.log.on_slice_read(token, parts, turn) else {
            return;
        };
        let (groups, partition, now) = (&mut self.groups, slice.partition, turn.now);
        self.log.replay(&slice, |found| match found {
            LogEntry::Record {
                transaction,
                key,
                value,
            } => groups.replay(partition, &key, value, transaction, now),
            LogEntry::Marker(marker) => {
                groups.complete_txn(partition, marker.producer_id, marker.commits);
                true
            }
        });
    }

    /// Commits or aborts pending offsets on a transaction marker. Ignores markers from before the
    /// end of loading, which are reported again after a restart or leader change and must not
    /// affect the producer's later offsets.
    pub fn on_txn_marker(&mut self, decided: Decided) {
        let partition = self.log.appended_since(decided.stream, decided.marker);
        if let Some(partition) = partition {
            (self.groups).complete_txn(partition, decided.producer, decided.commits);
        }
    }
}
