//! AlterPartitionReassignments 0-1 and ListPartitionReassignments 0 (KIP-455).

use std::collections::BTreeMap;
use std::sync::Arc;

use super::steps::{ResultIndex, Steps, is_undecided, split_by_groups};
use crate::api::calls::Proposer;
use crate::api::error::ApiError;
use crate::api::fields::{WithError, text};
use crate::config::ShardConfig;
use crate::machine::Shard;
use crate::message::{Outcome, RequestContext};
use crate::view::BrokerView;
use thalweg_admin::replicas::PlacementContext;
use thalweg_base::{NodeId, ShardId};
use thalweg_cluster::{
    Command, Metadata, PartitionLocation, Placement, ReassignedPartitions, Refusal, ReplicaSet,
    Replicas, Topic,
};
use thalweg_wire::ErrorCode;
use thalweg_wire::codes::BALANCE;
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

/// The first version whose response echoes `allow_replication_factor_change`.
const FACTOR_SINCE: i16 = 1;

/// An AlterPartitionReassignments that waits for the controller.
#[derive(Debug)]
pub struct ReassignCall {
    pub context: RequestContext,
    response: AlterPartitionReassignmentsResponse,
    steps: Steps,
}

/// What a request asks for one partition.
struct Target {
    /// The new replicas, or `None` to cancel the reassignment.
    nodes: Option<Vec<NodeId>>,
}

/// The valid reassignments of one topic in a request. Partitions with the same replica set and the
/// same new replicas form a group, which is validated once.
#[derive(Default)]
struct TopicPlan {
    /// The target of each group.
    targets: Vec<Target>,
    moves: Vec<PartitionMove>,
}

struct PartitionMove {
    group: usize,
    partition: u32,
    result: ResultIndex,
}

impl Shard {
    pub(in crate::api) fn list_reassignments(
        &mut self,
        context: RequestContext,
        request: ListPartitionReassignmentsRequest,
    ) {
        match request.unknown_tagged_fields.get(&BALANCE) {
            Some(tag) => self.balance(context, tag),
            None => self.respond(context, &list_ongoing(&self.view(), request)),
        }
    }

    pub(in crate::api) fn alter_reassignments(
        &mut self,
        context: RequestContext,
        request: AlterPartitionReassignmentsRequest,
    ) {
        if let Some(tag) = request.unknown_tagged_fields.get(&BALANCE) {
            return self.balance(context, tag);
        }
        let (view, may_grow) = (self.view(), request.allow_replication_factor_change);
        let mut steps = Steps::default();
        let mut responses = Vec::with_capacity(request.topics.len());
        for (at, topic) in request.topics.into_iter().enumerate() {
            let found = self.metadata.topic_named(&topic.name);
            let (mut plan, mut groups) = (TopicPlan::default(), BTreeMap::new());
            let mut results = Vec::with_capacity(topic.partitions.len());
            for wanted in &topic.partitions {
                let index = wanted.partition_index;
                let checked = found.clone().and_then(|topic| {
                    let location = view.metadata.find_partition(topic, index)?;
                    let group =
                        groups.entry((location.set, location.shard, wanted.replicas.as_deref()));
                    let check = || Ok(plan.add_group(reassign(&view, location, wanted, may_grow)?));
                    group.or_insert_with(check).clone()
                });
                let mut result = ReassignablePartitionResponse::default()
                    .with_partition_index(index)
                    .with_error_message(None);
                match checked {
                    Ok(group) => plan.moves.extend(group.map(|group| PartitionMove {
                        group,
                        partition: index as u32,
                        result: (at, results.len()),
                    })),
                    Err(error) => result.set_error(error),
                }
                results.push(result);
            }
            if let (Ok(topic), Some(cluster)) = (found, view.placement_context()) {
                plan.into_commands(cluster, topic, &mut steps);
            }
            let result = ReassignableTopicResponse::default().with_name(topic.name);
            responses.push(result.with_partitions(results));
        }
        let mut response = AlterPartitionReassignmentsResponse::default()
            .with_error_message(None)
            .with_responses(responses);
        if context.to.version >= FACTOR_SINCE {
            response.allow_replication_factor_change = may_grow;
        }
        let call = ReassignCall {
            context,
            response,
            steps,
        };
        self.continue_reassignment(Box::new(call), &[]);
    }

    /// Takes the outcomes of a step. Then proposes the next one, or responds after the last.
    pub(in crate::api) fn continue_reassignment(
        &mut self,
        mut call: Box<ReassignCall>,
        outcomes: &[Outcome],
    ) {
        call.on_step_decided(outcomes);
        let (context, commands) = (call.context, call.steps.advance());
        if commands.is_empty() {
            self.respond(context, &call.response)
        } else {
            self.propose_step(context, commands, Proposer::Reassign(call))
        }
    }
}

impl TopicPlan {
    fn add_group(&mut self, target: Option<Target>) -> Option<usize> {
        self.targets.push(target?);
        Some(self.targets.len() - 1)
    }

