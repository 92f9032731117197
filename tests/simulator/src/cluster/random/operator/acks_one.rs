//! Checks that a healthy cluster loses no `acks=1` record when its leaders change, even
//! beside a slow follower.

use super::super::super::clients::{ClientChannel, RequestState};
use super::super::super::logins::SUPER_USER;
use super::super::faults::restart;
use super::super::ledger::{PartitionId, RecordId};
use super::super::run::Run;
use super::super::scenario::{pairs, pick};
use super::super::sim::Sim;
use thalweg_base::Span;
use thalweg_base::random::Random;
use thalweg_runtime::sim::LinkSpeed;
use thalweg_wire::messages::ElectLeadersRequest;

pub const LOST: &str = "a healthy cluster loses an acks=1 record";

const LEADER_CHANGED: &str = "operator: acks=1 producer follows a planned leader change";
const SLOW_FOLLOWER: &str = "operator: planned stop beside a slow follower";
pub const EVENTS: &[&str] = &[LEADER_CHANGED, SLOW_FOLLOWER];

/// A slow follower needs 13 s for this burst, which is longer than any shutdown.
const BURST_RECORDS: usize = 64;
const BURST_RECORD_BYTES: usize = 4_000;
const SLOW_BYTES_PER_SECOND: u64 = 20_000;

/// A producer that stays with a leader until that refuses a record.
pub struct AcksOneWriter {
    partition: PartitionId,
    client: ClientChannel,
    in_flight: RecordId,
    record_bytes: usize,
    /// The node, offset and id of each acknowledged record.
    acknowledged: Vec<(usize, i64, RecordId)>,
}

impl AcksOneWriter {
    pub fn step(&mut self, sim: &mut Sim) -> Option<()> {
        let node = self.client.node.or(sim.leader(self.partition))?;
        self.client.node = Some(node);
        let new = || sim.new_record(self.partition, self.record_bytes);
        let new = (!self.client.is_waiting()).then(new);
        let request = || {
            let (record, request) = new.expect("no request is in flight");
            self.in_flight = record;
            request.with_acks(1)
        };
        if let RequestState::Received(response) =
            self.client.poll_request(&mut sim.cluster, request, 9)
        {
            let result = &response.responses[0].partition_responses[0];
            match result.error_code {
                0 => (self.acknowledged).push((node, result.base_offset, self.in_flight)),
                _ => self.client.disconnect(&mut sim.cluster),
            }
        }
        Some(())
    }
}

impl Run {
    /// Elects, moves and stops the leader of a partition, while its replicas are a little behind.
    pub fn change_leaders_without_faults(&mut self, random: &mut Random) -> Option<()> {
        let draw_replicas = |sim: &Sim, random: &mut Random| {
            let mut nodes = sim.shuffled_brokers(random);
            nodes.truncate(pick(random, &[2, 3]));
            nodes
        };
        let replicas = draw_replicas(&self.sim, random);
        let id = self.create_on("acks-one", &[&replicas], &[])?[0];
        self.writer = Some(AcksOneWriter {
            partition: id,
            client: ClientChannel::new(random.fork(0)).with_user(SUPER_USER),
            in_flight: 0,
            record_bytes: 0,
            acknowledged: Vec::new(),
        });
        for _ in 0..3 {
            for (from, to) in pairs(self.sim.cluster.nodes) {
                // A node whose round trips grow by more would be demoted.
                let delay = Span::millis(pick(random, &[0, 0, 4, 8]));
                (self.sim.cluster.net).set_link(
                    from,
                    to,
                    LinkSpeed {
                        delay,
                        ..LinkSpeed::default()
                    },
                );
            }
            self.advance(Span::millis(100));
            let leader = self.sim.leader(id)?;
            if random.one_in(3) && self.sim.can_spare(leader) {
                self.sim.event("fault: planned stop", leader);
                self.sim.cluster.stop(leader);
                self.until("a node does not stop", |run| !run.sim.cluster.is_up(leader))?;
                restart(&mut self.sim, leader);
            } else {
                self.reassign(&[id], &draw_replicas(&self.sim, random))?;
            }
            self.until("the cluster does not heal", |run| run.sim.is_healthy())?;
            self.call_any(
                &ElectLeadersRequest::default().with_topic_partitions(None),
                2,
            );
            self.advance(Span::millis(200));
        }
        self.stop_beside_slow_follower(id, random)?;
        let mut writer = self.writer.take()?;
        writer.client.disconnect(&mut self.sim.cluster);
        self.check_acks_one(&writer)
    }

    /// Stops the leader while one follower is far behind, and another has all records.
    fn stop_beside_slow_follower(&mut self, id: PartitionId, random: &mut Random) -> Option<()> {
        let (set, leader) = (self.sim.set(id)?, self.sim.leader(id)?);
        // A demoted successor would pass the partition on to the slow follower.
        let has_demoted = set.nodes.iter().any(|it| self.sim.metadata.is_demoted(*it));
        if set.in_sync.len() < 3 || has_demoted || !self.sim.can_spare(leader) {
            return Some(());
        }
        let followers = set.in_sync.iter().map(|node| usize::from(node.0));
        let slow = pick(
            random,
            &Vec::from_iter(followers.filter(|it| *it != leader)),
        );
        let speed = LinkSpeed {
            bytes_per_second: Some(SLOW_BYTES_PER_SECOND),
            ..LinkSpeed::default()
        };
        self.sim.cluster.net.set_link(leader, slow, speed);
        let writer = self.writer.as_mut()?;
        writer.record_bytes = BURST_RECORD_BYTES;
        let goal = writer.acknowledged.len() + BURST_RECORDS;
        self.until("an acks=1 producer waits for a follower", |run| {
            (run.writer.iter()).all(|it| it.acknowledged.len() >= goal)
        })?;
        self.writer.as_mut()?.record_bytes = 0;

        let detail = format_args!("node {leader}, beside {slow}");
        self.sim.event(SLOW_FOLLOWER, detail);
        self.sim.cluster.stop(leader);
        self.until("a node does not stop", |run| !run.sim.cluster.is_up(leader))?;
        self.heal()?;
        self.advance(Span::millis(200));
        Some(())
    }

    fn check_acks_one(&mut self, writer: &AcksOneWriter) -> Option<()> {
        for pair in writer.acknowledged.windows(2) {
            let ((from, before, record), (to, offset, _)) = (pair[0], pair[1]);
            self.sim.tally.add(LEADER_CHANGED, u64::from(from != to));
            if offset <= before {
                let detail =
                    format!("record {record} at {before} on {from}, then {offset} on {to}");
                self.sim.violate(LOST, detail);
                return Some(());
            }
        }
        // This record is acknowledged once all earlier ones are committed.
        self.write(writer.partition, 1, 0)?;
        for (_, offset, record) in &writer.acknowledged {
            self.sim.observe(writer.partition, *offset, *record);
        }
        self.read_back(writer.partition)
    }
}
