//! Creates, describes, grows and deletes topics.

use super::{ADMIN_TIMEOUT_MS, Admin};
use crate::{Client, Failure, NEWEST, shown, text};
use thalweg_wire::messages::create_partitions_request::CreatePartitionsTopic;
use thalweg_wire::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use thalweg_wire::messages::metadata_response::MetadataResponseTopic;
use thalweg_wire::messages::{
    CreatePartitionsRequest, CreateTopicsRequest, DeleteTopicsRequest, MetadataResponse, TopicName,
};

/// The last DeleteTopics version with `topic_names`; later versions use `topics`.
const DELETE_BY_NAME: i16 = 5;

/// The partition and replica counts of a new topic; -1 means the broker's default.
#[derive(Clone, Copy, Debug)]
pub struct TopicCounts {
    pub partitions: i32,
    pub replication_factor: i16,
}

impl Admin {
    pub fn create_topic(
        &self,
        name: &str,
        counts: TopicCounts,
        configs: &[(String, String)],
    ) -> Result<(), Failure> {
        let wanted = configs.iter().map(|(key, value)| {
            CreatableTopicConfig::default()
                .with_name(text(key))
                .with_value(Some(text(value)))
        });
        let topic = CreatableTopic::default()
            .with_name(TopicName(text(name)))
            .with_num_partitions(counts.partitions)
            .with_replication_factor(counts.replication_factor)
            .with_configs(wanted.collect());
        let request = CreateTopicsRequest::default()
            .with_topics(vec![topic])
            .with_timeout_ms(ADMIN_TIMEOUT_MS);
        let reply = self.call_controller(&request, NEWEST, |reply| {
            reply.topics.first().map(|topic| topic.error_code)
        })?;
        for it in &reply.topics {
            self.check(it.error_code, it.error_message.as_deref(), &shown(name))?;
        }
        Ok(())
    }

    /// Raises the number of partitions to `count`.
    pub fn create_partitions(&self, name: &str, count: i32) -> Result<(), Failure> {
        let grown = CreatePartitionsTopic::default()
            .with_name(TopicName(text(name)))
            .with_count(count)
            .with_assignments(None);
        let request = CreatePartitionsRequest::default()
            .with_topics(vec![grown])
            .with_timeout_ms(ADMIN_TIMEOUT_MS);
        let reply = self.call_controller(&request, NEWEST, |reply| {
            reply.results.first().map(|result| result.error_code)
        })?;
        for it in &reply.results {
            self.check(it.error_code, it.error_message.as_deref(), &shown(name))?;
        }
        Ok(())
    }

    pub fn delete_topic(&self, name: &str) -> Result<(), Failure> {
        let request = DeleteTopicsRequest::default()
            .with_topic_names(vec![TopicName(text(name))])
            .with_timeout_ms(ADMIN_TIMEOUT_MS);
        let reply = self.call_controller(&request, DELETE_BY_NAME, |reply| {
            reply.responses.first().map(|result| result.error_code)
        })?;
        for it in &reply.responses {
            self.check(it.error_code, it.error_message.as_deref(), &shown(name))?;
        }
        Ok(())
    }
}

impl Client {
    /// Like `metadata`, but sorts the topics and partitions, and fails if a topic has an error.
    pub fn describe_topics(&mut self, name: Option<&str>) -> Result<MetadataResponse, Failure> {
        let mut reply = self.metadata(name)?;
        (reply.topics).sort_by(|left, right| left.name.cmp(&right.name));
        for topic in &mut reply.topics {
            let name = shown(name_of(topic).unwrap_or("a topic"));
            self.check(topic.error_code, None, &name)?;
            topic.partitions.sort_by_key(|it| it.partition_index);
        }
        Ok(reply)
    }
}

pub fn name_of(topic: &MetadataResponseTopic) -> Option<&str> {
    topic.name.as_ref().map(|name| name.0.as_str())
}
