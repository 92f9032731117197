//! Finds the partitions without a leader, and runs an unclean election for them.

use std::collections::{BTreeMap, BTreeSet};

use super::partition_stats::log_dirs_request;
use super::{ADMIN_TIMEOUT_MS, Admin, Partition};
use crate::requests::{by_topic, topic_name};
use crate::{Client, Failure, NEWEST, shown};
use thalweg_wire::ErrorCode;
use thalweg_wire::codes::{LOG_END_OFFSET, UNCLEAN_CANDIDATE};
use thalweg_wire::messages::describe_topic_partitions_request::{Cursor, TopicRequest};
use thalweg_wire::messages::describe_topic_partitions_response as described;
use thalweg_wire::messages::elect_leaders_request::TopicPartitions;
use thalweg_wire::messages::{BrokerId, DescribeTopicPartitionsRequest, ElectLeadersRequest};

/// `election_type` of ElectLeaders.
const UNCLEAN: i8 = 1;
/// Partitions per DescribeTopicPartitions response, Kafka's default limit.
const PAGE_PARTITIONS: i32 = 2_000;

/// A partition without a leader.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Offline {
    pub topic: String,
    pub partition: i32,
    /// It rises whenever the partition gets a leader, which may then take more records.
    pub leader_epoch: i32,
    /// The broker that would become leader, or `None` if that is not known yet or none runs.
    pub candidate: Option<i32>,
    /// The log end offset of each running replica, or `None` if it is unknown.
    pub log_ends: BTreeMap<i32, Option<i64>>,
    /// The brokers in the ISR or ELR, which have all acknowledged records.
    pub eligible: Vec<i32>,
    /// The election result, or `None` before the election.
    pub outcome: Option<Result<(), String>>,
}

impl Offline {
    fn of(topic: &str, partition: &described::DescribeTopicPartitionsResponsePartition) -> Self {
        let tag = partition.unknown_tagged_fields.get(&UNCLEAN_CANDIDATE);
        let candidate = tag.and_then(|bytes| bytes.first_chunk());
        let eligible = partition.eligible_leader_replicas.iter().flatten();
        let eligible = partition.isr_nodes.iter().chain(eligible);
        let running = partition.replica_nodes.iter();
        let running = running.filter(|id| !partition.offline_replicas.contains(id));
        Self {
            topic: topic.to_owned(),
            partition: partition.partition_index,
            leader_epoch: partition.leader_epoch,
            candidate: candidate.copied().map(i32::from_be_bytes),
            eligible: eligible.map(|id: &BrokerId| id.0).collect(),
            log_ends: running.map(|id| (id.0, None)).collect(),
            outcome: None,
        }
    }

    /// True if an election has a replica to choose.
    pub fn has_running_replica(&self) -> bool {
        !self.log_ends.is_empty()
    }

    /// True if the candidate may lack acknowledged records. While the replicas compare their logs
    /// any running one may become the candidate.
    pub fn may_lose_records(&self) -> bool {
        let is_incomplete = |broker: &i32| !self.eligible.contains(broker);
        match &self.candidate {
            Some(candidate) => is_incomplete(candidate),
            None => self.log_ends.keys().any(is_incomplete),
        }
    }

    /// Returns the candidate's log end offset.
    pub fn log_end(&self) -> Option<i64> {
        *self.log_ends.get(&self.candidate?)?
    }

    /// Returns the running replicas whose logs end at a higher offset than the candidate's.
    pub fn longer(&self) -> impl Iterator<Item = (i32, i64)> {
        let is_longer = |end: &i64| self.log_end().is_some_and(|elected| *end > elected);
        let ends = self.log_ends.iter();
        ends.filter_map(move |(broker, end)| Some((*broker, end.filter(is_longer)?)))
    }

    /// Returns the other running replicas that cannot be compared with the candidate.
    pub fn unknown(&self) -> impl Iterator<Item = i32> {
        let others =
            (self.log_ends.iter()).filter(|it| self.candidate.is_some_and(|id| id != *it.0));
        let unknown = others.filter(|(_, end)| end.is_none() || self.log_end().is_none());
        unknown.map(|(broker, _)| *broker)
    }
}

