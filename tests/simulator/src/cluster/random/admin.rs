//! A simulated admin client that changes topics and configs while the cluster is under load.

use std::fmt::Debug;

use kafka_protocol::protocol::Request;

use super::super::clients::{ClientChannel, RequestState};
use super::super::reassignment::reassignment_of;
use super::focus::Focus;
use super::ledger::PartitionId;
use super::scenario::pick;
use super::sim::Sim;
use crate::broker::configs::{BROKER, DELETE, SET, TOPIC, edit_of};
use crate::broker::{create_topic_request, name};
use thalweg_base::NodeId;
use thalweg_cluster::MIN_ISR_KEY;
use thalweg_wire::ErrorCode;
use thalweg_wire::messages::create_partitions_request::CreatePartitionsTopic;
use thalweg_wire::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use thalweg_wire::messages::delete_topics_request::DeleteTopicState;
use thalweg_wire::messages::*;

/// The topic that groups read. It keeps its partitions and all of its records.
pub const FIRST_TOPIC: &str = "t";
/// The one topic that is deleted and created again.
pub const TEMPORARY_TOPIC: &str = "temporary";
/// The partition count above which no more are added, to keep a run short.
const PARTITIONS_MAX: usize = 12;
/// The number of failures after which a request is abandoned.
const ATTEMPTS_MAX: u32 = 20;

const ASSIGNMENT_REFUSED: &str = "a request without an assignment is refused for it";

const FLUSH_MESSAGES: &str = "flush.messages";

pub fn is_permanent(topic: &str) -> bool {
    topic != TEMPORARY_TOPIC
}

#[derive(Debug)]
enum Operation {
    Config(IncrementalAlterConfigsRequest),
    CreateTopic(CreateTopicsRequest),
    DeleteTopic(DeleteTopicsRequest),
    AddPartitions(CreatePartitionsRequest),
    AddReplicas(AlterPartitionReassignmentsRequest),
    DeleteRecords(PartitionId, i64),
    ElectLeaders,
}

pub struct Admin {
    client: ClientChannel,
    /// The operation in progress, and the event that its success counts as.
    operation: Option<(&'static str, Operation)>,
    attempts: u32,
    topics_created: usize,
}

/// Builds a CreateTopics request with a random size, replication factor, min ISR and cleanup
/// policy.
pub fn draw_topic(sim: &mut Sim, topic: &str) -> CreateTopicsRequest {
    let factor = sim.scenario.factor(&mut sim.random);
    let minimum = draw_minimum(sim, factor as usize);
    let mut configs = Vec::new();
    if sim.random.one_in(2) {
        configs.push((MIN_ISR_KEY, minimum.as_str()));
    }
    if topic == FIRST_TOPIC {
        configs.push(("max.message.bytes", "20000000"));
    } else if sim.scenario.focus == Some(Focus::DivergentLogs) {
        let policy = pick(&mut sim.random, &["delete", "compact,delete"]);
        configs = vec![("cleanup.policy", policy), ("max.compaction.lag.ms", "500")];
    } else if sim.random.one_in(3) {
        let policy = pick(&mut sim.random, &["compact", "compact,delete"]);
        configs.extend([("cleanup.policy", policy), ("max.compaction.lag.ms", "500")]);
    }
    let (partitions, factor) = match sim.scenario.focus {
        Some(Focus::DivergentLogs) if topic != FIRST_TOPIC => (3, 3),
        // Writes to an unreplicated topic do not wait for the delayed link.
        Some(Focus::LateMetadata) if configs.is_empty() => (1, 1),
        Some(Focus::LateMetadata) => (1, factor),
        _ => (1 + sim.random.below(3) as i32, factor),
    };
    configs.extend(sim.draw_flush_messages().map(|it| (FLUSH_MESSAGES, it)));
    let mut request = create_topic_request(topic, partitions, &configs);
    request.topics[0].replication_factor = factor;
    request.with_timeout_ms(2_000)
}

fn draw_minimum(sim: &mut Sim, max: usize) -> String {
    let minimum = 1 + sim.random.below(max as u64);
    minimum.max(sim.scenario.copies_min()).to_string()
}

/// Sometimes returns a change of a topic's durability, in a run with relaxed topics.
fn draw_durability(sim: &mut Sim) -> Option<(&'static str, Operation)> {
    let value = sim.draw_flush_messages().filter(|_| sim.random.one_in(8))?;
    let id = pick(&mut sim.random, &sim.ledger.live());
    Some(durability_change(sim, id, value))
}

fn durability_change(sim: &Sim, id: PartitionId, value: &str) -> (&'static str, Operation) {
    let topic = &sim.ledger.partitions[&id].topic;
    let edit = edit_of(TOPIC, topic, &[(FLUSH_MESSAGES, SET, Some(value))]);
    ("admin: durability changed", Operation::Config(edit))
}

impl Admin {
    pub fn new(sim: &mut Sim) -> Self {
        Self {
            client: sim.operator(),
            operation: None,
            attempts: 0,
            topics_created: 0,
        }
    }

