//! A follower's requests for new log start offsets, for retention by the size of its disk.

use std::collections::BTreeMap;

use super::frame::Frame;
use super::leader::Phase;
use super::replicator::{Replicator, Role, ShardStorage};
use thalweg_cluster::{NodeShard, SetId};
use thalweg_journal::StreamId;
use thalweg_log::{LeaderEpoch, Offset, Partitions};

impl Replicator {
    /// Sends each log start offset to its partition's leader, if this shard follows one.
    pub fn request_space(&mut self, partitions: &Partitions, starts: &[(StreamId, Offset)]) {
        let mut by_set: BTreeMap<SetId, Vec<(StreamId, Offset)>> = BTreeMap::new();
        for (stream, start) in starts.iter().copied() {
            if let Some(set) = partitions.set_of(stream) {
                by_set.entry(set).or_default().push((stream, start));
            }
        }
        for (set, starts) in by_set {
            if let Some(&Role::Follows {
                leader: Some(leader),
                epoch,
                is_aligned: true,
                ..
            }) = self.roles.get(&set)
                && self.is_linked(self.peer_in(set, leader))
            {
                let leader = self.peer_in(set, leader);
                self.out.push(leader, Frame::NeedsSpace(set, epoch, starts));
            }
        }
    }

    /// Passes on the requests of a follower that will be notified of the deletion. Any other would
    /// free nothing, and would go on to request its other partitions.
    pub(super) fn on_space_request(
        &self,
        from: NodeShard,
        (set, epoch): (SetId, LeaderEpoch),
        starts: &[(StreamId, Offset)],
        storage: &mut ShardStorage<'_>,
    ) {
        let link = self.links.get(&from);
        let link = link.filter(|_| self.epoch_of(set) == Some(epoch));
        let Some(phase) = link.and_then(|it| it.sending.sets.get(&set)) else {
            return;
        };
        for (stream, start) in starts.iter().copied() {
            let is_notified = match phase {
                Phase::Live(_) => true,
                // A set's partitions catch up one at a time.
                Phase::Filling(behind) => behind
                    .keys()
                    .nth(1)
                    .is_none_or(|second| stream < *second || !behind.contains_key(&stream)),
                Phase::Asked(..) => false,
            };
            if is_notified && storage.partitions.set_of(stream) == Some(set) {
                storage.partitions.request_space(stream, start);
            }
        }
    }
}
