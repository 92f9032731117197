//! A transactional producer, in either version of the transaction protocol (KIP-890).

use std::collections::BTreeMap;

use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use kafka_protocol::messages::{
    AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, DescribeTransactionsRequest,
    DescribeTransactionsResponse, EndTxnRequest, InitProducerIdRequest, TransactionalId,
    TxnOffsetCommitRequest,
};
use thalweg_wire::batch::BatchBuilder;

use super::client::{Client, Fallible, first_error, succeeded};
use super::offsets::Commit;
use super::topics::{Partition, Topics, produced};
use crate::scripts::helpers::produce;

/// A transaction timeout that no sequence reaches.
pub const LONG_TIMEOUT_MS: i32 = 600_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Version {
    /// The client adds partitions and groups to the transaction, and keeps its epoch.
    V1,
    /// The broker adds them, and bumps the epoch at the end of each transaction.
    V2,
}

/// A transactional producer. Methods that send a request return its error code.
#[derive(Clone, Debug)]
pub struct Producer {
    transactional_id: TransactionalId,
    pub version: Version,
    id: i64,
    epoch: i16,
    /// The next sequence number of each partition written in this epoch.
    sequences: BTreeMap<Partition, i32>,
}

impl Producer {
    /// Starts a new instance, which fences earlier ones with the same name.
    pub fn start(
        client: &mut Client,
        name: &str,
        version: Version,
        timeout_ms: i32,
    ) -> Fallible<Self> {
        let mut producer = Self {
            transactional_id: TransactionalId(client.name(name)),
            version,
            id: -1,
            epoch: -1,
            sequences: BTreeMap::new(),
        };
        succeeded("InitProducerId", producer.init(client, timeout_ms)?)?;
        Ok(producer)
    }

    /// Sends InitProducerId with the producer's own id and epoch (KIP-360).
    pub fn init(&mut self, client: &mut Client, timeout_ms: i32) -> Fallible<i16> {
        let request = InitProducerIdRequest::default()
            .with_transactional_id(Some(self.transactional_id.clone()))
            .with_transaction_timeout_ms(timeout_ms)
            .with_producer_id(self.id.into())
            .with_producer_epoch(self.epoch);
        let (code, response) = client.call_retrying(&request, 5, |it| it.error_code)?;
        if code == 0 {
            self.set_epoch(response.producer_id.0, response.producer_epoch);
        }
        Ok(code)
    }

    fn set_epoch(&mut self, id: i64, epoch: i16) {
        if (id, epoch) != (self.id, self.epoch) {
            self.sequences.clear();
        }
        (self.id, self.epoch) = (id, epoch);
    }

    pub fn forget_topic(&mut self, topic: usize) {
        self.sequences.retain(|partition, _| partition.0 != topic);
    }

    /// Writes one record, which readers recognize by `number` in its timestamp.
    pub fn write(
        &mut self,
        client: &mut Client,
        topics: &Topics,
        to: Partition,
        number: i64,
    ) -> Fallible<i16> {
        let version = match self.version {
            Version::V1 => match self.add_partition(client, topics, to)? {
                0 => 11,
                code => return Ok(code),
            },
            Version::V2 => 12,
        };
        let sequence = self.sequences.entry(to).or_default();
        let batch = BatchBuilder::new().value(client.now + number, b"value");
        let batch = batch
            .producer(self.id, self.epoch, *sequence)
            .transactional();
        let request = produce(
            version,
            &topics.all[to.0],
            vec![(to.1, Some(batch.build()))],
        )
        .with_transactional_id(Some(self.transactional_id.clone()));
        let (code, _) = client.call_retrying(&request, version, |it| match produced(it).0 {
            // Produce reports a busy coordinator as NOT_ENOUGH_REPLICAS, which clients retry.
            19 => 51,
            code => code,
        })?;
        *sequence += i32::from(code == 0);
        Ok(code)
    }

