//! ElectLeaders 0-2 (KIP-460). A preferred election happens automatically once the preferred
//! replica is in the ISR; a request only makes it happen sooner. Unclean elections happen only on
//! request.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::steps::{ResultIndex, Steps, is_undecided, split_by_groups};
use crate::api::calls::Proposer;
use crate::api::error::{ApiError, invalid_request};
use crate::api::fields::{WithError, text};
use crate::machine::Shard;
use crate::message::{Outcome, RequestContext};
use crate::view::BrokerView;
use thalweg_cluster::{Command, Metadata, NoCandidate, PartitionLocation, ReplicaSet, Topic, Uuid};
use thalweg_wire::ErrorCode;
use thalweg_wire::messages::elect_leaders_response::{PartitionResult, ReplicaElectionResult};
use thalweg_wire::messages::{ElectLeadersRequest, ElectLeadersResponse, TopicName};

/// The `election_type` of a preferred leader election.
const PREFERRED: i8 = 0;
const UNCLEAN: i8 = 1;
/// The first version whose response has a top-level error code.
const ERROR_SINCE: i16 = 1;

/// The partitions that need an election, by topic id.
type Wanted = BTreeMap<Uuid, Vec<(PartitionLocation, ResultIndex)>>;

/// An ElectLeaders that waits for the controller.
#[derive(Debug)]
pub struct ElectLeadersCall {
    pub context: RequestContext,
    kind: i8,
    /// The response so far. Partitions with a pending election have no error yet.
    response: ElectLeadersResponse,
    steps: Steps,
}

impl Shard {
    pub(in crate::api) fn elect_leaders(
        &mut self,
        context: RequestContext,
        request: ElectLeadersRequest,
    ) {
        let kind = request.election_type;
        let topics = match request.topic_partitions {
            Some(topics) => topics
                .into_iter()
                .map(|one| (one.topic, one.partitions))
                .collect(),
            None => all_to_elect(&self.view(), kind),
        };
        let mut wanted = Wanted::new();
        let results = topics
            .into_iter()
            .enumerate()
            .map(|(at, (topic, partitions))| {
                let found = self.metadata.topic_named(&topic);
                let results = partitions.into_iter().enumerate().map(|(result, index)| {
                    let checked = check_election(&self.view(), &found, index, kind);
                    if let (Ok(topic), Ok(location)) = (&found, &checked) {
                        wanted
                            .entry(topic.id)
                            .or_default()
                            .push((*location, (at, result)));
                    }
                    let error = checked.err().unwrap_or(ApiError::NONE);
                    PartitionResult::of_error(error).with_partition_id(index)
                });
                let results = results.collect();
                ReplicaElectionResult::default()
                    .with_topic(topic)
                    .with_partition_result(results)
            });
        let mut response =
            ElectLeadersResponse::default().with_replica_election_results(results.collect());
        if context.to.version >= ERROR_SINCE && !matches!(kind, PREFERRED | UNCLEAN) {
            response.error_code = ErrorCode::InvalidRequest.code();
        }
        let call = ElectLeadersCall {
            context,
            kind,
            response,
            steps: steps(kind, wanted),
        };
        self.continue_election(Box::new(call), &[]);
    }

    /// Takes the outcomes of a step. Then proposes the next one, or responds after the last.
    pub(in crate::api) fn continue_election(
        &mut self,
        mut call: Box<ElectLeadersCall>,
        outcomes: &[Outcome],
    ) {
        call.on_step_decided(&self.view(), outcomes);
        let (context, commands) = (call.context, call.steps.advance());
        if commands.is_empty() {
            self.respond(context, &call.response)
        } else {
            self.propose_step(context, commands, Proposer::ElectLeaders(call))
        }
    }
}

/// Lists the partitions of a request that names none. Kafka reports every topic then, with only
/// the partitions that needed an election.
fn all_to_elect(view: &BrokerView<'_>, kind: i8) -> Vec<(TopicName, Vec<i32>)> {
    let Some(metadata) = view.metadata.image() else {
        return Vec::new();
    };
    let needs_election = |location: &PartitionLocation| match kind {
        UNCLEAN => metadata.leader_of(*location).is_none(),
        PREFERRED => {
            let set = location.set.and_then(|set| metadata.set(set));
            set.is_some_and(|set| set.leader != Some(set.nodes[0]))
        }
        _ => false,
    };
    let listed = |topic: &Arc<Topic>| {
        let locations = topic.partitions().take_while(|_| view.cluster.is_some());
        let needed = locations.filter(needs_election);
        let name = TopicName(text(&topic.name));
        (name, needed.map(|it| it.partition as i32).collect())
    };
    metadata.topics().map(listed).collect()
}

/// Returns why a partition has no leader after its unclean election, if it has none.
fn unclean_failure(
    view: &BrokerView<'_>,
    topic: &Result<&Arc<Topic>, ApiError>,
    index: i32,
) -> Option<ApiError> {
    match check_election(view, topic, index, UNCLEAN) {
        Err(error) if error.code == ErrorCode::ElectionNotNeeded => None,
        Err(error) => Some(error),
        Ok(_) => {
            let message = "the replicas have changed during the election: try again";
            let code = ErrorCode::EligibleLeadersNotAvailable;
            Some(ApiError::new(code, message))
        }
    }
}

