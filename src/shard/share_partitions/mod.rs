//! Acquires records of this shard's partitions for share group members (KIP-932), like Kafka's
//! `SharePartitionManager`.
//!
//! Knows: the share partitions that this shard leads, members waiting for records, their log reads,
//! and requests in flight to share coordinators.
//! Must not know: clients, requests.
//! May use: `config`, `coordinator`, `partitions`, `message`, `turn`, `timers`.
//!
//! The state machine is `shares::SharePartition`. A fetch initializes its share partitions, applies
//! its acknowledgements, reads and acquires records (`acquire`), and waits for the coordinator to
//! persist the acknowledgements. Start reading at `SharePartitionManager::on_request`.

mod acquire;
mod copies;
mod dead_letters;
mod pending_fetch;
mod start_offset;
mod state;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use crate::config::groups::SharePartitionConfig;
use crate::coordinator::alarm::Alarm;
use crate::message::{AcquireError, AcquireRequest, Message, PartIndex, ShareMessage};
use crate::partitions::ReplicaManager;
use crate::timers::{Timer, Token};
use crate::turn::Turn;
use thalweg_admin::group_config::ShareOffsetReset;
use thalweg_base::{ByName, IdMap, ShardId, Span, Ticks};
use thalweg_journal::StreamId;
use thalweg_log::{LogError, OffsetSpec};
use thalweg_shares::{ShareConfig, ShareError, ShareResponse};

use copies::CopySearch;
use pending_fetch::{PendingFetch, Stage};
use state::SharePartitionState;

/// The key of a share partition: the group id and the partition's stream.
type Key = (Arc<str>, StreamId);
/// The origin of a request: a shard and its token.
type Caller = (ShardId, Token);

/// The delay before a failed coordinator request is retried.
const RETRY_WAIT: Span = Span::millis(100);
/// The time after which a fetch fails if the coordinator has not responded.
const COORDINATOR_WAIT: Span = Span::seconds(10);

/// The share partitions of this shard.
pub struct SharePartitionManager {
    config: ByName<SharePartitionConfig>,
    partitions: BTreeMap<Key, SharePartitionState>,
    fetches: BTreeMap<Caller, PendingFetch>,
    /// Fetches that acquired nothing and are waiting for records.
    waiting: BTreeMap<Caller, Waiting>,
    /// Log reads and their fetches. A read stays registered while it waits for new records.
    reads: IdMap<Token, Caller>,
    /// In-flight coordinator requests and start offset lookups.
    requests: IdMap<Token, Key>,
    /// In-flight dead-letter writes.
    dlq_writes: IdMap<Token, Key>,
    /// Those of them that still search for their copies, oldest first.
    dlq_searches: VecDeque<(Token, CopySearch)>,
    alarm: Alarm,
}

struct Waiting {
    keys: Vec<Key>,
    read: Option<Token>,
}

impl SharePartitionManager {
    pub fn new(config: ShareConfig) -> Self {
        Self {
            config: ByName::new(SharePartitionConfig::new(config)),
            partitions: BTreeMap::new(),
            fetches: BTreeMap::new(),
            waiting: BTreeMap::new(),
            reads: IdMap::default(),
            requests: IdMap::default(),
            dlq_writes: IdMap::default(),
            dlq_searches: VecDeque::new(),
            alarm: Alarm::new(Timer::ShareLocks),
        }
    }

    /// Sets or clears a group's config overrides.
    pub fn configure(
        &mut self,
        group: &Arc<str>,
        overrides: Option<SharePartitionConfig>,
        turn: &mut Turn,
    ) {
        self.config.set(group, overrides);
        let rules = self.config.of(group).rules;
        let keys = self.partitions.keys().filter(|key| key.0 == *group);
        let keys: Vec<Key> = keys.cloned().collect();
        for key in keys {
            if let Some(state) = self.partitions.get_mut(&key) {
                state.configure(&rules);
            }
            // The in-flight limit may have been raised.
            self.wake_members(&key, turn);
        }
    }

    /// Returns the group's acquisition lock duration.
    pub fn lock_duration(&self, group: &str) -> Span {
        self.config.of(group).rules.lock
    }

