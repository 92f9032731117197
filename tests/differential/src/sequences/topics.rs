//! The topics of a sequence: they are created, given more partitions, deleted and created again.

use std::collections::BTreeSet;

use bytes::Bytes;
use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::{
    CreatePartitionsRequest, CreateTopicsRequest, DeleteTopicsRequest, ListOffsetsResponse,
    ProduceResponse, TopicName,
};
use thalweg_base::random::Random;
use uuid::Uuid;

use super::client::{Client, Fallible, first_error, succeeded};
use super::draw::{below, pick};
use crate::run::Topic;
use crate::scripts::helpers::{list_offsets, produce};

pub const TOPICS: usize = 2;
const PARTITIONS_MAX: i32 = 6;
const TIMEOUT_MS: i32 = 30_000;
const UNKNOWN_TOPIC_OR_PARTITION: i16 = 3;

/// The index of a topic, and a partition of it.
pub type Partition = (usize, i32);
pub type Partitions = BTreeSet<Partition>;

#[derive(Clone, Copy, Debug)]
pub enum TopicChange {
    Create { topic: usize, partitions: i32 },
    AddPartitions { topic: usize, total: i32 },
    Delete { topic: usize },
}

/// The existing topics and their partition counts. Generators and players each keep a copy.
#[derive(Clone, Debug, Default)]
pub struct Layout {
    /// The partition count of each topic. A deleted topic is recreated with the same count, because
    /// a streams application cannot continue with fewer partitions.
    counts: [i32; TOPICS],
    exists: [bool; TOPICS],
}

impl Layout {
    /// Draws the creation of every topic.
    pub fn draw_all(&mut self, random: &mut Random) -> Vec<TopicChange> {
        let create = |topic| {
            let partitions = pick(random, &[1, 2, 2, 3, 4]);
            self.apply(TopicChange::Create { topic, partitions })
        };
        (0..TOPICS).map(create).collect()
    }

    /// Draws a change that is possible now, and applies it.
    pub fn draw_change(&mut self, random: &mut Random) -> TopicChange {
        let missing = self.exists.iter().position(|exists| !exists);
        let topic = missing.unwrap_or(below(random, TOPICS));
        let partitions = self.counts[topic];
        let total = partitions + pick(random, &[1, 2]);
        self.apply(if missing.is_some() {
            TopicChange::Create { topic, partitions }
        } else if total > PARTITIONS_MAX || random.one_in(3) {
            TopicChange::Delete { topic }
        } else {
            TopicChange::AddPartitions { topic, total }
        })
    }

    fn apply(&mut self, change: TopicChange) -> TopicChange {
        match change {
            TopicChange::Create { topic, partitions }
            | TopicChange::AddPartitions {
                topic,
                total: partitions,
            } => (self.counts[topic], self.exists[topic]) = (partitions, true),
            TopicChange::Delete { topic } => self.exists[topic] = false,
        }
        change
    }

    /// Draws a partition that exists. At most one topic is deleted at a time.
    pub fn draw_partition(&self, random: &mut Random) -> Partition {
        pick(random, &Vec::from_iter(self.partitions()))
    }

    pub fn partitions(&self) -> Partitions {
        let existing = (0..TOPICS).filter(|topic| self.exists[*topic]);
        let of_topic = |topic| (0..self.counts[topic]).map(move |index| (topic, index));
        existing.flat_map(of_topic).collect()
    }

    pub fn has_all_topics(&self) -> bool {
        self.exists.iter().all(|exists| *exists)
    }
}

/// The topics on one broker.
pub struct Topics {
    pub layout: Layout,
    /// Each topic's name and id. A deleted topic keeps its last id.
    pub all: [Topic; TOPICS],
}

impl Topics {
    pub fn new(client: &Client) -> Self {
        let topic = |index| Topic {
            name: TopicName(client.name(&format!("topic{index}"))),
            id: Uuid::nil(),
        };
        Self {
            layout: Layout::default(),
            all: std::array::from_fn(topic),
        }
    }

    pub fn index_of_id(&self, id: Uuid) -> Option<usize> {
        self.all.iter().position(|topic| topic.id == id)
    }

    pub fn index_of_name(&self, name: &str) -> Option<usize> {
        (self.all.iter()).position(|topic| topic.name.as_str() == name)
    }

