//! Keeps the bytes that each topic has in the object store up to date.
//!
//! They also change without a row in the journal, so a periodic pass visits the tiered partitions.
//! It needs no timer, since the tick of tiered storage wakes an idle shard.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::partitions::ReplicaManager;
use thalweg_base::Ticks;
use thalweg_base::activity::RemoteSize;
use thalweg_base::limits::{SIZE_SWEEP_PARTITIONS_MAX, SIZE_SWEEP_WAIT};
use thalweg_journal::StreamId;

use super::TopicTraffic;

#[derive(Debug, Default)]
pub struct RemoteSizes {
    /// The result of the last pass.
    pub finished: BTreeMap<Arc<str>, RemoteSize>,
    running: BTreeMap<Arc<str>, RemoteSize>,
    /// The partition at which the running pass continues.
    next: Option<StreamId>,
    next_pass_at: Ticks,
}

impl TopicTraffic {
    /// Visits the next tiered partitions. Returns whether the pass has more.
    pub(super) fn update_remote(&mut self, now: Ticks, replicas: &mut ReplicaManager) -> bool {
        let log = &mut replicas.partitions;
        if self.remote.next.is_none() && now < self.remote.next_pass_at {
            return false;
        }
        let first = self.remote.next.unwrap_or(StreamId(0));
        let mut streams = log.tiered_from(first, SIZE_SWEEP_PARTITIONS_MAX + 1);
        self.remote.next = streams.get(SIZE_SWEEP_PARTITIONS_MAX).copied();
        streams.truncate(SIZE_SWEEP_PARTITIONS_MAX);
        for stream in streams {
            let Some(name) = self.topic_of(stream).cloned() else {
                continue;
            };
            let size = self.remote.running.entry(name).or_default();
            if let Some(Some(bytes)) = replicas.tiering.remote_bytes(stream, log) {
                size.bytes += bytes;
                size.partitions += 1;
            }
        }
        if self.remote.next.is_none() {
            self.end_remote_pass(now);
        }
        self.remote.next.is_some()
    }

    fn end_remote_pass(&mut self, now: Ticks) {
        let sizes = std::mem::take(&mut self.remote.running);
        let before = std::mem::take(&mut self.remote.finished);
        for name in sizes.keys().chain(before.keys()) {
            if sizes.get(name) != before.get(name) && self.rows.contains_key(name) {
                self.change(name, |_| {});
            }
        }
        self.remote.finished = sizes;
        self.remote.next_pass_at = now + SIZE_SWEEP_WAIT;
    }
}
