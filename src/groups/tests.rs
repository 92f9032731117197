//! Unit tests of the group coordinator, with test-controlled time and write completion.

mod any_input;
mod any_order;
mod claims;
mod consumer;
mod consumer_any_order;
mod consumer_changes;
mod invariants;
mod lost_responses;
mod offsets;
mod rebalance;
mod restart;
mod static_members;
mod streams;
mod streams_any_order;
mod txn_offsets;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use super::request::*;
use super::*;
use thalweg_base::random::Random;
use thalweg_base::{Now, Span, Ticks, WallMs};

const PARTITION: u32 = 3;
const SESSION_MS: i32 = 10_000;
const REBALANCE_MS: i32 = 60_000;
/// A rebalance timeout that outlasts a random walk, so that fencing does not hide a stalled member.
const LONG_REBALANCE_MS: i32 = 3_600_000;

struct World {
    groups: Groups,
    now: Now,
    next: u64,
    responses: Vec<(Caller, GroupResponse)>,
    /// The writes that have not been completed yet.
    writes: Vec<Write>,
    /// The durable records, in log order.
    log: Vec<records::Record>,
    rebalanced: Vec<String>,
}

impl World {
    fn new() -> Self {
        Self::with(|_| {})
    }

    fn with(change: impl FnOnce(&mut GroupConfig)) -> Self {
        let mut config = GroupConfig::default();
        change(&mut config);
        let mut world = Self {
            groups: Groups::new(config, Random::with_seed(7)),
            now: Now {
                ticks: Ticks(1),
                wall: WallMs(1_760_000_000_000),
            },
            next: 0,
            responses: Vec::new(),
            writes: Vec::new(),
            log: Vec::new(),
            rebalanced: Vec::new(),
        };
        world.groups.open(PARTITION);
        world.act(|groups, now, out| groups.loaded(PARTITION, &|_| true, now, out));
        world
    }

    fn act(&mut self, act: impl FnOnce(&mut Groups, Now, &mut Effects)) {
        let mut out = Effects::default();
        act(&mut self.groups, self.now, &mut out);
        invariants::check(&self.groups);
        self.responses.append(&mut out.answers);
        self.writes.append(&mut out.writes);
        let report = out.rebalanced.into_iter().map(|report| report.to_string());
        self.rebalanced.extend(report);
    }

    /// Sends a request and returns the token of its response.
    fn send(&mut self, request: GroupRequest) -> u64 {
        self.next += 1;
        let caller = Caller {
            shard: Default::default(),
            token: self.next,
            part: 0,
        };
        self.act(|groups, now, out| groups.handle(caller, PARTITION, request, now, out));
        self.next
    }

    /// Completes all pending writes successfully, including those that they trigger.
    fn flush(&mut self) {
        self.complete_writes(Ok(()));
    }

    fn complete_writes(&mut self, result: Result<(), GroupError>) {
        while !self.writes.is_empty() {
            let write = self.writes.remove(0);
            if result.is_ok() {
                self.log.extend(write.records);
            }
            self.act(|groups, now, out| groups.written(write.id, result, now, out));
        }
    }

    fn take(&mut self, token: u64) -> Option<GroupResponse> {
        let index = self
            .responses
            .iter()
            .position(|(caller, _)| caller.token == token)?;
        Some(self.responses.remove(index).1)
    }

    /// Sends a request, flushes, and returns the response, which must be ready.
    fn call(&mut self, request: GroupRequest) -> GroupResponse {
        let token = self.send(request);
        self.flush();
        self.take(token).expect("an answer")
    }

    /// Advances the clock, firing each timer at its due time.
    fn advance_ms(&mut self, ms: u64) {
        let until = self.now.ticks + Span::millis(ms);
        while let Some(at) = self.groups.wake_at().filter(|at| *at <= until) {
            self.set_time(at.max(self.now.ticks));
            self.act(|groups, now, out| groups.wake(now, out));
            self.flush();
        }
        self.set_time(until);
    }