/// Returns the partition if an election is needed and possible, or else the error to report.
fn check_election(
    view: &BrokerView<'_>,
    topic: &Result<&Arc<Topic>, ApiError>,
    index: i32,
    kind: i8,
) -> Result<PartitionLocation, ApiError> {
    if !matches!(kind, PREFERRED | UNCLEAN) {
        let message = "unknown election type: preferred is 0, unclean is 1";
        return Err(invalid_request(message));
    }
    let found = topic.clone();
    let location = found.and_then(|topic| view.metadata.find_partition(topic, index))?;
    let metadata = view.cluster_metadata();
    if let Some(metadata) = metadata.filter(|_| kind == UNCLEAN) {
        return check_unclean(metadata, location).map(|()| location);
    }
    if let Some(metadata) = metadata
        && let Some(set) = location.set.and_then(|set| metadata.set(set))
    {
        return check_preferred(metadata, set).map(|()| location);
    }
    if metadata.is_some_and(|it| it.is_lost(location)) {
        let message = "the only disk that had the partition was lost";
        return Err(ApiError::new(
            ErrorCode::EligibleLeadersNotAvailable,
            message,
        ));
    }
    if view.metadata.is_leaderless(location.shard) {
        let code = match kind {
            PREFERRED => ErrorCode::PreferredLeaderNotAvailable,
            _ => ErrorCode::EligibleLeadersNotAvailable,
        };
        let message =
            "the journal of the only replica has failed; check the disk and restart the broker";
        return Err(ApiError::new(code, message));
    }
    let message = "the partition's only replica is its leader";
    Err(ApiError::new(ErrorCode::ElectionNotNeeded, message))
}

impl ElectLeadersCall {
    fn on_step_decided(&mut self, view: &BrokerView<'_>, outcomes: &[Outcome]) {
        // A preferred election is rejected if those replicas already lead or have left the ISR.
        let is_refused = outcomes.iter().any(Result::is_err);
        let mut refusals = outcomes.iter().filter_map(|outcome| outcome.as_ref().err());
        let undecided = refusals.find(|it| is_undecided(it)).map(ApiError::from);
        let mut decided = self.steps.proposed().concat();
        if undecided.is_some() {
            decided.extend(self.steps.abandon());
        }
        for (topic, partition) in decided {
            let topic = &mut self.response.replica_election_results[topic];
            let result = &mut topic.partition_result[partition];
            let error = match self.kind {
                UNCLEAN => {
                    let found = view.metadata.topic_named(&topic.topic);
                    unclean_failure(view, &found, result.partition_id)
                }
                _ => is_refused.then(|| ApiError::code_only(ErrorCode::ElectionNotNeeded)),
            };
            if let Some(error) = error.map(|it| undecided.clone().unwrap_or(it)) {
                result.set_error(error);
            }
        }
    }
}

/// Builds the commands of the elections.
fn steps(kind: i8, wanted: Wanted) -> Steps {
    let mut steps = Steps::default();
    if kind == PREFERRED && !wanted.is_empty() {
        let all = || wanted.values().flatten();
        let sets = BTreeSet::from_iter(all().filter_map(|(location, _)| location.set));
        let of = Some(sets.into_iter().collect());
        steps.push(
            Command::PreferLeaders { of },
            1,
            all().map(|it| it.1).collect(),
        );
        return steps;
    }
    for (id, mut all) in wanted {
        all.sort_by_key(|(location, _)| location.set);
        for part in split_by_groups(&all, |(location, _)| location.set) {
            let groups = part.chunk_by(|one, next| one.0.set == next.0.set).count();
            let (partitions, results) = part.iter().map(|(it, at)| (it.partition, *at)).unzip();
            steps.push(Command::ElectUnclean { id, partitions }, groups, results);
        }
    }
    steps
}

fn check_preferred(metadata: &Metadata, set: &ReplicaSet) -> Result<(), ApiError> {
    let first = set.nodes[0];
    if set.leader == Some(first) {
        let message = "the preferred replica is the leader";
        return Err(ApiError::new(ErrorCode::ElectionNotNeeded, message));
    }
    if !set.is_in_sync(first) || !metadata.is_live(first) {
        let message = "the preferred replica is not in sync";
        let code = ErrorCode::PreferredLeaderNotAvailable;
        return Err(ApiError::new(code, message));
    }
    Ok(())
}

fn check_unclean(metadata: &Metadata, location: PartitionLocation) -> Result<(), ApiError> {
    let message = match metadata.unclean_candidate(location) {
        Err(NoCandidate::HasLeader) => {
            let message = "the partition has a leader";
            return Err(ApiError::new(ErrorCode::ElectionNotNeeded, message));
        }
        Err(NoCandidate::AllOffline) => "no replica of the partition is running",
        Err(NoCandidate::ReportMissing) => "the replicas are reconciling their logs: try again",
        Ok(_) => return Ok(()),
    };
    let code = ErrorCode::EligibleLeadersNotAvailable;
    Err(ApiError::new(code, message))
}
