//! Transactions with `transaction.version` 2 (KIP-890): the broker adds partitions and groups
//! implicitly, and every EndTxn bumps the producer epoch.

use kafka_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use kafka_protocol::messages::{
    DescribeTransactionsRequest, FetchRequest, ProduceRequest, TxnOffsetCommitRequest,
};
use thalweg_wire::ApiKey;

use super::Case;
use super::groups::{group, wait_coordinator};
use super::helpers::*;
use super::transactions::{Producer, init_producer};
use crate::run::{Outcome, Run, Topic};

/// The first Produce version that adds partitions to the transaction implicitly.
const IMPLICIT_ADD: i16 = 12;

pub const CASES: &[Case] = &[
    Case::new(ApiKey::EndTxn, "renewals", epoch_bumps)
        .since(5)
        .exclusive(),
    Case::new(ApiKey::EndTxn, "replaced", replaced)
        .since(5)
        .exclusive(),
    Case::new(ApiKey::TxnOffsetCommit, "joining", joining)
        .since(5)
        .exclusive(),
    Case::new(ApiKey::Produce, "not-added", not_added)
        .since(9)
        .until(11)
        .exclusive(),
];

impl Producer {
    fn batch(&self, run: &Run, topic: &Topic, partition: i32, version: i16) -> ProduceRequest {
        let batch = records(run, 2)
            .producer(self.id, self.epoch, 0)
            .transactional();
        let request = produce(version, topic, vec![(partition, Some(batch.build()))]);
        request.with_transactional_id(Some(self.name.clone()))
    }

    fn description(&self) -> DescribeTransactionsRequest {
        DescribeTransactionsRequest::default().with_transactional_ids(vec![self.name.clone()])
    }

    /// Waits until the markers of the last transaction have been written.
    fn await_markers(&self, run: &Run) -> Outcome {
        run.wait("the end of a transaction", |run| {
            let reply = run.unrecorded(&self.description(), 0)?;
            let state = &reply.transaction_states[0].transaction_state;
            Ok(state.starts_with("Complete").then_some(()))
        })
    }

    /// Ends the transaction and adopts the bumped epoch, as a KIP-890 client does.
    fn end_and_bump(&mut self, run: &mut Run, label: &str, commits: bool, version: i16) -> Outcome {
        run.call(label, &self.end(commits), version)?;
        self.await_markers(run)?;
        let again = run.unrecorded(&self.end(commits), version)?;
        (self.id, self.epoch) = (again.producer_id.0, again.producer_epoch);
        Ok(())
    }
}

fn epoch_bumps(run: &mut Run, version: i16) -> Outcome {
    let topic = run.topic(2)?;
    let mut producer = init_producer(run, "tx")?;
    run.call("nothing to commit", &producer.end(true), version)?;
    producer.end_and_bump(run, "nothing to abort", false, version)?;
    run.call(
        "a first batch",
        &producer.batch(run, &topic, 0, IMPLICIT_ADD),
        IMPLICIT_ADD,
    )?;
    run.call("described", &producer.description(), 0)?;
    let other = producer.end(true).with_producer_epoch(9);
    run.call("another epoch", &other, version)?;
    let other = producer.end(true).with_producer_id(7.into());
    run.call("another producer", &other, version)?;
    let late = producer.batch(run, &topic, 0, IMPLICIT_ADD);
    let late_elsewhere = producer.batch(run, &topic, 1, IMPLICIT_ADD);
    let end = producer.end(true);
    producer.end_and_bump(run, "commits", true, version)?;
    run.call("commits again", &end, version)?;
    run.call("turns round", &end.with_committed(false), version)?;
    run.call("a late batch", &late, IMPLICIT_ADD)?;
    run.call("late elsewhere", &late_elsewhere, IMPLICIT_ADD)?;
    run.call("commits nothing", &producer.end(true), version)?;
    run.call(
        "the next batch",
        &producer.batch(run, &topic, 1, IMPLICIT_ADD),
        IMPLICIT_ADD,
    )?;
    producer.end_and_bump(run, "aborts", false, version)?;
    run.call("then described", &producer.description(), 0)?;
    let fetch: FetchRequest = fetch(11, &topic, &[(0, 0), (1, 0)]);
    run.call("then read", &fetch.with_isolation_level(1), 11)?;
    Ok(())
}

/// Tests a new producer taking over the transactional id during an open transaction.
fn replaced(run: &mut Run, version: i16) -> Outcome {
    let topic = run.topic(1)?;
    let old = init_producer(run, "tx")?;
    run.unrecorded(&old.batch(run, &topic, 0, IMPLICIT_ADD), IMPLICIT_ADD)?;
    let new = init_producer(run, "tx")?;
    run.call("described", &new.description(), 0)?;
    run.call(
        "the old one writes",
        &old.batch(run, &topic, 0, IMPLICIT_ADD),
        IMPLICIT_ADD,
    )?;
    run.call("the old one commits", &old.end(true), version)?;
    run.call("the old one aborts", &old.end(false), version)?;
    run.call(
        "the new one writes",
        &new.batch(run, &topic, 0, IMPLICIT_ADD),
        IMPLICIT_ADD,
    )?;
    run.call("the new one commits", &new.end(true), version)?;
    Ok(())
}

fn joining(run: &mut Run, version: i16) -> Outcome {
    let topic = run.topic(1)?;
    let mut producer = init_producer(run, "tx")?;
    let group = group(run);
    wait_coordinator(run, &group)?;
    let commit = |producer: &Producer, partition: i32| {
        let part = TxnOffsetCommitRequestPartition::default()
            .with_partition_index(partition)
            .with_committed_offset(3);
        let topic = TxnOffsetCommitRequestTopic::default()
            .with_name(topic.name.clone())
            .with_partitions(vec![part]);
        TxnOffsetCommitRequest::default()
            .with_transactional_id(producer.name.clone())
            .with_group_id(group.clone())
            .with_producer_id(producer.id.into())
            .with_producer_epoch(producer.epoch)
            .with_generation_id_or_member_epoch(-1)
            .with_topics(vec![topic])
    };
    run.call("not added", &commit(&producer, 0), 4)?;
    run.call("an offset", &commit(&producer, 0), version)?;
    run.call("unknown partition", &commit(&producer, 7), version)?;
    let of_nobody = commit(&producer, 0)
        .with_generation_id_or_member_epoch(3)
        .with_member_id("nobody".into());
    run.call("of no member", &of_nobody, version)?;
    let late = commit(&producer, 0);
    producer.end_and_bump(run, "ended", true, 5)?;
    run.call("late", &late, version)?;
    run.call(
        "another producer",
        &late.with_producer_id(7.into()),
        version,
    )?;
    Ok(())
}

/// Tests a version 1 transactional client that produces without AddPartitionsToTxn.
fn not_added(run: &mut Run, version: i16) -> Outcome {
    let topic = run.topic(1)?;
    let producer = init_producer(run, "tx")?;
    run.call("a batch", &producer.batch(run, &topic, 0, version), version)?;
    Ok(())
}
