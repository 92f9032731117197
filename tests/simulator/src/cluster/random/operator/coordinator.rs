//! Checks that a coordinator which is cut off returns no offset that its successor has overwritten.

use super::super::admin::FIRST_TOPIC;
use super::super::features::Feature;
use super::super::run::Run;
use super::super::stored::{check_noticed, check_reached, three_nodes};
use crate::broker::{name, text};
use thalweg_base::random::Random;
use thalweg_base::{NodeId, ShardId, Span};
use thalweg_wire::messages::offset_commit_request::*;
use thalweg_wire::messages::offset_fetch_request::OffsetFetchRequestTopic;
use thalweg_wire::messages::{FindCoordinatorRequest, GroupId, OffsetFetchRequest};

const OLD_OFFSET: &str = "a former coordinator returns an overwritten offset";

const REPLACED: &str = "check: offset of a coordinator that was replaced";
pub const EVENTS: &[&str] = &[REPLACED];

const GROUP: &str = "operator-group";

impl Run {
    /// Commits an offset at any of these nodes, and returns the one that has accepted it.
    fn commit_at(&mut self, nodes: &[usize], offset: i64) -> Option<usize> {
        let partition = OffsetCommitRequestPartition::default().with_committed_offset(offset);
        let topic = OffsetCommitRequestTopic::default()
            .with_name(name(FIRST_TOPIC))
            .with_partitions(vec![partition]);
        let request = OffsetCommitRequest::default()
            .with_group_id(GroupId(text(GROUP)))
            .with_generation_id_or_member_epoch(-1)
            .with_topics(vec![topic]);
        nodes.iter().copied().find(|node| {
            let response = self.call(*node, &request, 7);
            response.is_some_and(|it| it.topics[0].partitions[0].error_code == 0)
        })
    }

    /// Cuts off a group's coordinator, which notices nothing. The other nodes may see their
    /// connections close, as behind a firewall that rejects in one direction only.
    pub fn cut_off_coordinator(&mut self, random: &mut Random) -> Option<()> {
        let mut brokers = self.sim.shuffled_brokers(random);
        self.call_any(&FindCoordinatorRequest::default().with_key(text(GROUP)), 3);
        let mut former = None;
        self.until("the operator cannot commit an offset", |run| {
            former = run.commit_at(&brokers, 1);
            former.is_some()
        })?;
        let former = former?;
        brokers.retain(|node| *node != former);

        self.sim.event("operator: node cut off", former);
        self.sim.cluster.isolate(former);
        let is_rejected = !random.one_in(4);
        for node in (0..self.sim.cluster.nodes).filter(|it| is_rejected && *it != former) {
            let shard = self.sim.cluster.net.world(node).machine_mut(ShardId::ZERO);
            (shard?.parts_mut().nodes?.peers).disconnect(NodeId(former as u16));
        }
        // The group's partition may have too few other replicas for a successor.
        let end = self.sim.now() + Span::seconds(4);
        while self.commit_at(&brokers, 2).is_none() {
            self.step();
            if self.sim.now() > end {
                return Some(());
            }
        }

        let topic = OffsetFetchRequestTopic::default().with_name(name(FIRST_TOPIC));
        let request = OffsetFetchRequest::default()
            .with_group_id(GroupId(text(GROUP)))
            .with_topics(Some(vec![topic.with_partition_indexes(vec![0])]));
        let response = self.call(former, &request, 5);
        self.sim.tally.hit(REPLACED);
        if response.is_some_and(|it| it.error_code == 0) {
            self.sim.violate(OLD_OFFSET, format!("node {former}"));
        }
        Some(())
    }
}

#[test]
fn a_coordinator_that_is_cut_off_returns_no_overwritten_offset() {
    let outline = three_nodes(&[Feature::CutOffCoordinator]).with_faults(&[]);
    check_reached(&outline, EVENTS);
    check_noticed(&outline, "a new coordinator does not wait", OLD_OFFSET);
}
