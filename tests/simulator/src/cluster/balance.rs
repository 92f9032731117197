//! Requests a balancing of the cluster, and checks its result.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use super::Cluster;
use super::reassignment::Clients;
use thalweg_admin::BrokerKey;
use thalweg_base::{NodeId, Span};
use thalweg_cluster::balance::{BalanceRequest, BalanceResponse, ENABLE_KEY, Report, ShardReport};
use thalweg_shard::ShardConfig;
use thalweg_wire::codes::BALANCE;
use thalweg_wire::messages::AlterPartitionReassignmentsRequest;

/// Turns balancing off unless a test has configured it, because most tests place replicas by hand.
pub fn turn_off_by_default(config: &mut ShardConfig) {
    if config.broker.given(ENABLE_KEY).is_none() {
        let key = BrokerKey::find(ENABLE_KEY).expect("it is a key");
        let set = Arc::make_mut(&mut config.broker).set(key, "false");
        set.expect("it is a boolean");
    }
}

pub fn tags_of(request: BalanceRequest) -> BTreeMap<i32, Bytes> {
    let json = serde_json::to_vec(&request).expect("it is representable");
    [(BALANCE, json.into())].into()
}

pub fn request_of(request: BalanceRequest) -> AlterPartitionReassignmentsRequest {
    AlterPartitionReassignmentsRequest::default().with_unknown_tagged_fields(tags_of(request))
}

pub fn response_in(tags: &BTreeMap<i32, Bytes>) -> BalanceResponse {
    serde_json::from_slice(&tags[&BALANCE]).expect("it is a response")
}

impl Cluster {
    pub fn balance(&mut self, at: usize, request: BalanceRequest) -> BalanceResponse {
        response_in(&self.call(at, &request_of(request), 1).unknown_tagged_fields)
    }

    pub fn balance_report(&mut self, at: usize) -> Report {
        let (mut number, mut report) = (None, None);
        self.until("the controller reports a plan", |cluster| {
            match cluster.balance(at, BalanceRequest::Plan(number)) {
                BalanceResponse::Plan(it) => report = Some(*it),
                BalanceResponse::Planning(pending) => number = Some(pending),
                other => assert_eq!(other, BalanceResponse::Unavailable),
            }
            report.is_some()
        });
        report.expect("it is reported")
    }

    /// Returns what each running node says about the moves between its shards.
    pub fn shard_reports(&mut self, at: usize) -> Vec<ShardReport> {
        let mut reports: Vec<ShardReport> = Vec::new();
        loop {
            let first = NodeId(reports.last().map_or(0, |it| it.node.0 + 1));
            match self.balance(at, BalanceRequest::ShardMoves(first)) {
                BalanceResponse::ShardMoves(Some(report)) => reports.push(report),
                BalanceResponse::ShardMoves(None) => return reports,
                other => panic!("{first:?} gives no report: {other:?}"),
            }
        }
    }

    /// Counts the partitions of a topic on a node, as node 1 knows them.
    pub fn held_by(&mut self, node: usize, topic: &str) -> usize {
        let known = self.metadata(1).expect("it is up");
        let places = known.topic(topic).expect("it exists").partitions();
        let held = places.filter(|place| known.holds(NodeId(node as u16), *place));
        held.count()
    }

    /// Waits for the end of all moves, and checks that no record of the clients is lost.
    pub fn check_balanced(&mut self, clients: &mut Clients) -> Report {
        self.until("the cluster is balanced", |cluster| {
            clients.run_for(cluster, Span::millis(100));
            cluster.balance_report(1).is_balanced()
        });
        clients.make_progress(self);
        self.until("no former replica is left", |it| !it.has_former_replica());
        self.until_healthy();
        clients.check_on_replicas(self);
        self.balance_report(2)
    }
}
