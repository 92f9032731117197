//! The faults of `Focus::FewerShards`: a machine is replaced by a smaller one. The node stays in
//! replica sets on shards that it lacks, until it is restarted with enough of them.

use kafka_protocol::protocol::Request;

use super::faults::restart;
use super::run::{GROUP, Run};
use super::sim::Sim;
use crate::broker::{fetch_of, name, text};
use thalweg_base::Span;
use thalweg_wire::codes::DEBUGGING_REPLICA_ID;
use thalweg_wire::messages::describe_producers_request::TopicRequest;
use thalweg_wire::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use thalweg_wire::messages::offset_for_leader_epoch_request::*;
use thalweg_wire::messages::*;

impl Run {
    pub fn return_with_fewer_shards(&mut self, node: usize) -> Option<()> {
        self.heal()?;
        let sim = &mut self.sim;
        let shards = sim.scenario.shards[node];
        let fewer = 1 + sim.random.below(u64::from(shards) - 1) as u16;
        let detail = format_args!("node {node}, {fewer} of {shards}");
        sim.event("fault: node returns with fewer shards", detail);
        sim.cluster.kill(node);
        sim.suspects.clear();
        self.faults.replace_disks(sim, node);
        sim.cluster.net.world(node).set_shards(fewer);
        restart(sim, node);
        self.until("a node does not start", |run| run.sim.serves(node))?;
        self.advance_under_load(Span::seconds(1));
        query_everything(&mut self.sim, node);
        self.advance_under_load(Span::seconds(1));
        let sim = &mut self.sim;
        sim.cluster.kill(node);
        sim.cluster.net.world(node).set_shards(shards);
        restart(sim, node);
        self.heal()
    }
}

/// Sends the requests with which tools inspect one node. Each must get a response.
fn query_everything(sim: &mut Sim, node: usize) {
    for id in sim.ledger.live() {
        let topic = sim.ledger.partitions[&id].topic.clone();
        let fetch = fetch_of(&[(&topic, id.index, 0)], 0, 0);
        let fetch = fetch.with_replica_id(DEBUGGING_REPLICA_ID.into());
        expect_response(sim, node, &fetch, 12);

        let partition = ListOffsetsPartition::default().with_partition_index(id.index);
        let of_topic = ListOffsetsTopic::default()
            .with_name(name(&topic))
            .with_partitions(vec![partition.with_timestamp(-1)]);
        let offsets = ListOffsetsRequest::default()
            .with_replica_id(DEBUGGING_REPLICA_ID.into())
            .with_topics(vec![of_topic]);
        expect_response(sim, node, &offsets, 7);

        let partition = OffsetForLeaderPartition::default().with_partition(id.index);
        let of_topic = OffsetForLeaderTopic::default()
            .with_topic(name(&topic))
            .with_partitions(vec![partition]);
        let epochs = OffsetForLeaderEpochRequest::default().with_topics(vec![of_topic]);
        expect_response(sim, node, &epochs, 4);

        let of_topic = TopicRequest::default()
            .with_name(name(&topic))
            .with_partition_indexes(vec![id.index]);
        let producers = DescribeProducersRequest::default().with_topics(vec![of_topic]);
        expect_response(sim, node, &producers, 0);
    }
    let directories = DescribeLogDirsRequest::default().with_topics(None);
    expect_response(sim, node, &directories, 4);
    expect_response(sim, node, &ListGroupsRequest::default(), 4);
    expect_response(sim, node, &ListTransactionsRequest::default(), 0);
    // These keys have their coordinators on all shards.
    let keys = || (0..8).map(|number| text(&format!("{GROUP}-{number}")));
    let groups = DescribeGroupsRequest::default().with_groups(keys().map(GroupId).collect());
    expect_response(sim, node, &groups, 5);
    let shares = ShareGroupDescribeRequest::default().with_group_ids(keys().map(GroupId).collect());
    expect_response(sim, node, &shares, 1);
    let ids = keys().map(TransactionalId).collect();
    let transactions = DescribeTransactionsRequest::default().with_transactional_ids(ids);
    expect_response(sim, node, &transactions, 0);
}

fn expect_response<R: Request>(sim: &mut Sim, node: usize, request: &R, version: i16) {
    let response = sim
        .cluster
        .call_within(Span::seconds(3), node, request, version);
    if response.is_none() {
        let detail = format!("API {} on node {node}", R::KEY);
        sim.violate("a request gets no response", detail);
    }
}