    /// Handles a fetch, acknowledge or release request from the shard of a member's connection.
    pub fn on_request(
        &mut self,
        caller: Caller,
        mut request: AcquireRequest,
        replicas: &ReplicaManager,
        turn: &mut Turn,
    ) {
        self.unwatch(caller, turn);
        if request.ends {
            // A departing member holds no locks in share partitions that are not loaded.
            let group = &request.group;
            let is_here = |stream| self.partitions.contains_key(&(group.clone(), stream));
            request.parts.retain(|part| is_here(part.stream));
        }
        let until = turn.now.ticks + COORDINATOR_WAIT;
        self.alarm.set(Some(until), turn);
        let mut fetch = PendingFetch::new(request, until);
        for index in 0..fetch.replies.len() {
            if (replicas.partitions).is_changing_shard(fetch.request.parts[index].stream) {
                fetch.fail(&fetch.key(index), AcquireError::Log(LogError::NotLeader));
            }
        }
        self.fetches.insert(caller, fetch);
        self.advance(caller, replicas, turn);
    }

    /// Unloads the share partitions of replicas that are about to change their shard. A standalone
    /// node has no new leader epoch that would fence them.
    pub fn unload(&mut self, streams: &[StreamId], replicas: &ReplicaManager, turn: &mut Turn) {
        let keys = self
            .partitions
            .keys()
            .filter(|key| streams.contains(&key.1));
        for key in keys.cloned().collect::<Vec<Key>>() {
            self.resume(
                &key,
                Err(AcquireError::Log(LogError::NotLeader)),
                replicas,
                turn,
            );
        }
    }

    /// Cancels a fetch's wait for records.
    pub fn unwatch(&mut self, caller: Caller, turn: &mut Turn) {
        if let Some(waiting) = self.waiting.remove(&caller) {
            self.end_read(waiting.read, turn);
        }
    }

    fn end_read(&mut self, read: Option<Token>, turn: &mut Turn) {
        if let Some(token) = read
            && self.reads.remove(&token).is_some()
        {
            turn.send(turn.shard_id, Message::Unwatch { token });
        }
    }

    /// Advances a fetch through its stages until it blocks or completes.
    fn advance(&mut self, caller: Caller, replicas: &ReplicaManager, turn: &mut Turn) {
        let Some(mut fetch) = self.fetches.remove(&caller) else {
            return;
        };
        if fetch.stage == Stage::Initializing && self.are_ready(&fetch, turn) {
            self.apply_acks(&mut fetch, turn);
            fetch.stage = Stage::Acquiring;
        }
        if fetch.stage == Stage::Acquiring {
            self.read(caller, &mut fetch, replicas, turn);
            if fetch.read.is_none() {
                fetch.stage = Stage::Persisting;
            }
        }
        if fetch.stage == Stage::Persisting && self.are_persisted(&fetch) {
            return self.respond(caller, fetch, turn);
        }
        self.fetches.insert(caller, fetch);
    }

    fn respond(&mut self, caller: Caller, fetch: PendingFetch, turn: &mut Turn) {
        let has_result = fetch.replies.iter().any(|reply| reply.failed.is_some())
            || fetch.replies.iter().any(|reply| !reply.acquired.is_empty());
        let waits = fetch.request.waits && !has_result;
        let keys = fetch.keys();
        let should_wake = fetch.is_woken || self.releases(&keys) != fetch.releases;
        let indexes = fetch.request.parts.iter().map(|part| part.place);
        let message = ShareMessage::Acquired {
            token: caller.1,
            parts: indexes.zip(fetch.replies).collect(),
            waits,
        };
        turn.send(caller.0, Message::Share(message));
        let waiting = Waiting {
            keys: keys.clone(),
            read: fetch.read,
        };
        if waits {
            self.waiting.insert(caller, waiting);
            if should_wake {
                self.wake_member(caller, turn);
            }
        } else {
            self.end_read(waiting.read, turn)
        }
        keys.iter().for_each(|key| self.close_if_idle(key));
    }

    fn wake_member(&mut self, caller: Caller, turn: &mut Turn) {
        self.unwatch(caller, turn);
        let message = ShareMessage::Woken { token: caller.1 };
        turn.send(caller.0, Message::Share(message));
    }

