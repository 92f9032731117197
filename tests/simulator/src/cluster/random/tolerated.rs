//! Faults that a healthy cluster must tolerate. They come one at a time, after all other checks,
//! because any other fault could explain a fenced node.

use super::super::clients::{ClientChannel, RequestState};
use super::admin::FIRST_TOPIC;
use super::faults::restart;
use super::run::{DAMAGE_BEGINS, GROUP, Run};
use super::scenario::pairs;
use super::sim::Sim;
use crate::broker::configs::{SET, TOPIC, edit_of};
use crate::clients::requests::{offset_commit, offset_fetch};
use thalweg_base::{NodeId, Span};
use thalweg_groups::{OFFSETS_TOPIC, partition_of};
use thalweg_runtime::sim::LinkSpeed;
use thalweg_wire::messages::ElectLeadersRequest;

/// A batch size of which five occupy a saturated link for two seconds.
const BATCH_BYTES: usize = 40_000;
const SATURATED_BYTES_PER_SECOND: u64 = 100_000;
/// The offset whose commit is damaged. Its bytes occur nowhere else on a disk.
const LAST_OFFSET: i64 = i64::from_be_bytes(*b"<offset>");

impl Run {
    /// Injects one fault that must be tolerated. Needs a healthy cluster and disks, and idle
    /// clients.
    pub fn check_tolerated_fault(&mut self) -> Option<()> {
        if self.sim.cluster.nodes < 3 {
            return Some(());
        }
        match self.sim.random.below(3) {
            0 => self.reset_links(),
            1 => self.saturate_links(),
            _ => self.damage_last_commit()?,
        }
        Some(())
    }

    fn reset_links(&mut self) {
        let nodes = self.sim.cluster.nodes;
        let node = self.sim.random.below(nodes as u64) as usize;
        self.sim.event("check: links reset", node);
        for other in (0..nodes).filter(|it| *it != node) {
            self.sim.cluster.net.reset(node, other);
        }
        self.expect_no_fencing("a link reset fenced a node", Span::seconds(1));
    }

    fn saturate_links(&mut self) {
        let sim = &mut self.sim;
        sim.event("check: links saturated", "");
        for (from, to) in pairs(sim.cluster.nodes) {
            let speed = LinkSpeed {
                bytes_per_second: Some(SATURATED_BYTES_PER_SECOND),
                ..LinkSpeed::default()
            };
            sim.cluster.net.set_link(from, to, speed);
        }
        for sender in &mut self.producers[0].senders {
            (0..5).for_each(|_| sender.queue(sim, (0, None), &[BATCH_BYTES]));
        }
        self.advance(Span::millis(200));
        let request = edit_of(TOPIC, FIRST_TOPIC, &[("retention.ms", SET, Some("-1"))]);
        let sim = &mut self.sim;
        let node = sim.random.below(sim.cluster.nodes as u64) as usize;
        let response = sim.cluster.call_within(Span::seconds(1), node, &request, 1);
        if response.is_none() {
            sim.violate("metadata waits behind records", format!("node {node}"));
        }
        self.expect_no_fencing("a saturated link fenced a node", Span::seconds(2));
    }

    fn expect_no_fencing(&mut self, check: &'static str, span: Span) {
        let end = self.sim.now() + span;
        while self.sim.now() < end {
            self.advance(Span::millis(5));
            let mut nodes = (0..self.sim.cluster.nodes as u16).map(NodeId);
            if let Some(node) = nodes.find(|it| !self.sim.metadata.is_live(*it)) {
                return self.sim.violate(check, format!("{node:?}"));
            }
        }
    }

    /// Damages a group's newest commit on its coordinator, which then restarts and loads it.
    fn damage_last_commit(&mut self) -> Option<()> {
        let mut client = self.sim.client();
        self.until("a client makes no progress", |run| {
            commit_last_offset(&mut run.sim, &mut client)
        })?;
        let sim = &mut self.sim;
        let topic = sim.metadata.topic(OFFSETS_TOPIC)?;
        let place = topic.partition(partition_of(GROUP, topic.partition_count()))?;
        let set = sim.metadata.set(place.set?)?;
        let node = client.node.filter(|_| set.in_sync.len() > 1)?;
        sim.event("check: last commit damaged", node);
        // After a crash, recovery would verify the end of the journal and find the damage itself.
        sim.cluster.stop(node);
        self.until("a node does not stop", |run| !run.sim.cluster.is_up(node))?;
        let sim = &mut self.sim;
        let shard = sim.shard_on(node, place);
        let disk = sim.cluster.net.world(node).disk(shard);
        disk.rot_bytes(&LAST_OFFSET.to_be_bytes());
        tracing::info!("{DAMAGE_BEGINS}");
        restart(sim, node);
        self.heal()?;
        let request = ElectLeadersRequest::default().with_topic_partitions(None);
        let mut operator = self.sim.operator();
        operator.poll_request(&mut self.sim.cluster, || request, 2);
        // The wrong offset may be served for a few milliseconds only.
        let end = self.sim.now() + Span::millis(500);
        client.disconnect(&mut self.sim.cluster);
        while self.sim.now() < end {
            self.sim.cluster.advance(Span::millis(2));
            client.node = Some(node);
            check_last_offset(&mut self.sim, &mut client);
        }
        Some(())
    }
}

/// Returns true once the commit is acknowledged.
fn commit_last_offset(sim: &mut Sim, client: &mut ClientChannel) -> bool {
    if client.node.is_none() {
        client.find_coordinator(&mut sim.cluster, GROUP, 0);
        return false;
    }
    let request = offset_commit(GROUP, FIRST_TOPIC, LAST_OFFSET);
    let RequestState::Received(response) = client.poll_request(&mut sim.cluster, || request, 7)
    else {
        return false;
    };
    let is_acknowledged = response.topics[0].partitions[0].error_code == 0;
    if !is_acknowledged {
        client.disconnect(&mut sim.cluster);
    }
    is_acknowledged
}

fn check_last_offset(sim: &mut Sim, client: &mut ClientChannel) {
    let request = offset_fetch(GROUP, FIRST_TOPIC);
    if let RequestState::Received(response) = client.poll_request(&mut sim.cluster, || request, 5)
        && response.error_code == 0
    {
        let found = response.topics[0].partitions[0].committed_offset;
        if found != LAST_OFFSET {
            sim.violate("a committed offset went back", format!("to {found}"));
        }
    }
}