    fn into_commands(mut self, cluster: PlacementContext<'_>, topic: &Topic, steps: &mut Steps) {
        let factor = Replicas::Factor(u16::MAX);
        let kind = match cluster.placement(factor, &topic.overrides, topic.is_internal()) {
            Placement::Replicated { kind, .. } => kind,
            other => unreachable!("a replication factor is placed as {other:?}"),
        };
        self.moves.sort_by_key(|it| it.group);
        for moves in split_by_groups(&self.moves, |it| it.group) {
            let groups = moves.chunk_by(|one, next| one.group == next.group);
            let groups = Vec::from_iter(groups.map(|moves| ReassignedPartitions {
                replicas: self.targets[moves[0].group].nodes.clone(),
                partitions: moves.iter().map(|it| it.partition).collect(),
            }));
            let (id, count, kind) = (topic.id, groups.len(), kind.clone());
            let results = moves.iter().map(|it| it.result).collect();
            steps.push(Command::ReassignListed { id, groups, kind }, count, results);
        }
    }
}

fn list_ongoing(
    view: &BrokerView<'_>,
    request: ListPartitionReassignmentsRequest,
) -> ListPartitionReassignmentsResponse {
    let metadata = view.cluster_metadata();
    // Usually no reassignment is in progress, so avoid scanning up to 140,000 partitions.
    let metadata = metadata.filter(|it| it.sets().any(|set| set.is_reassigning()));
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
    location: PartitionLocation,
    wanted: &ReassignablePartition,
    may_grow: bool,
) -> Result<Option<Target>, ApiError> {
    let cluster = view.placement_context();
    let set = cluster.and_then(|it| it.known.set(location.set?));
    let Some(replicas) = &wanted.replicas else {
        return cancel(view.cluster_metadata().zip(set), location).map(Some);
    };
    let Some(cluster) = cluster else {
        return reassign_shard(view.config, location.shard, replicas).map(|()| None);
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
    let possible = cluster.known.check_replicas(location, &nodes);
    possible.map_err(|refusal| ApiError::from(&refusal))?;
    Ok(Some(Target { nodes: Some(nodes) }))
}

/// Validates the cancellation of a partition's reassignment.
fn cancel(
    state: Option<(&Metadata, &Arc<ReplicaSet>)>,
    location: PartitionLocation,
) -> Result<Target, ApiError> {
    let Some((metadata, set)) = state.filter(|(_, set)| set.is_reassigning()) else {
        let message = "no reassignment is in progress";
        return Err(ApiError::new(ErrorCode::NoReassignmentInProgress, message));
    };
    let possible = metadata.check_replicas(location, &set.former());
    possible.map_err(|refusal| ApiError::from(&refusal))?;
    Ok(Target { nodes: None })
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
    fn on_step_decided(&mut self, outcomes: &[Outcome]) {
        let mut fail = |(topic, partition): ResultIndex, error: ApiError| {
            self.response.responses[topic].partitions[partition].set_error(error);
        };
        let refusals = || outcomes.iter().map(|outcome| outcome.as_ref().err());
        for (results, refusal) in self.steps.proposed().iter().zip(refusals()) {
            if let Some(error) = refusal
                .filter(|it| **it != Refusal::Unchanged)
                .map(ApiError::from)
            {
                results.iter().for_each(|it| fail(*it, error.clone()));
            }
        }
        if let Some(error) = refusals()
            .flatten()
            .find(|it| is_undecided(it))
            .map(ApiError::from)
        {
            self.steps.abandon().for_each(|it| fail(it, error.clone()));
        }
        let is_delayed = |refusal: &Refusal| {
            matches!(
                refusal,
                Refusal::Outdated | Refusal::NoController | Refusal::Superseded
            )
        };
        if refusals().flatten().any(is_delayed) {
            // Clients repeat the request after this error.
            self.response.error_code = ErrorCode::NotController.code();
        }
    }
}

/// Returns a topic's ongoing reassignments, limited to the partitions in `among` if given.
fn ongoing(metadata: &Metadata, topic: &Topic, among: Option<&[i32]>) -> OngoingTopicReassignment {
    let ids = |nodes: &[NodeId]| nodes.iter().map(|it| it.broker_id().into()).collect();
    let of_set = |set: &Arc<ReplicaSet>| {
        OngoingPartitionReassignment::default()
            .with_replicas(ids(&set.nodes))
            .with_adding_replicas(ids(&set.adding()))
            .with_removing_replicas(ids(&set.removing()))
    };
    let mut of_sets = BTreeMap::new();
    let ongoing = |location: PartitionLocation| {
        let set = metadata
            .set(location.set?)
            .filter(|it| it.is_reassigning())?;
        let entry = of_sets.entry(set.id).or_insert_with(|| of_set(set));
        Some(
            entry
                .clone()
                .with_partition_index(location.partition as i32),
        )
    };
    let partitions: Vec<_> = match among {
        None => topic.partitions().filter_map(ongoing).collect(),
        Some(among) => {
            let indexes = among.iter().filter_map(|index| u32::try_from(*index).ok());
            let locations = indexes.filter_map(|index| topic.partition(index));
            locations.filter_map(ongoing).collect()
        }
    };
    OngoingTopicReassignment::default()
        .with_partitions(partitions)
        .with_name(TopicName(text(&topic.name)))
}
