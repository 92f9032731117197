//! A partition whose operator elects an unclean leader whenever it has none. It may lose records,
//! so it is not in the ledger. Its replicas must still end up equal, it must keep what was
//! acknowledged after the last election, and the other partitions of its set must lose nothing.

use super::super::clients::{ClientChannel, RequestState};
use super::outline::DiskLoss;
use super::scenario::UNCLEAN_TOPIC;
use super::sim::Sim;
use crate::broker::admin_apis::deletion_of;
use crate::broker::{batch_of, create_topic_request, name, produce_of};
use thalweg_base::{Span, Ticks};
use thalweg_cluster::{MIN_ISR_KEY, PartitionLocation};
use thalweg_log::LeaderEpoch;
use thalweg_wire::messages::ElectLeadersRequest;
use thalweg_wire::messages::elect_leaders_request::TopicPartitions;

/// An election whose request has timed out is assumed to happen within this time, or never.
const ELECTION_DELAY_MAX: Span = Span::seconds(15);

pub struct UncleanPartition {
    writer: ClientChannel,
    operator: ClientChannel,
    /// The number of the record in flight, and the leader epoch when it was sent.
    sent: (usize, Option<LeaderEpoch>),
    /// The time until which a requested election may still happen.
    may_elect_until: Ticks,
    /// The records that were acknowledged since the last election.
    promised: Vec<usize>,
    /// The offset of the last acknowledged record.
    last_offset: i64,
    pub acknowledged: usize,
}

fn place(sim: &Sim) -> Option<PartitionLocation> {
    sim.metadata.partition(UNCLEAN_TOPIC, 0)
}

fn election_of(topic: &str, partition: u32) -> ElectLeadersRequest {
    let partition = TopicPartitions::default()
        .with_topic(name(topic))
        .with_partitions(vec![partition as i32]);
    ElectLeadersRequest::default()
        .with_election_type(1)
        .with_topic_partitions(Some(vec![partition]))
}

/// Requests an unclean election for a partition whose only in-sync replica has lost its disk. With
/// `min.insync.replicas=1` the controller cannot know whether another replica is complete, so it
/// waits for the operator. The ledger still checks that no record is lost.
pub fn elect_after_last_disk_is_lost(sim: &mut Sim, operator: &mut Option<ClientChannel>) {
    if sim.scenario.disk_loss != DiskLoss::Replaced {
        return;
    }
    let needs_election = |place: &PartitionLocation| {
        let set = place.set.and_then(|set| sim.metadata.set(set));
        // Running replicas report their logs.
        set.is_some_and(|set| set.is_lost() && set.candidates.logs.len() == set.nodes.len())
    };
    let topics = sim.metadata.topics();
    let mut topics = topics.filter(|it| sim.had_minimum_of_one.contains(&it.id));
    let request = topics.find_map(|topic| {
        let place = topic.partitions().find(needs_election)?;
        Some(election_of(&topic.name, place.partition))
    });
    drop(topics);
    let Some(request) = request else {
        return;
    };
    let operator = operator.get_or_insert_with(|| sim.operator());
    if let RequestState::Received(_) = operator.poll_request(&mut sim.cluster, || request, 2) {
        sim.event("admin: election after the last disk was lost", "");
        operator.disconnect(&mut sim.cluster);
    }
}

impl UncleanPartition {
    /// Creates the topic. With two replicas and a minimum of one, a replica often lacks records.
    pub fn create(sim: &mut Sim) -> Self {
        let mut request =
            create_topic_request(UNCLEAN_TOPIC, 1, &[(MIN_ISR_KEY, "1")]).with_timeout_ms(30_000);
        request.topics[0].replication_factor = 2;
        assert_eq!(sim.cluster.call(0, &request, 7).topics[0].error_code, 0);
        Self {
            writer: sim.client(),
            operator: sim.operator(),
            sent: (0, None),
            may_elect_until: Ticks(0),
            promised: Vec::new(),
            last_offset: -1,
            acknowledged: 0,
        }
    }

    pub fn step(&mut self, sim: &mut Sim, is_writing: bool) {
        let leader = sim.leader_of(UNCLEAN_TOPIC);
        if leader.is_none() || self.operator.is_waiting() {
            self.elect(sim);
        }
        if leader.is_none() && sim.now() < self.may_elect_until {
            self.promised.clear();
        }
        if !self.writer.is_waiting() {
            let Some((node, epoch)) = leader.filter(|_| is_writing) else {
                return;
            };
            self.writer.node = Some(node);
            self.sent = (self.sent.0 + 1, Some(epoch));
        }
        let value = self.sent.0.to_string();
        let request = || produce_of(UNCLEAN_TOPIC, 0, -1, batch_of(value.as_bytes()));
        let RequestState::Received(response) =
            self.writer.poll_request(&mut sim.cluster, request, 9)
        else {
            return;
        };
        let result = &response.responses[0].partition_responses[0];
        match result.error_code {
            0 if self.sent.1 == leader.map(|(_, epoch)| epoch) => {
                self.on_acknowledged(sim, result.base_offset);
            }
            0 => {}
            code => sim.expect_retriable("Produce", code, UNCLEAN_TOPIC),
        }
        self.writer.back_off(&sim.cluster, sim.pause(40));
    }

    /// Sometimes deletes all earlier records, so that the replicas' log starts differ too.
    fn on_acknowledged(&mut self, sim: &mut Sim, offset: i64) {
        if offset <= std::mem::replace(&mut self.last_offset, offset) {
            sim.tally.hit("event: records lost by an unclean election");
        }
        if let Some(node) = self.writer.node.filter(|_| sim.random.one_in(12)) {
            let request = deletion_of(UNCLEAN_TOPIC, &[(0, offset)]);
            sim.cluster.send_request(node, &request, 2);
            self.promised.clear();
        }
        self.acknowledged += 1;
        self.promised.push(self.sent.0);
    }

    fn elect(&mut self, sim: &mut Sim) {
        self.may_elect_until = sim.now() + ELECTION_DELAY_MAX;
        let request = || election_of(UNCLEAN_TOPIC, 0);
        if let RequestState::Received(response) =
            self.operator.poll_request(&mut sim.cluster, request, 2)
        {
            let mut results = response.replica_election_results.iter();
            if results.any(|it| it.partition_result[0].error_code == 0) {
                sim.event("admin: unclean election", "");
            }
            self.operator.disconnect(&mut sim.cluster);
        }
    }

    /// Checks that the records acknowledged since the last election are stored. The cluster must be
    /// healthy and its replicas equal.
    pub fn check(&self, sim: &mut Sim) {
        let (place, (node, _)) = place(sim)
            .zip(sim.leader_of(UNCLEAN_TOPIC))
            .expect("it has a leader");
        let stored = sim.cluster.values_on_disk(node, place.stream);
        let is_stored = |it: &&usize| stored.contains(&it.to_string().into_bytes());
        if let Some(lost) = self.promised.iter().find(|it| !is_stored(it)) {
            let detail = format!("{UNCLEAN_TOPIC}: record {lost}");
            sim.violate("an acknowledged record is lost", detail);
        }
    }
}
