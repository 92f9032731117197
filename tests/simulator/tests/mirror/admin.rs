//! The administrator of the old cluster, who changes topics while they are copied.

use super::client::Client;
use super::ledger::{BRIEF, EARLY, KEYS, ORDERS, TEMPORARY, UNCLEAN};
use super::world::{OLD, Shared, Site, Stop, Task};
use simulator::broker::admin_apis::deletion_of;
use simulator::broker::configs::{SET, TOPIC, edit_of};
use simulator::broker::{create_topic_request, name};
use simulator::cluster::random::faults::restart;
use simulator::cluster::random::scenario::pick;
use thalweg_base::{NodeId, Span};
use thalweg_wire::messages::create_partitions_request::CreatePartitionsTopic;
use thalweg_wire::messages::delete_topics_request::DeleteTopicState;
use thalweg_wire::messages::elect_leaders_request::TopicPartitions;
use thalweg_wire::messages::*;

pub const RECORDS_DELETED: &str = "admin: records deleted";
pub const TOPIC_DELETED: &str = "admin: topic deleted";
pub const TOPIC_CREATED: &str = "admin: topic created";
pub const PARTITIONS_ADDED: &str = "admin: partition added";
pub const CONFIG_CHANGED: &str = "admin: config changed";
pub const UNCLEAN_ELECTION: &str = "admin: unclean election";

const TIMEOUT_MS: i32 = 2_000;

pub struct Admin {
    pub client: Client,
    shared: Shared,
    site: Site,
}

impl Admin {
    pub fn new(shared: &Shared, site: Site) -> Self {
        Self {
            client: Client::new(shared, site),
            shared: shared.clone(),
            site,
        }
    }

    /// Creates a topic, and waits until the metadata has it.
    pub async fn create(&mut self, topic: &str, partitions: i32, configs: &[(&str, &str)]) {
        let mut request =
            create_topic_request(topic, partitions, configs).with_timeout_ms(TIMEOUT_MS);
        if topic == UNCLEAN {
            request.topics[0].replication_factor = 2;
        }
        while (self.shared).with(|world| world.topic(self.site, topic).is_none()) {
            self.client.call(None, &request, 7).await;
            self.client.back_off().await;
        }
        self.shared
            .event(TOPIC_CREATED, format_args!("{topic} {configs:?}"));
    }

    pub async fn delete(&mut self, topic: &str) {
        let site = self.site;
        let find = |shared: &Shared| shared.with(|world| Some(world.topic(site, topic)?.id));
        let Some(id) = find(&self.shared) else { return };
        let state = DeleteTopicState::default().with_name(None);
        let request = DeleteTopicsRequest::default()
            .with_topics(vec![state.with_topic_id(id)])
            .with_timeout_ms(TIMEOUT_MS);
        while find(&self.shared) == Some(id) {
            self.client.call(None, &request, 6).await;
            self.client.back_off().await;
        }
        self.shared.event(TOPIC_DELETED, topic);
    }

    pub async fn add_partition(&mut self, topic: &str) {
        let site = self.site;
        let count = |shared: &Shared| shared.with(|world| world.partition_count(site, topic));
        let before = count(&self.shared);
        let more = CreatePartitionsTopic::default()
            .with_name(name(topic))
            .with_count(before + 1)
            .with_assignments(None);
        let request = CreatePartitionsRequest::default()
            .with_topics(vec![more])
            .with_timeout_ms(TIMEOUT_MS);
        while before > 0 && count(&self.shared) == before {
            self.client.call(None, &request, 3).await;
            self.client.back_off().await;
        }
        self.shared.event(PARTITIONS_ADDED, topic);
    }