impl Admin {
    /// Sends ElectLeaders of type UNCLEAN, and sets the `outcome` of each partition.
    ///
    /// A partition without a running replica is left out: a replica that starts meanwhile would be
    /// elected, although no dry run has shown which records it lacks.
    pub fn elect_unclean(&self, offline: &mut [Offline]) -> Result<(), Failure> {
        let (offline, stopped): (Vec<_>, Vec<_>) =
            offline.iter_mut().partition(|it| it.has_running_replica());
        for one in stopped {
            one.outcome = Some(Err("no replica can lead now".to_owned()));
        }
        if offline.is_empty() {
            return Ok(());
        }
        let partitions = partitions_of(offline.iter().map(|it| &**it));
        let topics = by_topic(partitions, |name, partitions| {
            TopicPartitions::default()
                .with_topic(topic_name(&name))
                .with_partitions(partitions)
        });
        let request = ElectLeadersRequest::default()
            .with_election_type(UNCLEAN)
            .with_topic_partitions(Some(topics))
            .with_timeout_ms(ADMIN_TIMEOUT_MS);
        let reply = self.call_controller(&request, NEWEST, |reply| reply.error_code)?;
        self.check(reply.error_code, None, "the election")?;
        let mut outcomes = BTreeMap::new();
        for topic in &reply.replica_election_results {
            for result in &topic.partition_result {
                let outcome = match ErrorCode::from_i16(result.error_code) {
                    Some(ErrorCode::None | ErrorCode::ElectionNotNeeded) => Ok(()),
                    code => {
                        let name = code.map_or("an unknown error", ErrorCode::name);
                        Err(result.error_message.as_deref().unwrap_or(name).to_owned())
                    }
                };
                outcomes.insert((topic.topic.to_string(), result.partition_id), outcome);
            }
        }
        for one in offline {
            let outcome = outcomes.remove(&(one.topic.clone(), one.partition));
            one.outcome = outcome.or_else(|| Some(Err("the broker gave no result".to_owned())));
        }
        Ok(())
    }
}

/// Returns the partitions without a leader: all, or only those of a topic or with an index.
pub fn find_offline(
    client: &mut Client,
    only_topic: Option<&str>,
    only_index: Option<i32>,
) -> Result<Vec<Offline>, Failure> {
    if only_topic.is_none() {
        client.check_sees_all_topics("only one that --topic names can be checked")?;
    }
    let topics = only_topic.iter();
    let topics = topics.map(|name| TopicRequest::default().with_name(topic_name(name)));
    let mut request = DescribeTopicPartitionsRequest::default()
        .with_topics(topics.collect())
        .with_response_partition_limit(PAGE_PARTITIONS);
    let (mut offline, mut exists) = (Vec::new(), false);
    loop {
        let (_, reply) = client.call(&request)?;
        for topic in &reply.topics {
            let name = topic.name.as_ref().map_or("", |name| name.as_str());
            client.check(topic.error_code, None, &shown(name))?;
            for partition in &topic.partitions {
                let index = partition.partition_index;
                let is_wanted = only_index.is_none_or(|wanted| wanted == index);
                exists |= is_wanted;
                if is_wanted && partition.leader_id.0 < 0 {
                    offline.push(Offline::of(name, partition));
                }
            }
        }
        let Some(next) = reply.next_cursor else { break };
        let cursor = Cursor::default().with_topic_name(next.topic_name);
        request.cursor = Some(cursor.with_partition_index(next.partition_index));
    }
    if let (Some(topic), Some(index), false) = (only_topic, only_index, exists) {
        let message = format!("{} has no partition {index}", shown(topic));
        return Err(Failure::failed(message));
    }
    let running = BTreeSet::from_iter(offline.iter().flat_map(|it| it.log_ends.keys()).copied());
    for broker in running {
        // The log ends of a broker that does not answer are shown as unknown.
        let _ = read_log_ends(client, broker, &mut offline);
    }
    Ok(offline)
}

/// Fetches from `broker` the log end offsets of its replicas.
fn read_log_ends(client: &mut Client, broker: i32, offline: &mut [Offline]) -> Result<(), Failure> {
    let is_hosted = |it: &&Offline| it.log_ends.contains_key(&broker);
    let request = log_dirs_request(&partitions_of(offline.iter().filter(is_hosted)));
    let (_, reply) = client.connect_other(|_| broker)?.call(&request)?;
    let mut ends = BTreeMap::new();
    for topic in reply.results.iter().flat_map(|directory| &directory.topics) {
        for partition in &topic.partitions {
            let tag = partition.unknown_tagged_fields.get(&LOG_END_OFFSET);
            if let Some(end) = tag.and_then(|bytes| bytes.first_chunk()) {
                let key = (topic.name.to_string(), partition.partition_index);
                ends.insert(key, i64::from_be_bytes(*end));
            }
        }
    }
    for one in offline {
        if let Some(end) = one.log_ends.get_mut(&broker) {
            *end = ends.remove(&(one.topic.clone(), one.partition));
        }
    }
    Ok(())
}

fn partitions_of<'a>(offline: impl Iterator<Item = &'a Offline>) -> Vec<Partition> {
    offline.map(|it| (it.topic.clone(), it.partition)).collect()
}