    fn add_partition(&self, client: &mut Client, topics: &Topics, of: Partition) -> Fallible<i16> {
        let topic = AddPartitionsToTxnTopic::default()
            .with_name(topics.all[of.0].name.clone())
            .with_partitions(vec![of.1]);
        let request = AddPartitionsToTxnRequest::default()
            .with_v3_and_below_transactional_id(self.transactional_id.clone())
            .with_v3_and_below_producer_id(self.id.into())
            .with_v3_and_below_producer_epoch(self.epoch)
            .with_v3_and_below_topics(vec![topic]);
        let (code, _) = client.call_retrying(&request, 3, |response| {
            let topics = response.results_by_topic_v3_and_below.iter();
            let partitions = topics.flat_map(|it| &it.results_by_partition);
            first_error(partitions.map(|it| it.partition_error_code))
        })?;
        Ok(code)
    }

    pub fn send_offset(
        &self,
        client: &mut Client,
        topics: &Topics,
        commit: &Commit,
    ) -> Fallible<i16> {
        let version = match self.version {
            Version::V1 => match self.add_group(client)? {
                0 => 4,
                code => return Ok(code),
            },
            Version::V2 => 5,
        };
        let partition = TxnOffsetCommitRequestPartition::default()
            .with_partition_index(commit.partition.1)
            .with_committed_offset(commit.offset);
        let topic = TxnOffsetCommitRequestTopic::default()
            .with_name(topics.all[commit.partition.0].name.clone())
            .with_partitions(vec![partition]);
        let request = TxnOffsetCommitRequest::default()
            .with_transactional_id(self.transactional_id.clone())
            .with_group_id(client.group())
            .with_producer_id(self.id.into())
            .with_producer_epoch(self.epoch)
            .with_member_id(commit.member_id.clone())
            .with_group_instance_id(commit.instance_id.clone())
            .with_generation_id_or_member_epoch(commit.epoch)
            .with_topics(vec![topic]);
        let (code, _) = client.call_retrying(&request, version, |response| {
            let partitions = response.topics.iter().flat_map(|it| &it.partitions);
            first_error(partitions.map(|it| it.error_code))
        })?;
        Ok(code)
    }

    fn add_group(&self, client: &mut Client) -> Fallible<i16> {
        let request = AddOffsetsToTxnRequest::default()
            .with_transactional_id(self.transactional_id.clone())
            .with_producer_id(self.id.into())
            .with_producer_epoch(self.epoch)
            .with_group_id(client.group());
        Ok(client.call_retrying(&request, 4, |it| it.error_code)?.0)
    }

    pub fn end(&mut self, client: &mut Client, commits: bool) -> Fallible<i16> {
        let request = EndTxnRequest::default()
            .with_transactional_id(self.transactional_id.clone())
            .with_producer_id(self.id.into())
            .with_producer_epoch(self.epoch)
            .with_committed(commits);
        let version = if self.version == Version::V1 { 4 } else { 5 };
        let (code, response) = client.call_retrying(&request, version, |it| it.error_code)?;
        if code == 0 && self.version == Version::V2 {
            self.set_epoch(response.producer_id.0, response.producer_epoch);
        }
        Ok(code)
    }

    /// Waits until no markers are being written, and returns the state of the transactional id.
    pub fn await_markers(&self, client: &mut Client) -> Fallible<String> {
        self.await_state(client, |state| !state.starts_with("Prepare"))
    }

    /// Waits for a state of the transactional id, and returns the last one seen.
    pub fn await_state(&self, client: &mut Client, is_final: fn(&str) -> bool) -> Fallible<String> {
        let state = |response: &DescribeTransactionsResponse| {
            let first = response.transaction_states.first();
            first.map_or(String::new(), |it| it.transaction_state.to_string())
        };
        let request = DescribeTransactionsRequest::default()
            .with_transactional_ids(vec![self.transactional_id.clone()]);
        let response = client.call_until(&request, 0, |it| is_final(&state(it)))?;
        Ok(state(&response))
    }
}
