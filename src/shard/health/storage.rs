//! Storage health. A shard whose journal cannot accept writes reports it, and its leaderships move
//! to other nodes until it recovers. Shard 0 reports for all shards of its node.
//!
//! A standalone node has no leaderships to move, so it only reports a full disk in DescribeCluster.

use std::collections::{BTreeMap, BTreeSet};

use thalweg_base::{ByteCount, ShardId, Span, Ticks};
use thalweg_cluster::SetId;
use thalweg_journal::{Journal, JournalError};
use thalweg_log::LogError;
use thalweg_replication::{Health, JournalSample, Lag};

use crate::machine::Shard;
use crate::message::Message;
use crate::turn::Turn;

/// The retry interval for a storage report that has not reached the metadata.
const REPORT_RETRY: Span = Span::seconds(1);
/// The unit of reported free space. Space is low up to `SPACE_STEPS_MAX` doublings of it.
const SPACE_UNIT: ByteCount = ByteCount::mib(16);
const SPACE_STEPS_MAX: u8 = 10;

/// The storage health of this shard and, on shard 0, of all shards of the node.
#[derive(Debug, Default)]
pub struct StorageStatus {
    health: Health,
    /// This shard's last reported free space; see `steps_of`.
    free_space: Option<u8>,
    offline: BTreeSet<ShardId>,
    shard_space: BTreeMap<ShardId, u8>,
    /// The last report proposed to the controller, with its time.
    last_report: Option<(Ticks, StorageReport)>,
}

/// The shards whose storage is offline, and the minimum free space.
type StorageReport = (Vec<ShardId>, Option<u8>);

/// Returns free space on a log2 scale of `SPACE_UNIT`, or `None` if space is not low.
fn steps_of(usable: ByteCount) -> Option<u8> {
    let steps = 64 - (usable.0 / SPACE_UNIT.0).leading_zeros() as u8;
    (steps <= SPACE_STEPS_MAX).then_some(steps)
}

/// Returns whether a change in free space should be reported. An increase of one step is ignored,
/// because retention and producers make the value oscillate.
fn should_report(before: Option<u8>, now: Option<u8>) -> bool {
    let [before, now] = [before, now].map(|free_space| free_space.unwrap_or(SPACE_STEPS_MAX + 2));
    now < before || now > before + 1
}

/// Logs the error for which this follower has refused the records of a replica set.
pub(crate) fn log_refusal(set: SetId, error: LogError) {
    let advice = match error {
        LogError::Journal(JournalError::TooLarge { .. }) => {
            ": a batch is larger than the segments of this data directory. It rejoins when the \
             batch is deleted, or with a new directory that has larger segments"
        }
        _ => "",
    };
    thalweg_base::error!(
        ?set,
        ?error,
        "this follower cannot store what its leader sent, and stays out of the ISR{advice}"
    );
}

impl StorageStatus {
    /// Checks the journal's health and free space, and reports changes to shard 0. Runs on each
    /// peer tick.
    pub(crate) fn check(&mut self, shard: ShardId, journal: &Journal, lag: Lag, turn: &mut Turn) {
        let free_space = journal.disk_space().map(|space| steps_of(space.usable));
        if let Some(free_space) =
            free_space.filter(|free_space| should_report(self.free_space, *free_space))
        {
            self.free_space = free_space;
            turn.send(ShardId::ZERO, Message::Room(free_space));
        }
        let sample = JournalSample::of(journal, lag);
        let before = self.health.fault();
        self.health.tick(sample, turn.now.ticks);
        let after = self.health.fault();
        match after {
            _ if before == after => return,
            Some(ailment) => thalweg_base::error!(
                %shard,
                ?ailment,
                "this shard's storage is offline: its partitions move to leaders with healthy \
                 disks"
            ),
            None => thalweg_base::info!(
                %shard,
                "this shard's storage is back online: its replicas are catching up"
            ),
        }
        let is_offline = after.is_some();
        turn.send(ShardId::ZERO, Message::Troubled { is_so: is_offline });
    }

    /// Returns this node's offline shards, and the free space of its fullest disk if it is low.
    pub(crate) fn report(&self) -> StorageReport {
        let offline = self.offline.iter().copied().collect();
        (offline, self.shard_space.values().min().copied())
    }

    /// Throttles proposals of the same report to one per `REPORT_RETRY`.
    fn is_report_due(&mut self, now: Ticks) -> bool {
        let (report, last) = (self.report(), self.last_report.as_ref());
        let is_due =
            last.is_none_or(|(at, what)| *what != report || now.since(*at) >= REPORT_RETRY);
        if is_due {
            self.last_report = Some((now, report));
        }
        is_due
    }
}

impl Shard {
    /// Tells all shards of a standalone node when this shard's disk fills up or has space again,
    /// since any of them may receive DescribeCluster. Runs in each turn that uses the journal.
    #[inline]
    pub(crate) fn announce_full_disk(&mut self) {
        let is_so = self.replicas.journal.is_full();
        if self.cluster.is_none() && is_so != self.metadata.full.contains(&self.id) {
            self.turn.broadcast(|| Message::Troubled { is_so });
            self.on_storage_offline(self.id, is_so);
        }
    }

    /// Records that a shard's storage went offline or recovered. In a cluster, runs on shard 0.
    pub(crate) fn on_storage_offline(&mut self, shard: ShardId, is_offline: bool) {
        let offline = match &mut self.cluster {
            Some(cluster) => &mut cluster.storage.offline,
            None => &mut self.metadata.full,
        };
        if is_offline {
            offline.insert(shard);
        } else {
            offline.remove(&shard);
        }
        self.update_registration();
    }

    /// Records a shard's free space on shard 0.
    pub(crate) fn on_free_space(&mut self, shard: ShardId, free_space: Option<u8>) {
        if let Some(cluster) = &mut self.cluster {
            match free_space {
                Some(free_space) => cluster.storage.shard_space.insert(shard, free_space),
                None => cluster.storage.shard_space.remove(&shard),
            };
        }
    }

    /// Registers this node again while its registration is outdated. Runs on shard 0.
    pub(crate) fn update_registration(&mut self) {
        if self.view().is_registration_outdated()
            && let Some(cluster) = &mut self.cluster
            && cluster.storage.is_report_due(self.turn.now.ticks)
        {
            self.propose_detached(self.view().registration());
        }
    }
}
