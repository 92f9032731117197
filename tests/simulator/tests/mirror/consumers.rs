//! The consumers: one for each partition of a target, and groups that move between the clusters.

use std::collections::BTreeMap;

use super::client::{Client, OFFSET_OUT_OF_RANGE, batches_in};
use super::ledger::{Commits, Ledger, ORDERS, Transaction};
use super::world::{Shared, Site, Stop, Task, World};
use simulator::broker::epochs::epoch_end_request;
use simulator::broker::groups::{commit_of, join_of};
use simulator::broker::{fetch_of, name, text};
use simulator::clients::requests::offset_fetch;
use simulator::cluster::clients::node_of;
use thalweg_base::Span;
use thalweg_cluster::Uuid;
use thalweg_wire::messages::fetch_response::PartitionData;
use thalweg_wire::messages::metadata_request::MetadataRequestTopic;
use thalweg_wire::messages::sync_group_request::SyncGroupRequestAssignment;
use thalweg_wire::messages::*;

pub const ABORTED_READ: &str = "an aborted or open transaction was read as committed";
pub const FOREIGN_EPOCH: &str = "a consumer waits for a leader epoch that the target does not have";
const SKIPS: &str = "a group skips records";
const GOES_BACK: &str = "a group does not continue at the next record";
/// The partitions of `ORDERS` that groups read.
const PARTITIONS: [i32; 2] = [0, 1];

/// A `read_committed` consumer of one partition that follows KIP-320: it ignores metadata with an
/// older leader epoch than its last batch, and validates its position with each new leader.
struct Consumer {
    client: Client,
    topic: String,
    id: Uuid,
    partition: i32,
    position: i64,
    /// The leader epoch of the last batch.
    last_epoch: i32,
}

/// Starts a task that keeps a consumer on each partition of a cluster.
pub fn consume_all(shared: &Shared, site: Site) -> Task {
    shared.spawn(async move |shared, _| {
        let mut consumers = BTreeMap::new();
        loop {
            let all = shared.with(|world| partitions_of(world, site));
            consumers.retain(|key, _| all.contains_key(key));
            for ((id, partition), topic) in all {
                consumers.entry((id, partition)).or_insert_with(|| {
                    let mut consumer = Consumer {
                        client: Client::new(&shared, site),
                        topic,
                        id,
                        partition,
                        position: 0,
                        last_epoch: -1,
                    };
                    shared.spawn(async move |_, _| consumer.run().await)
                });
            }
            shared.sleep(Span::millis(200)).await;
        }
    })
}

/// Returns the name of each partition's topic.
pub fn partitions_of(world: &World, site: Site) -> BTreeMap<(Uuid, i32), String> {
    let mut all = BTreeMap::new();
    for name in world.topic_names(site) {
        let topic = world.topic(site, &name).expect("it is listed");
        let indexes = 0..topic.partition_count() as i32;
        all.extend(indexes.map(|index| ((topic.id, index), name.clone())));
    }
    all
}

impl Consumer {
    async fn run(&mut self) {
        loop {
            if let Some(leader) = self.find_leader().await {
                self.read_from(leader).await;
            }
            self.client.shared.sleep(Span::millis(200)).await;
        }
    }

    /// Returns the leader and its epoch.
    async fn find_leader(&mut self) -> Option<(usize, i32)> {
        let topic = MetadataRequestTopic::default().with_name(Some(name(&self.topic)));
        let request = MetadataRequest::default().with_topics(Some(vec![topic]));
        let response = self.client.call(None, &request, 12).await?;
        let topic = response.topics.iter().find(|it| it.topic_id == self.id)?;
        let mut partitions = topic.partitions.iter();
        let partition = partitions.find(|it| it.partition_index == self.partition)?;
        let mut brokers = response.brokers.iter();
        let broker = brokers.find(|it| it.node_id == partition.leader_id)?;
        (partition.leader_epoch >= self.last_epoch)
            .then(|| (node_of(&broker.host), partition.leader_epoch))
    }

    async fn validate(&mut self, (node, epoch): (usize, i32)) -> Option<()> {
        let mut request = epoch_end_request(&self.topic, self.last_epoch);
        let partition = &mut request.topics[0].partitions[0];
        (partition.partition, partition.current_leader_epoch) = (self.partition, epoch);
        let response = self.client.call(Some(node), &request, 4).await?;
        let found = &response.topics[0].partitions[0];
        let (site, shared) = (self.client.site, &self.client.shared);
        let id = shared.with(|world| Some(world.topic(site, &self.topic)?.id));
        if found.error_code != 0 || id != Some(self.id) {
            return None;
        }
        if (0..self.position).contains(&found.end_offset) {
            let detail = format_args!("{} at {}: {found:?}", self.topic, self.position);
            shared.violate("a consumer finds the target truncated", detail);
        }
        shared.count("consumer: position validated");
        Some(())
    }

