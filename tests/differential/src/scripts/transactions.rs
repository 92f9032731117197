//! Transactions: AddPartitionsToTxn, AddOffsetsToTxn, TxnOffsetCommit, EndTxn, WriteTxnMarkers, and
//! the admin view of an open transaction.

use kafka_protocol::messages::add_partitions_to_txn_request::{
    AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use kafka_protocol::messages::describe_producers_request::TopicRequest as ProducersOf;
use kafka_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use kafka_protocol::messages::write_txn_markers_request::{
    WritableTxnMarker, WritableTxnMarkerTopic,
};
use kafka_protocol::messages::{
    AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, DescribeProducersRequest,
    DescribeTransactionsRequest, EndTxnRequest, FetchRequest, InitProducerIdRequest,
    ListTransactionsRequest, TransactionalId, TxnOffsetCommitRequest, WriteTxnMarkersRequest,
};
use thalweg_wire::ApiKey;

use super::Case;
use super::broker::wait_transactions;
use super::groups::{group, wait_coordinator};
use super::helpers::*;
use crate::run::{Outcome, Run, Stop, Topic};

/// The error code CONCURRENT_TRANSACTIONS: the previous markers are still being written.
const CONCURRENT: i16 = 51;

pub const CASES: &[Case] = &[
    Case::new(ApiKey::AddPartitionsToTxn, "partitions", partitions)
        .until(3)
        .exclusive(),
    Case::new(ApiKey::AddPartitionsToTxn, "several", several)
        .since(4)
        .exclusive(),
    Case::new(ApiKey::EndTxn, "ends", ends).until(4).exclusive(),
    Case::new(ApiKey::AddOffsetsToTxn, "offsets", offsets).exclusive(),
    Case::new(ApiKey::TxnOffsetCommit, "commits", commits)
        .until(4)
        .exclusive(),
    Case::new(ApiKey::WriteTxnMarkers, "markers", markers).exclusive(),
    Case::new(ApiKey::ListTransactions, "open", admin_view).exclusive(),
];

/// A producer with its transactional id.
pub struct Producer {
    pub name: TransactionalId,
    pub id: i64,
    pub epoch: i16,
}

pub fn init_producer(run: &Run, suffix: &str) -> Result<Producer, Stop> {
    wait_transactions(run)?;
    let name = TransactionalId(run.name(suffix));
    let request = InitProducerIdRequest::default()
        .with_transactional_id(Some(name.clone()))
        .with_transaction_timeout_ms(60_000);
    let begun = run.wait("a transactional producer", |run| {
        let reply = run.unrecorded(&request, 4)?;
        Ok((reply.error_code == 0).then_some(reply))
    })?;
    Ok(Producer {
        name,
        id: begun.producer_id.0,
        epoch: begun.producer_epoch,
    })
}

impl Producer {
    fn add(&self, topic: &Topic, partitions: &[i32]) -> AddPartitionsToTxnRequest {
        let topic = AddPartitionsToTxnTopic::default()
            .with_name(topic.name.clone())
            .with_partitions(partitions.to_vec());
        AddPartitionsToTxnRequest::default()
            .with_v3_and_below_transactional_id(self.name.clone())
            .with_v3_and_below_producer_id(self.id.into())
            .with_v3_and_below_producer_epoch(self.epoch)
            .with_v3_and_below_topics(vec![topic])
    }

    pub fn end(&self, commits: bool) -> EndTxnRequest {
        EndTxnRequest::default()
            .with_transactional_id(self.name.clone())
            .with_producer_id(self.id.into())
            .with_producer_epoch(self.epoch)
            .with_committed(commits)
    }

    /// Adds partition 0, once the last transaction has ended.
    fn begin_next(&self, run: &Run, topic: &Topic) -> Outcome {
        run.wait("the end of the last transaction", |run| {
            let reply = run.unrecorded(&self.add(topic, &[0]), 3)?;
            let part = &reply.results_by_topic_v3_and_below[0].results_by_partition[0];
            Ok((part.partition_error_code != CONCURRENT).then_some(()))
        })
    }
}

fn partitions(run: &mut Run, version: i16) -> Outcome {
    let topic = run.topic(2)?;
    let producer = init_producer(run, "tx")?;
    run.call("one", &producer.add(&topic, &[0]), version)?;
    run.call("again and another", &producer.add(&topic, &[0, 1]), version)?;
    run.call("unknown partition", &producer.add(&topic, &[0, 7]), version)?;
    let nowhere = unknown_topic(run);
    run.call("unknown topic", &producer.add(&nowhere, &[0]), version)?;
    let other = producer
        .add(&topic, &[0])
        .with_v3_and_below_producer_epoch(9);
    run.call("another epoch", &other, version)?;
    let other = producer
        .add(&topic, &[0])
        .with_v3_and_below_producer_id(7.into());
    run.call("another producer", &other, version)?;
    let unknown = TransactionalId(run.name("unknown"));
    let other = producer.add(&topic, &[0]);
    let unknown = other.clone().with_v3_and_below_transactional_id(unknown);
    run.call("unknown id", &unknown, version)?;
    let empty = other.with_v3_and_below_transactional_id(TransactionalId("".into()));
    run.call("no id", &empty, version)?;
    Ok(())
}

fn several(run: &mut Run, version: i16) -> Outcome {
    let topic = run.topic(2)?;
    let (one, other) = (init_producer(run, "one")?, init_producer(run, "other")?);
    let add = |producer: &Producer, partitions: &[i32]| {
        AddPartitionsToTxnTransaction::default()
            .with_transactional_id(producer.name.clone())
            .with_producer_id(producer.id.into())
            .with_producer_epoch(producer.epoch)
            .with_topics(producer.add(&topic, partitions).v3_and_below_topics)
    };
    let verify = |producer, partitions: &[i32]| add(producer, partitions).with_verify_only(true);
    for (label, transactions) in [
        ("not begun", vec![verify(&one, &[0])]),
        ("added", vec![add(&one, &[0])]),
        ("verified", vec![verify(&one, &[0, 1])]),
        (
            "one is refused",
            vec![add(&other, &[0, 7]), verify(&one, &[0])],
        ),
        (
            "another epoch",
            vec![verify(&one, &[0]).with_producer_epoch(9)],
        ),
        (
            "another producer",
            vec![verify(&one, &[0]).with_producer_id(7.into())],
        ),
    ] {
        let request = AddPartitionsToTxnRequest::default().with_transactions(transactions);
        run.call(label, &request, version)?;
    }
    run.unrecorded(&one.end(false), 3).map(drop)
}

fn ends(run: &mut Run, version: i16) -> Outcome {
    let topic = run.topic(1)?;
    let producer = init_producer(run, "tx")?;
    run.call("nothing has begun", &producer.end(true), version)?;
    producer.begin_next(run, &topic)?;
    let batch = records(run, 2)
        .producer(producer.id, producer.epoch, 0)
        .transactional();
    let request = produce(9, &topic, vec![(0, Some(batch.build()))]);
    run.unrecorded(
        &request.with_transactional_id(Some(producer.name.clone())),
        9,
    )?;
    run.call(
        "another epoch",
        &producer.end(true).with_producer_epoch(9),
        version,
    )?;
    run.call(
        "another producer",
        &producer.end(true).with_producer_id(7.into()),
        version,
    )?;
    run.call("commits", &producer.end(true), version)?;
    producer.begin_next(run, &topic)?;
    run.call("aborts", &producer.end(false), version)?;
    let describe = DescribeTransactionsRequest::default();
    let describe = describe.with_transactional_ids(vec![producer.name.clone()]);
    run.wait("the end", |run| {
        let reply = run.unrecorded(&describe, 0)?;
        let state = &reply.transaction_states[0].transaction_state;
        Ok((state.as_str() == "CompleteAbort").then_some(()))
    })?;
    run.call("aborts again", &producer.end(false), version)?;
    run.call("turns round", &producer.end(true), version)?;
    run.call("then described", &describe, 0)?;
    let fetch: FetchRequest = fetch(11, &topic, &[(0, 0)]);
    run.call("then read", &fetch.with_isolation_level(1), 11)?;
    Ok(())
}

fn offsets(run: &mut Run, version: i16) -> Outcome {
    let producer = init_producer(run, "tx")?;
    let group = group(run);
    wait_coordinator(run, &group)?;
    let request = AddOffsetsToTxnRequest::default()
        .with_transactional_id(producer.name.clone())
        .with_producer_id(producer.id.into())
        .with_producer_epoch(producer.epoch)
        .with_group_id(group);
    run.call("a group", &request, version)?;
    run.call("again", &request, version)?;
    run.call(
        "another epoch",
        &request.clone().with_producer_epoch(9),
        version,
    )?;
    run.call(
        "another producer",
        &request.with_producer_id(7.into()),
        version,
    )?;
    Ok(())
}

fn commits(run: &mut Run, version: i16) -> Outcome {
    let topic = run.topic(1)?;
    let producer = init_producer(run, "tx")?;
    let group = group(run);
    wait_coordinator(run, &group)?;
    let adds = AddOffsetsToTxnRequest::default()
        .with_transactional_id(producer.name.clone())
        .with_producer_id(producer.id.into())
        .with_producer_epoch(producer.epoch)
        .with_group_id(group.clone());
    run.unrecorded(&adds, 3)?;
    let commit = |partition: i32| {
        let part = TxnOffsetCommitRequestPartition::default()
            .with_partition_index(partition)
            .with_committed_offset(3)
            .with_committed_metadata(Some("a note".into()));
        let topic = TxnOffsetCommitRequestTopic::default()
            .with_name(topic.name.clone())
            .with_partitions(vec![part]);
        let request = TxnOffsetCommitRequest::default()
            .with_transactional_id(producer.name.clone())
            .with_group_id(group.clone())
            .with_producer_id(producer.id.into())
            .with_producer_epoch(producer.epoch)
            .with_topics(vec![topic]);
        match version {
            ..3 => request,
            _ => request.with_generation_id_or_member_epoch(-1),
        }
    };
    run.call("an offset", &commit(0), version)?;
    run.call("unknown partition", &commit(7), version)?;
    if version >= 3 {
        let of_nobody = commit(0)
            .with_generation_id_or_member_epoch(3)
            .with_member_id("nobody".into());
        run.call("of no member", &of_nobody, version)?;
    }
    run.call("ended", &producer.end(true), 3)?;
    Ok(())
}

fn markers(run: &mut Run, version: i16) -> Outcome {
    let topic = run.topic(1)?;
    let producer = init_producer(run, "tx")?;
    let of = |partitions: &[i32], epoch: i16| {
        let topic = WritableTxnMarkerTopic::default()
            .with_name(topic.name.clone())
            .with_partition_indexes(partitions.to_vec());
        let marker = WritableTxnMarker::default()
            .with_producer_id(producer.id.into())
            .with_producer_epoch(epoch)
            .with_topics(vec![topic]);
        WriteTxnMarkersRequest::default().with_markers(vec![marker])
    };
    run.call("one", &of(&[0], producer.epoch), version)?;
    run.call("of a later epoch", &of(&[0], producer.epoch + 1), version)?;
    run.call("of an older epoch", &of(&[0], producer.epoch), version)?;
    run.call("unknown partition", &of(&[7], producer.epoch), version)?;
    run.call("none", &WriteTxnMarkersRequest::default(), version)?;
    Ok(())
}

fn admin_view(run: &mut Run, version: i16) -> Outcome {
    let topic = run.topic(2)?;
    let producer = init_producer(run, "tx")?;
    producer.begin_next(run, &topic)?;
    let batch = records(run, 2)
        .producer(producer.id, producer.epoch, 0)
        .transactional();
    let request = produce(9, &topic, vec![(0, Some(batch.build()))]);
    run.unrecorded(
        &request.with_transactional_id(Some(producer.name.clone())),
        9,
    )?;

    let all = ListTransactionsRequest::default();
    let ongoing = all.clone().with_state_filters(vec!["Ongoing".into()]);
    let ended = all
        .clone()
        .with_state_filters(vec!["CompleteCommit".into()]);
    let of_it = all
        .clone()
        .with_producer_id_filters(vec![producer.id.into()]);
    let mut requests = vec![("all", all.clone()), ("ongoing", ongoing), ("ended", ended)];
    requests.push(("of its producer", of_it));
    if version >= 1 {
        requests.push(("for an hour", all.clone().with_duration_filter(3_600_000)));
    }
    if version >= 2 {
        let pattern = all.with_transactional_id_pattern(Some(".*-tx".into()));
        requests.push(("by its name", pattern));
    }
    for (label, request) in requests {
        // Ignore transactions that other scripts left open.
        let listed = run.unrecorded(&request, version)?.transaction_states;
        let row = listed
            .iter()
            .find(|row| row.transactional_id == producer.name);
        run.record_part(label, &row);
    }
    let describe = DescribeTransactionsRequest::default();
    let describe = describe.with_transactional_ids(vec![producer.name.clone()]);
    run.call("described", &describe, 0)?;
    let written = ProducersOf::default()
        .with_name(topic.name.clone())
        .with_partition_indexes(vec![0, 1]);
    let producers = DescribeProducersRequest::default().with_topics(vec![written]);
    run.call("its producer", &producers, 0)?;
    run.unrecorded(&producer.end(true), 3)?;
    Ok(())
}
