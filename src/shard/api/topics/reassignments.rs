//! AlterPartitionReassignments 0-1 and ListPartitionReassignments 0 (KIP-455).

use std::sync::Arc;

use crate::api::calls::Call;
use crate::api::error::ApiError;
use crate::config::ShardConfig;
use crate::machine::Shard;
use crate::message::{Outcome, RequestContext};
use crate::view::BrokerView;
use thalweg_base::limits::REASSIGNED_AT_ONCE_MAX;
use thalweg_base::{NodeId, ShardId};
use thalweg_cluster::{
    Command, Metadata, PartitionLocation, Placement, Refusal, ReplicaSet, Replicas, Topic, Uuid,
};
use thalweg_wire::messages::alter_partition_reassignments_request::ReassignablePartition;
use thalweg_wire::messages::alter_partition_reassignments_response::{
    ReassignablePartitionResponse, ReassignableTopicResponse,
};
use thalweg_wire::messages::list_partition_reassignments_response::{
    OngoingPartitionReassignment, OngoingTopicReassignment,
};
use thalweg_wire::messages::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse, BrokerId,
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse, TopicName,
};
use thalweg_wire::{ErrorCode, StrBytes};

/// The first version whose response echoes `allow_replication_factor_change`.
const FACTOR_SINCE: i16 = 1;

/// An AlterPartitionReassignments that waits for the controller.
#[derive(Debug)]
pub struct ReassignCall {
    pub context: RequestContext,
    response: AlterPartitionReassignmentsResponse,
    /// For each proposed command, the (topic, partition) indexes of its results in the response.
    proposed: Vec<Vec<(usize, usize)>>,
}

/// What a request asks for one partition.
struct Target {
    /// The new replicas, or `None` to cancel the reassignment.
    nodes: Option<Vec<NodeId>>,
    /// The new replication factor, if replicas are only added or reordered.
    added_to: Option<u16>,
}

/// Consecutive partitions with the same `Target::added_to`, proposed as one command.
struct PartitionRange {
    topic: Arc<Topic>,
    first: i32,
    added_to: Option<u16>,
    replicas: Vec<Option<Vec<NodeId>>>,
    results: Vec<(usize, usize)>,
}

impl PartitionRange {
    fn can_extend(&self, id: Uuid, index: i32, target: &Target) -> bool {
        let count = self.replicas.len();
        self.topic.id == id
            && self.first + count as i32 == index
            && self.added_to == target.added_to
            && count < REASSIGNED_AT_ONCE_MAX
    }
}

impl Shard {
    pub(in crate::api) fn alter_partition_reassignments(
        &mut self,
        context: RequestContext,
        request: AlterPartitionReassignmentsRequest,
    ) {
        let may_grow = request.allow_replication_factor_change;
        let mut ranges: Vec<PartitionRange> = Vec::new();
        let mut responses = Vec::with_capacity(request.topics.len());
        for (at, topic) in request.topics.into_iter().enumerate() {
            let found = self.metadata.topic_named(&topic.name);
            let mut results = Vec::with_capacity(topic.partitions.len());
            for partition in &topic.partitions {
                let index = partition.partition_index;
                let mut result = ReassignablePartitionResponse::default()
                    .with_partition_index(index)
                    .with_error_message(None);
                let place = (at, results.len());
                let target = found.clone();
                let target =
                    target.and_then(|topic| reassign(&self.view(), topic, partition, may_grow));
                match (target, &found) {
                    (Ok(Some(target)), Ok(topic)) => {
                        extend(&mut ranges, topic, (index, target), place);
                    }
                    (Ok(_), _) => {}
                    (Err(error), _) => set_error(&mut result, error),
                }
                results.push(result);
            }
            responses.push(
                ReassignableTopicResponse::default()
                    .with_partitions(results)
                    .with_name(topic.name),
            );
        }
        let mut response = AlterPartitionReassignmentsResponse::default()
            .with_error_message(None)
            .with_responses(responses);
        if context.to.version >= FACTOR_SINCE {
            response.allow_replication_factor_change = may_grow;
        }
        self.propose_replicas(context, response, ranges);
    }

