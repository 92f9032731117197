//! A loaded share partition and its persistence through the share coordinator.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::message::{AcquirePart, Message, ShareMessage};
use crate::timers::{Token, TokenOwner};
use crate::turn::Turn;
use thalweg_base::Ticks;
use thalweg_log::{LeaderEpoch, Offset};
use thalweg_shares::{ArchivingRange, Saved, ShareConfig, SharePartition, ShareRequest, request};

use super::dead_letters::DlqState;
use super::{Key, SharePartitionManager, part_index};

/// A share partition with its persistence progress and active members.
#[derive(Default)]
pub struct SharePartitionState {
    pub id: request::TopicIdPartition,
    epoch: LeaderEpoch,
    pub state_epoch: i32,
    /// The state machine, or `None` until its state has been read from the coordinator.
    partition: Option<SharePartition>,
    /// Versions of the share state: latest, persisted, being persisted.
    version: u64,
    persisted: u64,
    persisting: u64,
    /// The start offset last sent to or read from the coordinator.
    sent_start: i64,
    /// The version that must be persisted before records are acquired. Otherwise a group that
    /// starts at the log end would start later after a crash and skip records.
    ready_version: u64,
    /// The in-flight coordinator request or start offset lookup.
    pub in_flight: Option<Token>,
    retry_at: Option<Ticks>,
    /// The state of dead-letter writes.
    pub dlq: DlqState,
    /// A counter of events that released records or in-flight capacity.
    pub releases: u64,
    /// The members with a share session on this partition.
    pub members: BTreeSet<Arc<str>>,
}

impl SharePartitionState {
    fn new(part: &AcquirePart) -> Self {
        Self {
            id: part.id,
            epoch: part.epoch,
            sent_start: -1,
            ..Self::default()
        }
    }

    /// Returns the share partition once it is ready for acquisition.
    pub fn partition(&mut self) -> Option<&mut SharePartition> {
        let is_open = self.persisted >= self.ready_version;
        self.partition.as_mut().filter(|_| is_open)
    }

    pub fn awaits(&self, token: Token) -> bool {
        self.in_flight == Some(token)
    }

    /// Initializes the share partition from persisted state, at `start` if it has no start offset.
    pub fn open(
        &mut self,
        state_epoch: i32,
        mut saved: Saved,
        start: Offset,
        config: &ShareConfig,
    ) {
        self.in_flight = None;
        self.state_epoch = state_epoch;
        self.sent_start = saved.start;
        if saved.start < 0 {
            saved.start = start.0;
            self.ready_version = self.bump_version();
        }
        self.partition = Some(SharePartition::new(&saved, config));
    }

    pub fn configure(&mut self, config: &ShareConfig) {
        if let Some(partition) = &mut self.partition {
            partition.configure(config);
        }
    }

    /// Returns the next records that need a dead letter before they are archived.
    pub fn archiving(&self) -> Option<ArchivingRange> {
        self.partition
            .as_ref()
            .and_then(SharePartition::next_archiving)
    }

    /// Archives records whose dead letters were written or dropped.
    pub fn finish_archiving(&mut self, archiving: &ArchivingRange) {
        if let Some(partition) = &mut self.partition {
            partition.finish_archiving(archiving.first, archiving.last);
            self.bump_version();
            self.releases += 1;
        }
    }

    /// Marks the state as changed and returns the new version.
    pub fn bump_version(&mut self) -> u64 {
        self.version += 1;
        self.version
    }

    /// Returns true if the start offset advanced and no pending write will persist it.
    fn has_unsent_start(&self) -> bool {
        let start = self.partition.as_ref().map(SharePartition::start);
        self.version == self.persisting && start.is_some_and(|start| start != self.sent_start)
    }

    pub fn is_persisted(&self, version: u64) -> bool {
        self.persisted >= version
    }

    /// Records that the coordinator persisted the version in flight.
    pub fn on_persisted(&mut self) {
        self.in_flight = None;
        self.persisted = self.persisting;
    }

    /// Schedules a retry of the failed coordinator request.
    pub fn retry(&mut self, at: Ticks) {
        self.in_flight = None;
        self.retry_at = Some(at);
    }

