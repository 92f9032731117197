//! Offsets that a transaction commits, when their coordinator dies before it has ended.

use kafka_protocol::protocol::Request;

use super::clients::node_of;
use super::{Cluster, NODES, Reply};
use crate::base::Span;
use crate::groups::partition_of;
use crate::shard::tests::transactional_offsets::commit_of;
use crate::shard::tests::{name, text};
use crate::wire::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use crate::wire::messages::offset_fetch_request::OffsetFetchRequestTopic;
use crate::wire::messages::*;

const TOPIC: &str = "a-topic";

impl Cluster {
    /// Asks the coordinator of a group (kind 0) or of a transactional id (1), whoever that is by
    /// now, until it has done it.
    pub fn insist<R: Request>(
        &mut self,
        (kind, key): (i8, &str),
        request: &R,
        version: i16,
        code: fn(&R::Response) -> i16,
    ) -> R::Response {
        let seek = FindCoordinatorRequest::default()
            .with_key(text(key))
            .with_key_type(kind);
        let mut done = None;
        self.until("a coordinator does it", |cluster| {
            let node = (0..NODES).find(|node| cluster.is_up(*node));
            let told = node.and_then(|it| cluster.ask_within(Span::seconds(1), it, &seek, 3));
            let told = told.filter(|told| told.error_code == 0);
            let node = told.map(|told| node_of(&told.host));
            let node = node.filter(|node| cluster.is_up(*node));
            done = node.and_then(|it| cluster.ask_within(Span::seconds(1), it, request, version));
            done.as_ref().is_some_and(|it| code(it) == 0)
        });
        done.expect("it was done")
    }

    /// A transaction takes the group `g` to an offset, and stays open.
    fn send_offset(&mut self, (id, epoch): (i64, i16), offset: i64) {
        let request = AddOffsetsToTxnRequest::default()
            .with_transactional_id(TransactionalId(text("tx")))
            .with_producer_id(id.into())
            .with_producer_epoch(epoch)
            .with_group_id(GroupId(text("g")));
        self.insist((1, "tx"), &request, 3, |it| it.error_code);
        let request = commit_of((id, epoch), TOPIC, offset);
        let code = |it: &TxnOffsetCommitResponse| it.topics[0].partitions[0].error_code;
        self.insist((0, "g"), &request, 3, code);
    }

    fn end_transaction(&mut self, (id, epoch): (i64, i16), commits: bool) {
        let request = EndTxnRequest::default()
            .with_transactional_id(TransactionalId(text("tx")))
            .with_producer_id(id.into())
            .with_producer_epoch(epoch)
            .with_committed(commits);
        self.insist((1, "tx"), &request, 3, |it| it.error_code);
    }

    /// The offset of the group `g`, once no transaction has a pending one.
    fn stable_offset(&mut self) -> i64 {
        let topic = OffsetFetchRequestTopic::default()
            .with_name(name(TOPIC))
            .with_partition_indexes(vec![0]);
        let request = OffsetFetchRequest::default()
            .with_group_id(GroupId(text("g")))
            .with_topics(Some(vec![topic]))
            .with_require_stable(true);
        let code = |it: &OffsetFetchResponse| {
            let part = it.topics.first().map(|it| it.partitions[0].error_code);
            it.error_code.max(part.unwrap_or(0))
        };
        let found = self.insist((0, "g"), &request, 7, code);
        found.topics[0].partitions[0].committed_offset
    }

    fn coordinator_of(&mut self, (kind, key): (i8, &str)) -> usize {
        let seek = FindCoordinatorRequest::default().with_key(text(key));
        let found = self.insist((kind, key), &seek.with_key_type(kind), 3, |it| {
            it.error_code
        });
        node_of(&found.host)
    }
}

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
        let begun = cluster.insist((1, &id), &init, 4, |it| it.error_code);
        let [of_group, of_id] = [(0, "g"), (1, &id)].map(|it| cluster.coordinator_of(it));
        assert_eq!(cluster.stable_offset(), -1);
        let commit = commit_of((begun.producer_id.0, begun.producer_epoch), TOPIC, 42)
            .with_transactional_id(TransactionalId(text(&id)));
        let socket = cluster.net.world(of_group).connect().expect("it is up");
        cluster.pass(Span::millis(10));

        cluster.net.world(of_group).pause(Span::millis(1_800));
        let asked = cluster.ask_on((of_group, socket), &commit, 5);
        cluster.pass(Span::millis(1_799));
        cluster.net.world(of_id).pause(Span::millis(900));
        cluster.pass(Span::seconds(3));

        let Reply::Came(response) = cluster.reply::<TxnOffsetCommitRequest>(asked) else {
            panic!("seed {seed}: no response");
        };
        if response.topics[0].partitions[0].error_code != 0 {
            refusals += 1;
            continue;
        }
        let end = EndTxnRequest::default()
            .with_transactional_id(TransactionalId(text(&id)))
            .with_producer_id(begun.producer_id)
            .with_producer_epoch(begun.producer_epoch)
            .with_committed(true);
        cluster.insist((1, &id), &end, 5, |it| it.error_code);
        assert_eq!(cluster.stable_offset(), 42, "seed {seed}");
    }
    assert!(refusals > 0, "the coordinator was never replaced");
}

/// The group's next coordinator has followed those transactions that ended before.
#[test]
fn an_open_transaction_decides_about_its_offsets_itself_though_their_coordinator_died() {
    for commits in [false, true] {
        let mut cluster = Cluster::formed(31);
        cluster.create_topic(0, TOPIC, 1);
        let request = InitProducerIdRequest::default()
            .with_transactional_id(Some(TransactionalId(text("tx"))))
            .with_transaction_timeout_ms(600_000);
        let begun = cluster.insist((1, "tx"), &request, 4, |it| it.error_code);
        // Makes `__consumer_offsets`, without which no group can join a transaction.
        let seek = FindCoordinatorRequest::default().with_key(text("g"));
        cluster.insist((0, "g"), &seek, 3, |it| it.error_code);
        let producer = (begun.producer_id.0, begun.producer_epoch);
        cluster.send_offset(producer, 7);
        cluster.end_transaction(producer, !commits);
        cluster.send_offset(producer, 42);

        let coordinator = cluster.insist((0, "g"), &seek, 3, |it| it.error_code);
        cluster.kill(node_of(&coordinator.host));
        let mut names = (0..).map(|number| format!("other-{number}"));
        let beside = names.find(|it| partition_of(it, 50) == partition_of("g", 50));
        let beside = beside.expect("one of them has the same partition");
        let partition = OffsetCommitRequestPartition::default().with_committed_offset(3);
        let topic = OffsetCommitRequestTopic::default()
            .with_name(name(TOPIC))
            .with_partitions(vec![partition]);
        let request = OffsetCommitRequest::default()
            .with_group_id(GroupId(text(&beside)))
            .with_generation_id_or_member_epoch(-1)
            .with_topics(vec![topic]);
        let code = |it: &OffsetCommitResponse| it.topics[0].partitions[0].error_code;
        cluster.insist((0, &beside), &request, 7, code);
        cluster.end_transaction(producer, commits);

        let offset = cluster.stable_offset();
        assert_eq!(offset, if commits { 42 } else { 7 });
    }
}