    async fn read_from(&mut self, leader: (usize, i32)) -> Option<()> {
        if self.last_epoch >= 0 {
            self.validate(leader).await?;
        }
        let (shared, site) = (self.client.shared.clone(), self.client.site);
        loop {
            let mut request = fetch_of(&[("", self.partition, self.position)], 1_000, 1);
            request.isolation_level = 1;
            request.topics[0].topic_id = self.id;
            request.topics[0].partitions[0].current_leader_epoch = leader.1;
            let response = self.client.call(Some(leader.0), &request, 13).await?;
            let data = response.responses.first()?.partitions.first()?;
            match data.error_code {
                0 => self.on_data(data, leader.1)?,
                OFFSET_OUT_OF_RANGE => {
                    let facts = shared.with(|it| it.facts(site, &self.topic, self.partition))?;
                    (self.position, self.last_epoch) = (facts.log_start.0.max(self.position), -1);
                }
                _ => return None,
            }
            let key = (site, self.id, self.partition);
            shared.with(|world| world.ledger.positions.insert(key, self.position));
            shared.sleep_up_to(400).await;
        }
    }

    fn on_data(&mut self, data: &PartitionData, leader_epoch: i32) -> Option<()> {
        let from = self.position;
        let fetched = self.client.decode(data, from)?;
        self.position = fetched.next;
        let last = batches_in(data.records.as_ref()).last();
        self.last_epoch = last.map_or(self.last_epoch, |it| it.0.leader_epoch);
        let place = format!("{}-{}", self.topic, self.partition);
        self.client.shared.with(|world| {
            let at = (self.client.site, self.id, self.partition);
            if let Some((first, _)) = batches_in(data.records.as_ref()).next() {
                world
                    .ledger
                    .first_read
                    .entry(at)
                    .or_insert(first.last_offset());
            }
            if self.last_epoch > leader_epoch {
                let detail = format!("{place}: {} at a leader of {leader_epoch}", self.last_epoch);
                world.violate(FOREIGN_EPOCH, detail);
            }
            for found in fetched.records.iter().filter(|it| !it.is_aborted) {
                let Some(id) = found.value.as_deref().and_then(Ledger::id_in) else {
                    continue;
                };
                let record = &world.ledger.records[id];
                let state = world.ledger.transaction_of(record);
                if found.offset >= from && state == Transaction::NotCommitted {
                    world.violate(ABORTED_READ, format_args!("{place} at {}", found.offset));
                }
                world.check_position(at, found.offset, id);
            }
        });
        Some(())
    }
}

/// The only member of a group that reads `ORDERS`.
pub struct Member {
    group: &'static str,
    coordinator: Client,
    fetcher: Client,
    member_id: String,
}

impl Member {
    fn new(shared: &Shared, group: &'static str, site: Site) -> Self {
        Self {
            group,
            coordinator: Client::new(shared, site),
            fetcher: Client::new(shared, site),
            member_id: String::new(),
        }
    }

    /// Joins a group, and returns a task that stays in it without reading.
    pub async fn join_only(shared: &Shared, group: &'static str, site: Site) -> Task {
        let mut member = Self::new(shared, group, site);
        member.join().await.expect("there are no faults");
        shared.spawn(async move |shared, stop| {
            while !stop.is_set() {
                member.join().await;
                shared.sleep(Span::millis(500)).await;
            }
            member.leave().await;
        })
    }

    /// Starts a member. When it is stopped, it commits its position and leaves the group.
    pub fn start(shared: &Shared, group: &'static str, site: Site) -> Task {
        let none = Commits {
            acknowledged: -1,
            sent: -1,
        };
        shared.with(|world| _ = world.ledger.groups.entry(group).or_insert([none; 2]));
        let mut member = Self::new(shared, group, site);
        shared.spawn(async move |_, stop| {
            // A new generation fences a commit whose response was lost.
            while member.consume(&stop).await.is_none() {
                member.coordinator.back_off().await;
            }
            member.leave().await;
        })
    }

    async fn join(&mut self) -> Option<i32> {
        let key = (0, self.group);
        let request = join_of(self.group, &text(&self.member_id), 3)
            .with_session_timeout_ms(2_000)
            .with_rebalance_timeout_ms(500);
        let joined = (self.coordinator).call_coordinator(key, (&request, 3), |it| it.error_code);
        let joined = joined.await?;
        self.member_id = joined.member_id.to_string();
        if joined.error_code != 0 {
            self.member_id.clear();
            return None;
        }
        let assignment = SyncGroupRequestAssignment::default();
        let request = SyncGroupRequest::default()
            .with_group_id(GroupId(text(self.group)))
            .with_generation_id(joined.generation_id)
            .with_member_id(joined.member_id.clone())
            .with_assignments(vec![assignment.with_member_id(joined.member_id)]);
        let synced = (self.coordinator).call_coordinator(key, (&request, 3), |it| it.error_code);
        (synced.await?.error_code == 0).then_some(joined.generation_id)
    }

