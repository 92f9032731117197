//! Tests of transactional offset commits when the group coordinator dies mid-transaction.

use super::clients::node_of;
use super::{Cluster, Reply};
use simulator::broker::transactional_offsets::commit_of;
use simulator::broker::{name, text};
pub use simulator::cluster::transactional_offsets::*;
use thalweg_base::Span;
use thalweg_groups::partition_of;
use thalweg_wire::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use thalweg_wire::messages::*;

/// A paused coordinator takes the commit, and asks the transaction's coordinator about it. Before
/// that one answers, the node learns that it was replaced, catches up, and loads the group again.
#[test]
fn a_commit_that_outlasts_its_coordinators_leader_epoch_is_refused_or_can_be_fetched() {
    let mut refusals = 0;
    for seed in 0..8 {
        let mut cluster = Cluster::formed(40 + seed);
        cluster.create_topic(0, TOPIC, 1);
        let id = format!("tx-{seed}");
        let init = InitProducerIdRequest::default()
            .with_transactional_id(Some(TransactionalId(text(&id))))
            .with_transaction_timeout_ms(600_000);
        let session = cluster.call_coordinator((1, &id), &init, 4, |it| it.error_code);
        let [of_group, of_id] = [(0, "g"), (1, &id)].map(|it| cluster.coordinator_of(it));
        assert_eq!(cluster.stable_offset(), -1);
        let commit = commit_of((session.producer_id.0, session.producer_epoch), TOPIC, 42)
            .with_transactional_id(TransactionalId(text(&id)));
        let socket = cluster.net.world(of_group).connect().expect("it is up");
        cluster.advance(Span::millis(10));

        cluster.net.world(of_group).pause(Span::millis(1_800));
        let sent = cluster.send_on((of_group, socket), &commit, 5);
        cluster.advance(Span::millis(1_799));
        cluster.net.world(of_id).pause(Span::millis(900));
        cluster.advance(Span::seconds(3));

        let Reply::Received(response) = cluster.reply::<TxnOffsetCommitRequest>(sent) else {
            panic!("seed {seed}: no response");
        };
        if response.topics[0].partitions[0].error_code != 0 {
            refusals += 1;
            continue;
        }
        let end = EndTxnRequest::default()
            .with_transactional_id(TransactionalId(text(&id)))
            .with_producer_id(session.producer_id)
            .with_producer_epoch(session.producer_epoch)
            .with_committed(true);
        cluster.call_coordinator((1, &id), &end, 5, |it| it.error_code);
        assert_eq!(cluster.stable_offset(), 42, "seed {seed}");
    }
    assert!(refusals > 0, "the coordinator was never replaced");
}

/// The new coordinator replicated the earlier transactions as a follower.
#[test]
fn pending_offsets_follow_their_transaction_through_a_coordinator_failover() {
    for commits in [false, true] {
        let mut cluster = Cluster::formed(31);
        cluster.create_topic(0, TOPIC, 1);
        let request = InitProducerIdRequest::default()
            .with_transactional_id(Some(TransactionalId(text("tx"))))
            .with_transaction_timeout_ms(600_000);
        let session = cluster.call_coordinator((1, "tx"), &request, 4, |it| it.error_code);
        // Creates `__consumer_offsets`, without which no group can join a transaction.
        let find = FindCoordinatorRequest::default().with_key(text("g"));
        cluster.call_coordinator((0, "g"), &find, 3, |it| it.error_code);
        let producer = (session.producer_id.0, session.producer_epoch);
        cluster.send_offset(producer, 7);
        cluster.end_transaction(producer, !commits);
        cluster.send_offset(producer, 42);

        let coordinator = cluster.call_coordinator((0, "g"), &find, 3, |it| it.error_code);
        cluster.kill(node_of(&coordinator.host));
        let mut names = (0..).map(|number| format!("other-{number}"));
        let neighbor = names.find(|it| partition_of(it, 50) == partition_of("g", 50));
        let neighbor = neighbor.expect("one of them has the same partition");
        let partition = OffsetCommitRequestPartition::default().with_committed_offset(3);
        let topic = OffsetCommitRequestTopic::default()
            .with_name(name(TOPIC))
            .with_partitions(vec![partition]);
        let request = OffsetCommitRequest::default()
            .with_group_id(GroupId(text(&neighbor)))
            .with_generation_id_or_member_epoch(-1)
            .with_topics(vec![topic]);
        let code = |it: &OffsetCommitResponse| it.topics[0].partitions[0].error_code;
        cluster.call_coordinator((0, &neighbor), &request, 7, code);
        cluster.end_transaction(producer, commits);

        let offset = cluster.stable_offset();
        assert_eq!(offset, if commits { 42 } else { 7 });
    }
}