    /// Handles a coordinator response.
    pub fn on_response(
        &mut self,
        token: Token,
        response: ShareResponse,
        replicas: &ReplicaManager,
        turn: &mut Turn,
    ) {
        let Some(key) = self.requests.remove(&token) else {
            return;
        };
        let state = self.partitions.get_mut(&key);
        let Some(state) = state.filter(|state| state.awaits(token)) else {
            return;
        };
        let result = match response {
            ShareResponse::Read(Ok((state_epoch, saved))) => {
                let facts = replicas.partitions.facts(&replicas.journal, key.1);
                let config = self.config.of(&key.0);
                let begin = match config.offset_reset {
                    ShareOffsetReset::Latest => {
                        facts.map(|it| it.high_watermark).ok_or(OffsetSpec::Latest)
                    }
                    ShareOffsetReset::Earliest => {
                        replicas.known_log_start(key.1).ok_or(OffsetSpec::Earliest)
                    }
                    ShareOffsetReset::Ago(ms) => {
                        Err(OffsetSpec::Time(turn.now.wall.0.saturating_sub(ms)))
                    }
                };
                match (facts, begin) {
                    (Some(_), Err(spec)) if saved.start < 0 => {
                        state.state_epoch = state_epoch;
                        return self.query_start_offset(&key, spec, turn);
                    }
                    (Some(facts), begin) => {
                        let begin = begin.unwrap_or(facts.high_watermark);
                        state.open(state_epoch, saved, begin, &config.rules);
                        Ok(())
                    }
                    (None, _) => Err(AcquireError::Log(LogError::UnknownPartition)),
                }
            }
            ShareResponse::Done(Ok(())) => {
                state.on_persisted();
                Ok(())
            }
            // The partition has a newer leader, or the group's offsets were reset.
            ShareResponse::Read(Err(ShareError::Fenced))
            | ShareResponse::Done(Err(ShareError::Fenced)) => {
                Err(AcquireError::Log(LogError::NotLeader))
            }
            _ => {
                let at = turn.now.ticks + RETRY_WAIT;
                state.retry(at);
                self.alarm.set(Some(at), turn);
                return;
            }
        };
        self.resume(&key, result, replicas, turn);
    }

    /// Resumes the fetches of a share partition after a response, or fails them on error.
    fn resume(
        &mut self,
        key: &Key,
        result: Result<(), AcquireError>,
        replicas: &ReplicaManager,
        turn: &mut Turn,
    ) {
        match result {
            Ok(()) => self.persist(key, turn),
            Err(error) => self.close(key, error),
        }
        self.advance_fetches_of(key, replicas, turn);
        self.close_if_idle(key);
    }

    /// Advances every pending fetch that includes this share partition.
    fn advance_fetches_of(&mut self, key: &Key, replicas: &ReplicaManager, turn: &mut Turn) {
        let concerned = self.fetches.iter().filter(|(_, fetch)| fetch.includes(key));
        let concerned: Vec<Caller> = concerned.map(|(caller, _)| *caller).collect();
        for caller in concerned {
            self.advance(caller, replicas, turn);
        }
    }

    /// Unloads a share partition and fails it in all pending fetches.
    fn close(&mut self, key: &Key, error: AcquireError) {
        self.partitions.remove(key);
        for fetch in self.fetches.values_mut() {
            fetch.fail(key, error);
        }
    }

    /// Expires acquisition locks, retries coordinator requests and times out fetches.
    pub fn wake(&mut self, replicas: &ReplicaManager, turn: &mut Turn) {
        let now = turn.now.ticks;
        if !self.alarm.take_due(now) {
            return;
        }
        self.continue_copy_search(turn);
        let keys: Vec<Key> = self.partitions.keys().cloned().collect();
        for key in keys {
            let Some(state) = self.partitions.get_mut(&key) else {
                continue;
            };
            if state.expire(now) {
                self.wake_members(&key, turn);
            }
            self.persist(&key, turn);
        }
        let late = self
            .fetches
            .iter_mut()
            .filter(|(_, fetch)| fetch.deadline <= now);
        let mut ended = Vec::new();
        for (caller, fetch) in late {
            fetch.fail_on_timeout();
            ended.push(*caller);
        }
        for caller in ended {
            self.advance(caller, replicas, turn);
        }
        let locks = self
            .partitions
            .values()
            .filter_map(SharePartitionState::wake_at);
        let fetches = self.fetches.values().map(|fetch| fetch.deadline);
        let next: Option<Ticks> = locks.chain(fetches).filter(|at| *at > now).min();
        self.alarm.set(next, turn);
    }

    /// Wakes the fetches waiting on a share partition whose records may have become available.
    fn wake_members(&mut self, key: &Key, turn: &mut Turn) {
        let waiting = self.waiting.iter();
        let concerned = waiting.filter(|(_, waiting)| waiting.keys.contains(key));
        let concerned: Vec<Caller> = concerned.map(|(caller, _)| *caller).collect();
        for caller in concerned {
            self.wake_member(caller, turn);
        }
    }
}

/// Converts a partition's position in a fetch to its index in the log read.
fn part_index(index: usize) -> PartIndex {
    PartIndex(index as u32)
}