    /// Runs the periodic check for expired offsets.
    fn check_expiry(&mut self) {
        for _ in 0..2 {
            self.set_time(self.now.ticks + Span::seconds(601));
            self.act(|groups, now, out| groups.tick(now.wall, now, out));
            self.flush();
        }
    }

    fn set_time(&mut self, ticks: Ticks) {
        let passed = ticks.since(self.now.ticks).0 / 1_000_000;
        self.now.wall.0 += passed as i64;
        self.now.ticks = ticks;
    }

    /// Joins a new member through the MEMBER_ID_REQUIRED exchange. Returns its id and request
    /// token.
    fn join_new(&mut self, protocols: &[&str]) -> (MemberId, u64) {
        let first = joined(self.call(join("", None, protocols)));
        assert_eq!(first.error, Some(GroupError::MemberIdRequired));
        let token = self.send(join(&first.member, None, protocols));
        (first.member, token)
    }

    fn rejoin(&mut self, member: &str) -> u64 {
        self.send(join(member, None, &["range"]))
    }

    fn joined(&mut self, token: u64) -> Joined {
        joined(self.take(token).expect("the join phase is over"))
    }

    /// Creates a stable group of `count` members and returns their ids in join order.
    fn stable(&mut self, count: usize) -> Vec<MemberId> {
        let joining: Vec<_> = (0..count).map(|_| self.join_new(&["range"])).collect();
        self.advance_ms(4_000 * count as u64);
        let names: Vec<u64> = joining.iter().map(|(_, name)| *name).collect();
        let members: Vec<MemberId> = joining.into_iter().map(|(member, _)| member).collect();
        self.sync_all(&names);
        members
    }

    /// Completes the sync phase, assigning each member its own name. Returns the generation.
    fn sync_all(&mut self, names: &[u64]) -> i32 {
        let joined: Vec<Joined> = names.iter().map(|name| self.joined(*name)).collect();
        let generation = joined[0].generation;
        let mut syncs = Vec::new();
        for one in &joined {
            assert_eq!((one.error, one.generation), (None, generation));
            let all = one.members.iter().map(|member| &member.member);
            let given = all
                .map(|member| (member.clone(), assignment(member)))
                .collect();
            let name = self.send(sync(&one.member, generation, given));
            syncs.push((one.member.clone(), name));
        }
        self.flush();
        for (member, name) in syncs {
            let Some(GroupResponse::Synced(synced)) = self.take(name) else {
                panic!("no assignment for {member}");
            };
            assert_eq!(
                (synced.error, synced.assignment),
                (None, assignment(&member))
            );
        }
        generation
    }

    fn heartbeat(&mut self, member: &str, generation: i32) -> Result<(), GroupError> {
        match self.call(GroupRequest::Heartbeat(member_ref(
            member, None, generation,
        ))) {
            GroupResponse::Heartbeat(result) => result,
            other => panic!("{other:?}"),
        }
    }

    fn commit(&mut self, member: &str, generation: i32, offset: i64) -> Result<(), GroupError> {
        match self.call(commit(member, generation, "t", offset)) {
            GroupResponse::Committed(results) => results[0],
            other => panic!("{other:?}"),
        }
    }

    fn fetched(&mut self) -> Vec<(TopicPartition, i64)> {
        let request = GroupRequest::Fetch {
            group: "g".into(),
            member: None,
            places: None,
        };
        match self.call(request) {
            GroupResponse::Fetched(Ok(found)) => found
                .into_iter()
                .map(|found| (found.place, found.offset))
                .collect(),
            other => panic!("{other:?}"),
        }
    }

    fn described(&mut self) -> Result<Described, GroupError> {
        match self.call(GroupRequest::Describe { group: "g".into() }) {
            GroupResponse::Described(described) => described,
            other => panic!("{other:?}"),
        }
    }

