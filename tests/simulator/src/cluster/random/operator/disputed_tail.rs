//! A leader that keeps running is replaced by a replica that lacks its `acks=1` records. Those must
//! stay in the log, or be set aside.

use super::super::super::sickness::Sickness;
use super::super::faults::restart;
use super::super::ledger::{PartitionId, RecordId, record_in};
use super::super::run::Run;
use super::super::scenario::pick;
use super::super::sim::Sim;
use crate::broker::{LEADER_ONLY_FETCH, fetch_of, values_in};
use thalweg_base::random::Random;
use thalweg_base::{ShardId, Span};
use thalweg_cluster::MIN_ISR_KEY;
use thalweg_wire::ErrorCode;

pub const DISCARDED: &str = "a leader that has not failed discards acks=1 records";

const SET_ASIDE: &str = "disputed tail: a deposed leader sets its records aside";
const ISOLATED: &str = "disputed tail: a leader whose records reach no follower is replaced";
const RESTARTED: &str = "disputed tail: a replaced leader restarts";
pub const EVENTS: &[&str] = &[SET_ASIDE, ISOLATED, RESTARTED];

/// A record of this size does not fit in one packet.
const LARGE_BYTES: usize = 2_000;

const CONFIGS: [(&str, &str); 3] = [
    (MIN_ISR_KEY, "2"),
    ("retention.ms", "-1"),
    ("retention.bytes", "-1"),
];

impl Sim {
    /// Returns whether a node that has acknowledged records with `acks=1` still acts as the leader.
    fn leads_with_acks(&mut self, node: usize, id: PartitionId) -> bool {
        let set = self.place(id).and_then(|it| it.set);
        let world = self.cluster.net.world(node);
        let mut shards = (0..).map_while(|shard| world.machine(ShardId(shard)));
        set.is_none_or(|set| shards.any(|it| it.parts().replicas.partitions.has_leader_acks(set)))
    }
}

impl Run {
    /// Lets a follower lead after both replicas have crashed, and then starts the former leader.
    pub fn return_with_another_tail(&mut self, random: &mut Random) -> Option<()> {
        let nodes = self.sim.shuffled_brokers(random);
        let (former, successor) = (nodes[0], nodes[1]);
        if !self.sim.can_spare(former) || !self.sim.can_spare(successor) {
            return Some(());
        }
        let id = self.create_on("disputed-tail", &[&[former, successor]], &CONFIGS)?[0];
        self.heal()?;
        self.until("the preferred replica does not lead", |run| {
            run.sim.leader(id) == Some(former)
        })?;
        self.write(id, 1, 0)?;

        self.sim.cluster.kill(successor);
        self.until_fenced(successor)?;
        self.write_on_leader(id, former, random.below(4), 0);
        self.sim.cluster.kill(former);
        restart(&mut self.sim, successor);
        self.until_registered(successor)?;
        let leads = self.wait_for(Span::seconds(20), |sim| sim.leader(id) == Some(successor));
        self.advance(Span::millis(pick(random, &[100, 700])));
        let count = if leads { 1 + random.below(5) } else { 0 };
        let acknowledged = self.write_on_leader(id, successor, count, 0);
        self.heal()?;

        self.check_kept_by(successor, id, &acknowledged)?;
        self.delete_topic_of(id)
    }

    /// Keeps a leader's records from its followers until it resigns or is fenced.
    pub fn replace_running_leader(&mut self, random: &mut Random) -> Option<()> {
        let mut nodes = self.sim.shuffled_brokers(random);
        nodes.truncate(3);
        let former = nodes[0];
        if nodes.len() < 3 || !self.sim.can_spare(former) {
            return Some(());
        }
        let id = self.create_on("running-leader", &[&nodes], &CONFIGS)?[0];
        self.heal()?;
        self.until("the preferred replica does not lead", |run| {
            run.sim.leader(id) == Some(former)
        })?;
        self.write(id, 1, 0)?;

        match random.one_in(3) {
            true => self.sim.cluster.isolate(former),
            false => (self.sim.cluster).sicken(former, Sickness::WrongMtu, |_| Default::default()),
        }
        let acknowledged = self.write_on_leader(id, former, 1 + random.below(5), LARGE_BYTES);
        let is_replaced = |sim: &mut Sim| sim.leader(id).is_some_and(|it| it != former);
        if self.wait_for(Span::seconds(10), is_replaced) {
            self.sim.event(ISOLATED, former);
            self.advance(Span::millis(pick(random, &[0, 500, 5_000])));
            // Before it has stopped leading, a restart is a crash, which may lose these records.
            if random.one_in(2) && !self.sim.leads_with_acks(former, id) {
                self.advance(Span::seconds(1));
                self.sim.event(RESTARTED, former);
                self.sim.cluster.kill(former);
            }
        }
        self.sim.cluster.cure(former);
        self.heal()?;

        self.check_kept_by(former, id, &acknowledged)?;
        self.delete_topic_of(id)
    }

    /// Sends records with `acks=1`. Returns those that are acknowledged, with their offsets.
    fn write_on_leader(
        &mut self,
        id: PartitionId,
        node: usize,
        count: u64,
        bytes: usize,
    ) -> Vec<(i64, RecordId)> {
        let written = (0..count).filter_map(|_| {
            let (record, request) = self.sim.new_record(id, bytes);
            let response = self.call(node, &request.with_acks(1), 9)?;
            let result = &response.responses[0].partition_responses[0];
            (result.error_code == 0).then_some((result.base_offset, record))
        });
        written.collect()
    }

    /// Checks that a node has set these records aside, or that consumers get them.
    fn check_kept_by(
        &mut self,
        node: usize,
        id: PartitionId,
        records: &[(i64, RecordId)],
    ) -> Option<()> {
        // This record is acknowledged once all earlier ones are committed.
        self.write(id, 1, 0)?;
        self.read_back(id)?;
        let topic = self.sim.ledger.partitions[&id].topic.clone();
        let stream = self.sim.place(id)?.stream;
        let copies = self.sim.offsets_set_aside(node, stream);
        self.sim.tally.add(SET_ASIDE, copies.len() as u64);
        for (offset, record) in records {
            let (request, mut read) = (fetch_of(&[(&topic, id.index, *offset)], 0, 0), None);
            self.until("the operator cannot read a partition", |run| {
                let response = run
                    .sim
                    .leader(id)
                    .and_then(|it| run.call(it, &request, LEADER_ONLY_FETCH));
                let data = response.as_ref().map(|it| &it.responses[0].partitions[0]);
                let values = data.map(|it| values_in(it.records.as_ref()));
                read = values.and_then(|values| record_in(values.first()?));
                // The log may end before the offset.
                let codes = [0, ErrorCode::OffsetOutOfRange.code()];
                data.is_some_and(|it| codes.contains(&it.error_code))
            })?;
            if read != Some(*record) && !copies.iter().any(|copy| copy.contains(offset)) {
                let detail = format!("record {record} at {offset} on node {node}");
                self.sim.violate(DISCARDED, detail);
            }
        }
        Some(())
    }
}
