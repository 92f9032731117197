//! Checks that a coordinator which is cut off returns no offset that its successor has overwritten.

use super::super::admin::FIRST_TOPIC;
use super::super::run::Run;
use crate::broker::text;
use crate::clients::requests::{offset_commit, offset_fetch};
use thalweg_base::random::Random;
use thalweg_base::{NodeId, ShardId, Span};
use thalweg_wire::messages::FindCoordinatorRequest;

pub const OLD_OFFSET: &str = "a former coordinator returns an overwritten offset";

const REPLACED: &str = "check: offset of a coordinator that was replaced";
pub const EVENTS: &[&str] = &[REPLACED];

const GROUP: &str = "operator-group";

impl Run {
    /// Commits an offset at any of these nodes, and returns the one that has accepted it.
    fn commit_at(&mut self, nodes: &[usize], offset: i64) -> Option<usize> {
        let request = offset_commit(GROUP, FIRST_TOPIC, offset);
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
            (shard?.parts_mut().cluster?.peers).disconnect(NodeId(former as u16));
        }
        // The group's partition may have too few other replicas for a successor.
        let end = self.sim.now() + Span::seconds(4);
        while self.commit_at(&brokers, 2).is_none() {
            self.step();
            if self.sim.now() > end {
                return Some(());
            }
        }

        let response = self.call(former, &offset_fetch(GROUP, FIRST_TOPIC), 5);
        self.sim.tally.hit(REPLACED);
        if response.is_some_and(|it| it.error_code == 0) {
            self.sim.violate(OLD_OFFSET, format!("node {former}"));
        }
        Some(())
    }
}