    /// Sets a config of a topic, and waits until the metadata has it.
    pub async fn set_config(&mut self, topic: &str, (key, value): (&str, &str)) {
        let (site, request) = (self.site, edit_of(TOPIC, topic, &[(key, SET, Some(value))]));
        let is_set = |shared: &Shared| {
            shared.with(|world| {
                let found = world.topic(site, topic).map(|it| it.overrides.get(key));
                found.is_none_or(|found| found.is_some_and(|it| it == value))
            })
        };
        while !is_set(&self.shared) {
            self.client.call(None, &request, 1).await;
            self.client.back_off().await;
        }
        self.shared
            .event(CONFIG_CHANGED, format_args!("{topic}: {key}={value}"));
    }

    /// Deletes all but the `kept` newest acknowledged records.
    pub async fn delete_records(&mut self, topic: &str, partition: i32, kept: i64) {
        let offset = self.shared.with(|world| {
            let topic = world.ledger.current(topic).expect("it was created");
            let partition = world.ledger.partition(topic, partition);
            // As in Kafka, a replica that starts above a batch cannot recognise it when it is
            // resent.
            let resent = partition.unacknowledged.values().copied();
            let offset = resent.fold(partition.acknowledged_end - kept, i64::min);
            partition.deletion_requested = partition.deletion_requested.max(offset);
            offset.max(0)
        });
        let request = deletion_of(topic, &[(partition, offset)]).with_timeout_ms(TIMEOUT_MS);
        let response = self.client.call_leader((topic, partition), &request, 2);
        if (response.await).is_some_and(|it| it.topics[0].partitions[0].error_code == 0) {
            let detail = format_args!("{topic}-{partition} below {offset}");
            self.shared.event(RECORDS_DELETED, detail);
        }
    }

    /// Starts a task that changes the topics of the old cluster at random.
    pub fn start(shared: &Shared, recreates: bool) -> Task {
        shared.spawn(async move |shared, stop| {
            let mut admin = Self::new(&shared, OLD);
            while !stop.is_set() {
                admin.act(recreates).await;
                shared.sleep_up_to(600).await;
            }
        })
    }

    async fn act(&mut self, recreates: bool) {
        let shared = self.shared.clone();
        let (topic, count, partitions) = shared.with(|world| {
            let names = world.topic_names(OLD);
            let topic = pick(&mut world.random, &names);
            let all = names.iter().map(|it| world.partition_count(OLD, it));
            (
                topic.clone(),
                world.partition_count(OLD, &topic),
                all.sum::<i32>(),
            )
        });
        let may_grow = partitions < 10;
        match shared.below(10) {
            // Groups and the operator rely on the partitions of these.
            0 if may_grow && ![ORDERS, EARLY, UNCLEAN].contains(&&*topic) => {
                self.add_partition(&topic).await;
            }
            1 if may_grow => self.create(&format!("later-{partitions}"), 1, &[]).await,
            2 | 3 if recreates => {
                self.delete(TEMPORARY).await;
                shared.sleep_up_to(shared.pick(&[1, 1_000])).await;
                self.create(TEMPORARY, 1 + shared.below(2) as i32, &[])
                    .await;
            }
            // The request names its topic, and a late one would hit the next topic of that name.
            4..=6 if topic != TEMPORARY && (topic != UNCLEAN || shared.one_in(4)) => {
                let partition = shared.below(count as u64) as i32;
                (self.delete_records(&topic, partition, shared.pick(&[0, 3, 20]))).await;
            }
            7 if topic != BRIEF => {
                let value = (1_000_000_000 + shared.below(1_000)).to_string();
                self.set_config(&topic, ("retention.ms", &value)).await;
            }
            8 => {
                let request = ElectLeadersRequest::default().with_topic_partitions(None);
                self.client.call(None, &request, 2).await;
            }
            9 if shared.one_in(3) => {
                let policy = shared.pick(&["delete", "delete", "compact,delete"]);
                self.set_config(KEYS, ("cleanup.policy", policy)).await;
            }
            _ => {}
        }
    }