    fn propose_replicas(
        &mut self,
        context: RequestContext,
        response: AlterPartitionReassignmentsResponse,
        ranges: Vec<PartitionRange>,
    ) {
        let mut call = ReassignCall {
            context,
            response,
            proposed: Vec::with_capacity(ranges.len()),
        };
        let mut commands = Vec::with_capacity(ranges.len());
        for range in ranges {
            let topic = &range.topic;
            let factor = Replicas::Factor(range.added_to.unwrap_or(u16::MAX));
            let placement = self
                .view()
                .placement_context()
                .map(|cluster| cluster.placement(factor, &topic.overrides, topic.is_internal()));
            if let Some(Placement::Replicated { kind, .. }) = placement {
                call.proposed.push(range.results);
                let (id, first, replicas) = (topic.id, range.first as u32, range.replicas);
                commands.push(match range.added_to {
                    Some(_) => Command::AddReplicas {
                        id,
                        first,
                        replicas: replicas.into_iter().flatten().collect(),
                        kind,
                    },
                    None => Command::Reassign {
                        id,
                        first,
                        replicas,
                        kind,
                    },
                });
            }
        }
        if commands.is_empty() {
            self.respond(context, &call.finish(&[]))
        } else {
            self.propose(commands, Call::Reassign(Box::new(call)))
        }
    }
}

pub fn list_partition_reassignments(
    view: &BrokerView<'_>,

    request: ListPartitionReassignmentsRequest,
) -> ListPartitionReassignmentsResponse {
    let metadata = view.cluster();
    // Usually no reassignment is in progress, so avoid scanning up to 140,000 partitions.
    let metadata = metadata.filter(|metadata| metadata.sets().any(|set| set.is_reassigning()));
    let topics = metadata
        .into_iter()
        .flat_map(|metadata| match &request.topics {
            None => metadata
                .topics()
                .map(|topic| ongoing(metadata, topic, None))
                .collect(),
            Some(topics) => {
                let named = topics.iter().filter_map(|requested| {
                    let indexes = Some(&requested.partition_indexes[..]);
                    Some(ongoing(metadata, metadata.topic(&requested.name)?, indexes))
                });
                named.collect::<Vec<_>>()
            }
        });
    let topics = topics.filter(|topic| !topic.partitions.is_empty());
    ListPartitionReassignmentsResponse::default()
        .with_error_message(None)
        .with_topics(topics.collect())
}

/// Validates a reassignment and returns its target, or `None` if nothing changes.
fn reassign(
    view: &BrokerView<'_>,
    topic: &Topic,
    wanted: &ReassignablePartition,
    may_grow: bool,
) -> Result<Option<Target>, ApiError> {
    let place = view
        .metadata
        .find_partition(topic, wanted.partition_index)?;
    let cluster = view.placement_context();
    let set = cluster.and_then(|cluster| cluster.known.set(place.set?));
    let Some(replicas) = &wanted.replicas else {
        return cancel(view.cluster().zip(set), place).map(Some);
    };
    let Some(cluster) = cluster else {
        return reassign_shard(view.config, place.shard, replicas).map(|()| None);
    };
    let nodes = cluster.resolve_nodes(replicas);
    let nodes = nodes.map_err(|error| ApiError::from(&error))?;
    let founder = cluster.known.founder();
    let before = set.map_or(founder.as_slice(), |set| set.target());
    if nodes == before {
        return Ok(None);
    }
    if !may_grow && nodes.len() != before.len() {
        let (before, after) = (before.len(), nodes.len());
        let message = format!("the replication factor would change from {before} to {after}");
        return Err(ApiError::new(ErrorCode::InvalidReplicationFactor, message));
    }
    let possible = cluster.known.check_replicas(place, &nodes);
    possible.map_err(|refusal| ApiError::from(&refusal))?;
    let current = set.map_or(before, |set| &set.nodes);
    let is_addition = current.iter().all(|node| nodes.contains(node));
    Ok(Some(Target {
        added_to: is_addition.then_some(nodes.len() as u16),
        nodes: Some(nodes),
    }))
}