    pub fn is_idle(&self) -> bool {
        self.operation.is_none()
    }

    /// Abandons the current request, which may still take effect.
    pub fn abandon(&mut self, sim: &mut Sim) {
        self.client.disconnect(&mut sim.cluster);
        self.operation = None;
    }

    /// Replaces the current request by one that sets `flush.messages` of the partition's topic.
    pub fn set_flush_messages(&mut self, sim: &mut Sim, id: PartitionId, value: &str) {
        self.abandon(sim);
        self.operation = Some(durability_change(sim, id, value));
    }

    pub fn step(&mut self, sim: &mut Sim, may_start: bool) {
        let steps = if sim.scenario.focus.is_some() { 10 } else { 40 };
        if self.operation.is_none() && may_start && sim.random.one_in(steps) {
            let operation = draw_durability(sim).or_else(|| self.draw(sim));
            (self.operation, self.attempts) = (operation, 0);
        }
        let Some((event, operation)) = self.operation.take() else {
            return;
        };
        let result = self.send(sim, &operation);
        if result == Some(0) {
            sim.event(event, describe(sim, &operation));
            if let Operation::DeleteRecords(id, offset) = operation {
                let partition = sim.ledger.partitions.get_mut(&id).expect("it is known");
                partition.deletion_confirmed = partition.deletion_confirmed.max(offset);
            }
        }
        let is_creation = matches!(
            operation,
            Operation::CreateTopic(_) | Operation::AddPartitions(_)
        );
        if is_creation && result == Some(ErrorCode::InvalidReplicaAssignment.code()) {
            sim.violate(ASSIGNMENT_REFUSED, describe(sim, &operation));
        }
        if result.is_some() {
            self.client.disconnect(&mut sim.cluster);
            self.attempts += 1;
        }
        // Only a DeleteRecords is retried: the cluster may be right to refuse any other request.
        let is_retried = matches!(operation, Operation::DeleteRecords(..));
        if result.is_none_or(|code| code != 0 && is_retried && self.attempts < ATTEMPTS_MAX) {
            self.operation = Some((event, operation));
        }
    }

    fn draw(&mut self, sim: &mut Sim) -> Option<(&'static str, Operation)> {
        let live = sim.ledger.live();
        let id = pick(&mut sim.random, &live);
        let topic = sim.ledger.partitions[&id].topic.clone();
        let minimum = draw_minimum(sim, sim.cluster.nodes.min(4));
        let edit = |kind, name: &str, edit| Operation::Config(edit_of(kind, name, &[edit]));
        let set_minimum = match sim.random.below(4) {
            0 => (MIN_ISR_KEY, DELETE, None),
            _ => (MIN_ISR_KEY, SET, Some(minimum.as_str())),
        };
        let retention = (1_000_000_000 + sim.random.below(1_000)).to_string();
        let set_retention = ("log.retention.ms", SET, Some(retention.as_str()));
        let may_grow = live.len() < PARTITIONS_MAX;
        let operation = match sim.scenario.focus {
            Some(focus) => pick(&mut sim.random, focus.operations()),
            None => sim.random.below(13),
        };
        Some(match operation {
            0..=2 => (
                "admin: topic minimum changed",
                edit(TOPIC, &topic, set_minimum),
            ),
            3 => (
                "admin: cluster minimum changed",
                edit(BROKER, "", set_minimum),
            ),
            4 => (
                "admin: cluster retention changed",
                edit(BROKER, "", set_retention),
            ),
            5 if may_grow => {
                self.topics_created += 1;
                let request = draw_topic(sim, &format!("later-{}", self.topics_created));
                ("admin: topic created", Operation::CreateTopic(request))
            }
            6 | 7 => delete_or_create(sim),
            8 if may_grow && topic != FIRST_TOPIC => {
                let count = sim.metadata.topic_by_id(id.topic)?.partition_count() as i32;
                let more = CreatePartitionsTopic::default()
                    .with_name(name(&topic))
                    .with_count(count + 1)
                    .with_assignments(None);
                let request = CreatePartitionsRequest::default().with_topics(vec![more]);
                ("admin: partitions added", Operation::AddPartitions(request))
            }
            9 => ("admin: replicas added", add_replica(sim, id)?),
            10 | 11 if topic != FIRST_TOPIC => ("admin: records deleted", delete_records(sim, id)?),
            12 => ("admin: preferred leaders elected", Operation::ElectLeaders),
            _ => return None,
        })
    }