    fn state(&mut self) -> &'static str {
        self.described().map_or("gone", |described| described.state)
    }

    /// Compacts the log, keeping the newest record of each key and dropping tombstones.
    fn compact(&mut self) {
        let keys = self.log.iter().map(|record| record.key.clone());
        let newest: BTreeMap<_, usize> = keys.zip(0..).collect();
        let mut index = 0..;
        self.log.retain(|record| {
            let is_newest = index.next() == newest.get(&record.key).copied();
            is_newest && record.value.is_some()
        });
    }

    /// Moves to a new coordinator that loads the compacted log and serves the same clients.
    fn fail_over(&mut self) {
        let mut before = std::mem::replace(self, Self::new());
        before.compact();
        let next = before.next;
        *self = before.restart();
        self.next = next;
    }

    /// Returns a new coordinator that has replayed the durable log.
    fn restart(self) -> Self {
        self.restart_with(GroupConfig::default())
    }

    fn restart_with(self, config: GroupConfig) -> Self {
        let mut next = Self::with(|_| {});
        // Use a new seed, so that member ids do not repeat.
        next.groups = Groups::new(config, Random::with_seed(8 + self.next));
        next.now = self.now;
        next.groups.topics = self.groups.topics;
        next.groups.open(PARTITION);
        for record in &self.log {
            let now = next.now;
            assert!(
                next.groups
                    .replay(PARTITION, &record.key, record.value.clone(), None, now)
            );
        }
        next.log = self.log;
        next.act(|groups, now, out| groups.loaded(PARTITION, &|_| true, now, out));
        next.flush();
        next
    }
}

fn joined(response: GroupResponse) -> Joined {
    match response {
        GroupResponse::Joined(joined) => *joined,
        other => panic!("{other:?}"),
    }
}

fn assignment(member: &str) -> Bytes {
    Bytes::from(format!("for {member}"))
}

/// Returns an encoded subscription to topic `t`.
fn subscription() -> Bytes {
    Bytes::from_static(b"\0\x01\0\0\0\x01\0\x01t\xff\xff\xff\xff")
}

fn join(member: &str, instance: Option<&str>, protocols: &[&str]) -> GroupRequest {
    let protocols = protocols
        .iter()
        .map(|name| (Arc::from(*name), subscription()));
    GroupRequest::Join(Box::new(JoinRequest {
        group: "g".into(),
        member: member.into(),
        instance: instance.map(Arc::from),
        client_id: "client".into(),
        client_host: "/127.0.0.1".into(),
        session_timeout_ms: SESSION_MS,
        rebalance_timeout_ms: REBALANCE_MS,
        protocol_type: "consumer".into(),
        protocols: protocols.collect(),
        takes_member_id: true,
        skips_assignment: true,
    }))
}

fn member_ref(member: &str, instance: Option<&str>, generation: i32) -> MemberRef {
    MemberRef {
        group: "g".into(),
        member: member.into(),
        instance: instance.map(Arc::from),
        generation,
    }
}

fn sync(member: &str, generation: i32, assignments: Vec<(MemberId, Bytes)>) -> GroupRequest {
    GroupRequest::Sync(Box::new(SyncRequest {
        member: member_ref(member, None, generation),
        protocol_type: Some("consumer".into()),
        protocol: Some("range".into()),
        assignments,
    }))
}

fn leave(member: &str, instance: Option<&str>) -> GroupRequest {
    let leaver = Leaver {
        member: member.into(),
        instance: instance.map(Arc::from),
    };
    GroupRequest::Leave {
        group: "g".into(),
        members: vec![leaver],
    }
}

fn commit(member: &str, generation: i32, topic: &str, offset: i64) -> GroupRequest {
    GroupRequest::Commit(CommitRequest {
        member: member_ref(member, None, generation),
        knows_epochs: true,
        retention_ms: None,
        held_by: None,
        offsets: vec![NewOffset {
            place: (topic.into(), 0),
            offset,
            leader_epoch: -1,
            metadata: None,
        }],
    })
}