    /// Starts a task that makes `UNCLEAN` lose committed records.
    pub fn start_unclean_elections(shared: &Shared) -> Task {
        shared.spawn(async |shared, stop: Stop| {
            let mut admin = Self::new(&shared, OLD);
            shared.sleep_up_to(2_000).await;
            while !stop.is_set() {
                let lone = Span::millis(200 + shared.below(1_000));
                (shared.within(Span::seconds(10), admin.lose_records(shared.sleep(lone)))).await;
                shared.sleep(Span::seconds(2)).await;
            }
        })
    }

    /// Stops the follower of `UNCLEAN`, waits for `meanwhile`, and makes it the leader.
    pub async fn lose_records(&mut self, meanwhile: impl Future<Output = ()>) -> Option<()> {
        let shared = self.shared.clone();
        if shared.with(|world| world.ledger.named(UNCLEAN).had_election) {
            let log = self.client.read_log(UNCLEAN, 0).await?;
            shared.with(|it| {
                it.ledger.named(UNCLEAN).had_loss = it.has_lost_served((UNCLEAN, 0), &log)
            });
        }
        let leader = shared.with(|world| world.leader(OLD, UNCLEAN, 0))?;
        let follower = shared.with(|world| {
            let metadata = &world.sims[OLD].metadata;
            let set = metadata.set(metadata.partition(UNCLEAN, 0)?.set?)?;
            let mut nodes = set.nodes.iter().map(|it: &NodeId| usize::from(it.0));
            nodes.find(|node| *node != leader)
        })?;
        let outage = keep_down(&shared, follower);
        shared.sleep(Span::millis(500)).await;
        meanwhile.await;
        drop(outage);
        let _outage = keep_down(&shared, leader);
        shared.sleep(Span::millis(10)).await;
        shared.with(|world| {
            world.ledger.named(UNCLEAN).had_election = true;
            if !world.sims[OLD].cluster.is_up(follower) {
                restart(&mut world.sims[OLD], follower);
            }
        });
        let partition = TopicPartitions::default()
            .with_topic(name(UNCLEAN))
            .with_partitions(vec![0]);
        let request = ElectLeadersRequest::default()
            .with_election_type(1)
            .with_timeout_ms(TIMEOUT_MS)
            .with_topic_partitions(Some(vec![partition]));
        while shared.with(|world| world.leader(OLD, UNCLEAN, 0).is_none_or(|it| it == leader)) {
            self.client.call(Some(follower), &request, 2).await;
            self.client.back_off().await;
        }
        shared.event(
            UNCLEAN_ELECTION,
            format_args!("node {follower} after {leader}"),
        );
        Some(())
    }

    /// Creates the topics with which a run begins.
    pub async fn create_first_topics(&mut self, has_unclean: bool) {
        let shared = self.shared.clone();
        let time = shared.pick(&["CreateTime", "CreateTime", "LogAppendTime"]);
        (self.create(ORDERS, 2, &[("message.timestamp.type", time)])).await;
        let tombstones_ms = shared.pick(&["0", "300", "1500", "86400000"]);
        let compacted = [
            ("cleanup.policy", "compact"),
            ("max.compaction.lag.ms", "300"),
            ("delete.retention.ms", tombstones_ms),
        ];
        self.create(KEYS, 1, &compacted).await;
        for (topic, configs) in [
            (BRIEF, &[("retention.ms", "1500")][..]),
            (EARLY, &[]),
            (TEMPORARY, &[]),
        ] {
            if shared.one_in(2) {
                self.create(topic, 1, configs).await;
            }
        }
        if has_unclean {
            (self.create(UNCLEAN, 1, &[("min.insync.replicas", "1")])).await;
        }
    }
}

/// Kills a node of the old cluster whenever it is up, until the task is dropped.
fn keep_down(shared: &Shared, node: usize) -> Task {
    shared.spawn(async move |shared, _| {
        loop {
            shared.until(|it| it.sims[OLD].cluster.is_up(node)).await;
            shared.with(|world| world.sims[OLD].cluster.kill(node));
        }
    })
}
