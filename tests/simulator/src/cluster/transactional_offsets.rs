//! Commits offsets in a transaction, and reads the stable offset.

use kafka_protocol::protocol::Request;

use super::clients::node_of;
use super::{Cluster, NODES};
use crate::broker::transactional_offsets::commit_of;
use crate::broker::{name, text};
use thalweg_base::Span;
use thalweg_wire::messages::offset_fetch_request::OffsetFetchRequestTopic;
use thalweg_wire::messages::*;

pub const TOPIC: &str = "a-topic";

impl Cluster {
    /// Sends a request to the current coordinator of a group (kind 0) or transactional id (kind 1),
    /// retrying until it succeeds.
    pub fn call_coordinator<R: Request>(
        &mut self,
        (kind, key): (i8, &str),
        request: &R,
        version: i16,
        code: fn(&R::Response) -> i16,
    ) -> R::Response {
        let find = FindCoordinatorRequest::default()
            .with_key(text(key))
            .with_key_type(kind);
        let mut done = None;
        self.until("the coordinator request succeeds", |cluster| {
            let node = (0..NODES).find(|node| cluster.is_up(*node));
            let found = node.and_then(|it| cluster.call_within(Span::seconds(1), it, &find, 3));
            let found = found.filter(|found| found.error_code == 0);
            let node = found.map(|found| node_of(&found.host));
            let node = node.filter(|node| cluster.is_up(*node));
            done = node.and_then(|it| cluster.call_within(Span::seconds(1), it, request, version));
            done.as_ref().is_some_and(|it| code(it) == 0)
        });
        done.expect("it was done")
    }

    /// Commits an offset for group `g` in a transaction, which stays open.
    pub fn send_offset(&mut self, (id, epoch): (i64, i16), offset: i64) {
        let request = AddOffsetsToTxnRequest::default()
            .with_transactional_id(TransactionalId(text("tx")))
            .with_producer_id(id.into())
            .with_producer_epoch(epoch)
            .with_group_id(GroupId(text("g")));
        self.call_coordinator((1, "tx"), &request, 3, |it| it.error_code);
        let request = commit_of((id, epoch), TOPIC, offset);
        let code = |it: &TxnOffsetCommitResponse| it.topics[0].partitions[0].error_code;
        self.call_coordinator((0, "g"), &request, 3, code);
    }

    pub fn end_transaction(&mut self, (id, epoch): (i64, i16), commits: bool) {
        let request = EndTxnRequest::default()
            .with_transactional_id(TransactionalId(text("tx")))
            .with_producer_id(id.into())
            .with_producer_epoch(epoch)
            .with_committed(commits);
        self.call_coordinator((1, "tx"), &request, 3, |it| it.error_code);
    }

    /// Returns the offset of group `g`, once no transaction has a pending one.
    pub fn stable_offset(&mut self) -> i64 {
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
        let found = self.call_coordinator((0, "g"), &request, 7, code);
        found.topics[0].partitions[0].committed_offset
    }

    pub fn coordinator_of(&mut self, (kind, key): (i8, &str)) -> usize {
        let find = FindCoordinatorRequest::default().with_key(text(key));
        let found = self.call_coordinator((kind, key), &find.with_key_type(kind), 3, |it| {
            it.error_code
        });
        node_of(&found.host)
    }
}