    /// Returns the error code once the request has ended, -1 if there was no response.
    fn send(&mut self, sim: &mut Sim, operation: &Operation) -> Option<i16> {
        match operation {
            Operation::Config(it) => self.call(sim, it, 1, |it| it.responses[0].error_code),
            Operation::CreateTopic(it) => self.call(sim, it, 7, |it| it.topics[0].error_code),
            Operation::DeleteTopic(it) => self.call(sim, it, 6, |it| it.responses[0].error_code),
            Operation::AddPartitions(it) => self.call(sim, it, 3, |it| it.results[0].error_code),
            Operation::AddReplicas(it) => self.call(sim, it, 1, |it| {
                let topic = it.responses.first();
                topic.map_or(it.error_code, |it| it.partitions[0].error_code)
            }),
            Operation::ElectLeaders => {
                let request = ElectLeadersRequest::default().with_topic_partitions(None);
                self.call(sim, &request, 2, |it| it.error_code)
            }
            Operation::DeleteRecords(id, offset) => {
                if !self.client.is_waiting() {
                    let leader = sim.place(*id).and_then(|it| sim.metadata.leader_of(it));
                    self.client.node = leader.map(|(node, _)| usize::from(node.0));
                }
                let partition = DeleteRecordsPartition::default()
                    .with_partition_index(id.index)
                    .with_offset(*offset);
                let topic = DeleteRecordsTopic::default()
                    .with_name(name(&sim.ledger.partitions[id].topic))
                    .with_partitions(vec![partition]);
                // A short timeout leads to retries of deletions that are not replicated yet.
                let request = DeleteRecordsRequest::default()
                    .with_topics(vec![topic])
                    .with_timeout_ms(100);
                self.call(sim, &request, 2, |it| it.topics[0].partitions[0].error_code)
            }
        }
    }

    fn call<R: Request<Response: Debug> + Clone + Debug>(
        &mut self,
        sim: &mut Sim,
        request: &R,
        version: i16,
        code: fn(&R::Response) -> i16,
    ) -> Option<i16> {
        match self
            .client
            .poll_request(&mut sim.cluster, || request.clone(), version)
        {
            RequestState::Pending => None,
            RequestState::Failed => Some(-1),
            RequestState::Received(response) => Some(code(&response)),
        }
    }
}

fn delete_or_create(sim: &mut Sim) -> (&'static str, Operation) {
    let partitions = sim.ledger.partitions.values_mut();
    let mut temporary: Vec<_> = partitions.filter(|it| !is_permanent(&it.topic)).collect();
    let Some(topic) = sim.metadata.topic(TEMPORARY_TOPIC) else {
        let events = ["admin: topic created again", "admin: topic created"];
        let event = events[usize::from(temporary.is_empty())];
        return (
            event,
            Operation::CreateTopic(draw_topic(sim, TEMPORARY_TOPIC)),
        );
    };
    temporary.iter_mut().for_each(|it| it.may_be_deleted = true);
    let topic = DeleteTopicState::default()
        .with_name(None)
        .with_topic_id(topic.id);
    let request = DeleteTopicsRequest::default()
        .with_topics(vec![topic])
        .with_timeout_ms(2_000);
    ("admin: topic deleted", Operation::DeleteTopic(request))
}

fn add_replica(sim: &mut Sim, id: PartitionId) -> Option<Operation> {
    let mut nodes = sim.set(id).map_or(vec![NodeId(0)], |set| set.nodes.clone());
    let node = NodeId(sim.random.below(sim.cluster.nodes as u64) as u16);
    if nodes.contains(&node) || nodes.len() >= 5 {
        return None;
    }
    nodes.push(node);
    let brokers: Vec<i32> = nodes.iter().map(|node| node.broker_id()).collect();
    let topic = &sim.ledger.partitions[&id].topic;
    Some(Operation::AddReplicas(reassignment_of(
        topic,
        &[(id.index, &brokers)],
    )))
}

/// Deletes up to the newest acknowledged record, or up to an earlier one.
fn delete_records(sim: &mut Sim, id: PartitionId) -> Option<Operation> {
    let partition = sim.ledger.partitions.get_mut(&id)?;
    let end = *partition.records.last_key_value()?.0 + 1;
    // The request names its topic, and a late one would hit the next topic of that name.
    if !is_permanent(&partition.topic) {
        return None;
    }
    let offset = (end - pick(&mut sim.random, &[0, 0, 3, 20])).max(0);
    // As in Kafka, a replica that starts above a batch cannot recognise it when it is resent.
    let kept = partition.unacknowledged.values().copied();
    let offset = kept.fold(offset, i64::min);
    partition.deletion_requested = partition.deletion_requested.max(offset);
    Some(Operation::DeleteRecords(id, offset))
}

fn describe(sim: &Sim, operation: &Operation) -> String {
    match operation {
        Operation::Config(request) => {
            let resource = &request.resources[0];
            format!("{} {:?}", resource.resource_name, resource.configs[0].value)
        }
        Operation::CreateTopic(request) => request.topics[0].name.to_string(),
        Operation::AddPartitions(request) => request.topics[0].name.to_string(),
        Operation::AddReplicas(request) => format!("{:?}", request.topics[0]),
        Operation::DeleteRecords(id, offset) => format!("{} {offset}", sim.ledger.name(*id)),
        Operation::DeleteTopic(_) | Operation::ElectLeaders => String::new(),
    }
}
