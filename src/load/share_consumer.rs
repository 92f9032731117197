//! A share group member's connection to one leader: acquires records, checks them, and accepts them
//! with its next request, as Kafka's share consumer does (KIP-932).

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use std::thread;

use super::LoadError;
use super::admin::RETRY;
use super::consumer::{ConsumerResult, MemberHandle};
use super::error::{check_code, check_message};
use super::follow::response_timeout;
use super::measure::Tally;
use super::route::{GlobalPartition, Numbering};
use super::sender::Job;
use super::sink::Sink;
use thalweg_client::{Connection, text};
use thalweg_wire::shares::{
    AcknowledgementBatch, AcquiredRecords, FetchedPartition, NamedPartition, NamedTopic,
    ShareAcknowledgeRequest, ShareFetchRequest, ShareFetchResponse,
};

pub const SHARE_VERSION: i16 = 1;
/// The fetch wait, after which a member notices that it must stop.
const WAIT_MS: i32 = 100;
/// The default `max.poll.records` of Kafka's consumer. Brokers exceed it to acquire whole batches.
const RECORDS_MAX: i32 = 500;
const OPEN_EPOCH: i32 = 0;
const CLOSE_EPOCH: i32 = -1;
const ACCEPT: i8 = 1;

/// The partitions that a member reads at one leader.
pub struct ShareAssignment<'a> {
    pub member_id: String,
    pub handle: MemberHandle<'a>,
    pub leader: SocketAddr,
    pub partitions: Vec<GlobalPartition>,
}

struct ShareConsumer<'a> {
    job: Job<'a>,
    assignment: ShareAssignment<'a>,
    sink: Sink<'a>,
    tally: Tally<'a>,
    /// The share session epoch of the next request.
    epoch: i32,
    /// The partitions that the next request names, with the records that it accepts.
    pending: BTreeMap<GlobalPartition, Vec<AcknowledgementBatch>>,
}

/// Consumes until the member stops it. It also ends, without a failure, after an error that a new
/// session at the current leader may not have.
pub fn consume_shared<'a>(job: &Job<'a>, assignment: ShareAssignment<'a>) -> ConsumerResult {
    let mut consumer = ShareConsumer {
        job: *job,
        sink: Sink::new(job, Vec::new()),
        tally: Tally::new(job.shared, &job.shared.consumed),
        epoch: OPEN_EPOCH,
        pending: assignment
            .partitions
            .iter()
            .map(|it| (*it, Vec::new()))
            .collect(),
        assignment,
    };
    let failure = match consumer.run() {
        Err(error) if error.is_retriable() && (job.plan.follows() || error.is_refusal()) => {
            thread::sleep(RETRY.backoff);
            None
        }
        ran => ran.err(),
    };
    ConsumerResult {
        side: consumer.tally.finish(),
        reading: consumer.sink.reading,
        complete: false,
        failure,
    }
}

impl ShareConsumer<'_> {
    fn run(&mut self) -> Result<(), LoadError> {
        let (address, timeout) = (self.assignment.leader, response_timeout(self.job.plan));
        let mut connection = self.job.route.brokers.connect(address, timeout)?;
        let mut fetched = Ok(());
        while fetched.is_ok() && !self.assignment.handle.stop.load(Ordering::Acquire) {
            fetched = self.fetch(&mut connection);
        }
        if self.assignment.handle.is_crashing.load(Ordering::Relaxed) {
            self.pending.clear();
        }
        if self.epoch != OPEN_EPOCH {
            let request = ShareAcknowledgeRequest {
                group_id: Some(text(&self.assignment.handle.group.name)),
                member_id: Some(text(&self.assignment.member_id)),
                share_session_epoch: CLOSE_EPOCH,
                topics: self.take_pending(),
                ..Default::default()
            };
            // If this fails, the records are delivered again, which is counted.
            let _ = connection.call(&request, SHARE_VERSION);
        }
        fetched
    }

    fn fetch(&mut self, connection: &mut Connection) -> Result<(), LoadError> {
        let Job { plan, shared, .. } = self.job;
        let request = ShareFetchRequest {
            group_id: Some(text(&self.assignment.handle.group.name)),
            member_id: Some(text(&self.assignment.member_id)),
            share_session_epoch: self.epoch,
            max_wait_ms: WAIT_MS,
            min_bytes: 1,
            max_bytes: plan.fetch_bytes.0 as i32,
            max_records: RECORDS_MAX,
            batch_size: RECORDS_MAX,
            topics: self.take_pending(),
            ..Default::default()
        };
        let sent_ns = shared.now_ns();
        let reply = connection.call(&request, SHARE_VERSION)?;
        check_message(
            "ShareFetch",
            reply.error_code,
            reply.error_message.as_deref(),
        )?;
        self.epoch = self.epoch.checked_add(1).unwrap_or(1);
        self.sink.begin();
        let taken = self.take_reply(&reply);
        self.assignment
            .handle
            .group
            .on_delivered(self.sink.take_delivered());
        self.sink.count_reply(sent_ns, &mut self.tally);
        taken
    }

    /// Takes the records of all partitions, and returns the first partition's error. A refused
    /// acknowledgement is none: its records are delivered again.
    fn take_reply(&mut self, reply: &ShareFetchResponse) -> Result<(), LoadError> {
        let numbering = Numbering::of(self.job.plan);
        let mut taken = Ok(());
        for topic in &reply.responses {
            let index = self.assignment.handle.group.topics.index(topic.topic_id);
            for fetched in &topic.partitions {
                let partition = numbering.global(index, fetched.partition_index as u32);
                if partition == GlobalPartition::MAX {
                    return Err(LoadError::Reply("records of an unknown partition"));
                }
                self.take_partition(partition, fetched);
                taken = taken.and(check_code("ShareFetch", fetched.error_code));
            }
        }
        taken
    }

    fn take_partition(&mut self, partition: GlobalPartition, fetched: &FetchedPartition) {
        if fetched.acquired_records.is_empty() {
            return;
        }
        let accept = |it: &AcquiredRecords| AcknowledgementBatch {
            first_offset: it.first_offset,
            last_offset: it.last_offset,
            acknowledge_types: vec![ACCEPT],
            ..Default::default()
        };
        let mut accepted = Vec::from_iter(fetched.acquired_records.iter().map(accept));
        accepted.sort_by_key(|it| it.first_offset);
        let offsets = Vec::from_iter(accepted.iter().map(|it| it.first_offset..=it.last_offset));
        let batches = fetched.records.clone().unwrap_or_default();
        self.sink.acquired(partition, batches, &offsets);
        self.pending.insert(partition, accepted);
    }

    fn take_pending(&mut self) -> Vec<NamedTopic> {
        let numbering = Numbering::of(self.job.plan);
        let mut pending = std::mem::take(&mut self.pending);
        let partitions = Vec::from_iter(pending.keys().copied());
        let mut partition = |it: &GlobalPartition| NamedPartition {
            partition_index: numbering.within_topic(*it) as i32,
            acknowledgement_batches: pending.remove(it).unwrap_or_default(),
            ..Default::default()
        };
        let topics = &self.assignment.handle.group.topics;
        let topic = |partitions: &[GlobalPartition]| NamedTopic {
            topic_id: topics.id(numbering.topic_of(partitions[0])),
            partitions: partitions.iter().map(&mut partition).collect(),
            ..Default::default()
        };
        numbering.by_topic(&partitions).map(topic).collect()
    }
}