    /// Makes the change, and waits until the partition leaders have applied it.
    pub fn change(&mut self, client: &mut Client, change: TopicChange) -> Fallible {
        self.layout.apply(change);
        let (topic, code, expected) = match change {
            TopicChange::Create { topic, partitions } => {
                (topic, self.create(client, topic, partitions)?, 0)
            }
            TopicChange::AddPartitions { topic, total } => {
                (topic, self.add_partitions(client, topic, total)?, 0)
            }
            TopicChange::Delete { topic } => {
                let code = self.delete(client, &[topic])?;
                (topic, code, UNKNOWN_TOPIC_OR_PARTITION)
            }
        };
        succeeded("the topic change", code)?;
        let latest: Vec<_> = (0..self.layout.counts[topic]).map(|at| (at, -1)).collect();
        let is_applied = |response: &ListOffsetsResponse| {
            let mut partitions = response.topics.iter().flat_map(|it| &it.partitions);
            partitions.all(|it| it.error_code == expected)
        };
        let request = list_offsets(7, &self.all[topic], &latest);
        if is_applied(&client.call_until(&request, 7, is_applied)?) {
            Ok(())
        } else {
            Err("the topic change does not reach the partitions".into())
        }
    }

    fn create(&mut self, client: &mut Client, topic: usize, partitions: i32) -> Fallible<i16> {
        let wanted = CreatableTopic::default()
            .with_name(self.all[topic].name.clone())
            .with_num_partitions(partitions)
            .with_replication_factor(1);
        let request = CreateTopicsRequest::default().with_topics(vec![wanted]);
        let response = client.call(&request.with_timeout_ms(TIMEOUT_MS), 7)?;
        let created = response.topics.first().ok_or("CreateTopics: no result")?;
        self.all[topic].id = created.topic_id;
        Ok(created.error_code)
    }

    fn add_partitions(&self, client: &mut Client, topic: usize, total: i32) -> Fallible<i16> {
        let wanted = CreatePartitionsTopic::default()
            .with_name(self.all[topic].name.clone())
            .with_count(total)
            .with_assignments(None);
        let request = CreatePartitionsRequest::default().with_topics(vec![wanted]);
        let response = client.call(&request.with_timeout_ms(TIMEOUT_MS), 3)?;
        Ok(first_error(response.results.iter().map(|it| it.error_code)))
    }

    fn delete(&self, client: &mut Client, topics: &[usize]) -> Fallible<i16> {
        let names = topics.iter().map(|topic| self.all[*topic].name.clone());
        let request = DeleteTopicsRequest::default().with_topic_names(names.collect());
        let results = (client.call(&request.with_timeout_ms(TIMEOUT_MS), 5)?).responses;
        Ok(first_error(results.iter().map(|it| it.error_code)))
    }

    /// Deletes all existing topics, so that a long run does not slow the brokers down.
    pub fn delete_all(&self, client: &mut Client) -> Fallible {
        let existing = (0..TOPICS).filter(|topic| self.layout.exists[*topic]);
        let code = self.delete(client, &existing.collect::<Vec<_>>())?;
        succeeded("DeleteTopics", code)
    }

    /// Appends a batch outside any transaction, and returns its base offset.
    pub fn append(&self, client: &mut Client, to: Partition, batch: Bytes) -> Fallible<i64> {
        let request = produce(9, &self.all[to.0], vec![(to.1, Some(batch))]);
        let (code, base_offset) = produced(&client.call(&request, 9)?);
        succeeded("Produce", code).map(|()| base_offset)
    }
}

/// Returns the error code and base offset of a single-partition Produce response.
pub fn produced(response: &ProduceResponse) -> (i16, i64) {
    let mut all = (response.responses.iter()).flat_map(|it| &it.partition_responses);
    all.next()
        .map_or((-1, -1), |it| (it.error_code, it.base_offset))
}

/// Groups partitions by topic, omitting topics that have none.
pub fn by_topic(partitions: &Partitions) -> impl Iterator<Item = (usize, Vec<i32>)> {
    let of_topic = |topic| {
        let matching = partitions.iter().filter(|it| it.0 == topic);
        (topic, matching.map(|it| it.1).collect::<Vec<_>>())
    };
    (0..TOPICS)
        .map(of_topic)
        .filter(|(_, matching)| !matching.is_empty())
}