/// Validates the cancellation of a partition's reassignment.
fn cancel(
    state: Option<(&Metadata, &Arc<ReplicaSet>)>,
    place: PartitionLocation,
) -> Result<Target, ApiError> {
    let Some((known, set)) = state.filter(|(_, set)| set.is_reassigning()) else {
        let message = "no reassignment is in progress";
        return Err(ApiError::new(ErrorCode::NoReassignmentInProgress, message));
    };
    let possible = known.check_replicas(place, &set.former());
    possible.map_err(|refusal| ApiError::from(&refusal))?;
    Ok(Target {
        nodes: None,
        added_to: None,
    })
}

/// Validates a reassignment on a single node, whose shards clients may see as brokers.
fn reassign_shard(
    config: &ShardConfig,
    current: ShardId,
    replicas: &[BrokerId],
) -> Result<(), ApiError> {
    let shard = config.site().replica(replicas);
    let shard = shard.map_err(|error| ApiError::from(&error))?;
    // Shard 0's broker id also identifies the node, which already has the partition.
    if shard == current || shard == ShardId::ZERO {
        return Ok(());
    }
    let message = "a reassignment cannot move partitions between the shards of a node";
    Err(ApiError::new(ErrorCode::InvalidReplicaAssignment, message))
}

impl ReassignCall {
    /// Builds the response, given the outcomes of the proposed commands.
    pub fn finish(mut self, outcomes: &[Outcome]) -> AlterPartitionReassignmentsResponse {
        for (places, outcome) in self.proposed.iter().zip(outcomes) {
            let Err(refusal) = outcome else { continue };
            if *refusal == Refusal::Unchanged {
                continue;
            }
            if matches!(
                refusal,
                Refusal::Outdated | Refusal::NoController | Refusal::Superseded
            ) {
                // The command was delayed. Clients repeat the request after this error.
                self.response.error_code = ErrorCode::NotController.code();
            }
            for (topic, partition) in places {
                let results = &mut self.response.responses[*topic].partitions;
                set_error(&mut results[*partition], refusal.into());
            }
        }
        self.response
    }
}

/// Adds a partition to the last range, or starts a new one. `result` is its index in the response.
fn extend(
    ranges: &mut Vec<PartitionRange>,
    topic: &Arc<Topic>,
    (index, target): (i32, Target),
    result: (usize, usize),
) {
    let last = ranges.last_mut();
    match last.filter(|it| it.can_extend(topic.id, index, &target)) {
        Some(range) => {
            range.replicas.push(target.nodes);
            range.results.push(result);
        }
        None => ranges.push(PartitionRange {
            topic: topic.clone(),
            first: index,
            added_to: target.added_to,
            replicas: vec![target.nodes],
            results: vec![result],
        }),
    }
}

/// Returns a topic's ongoing reassignments, limited to the partitions in `among` if given.
fn ongoing(metadata: &Metadata, topic: &Topic, among: Option<&[i32]>) -> OngoingTopicReassignment {
    let ids = |nodes: &[NodeId]| nodes.iter().map(|it| it.broker_id().into()).collect();
    let ongoing = |place: PartitionLocation| {
        let set = metadata.set(place.set?).filter(|it| it.is_reassigning())?;
        let partition = OngoingPartitionReassignment::default()
            .with_partition_index(place.partition as i32)
            .with_replicas(ids(&set.nodes))
            .with_adding_replicas(ids(&set.adding()))
            .with_removing_replicas(ids(&set.removing()));
        Some(partition)
    };
    let partitions: Vec<_> = match among {
        None => topic.partitions().filter_map(ongoing).collect(),
        Some(among) => {
            let indexes = among.iter().filter_map(|index| u32::try_from(*index).ok());
            let places = indexes.filter_map(|index| topic.partition(index));
            places.filter_map(ongoing).collect()
        }
    };
    OngoingTopicReassignment::default()
        .with_partitions(partitions)
        .with_name(TopicName(StrBytes::from_string(topic.name.to_string())))
}

fn set_error(result: &mut ReassignablePartitionResponse, error: ApiError) {
    result.error_code = error.code.code();
    result.error_message = error.message;
}
