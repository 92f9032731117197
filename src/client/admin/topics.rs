//! Creates, describes, grows, empties and deletes topics.

use std::collections::BTreeMap;
use std::time::Instant;

use uuid::Uuid;

use super::{ADMIN_TIMEOUT_MS, Admin};
use crate::offsets::OffsetLookup;
use crate::requests::topic_name;
use crate::responses::{Entries, rows};
use crate::{Client, Cluster, Failure, LATEST, NEWEST, Round, requests, shown};
use thalweg_base::failure::Cause;
use thalweg_wire::ErrorCode;
use thalweg_wire::abandon::{Abandon, Abandoned};
use thalweg_wire::client::Message as Request;
use thalweg_wire::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use thalweg_wire::messages::metadata_response::MetadataResponseTopic;
use thalweg_wire::messages::{DeleteRecordsRequest, MetadataResponse};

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
        let request = requests::create_topics([name], counts, configs);
        self.change_topic(name, &request, NEWEST)
    }

    /// Raises the number of partitions to `count`.
    pub fn create_partitions(&self, name: &str, count: i32) -> Result<(), Failure> {
        let request = requests::create_partitions(&[(name, count)]);
        self.change_topic(name, &request, NEWEST)
    }

    /// Deletes the records that are committed at the time of the call, and returns each partition's
    /// new start offset. The requests name offsets, so a late or repeated one deletes no more.
    ///
    /// # Errors
    /// The deletion is not atomic: the message counts the partitions that were emptied.
    pub fn empty_topic(&self, name: &str) -> Result<BTreeMap<i32, i64>, Failure> {
        let mut starts = BTreeMap::new();
        let Err(mut failure) = self.delete_records(name, &mut starts) else {
            return Ok(starts);
        };
        if !starts.is_empty() {
            failure.message += &format!("; emptied so far: {} of its partitions", starts.len());
        }
        Err(failure)
    }

    /// Gives up records of a tiered topic, in each partition of `ends_max` up to that offset at
    /// most. For the others it is a dry run. Returns the records' end in each, or 0 without any.
    pub fn abandon(
        &self,
        name: &str,
        what: Abandoned,
        ends_max: &BTreeMap<i32, i64>,
    ) -> Result<BTreeMap<i32, i64>, Failure> {
        let (mut cluster, mut ends) = (self.leaders_of(name)?, BTreeMap::new());
        let part = |index| {
            let end_max = ends_max.get(&index).copied();
            Abandon { what, end_max }.to_partition(index)
        };
        let result = self.call_leaders(&mut cluster, name, part, &mut ends);
        result.map(|()| ends).map_err(|mut failure| {
            if failure.cause == Cause::Broker(ErrorCode::OffsetOutOfRange.code()) {
                return Failure::failed(format!(
                    "a partition of {name} would now lose more than the plan names, or its leader \
                     runs 0.6.0, so it keeps its records; run the command again without --execute"
                ));
            }
            failure.message += "; 'thalweg cluster status' shows what holds tiered storage back";
            failure
        })
    }

    fn delete_records(&self, name: &str, starts: &mut BTreeMap<i32, i64>) -> Result<(), Failure> {
        let mut cluster = self.leaders_of(name)?;
        let ends = current_ends(&mut cluster)?;
        let part = |index| deletion_below(index, ends[&index]);
        self.call_leaders(&mut cluster, name, part, starts)
    }

    /// Sends DeleteRecords with the `part` of each partition, and collects the low watermarks.
    fn call_leaders(
        &self,
        cluster: &mut Cluster,
        name: &str,
        part: impl Fn(i32) -> DeleteRecordsPartition,
        starts: &mut BTreeMap<i32, i64>,
    ) -> Result<(), Failure> {
        let id = cluster.topic_id;
        let mut remaining = cluster.partitions();
        while !remaining.is_empty() {
            let mut round = Round::default();
            for (leader, partitions) in cluster.by_leader(&remaining) {
                let request = request_of(name, partitions.iter().copied().map(&part));
                let result = cluster.client(leader).and_then(|client| {
                    client.check_topic_id(name, id)?;
                    client.call(&request)
                });
                let Some((_, reply)) = round.note(result)? else {
                    continue;
                };
                for it in rows!(reply.topics, name, |it| it.low_watermark) {
                    if round.note_code(self.connector(), it.code, &shown(name))? {
                        starts.insert(it.index, it.value);
                    }
                }
            }
            remaining.retain(|it| !starts.contains_key(it));
            cluster.after(round)?;
        }
        Ok(())
    }

    pub fn delete_topic(&self, name: &str) -> Result<(), Failure> {
        let request = requests::delete_topics([name]);
        self.change_topic(name, &request, DELETE_BY_NAME)
    }

    fn change_topic<R: Request<Response: Entries>>(
        &self,
        name: &str,
        request: &R,
        max_version: i16,
    ) -> Result<(), Failure> {
        let reply = self.call_controller(request, max_version, Entries::first_error)?;
        self.connector.check_all(&reply, &shown(name))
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

    /// Fails if the topic was deleted and created again, which DeleteRecords would not notice.
    fn check_topic_id(&mut self, name: &str, id: Uuid) -> Result<(), Failure> {
        let topics = self.describe_topics(Some(name))?.topics;
        if topics.iter().all(|it| it.topic_id == id) {
            return Ok(());
        }
        let name = shown(name);
        Err(Failure::failed(format!(
            "{name} was deleted and created again meanwhile"
        )))
    }
}

pub fn name_of(topic: &MetadataResponseTopic) -> Option<&str> {
    topic.name.as_ref().map(|name| name.0.as_str())
}

/// Returns the high watermarks, unless they arrive so late that they may cover newer records.
fn current_ends(cluster: &mut Cluster) -> Result<BTreeMap<i32, i64>, Failure> {
    let started = Instant::now();
    let mut lookup = OffsetLookup::at(LATEST, cluster.partitions());
    lookup.find_all(cluster)?;
    if started.elapsed() > cluster.connector().retry_timeout {
        let name = shown(&cluster.topic);
        return Err(Failure::try_again(format!(
            "a leader of {name} did not respond in time; nothing was deleted"
        )));
    }
    Ok(lookup.found)
}

pub fn delete_records_request(
    name: &str,
    partitions: &[i32],
    below: impl Fn(i32) -> i64,
) -> DeleteRecordsRequest {
    let parts = partitions.iter().map(|it| deletion_below(*it, below(*it)));
    request_of(name, parts)
}

fn deletion_below(index: i32, offset: i64) -> DeleteRecordsPartition {
    DeleteRecordsPartition::default()
        .with_partition_index(index)
        .with_offset(offset)
}

fn request_of(
    name: &str,
    partitions: impl Iterator<Item = DeleteRecordsPartition>,
) -> DeleteRecordsRequest {
    let topic = DeleteRecordsTopic::default()
        .with_name(topic_name(name))
        .with_partitions(partitions.collect());
    DeleteRecordsRequest::default()
        .with_topics(vec![topic])
        .with_timeout_ms(ADMIN_TIMEOUT_MS)
}

#[cfg(test)]
mod tests;
