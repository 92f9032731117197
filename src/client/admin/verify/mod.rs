//! Reads every replica of a running cluster, checks each batch against its checksum, and compares
//! the replicas.
//!
//! Knows: how to read from a follower, what retention and compaction may do to one replica.
//! Must not know: how replicas are stored or replicated. It is an ordinary Kafka client.
//!
//! It compares only records committed before it started, so concurrent writes have no effect. Start
//! reading at `Verification::run`; `compare` makes the findings, `nodes` reads.

mod compare;
mod nodes;
#[cfg(test)]
mod tests;

use thalweg_wire::ErrorCode;
use thalweg_wire::messages::MetadataResponse;
use thalweg_wire::messages::metadata_response::{MetadataResponsePartition, MetadataResponseTopic};

use super::Admin;
use crate::{Client, Failure, metadata_request, shown};
use compare::{Read, Replicas, compare};
use nodes::{End, Ends, Nodes};

pub use compare::{Finding, Kind, Outcome};

/// Receives the outcome of each partition, with the name of its topic.
pub type OnOutcome<'a> = &'a mut dyn FnMut(&str, &MetadataResponsePartition, Outcome);

/// One pass over the replicas of some topics.
pub struct Verification<'a> {
    /// For a new `client` if its broker has closed the connection.
    admin: &'a Admin,
    pub client: Client,
    nodes: Nodes,
    topics: Vec<MetadataResponseTopic>,
}

impl<'a> Verification<'a> {
    /// Finds the replicas of `topics`, or of all topics if empty. `rate` is in bytes per second.
    pub fn prepare(admin: &'a Admin, topics: &[String], rate: u64) -> Result<Self, Failure> {
        let mut client = admin.connect()?;
        if topics.is_empty() {
            client.check_sees_all_topics("only those that --topic names can be verified")?;
        }
        let metadata = describe(&mut client, topics)?;
        Ok(Self {
            admin,
            client,
            nodes: Nodes::new(admin.connector(), &metadata, rate),
            topics: metadata.topics,
        })
    }

    /// Verifies every partition, and returns the number of bytes read.
    pub fn run(mut self, on_outcome: OnOutcome<'_>) -> Result<u64, Failure> {
        let ends = self.nodes.ends(&self.topics);
        for topic in std::mem::take(&mut self.topics) {
            self.verify_topic(&topic, &ends, on_outcome)?;
        }
        Ok(self.nodes.bytes_read)
    }

    fn verify_topic(
        &mut self,
        topic: &MetadataResponseTopic,
        ends: &Ends,
        on_outcome: OnOutcome<'_>,
    ) -> Result<(), Failure> {
        let name = name_of(topic);
        let mut is_compacted = self.is_compacted(name)?;
        for partition in &topic.partitions {
            let end = ends.of(name, partition.partition_index);
            let mut outcome = self.verify_partition(topic, partition, end, is_compacted);
            let differs = outcome.findings.iter().any(|it| it.kind.is_difference());
            // Compaction may have been turned on since the policy was read.
            if differs && !is_compacted && self.is_compacted(name)? {
                is_compacted = true;
                outcome = self.verify_partition(topic, partition, end, is_compacted);
            }
            let is_unknown = outcome.findings.iter().any(|it| it.kind == Kind::Deleted);
            if is_unknown && !self.is_deleted(topic)? {
                outcome.note_topic_exists();
            }
            on_outcome(name, partition, outcome);
        }
        Ok(())
    }

    /// Returns whether the metadata confirms that a topic was deleted, or created again.
    fn is_deleted(&mut self, topic: &MetadataResponseTopic) -> Result<bool, Failure> {
        let found = self.client()?.metadata(Some(name_of(topic)))?.topics;
        Ok(found.iter().any(|it| match it.error_code {
            0 => it.topic_id != topic.topic_id,
            code => code == ErrorCode::UnknownTopicOrPartition.code(),
        }))
    }

    fn client(&mut self) -> Result<&mut Client, Failure> {
        if !self.client.is_open() {
            self.client = self.admin.connect()?;
        }
        Ok(&mut self.client)
    }

    fn verify_partition(
        &mut self,
        topic: &MetadataResponseTopic,
        partition: &MetadataResponsePartition,
        end: End,
        is_compacted: bool,
    ) -> Outcome {
        let replicas: Vec<i32> = partition.replica_nodes.iter().map(|id| id.0).collect();
        let mut remote = RemoteReplicas {
            nodes: &mut self.nodes,
            topic,
            partition,
        };
        let mut outcome = compare(&replicas, end.offset, is_compacted, &mut remote);
        let is_deleted = outcome.findings.iter().any(|it| it.kind == Kind::Deleted);
        if !end.is_from_leader && !is_deleted {
            outcome.note_unknown_end(end.offset);
        }
        outcome
    }

    /// True if `cleanup.policy` of the topic includes `compact`.
    fn is_compacted(&mut self, topic: &str) -> Result<bool, Failure> {
        let client = self.client()?;
        let results = client.topic_configs([topic].into_iter(), &["cleanup.policy"])?;
        let mut policies = Vec::new();
        for result in &results {
            let allowed = client.connector().check_allowed(result.error_code, topic);
            allowed.map_err(|failure| Failure::usage(failure.message))?;
            // A topic that was deleted in the meantime is reported when it is read.
            if result.error_code != ErrorCode::UnknownTopicOrPartition.code() {
                let checked =
                    client.check(result.error_code, result.error_message.as_deref(), topic);
                checked.map_err(|failure| Failure::try_again(failure.message))?;
            }
            policies.extend(result.configs.iter().filter_map(|it| it.value.as_ref()));
        }
        Ok(policies.iter().any(|policy| policy.contains("compact")))
    }
}

/// Returns the metadata of `topics`, or of all topics if empty, sorted by name and partition.
fn describe(client: &mut Client, topics: &[String]) -> Result<MetadataResponse, Failure> {
    let mut metadata = match topics {
        [] => client.metadata(None)?,
        _ => client.call(&metadata_request(topics))?.1,
    };
    for topic in &mut metadata.topics {
        // Exit code 1 is reserved for replicas that differ.
        let checked = client.check(topic.error_code, None, &shown(name_of(topic)));
        checked.map_err(|failure| {
            if failure.is_retriable() {
                failure
            } else {
                Failure::usage(failure.message)
            }
        })?;
        topic.partitions.sort_by_key(|it| it.partition_index);
    }
    metadata.topics.sort_by(|a, b| a.name.cmp(&b.name));
    metadata.topics.dedup_by(|a, b| a.name == b.name);
    Ok(metadata)
}

fn name_of(topic: &MetadataResponseTopic) -> &str {
    topic.name.as_ref().map_or("", |name| name.as_str())
}

struct RemoteReplicas<'a> {
    nodes: &'a mut Nodes,
    topic: &'a MetadataResponseTopic,
    partition: &'a MetadataResponsePartition,
}

impl Replicas for RemoteReplicas<'_> {
    fn read(&mut self, node: i32, from: i64, end: i64) -> Read {
        let partition = (self.topic, self.partition.partition_index);
        self.nodes.read(node, partition, from, end)
    }

    fn current_end(&mut self) -> Option<i64> {
        let topic = MetadataResponseTopic::default()
            .with_name(self.topic.name.clone())
            .with_partitions(vec![self.partition.clone()]);
        let ends = self.nodes.ends(&[topic]);
        let end = ends.of(name_of(self.topic), self.partition.partition_index);
        end.is_from_leader.then_some(end.offset)
    }
}
