//! A share fetch in progress, and the handling of its acknowledgements.

use crate::message::{AcquireError, AcquireRequest, AcquiredPart};
use crate::timers::Token;
use crate::turn::Turn;
use thalweg_base::Ticks;
use thalweg_shares::ShareError;

use super::{Key, SharePartitionManager};

/// The processing stage of a share fetch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// Waiting for share partitions to be loaded.
    Initializing,
    /// Reading and acquiring records.
    Acquiring,
    /// Waiting for the acknowledgements to be persisted.
    Persisting,
}

pub struct PendingFetch {
    pub request: AcquireRequest,
    /// The result for each partition of the request.
    pub replies: Vec<AcquiredPart>,
    /// For each partition, the state version that must be persisted before responding.
    versions: Vec<u64>,
    pub stage: Stage,
    /// The time at which waiting for the coordinator times out.
    pub deadline: Ticks,
    /// The log read that is in flight or waiting for new records.
    pub read: Option<Token>,
    /// Whether new records arrived for the log read.
    pub is_woken: bool,
    /// The value of `SharePartitionManager::releases` when the last read started.
    pub releases: u64,
}

impl PendingFetch {
    pub fn new(request: AcquireRequest, deadline: Ticks) -> Self {
        let count = request.parts.len();
        Self {
            request,
            replies: vec![AcquiredPart::default(); count],
            versions: vec![0; count],
            stage: Stage::Initializing,
            deadline,
            read: None,
            is_woken: false,
            releases: 0,
        }
    }

    pub fn key(&self, index: usize) -> Key {
        (self.request.group.clone(), self.request.parts[index].stream)
    }

    pub fn keys(&self) -> Vec<Key> {
        (0..self.replies.len())
            .map(|index| self.key(index))
            .collect()
    }

    pub fn includes(&self, key: &Key) -> bool {
        self.request.group == key.0 && self.request.parts.iter().any(|part| part.stream == key.1)
    }

    /// Fails the part of the fetch that uses this share partition.
    pub fn fail(&mut self, key: &Key, error: AcquireError) {
        if self.request.group != key.0 {
            return;
        }
        for (index, part) in self.request.parts.iter().enumerate() {
            if part.stream == key.1 {
                self.replies[index].fail(!part.acks.is_empty(), error);
                self.versions[index] = 0;
            }
        }
    }

    /// Fails the partitions that are still waiting for the coordinator.
    pub fn fail_on_timeout(&mut self) {
        let error = AcquireError::Coordinator(ShareError::NotAvailable);
        let is_initializing = self.stage == Stage::Initializing;
        for (index, part) in self.request.parts.iter().enumerate() {
            if is_initializing || self.versions[index] > 0 {
                self.replies[index].fail(!part.acks.is_empty(), error);
                self.versions[index] = 0;
            }
        }
    }
}

impl AcquiredPart {
    fn fail(&mut self, had_acks: bool, error: AcquireError) {
        if had_acks {
            self.refused = self.refused.or(Some(error));
        }
        if self.acquired.is_empty() {
            self.failed = self.failed.or(Some(error));
        }
    }
}

impl SharePartitionManager {
    /// Returns true if all share partitions of a fetch are ready. Starts loading the missing ones.
    pub(super) fn are_ready(&mut self, fetch: &PendingFetch, turn: &mut Turn) -> bool {
        let mut are_ready = true;
        for (index, part) in fetch.request.parts.iter().enumerate() {
            if fetch.replies[index].failed.is_none() {
                let state = self.get_or_load(&fetch.key(index), part, turn);
                are_ready &= state.partition().is_some();
            }
        }
        are_ready
    }

    /// Applies a member's acknowledgements, and releases its records if its session ends.
    pub(super) fn apply_acks(&mut self, fetch: &mut PendingFetch, turn: &mut Turn) {
        let member = fetch.request.member.clone();
        for index in 0..fetch.replies.len() {
            let key = fetch.key(index);
            let part = &fetch.request.parts[index];
            let Some(state) = self.partitions.get_mut(&key) else {
                continue;
            };
            let Some(partition) = state.partition() else {
                continue;
            };
            let mut has_changed = false;
            if !part.acks.is_empty() {
                let result = partition.acknowledge(&member, &part.acks);
                // Acquisition locks are not persisted, so a renewal needs no write.
                let changes_state = part.acks.iter().any(|ack| !ack.verdict.is_renewal());
                has_changed = result.is_ok() && changes_state;
                let refused = result.err().map(|_| AcquireError::NotHeld);
                fetch.replies[index].refused = refused;
            }
            if fetch.request.ends {
                has_changed |= partition.release_member(&member);
                state.members.remove(&member);
            } else {
                state.members.insert(member.clone());
            }
            if has_changed {
                state.releases += 1;
                fetch.versions[index] = state.bump_version();
                self.persist(&key, turn);
                self.wake_members(&key, turn);
            }
        }
    }

    /// Returns true if all acknowledgements of a fetch are persisted.
    pub(super) fn are_persisted(&self, fetch: &PendingFetch) -> bool {
        let mut versions = fetch.versions.iter().enumerate();
        versions.all(|(index, version)| {
            let state = self.partitions.get(&fetch.key(index));
            *version == 0 || state.is_none_or(|state| state.is_persisted(*version))
        })
    }
}