    async fn leave(&mut self) {
        let request = LeaveGroupRequest::default()
            .with_group_id(GroupId(text(self.group)))
            .with_member_id(text(&self.member_id));
        let key = (0, self.group);
        let left = (self.coordinator).call_coordinator(key, (&request, 2), |it| it.error_code);
        // Otherwise the session times out.
        left.await;
    }

    /// Consumes for one generation. Returns `None` if the member must join again.
    async fn consume(&mut self, stop: &Stop) -> Option<()> {
        let generation = self.join().await?;
        let shared = self.fetcher.shared.clone();
        let mut positions = committed_offsets(&mut self.coordinator, self.group).await?;
        self.check_resumption(positions);
        loop {
            let is_last = stop.is_set();
            for (partition, position) in (0..).zip(&mut positions) {
                *position = self.read(partition, *position).await.unwrap_or(*position);
            }
            self.commit(generation, positions).await?;
            // Between two members, only the mirror's own record protects a moved group.
            if is_last || shared.one_in(15) {
                self.leave().await;
                self.member_id.clear();
                shared.sleep_up_to(if is_last { 1 } else { 600 }).await;
                return is_last.then_some(());
            }
            shared.sleep_up_to(300).await;
        }
    }

    fn check_resumption(&self, found: [i64; 2]) {
        let site = self.coordinator.site;
        self.coordinator.shared.with(|world| {
            for (found, commits) in found.into_iter().zip(world.ledger.groups[self.group]) {
                let detail = format!("{} on {site}: {found} after {commits:?}", self.group);
                if found > commits.sent {
                    world.violate(SKIPS, detail);
                } else if found < commits.acknowledged {
                    world.violate(GOES_BACK, detail);
                }
            }
        });
    }

    /// Processes some records, and returns the new position. It may be within a batch.
    async fn read(&mut self, partition: i32, position: i64) -> Option<i64> {
        let (shared, site) = (self.fetcher.shared.clone(), self.fetcher.site);
        let (id, facts) = shared.with(|world| {
            Some((
                world.topic(site, ORDERS)?.id,
                world.facts(site, ORDERS, partition)?,
            ))
        })?;
        let from = position.max(facts.log_start.0);
        let data = self
            .fetcher
            .fetch((ORDERS, id, partition), from, true)
            .await;
        let data = data.filter(|it| it.error_code == 0)?;
        let next = self.fetcher.decode(&data, from)?.next;
        Some(next.min(from + shared.below(12) as i64))
    }

    async fn commit(&mut self, generation: i32, positions: [i64; 2]) -> Option<()> {
        let shared = self.fetcher.shared.clone();
        let update = |change: fn(&mut Commits, i64)| {
            shared.with(|world| {
                let all = world.ledger.groups.get_mut(self.group).expect("it started");
                all.iter_mut()
                    .zip(positions)
                    .for_each(|(it, at)| change(it, at));
            });
        };
        let offsets = PARTITIONS.into_iter().zip(positions).filter(|it| it.1 >= 0);
        let request = commit_of(self.group, ORDERS, &Vec::from_iter(offsets))
            .with_generation_id_or_member_epoch(generation)
            .with_member_id(text(&self.member_id));
        let code = |it: &OffsetCommitResponse| {
            let results = it.topics.iter().flat_map(|it| &it.partitions);
            results.map(|it| it.error_code).max().unwrap_or(0)
        };
        update(|commits, position| commits.sent = commits.sent.max(position));
        let response = (self.coordinator).call_coordinator((0, self.group), (&request, 7), code);
        (code(&response.await?) == 0).then_some(())?;
        update(|commits, position| (commits.acknowledged, commits.sent) = (position, position));
        Some(())
    }
}

/// Returns a group's offsets in `ORDERS`, or `None` if the request has failed.
pub async fn committed_offsets(client: &mut Client, group: &str) -> Option<[i64; 2]> {
    let mut request = offset_fetch(group, ORDERS).with_require_stable(true);
    (request.topics.iter_mut().flatten()).for_each(|it| it.partition_indexes = PARTITIONS.into());
    let code = |it: &OffsetFetchResponse| {
        let results = it.topics.iter().flat_map(|it| &it.partitions);
        results
            .map(|it| it.error_code)
            .fold(it.error_code, i16::max)
    };
    let response = client.call_coordinator((0, group), (&request, 7), code);
    let response = response.await.filter(|it| code(it) == 0)?;
    let partitions = &response.topics[0].partitions;
    let offset = |index| partitions.iter().find(|it| it.partition_index == index);
    Some(PARTITIONS.map(|index| offset(index).map_or(-1, |it| it.committed_offset)))
}