    /// Releases records with expired locks and clears elapsed backoffs. Returns true if a lock
    /// expired.
    pub fn expire(&mut self, now: Ticks) -> bool {
        self.retry_at.take_if(|at| *at <= now);
        self.dlq.retry_at.take_if(|at| *at <= now);
        let has_any = self.partition.as_mut().is_some_and(|it| it.expire(now));
        if has_any {
            self.bump_version();
            self.releases += 1;
        }
        has_any
    }

    pub fn wake_at(&self) -> Option<Ticks> {
        let lock = self
            .partition
            .as_ref()
            .and_then(SharePartition::next_expiry);
        Ticks::earliest([lock, self.retry_at, self.dlq.retry_at])
    }

    /// Returns the next state read or write for the coordinator, if one is due.
    fn next_request(&mut self, group: &Arc<str>) -> Option<ShareRequest> {
        if self.in_flight.is_some() || self.retry_at.is_some() {
            return None;
        }
        let (group, id) = (group.clone(), self.id);
        let leader_epoch = self.epoch.0;
        let Some(partition) = &self.partition else {
            return Some(ShareRequest::Read {
                group,
                place: id,
                leader_epoch,
            });
        };
        (self.persisted < self.version).then(|| {
            self.persisting = self.version;
            self.sent_start = partition.start();
            ShareRequest::Write {
                group,
                place: id,
                leader_epoch,
                state_epoch: self.state_epoch,
                saved: partition.saved(),
            }
        })
    }

    /// Returns true if there are no members, locks, dead letters or unpersisted changes.
    fn is_idle(&self) -> bool {
        let is_persisted = self.persisted == self.version && self.in_flight.is_none();
        let partition = self.partition.as_ref();
        let has_locks = partition.is_some_and(|it| it.next_expiry().is_some());
        self.members.is_empty() && is_persisted && !has_locks && self.archiving().is_none()
    }
}

impl SharePartitionManager {
    /// Returns a share partition's state, loading it if it is missing or has an older leader epoch.
    pub(super) fn get_or_load(
        &mut self,
        key: &Key,
        part: &AcquirePart,
        turn: &mut Turn,
    ) -> &mut SharePartitionState {
        let is_old = |state: &SharePartitionState| state.epoch < part.epoch;
        if self.partitions.get(key).is_some_and(is_old) {
            // Another node may have led the partition in between.
            self.partitions.remove(key);
        }
        if !self.partitions.contains_key(key) {
            self.partitions
                .insert(key.clone(), SharePartitionState::new(part));
            self.persist(key, turn);
        }
        self.partitions
            .entry(key.clone())
            .or_insert_with(|| SharePartitionState::new(part))
    }

    /// Writes pending dead letters and sends the next coordinator request. Only one request is in
    /// flight at a time; changes accumulate for the next.
    pub(super) fn persist(&mut self, key: &Key, turn: &mut Turn) {
        self.write_dead_letters(key, turn);
        let Some(state) = self.partitions.get_mut(key) else {
            return;
        };
        if let Some(request) = state.next_request(&key.0) {
            let token = turn.next_token(TokenOwner::SharePartitions);
            state.in_flight = Some(token);
            self.requests.insert(token, key.clone());
            let message = ShareMessage::Route {
                token,
                place: part_index(0),
                request: Box::new(request),
            };
            turn.send(turn.shard_id, Message::Share(message));
        }
    }

    /// Persists the start offset after a read acquired nothing but skipped transaction markers or
    /// deleted records. No member acknowledges those, so the lag would otherwise never reach 0.
    pub(super) fn persist_start(&mut self, key: &Key, turn: &mut Turn) {
        if let Some(state) = self
            .partitions
            .get_mut(key)
            .filter(|state| state.has_unsent_start())
        {
            state.bump_version();
            self.persist(key, turn);
        }
    }

    /// Unloads an idle share partition, so that the next member sees any offset reset made
    /// meanwhile.
    pub(super) fn close_if_idle(&mut self, key: &Key) {
        if self
            .partitions
            .get(key)
            .is_some_and(SharePartitionState::is_idle)
            && !self.fetches.values().any(|fetch| fetch.includes(key))
        {
            self.partitions.remove(key);
        }
    }

    /// Returns the sum of these share partitions' release counters.
    pub(super) fn releases(&self, keys: &[Key]) -> u64 {
        let states = keys.iter().filter_map(|key| self.partitions.get(key));
        states.map(|state| state.releases).sum()
    }
}
