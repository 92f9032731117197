//! CreateTopics 2-7: validated here, decided by the controller, answered when every shard has
//! applied it.

use std::borrow::Cow;
use std::sync::Arc;

use super::memory::TopicMemory;
use super::tiering::complete_tiering;
use crate::api::calls::Proposer;
use crate::api::error::ApiError;
use crate::api::fields::{WithError, dedup_by_name, text_of};
use crate::api::proposal::ProposalCall;
use crate::machine::Shard;
use crate::message::{Outcome, RequestContext};
use crate::view::BrokerView;
use thalweg_admin::creation::creation;
use thalweg_admin::description::describe_topic;
use thalweg_base::limits::CREATED_TOPICS_MAX;
use thalweg_cluster::Uuid;
use thalweg_cluster::{ChangeKind, Command, Metadata, Refusal, Topic};
use thalweg_wire::awaited::Awaited;
use thalweg_wire::messages::create_topics_request::CreatableTopic;
use thalweg_wire::messages::create_topics_response::{CreatableTopicConfigs, CreatableTopicResult};
use thalweg_wire::messages::{CreateTopicsRequest, CreateTopicsResponse};
use thalweg_wire::{ErrorCode, StrBytes};

/// The first version whose response has partition count, replication factor and configs.
const DETAILS_SINCE: i16 = 5;

/// A CreateTopics that waits for the controller.
pub type CreateTopicsCall = ProposalCall<CreatableTopicResult>;

/// A topic that was created, or that a dry run predicts.
pub(in crate::api) struct Created {
    topic: Arc<Topic>,
    replication_factor: i16,
}

impl Created {
    /// Describes a topic creation. `metadata` must have the replica sets of the topic.
    fn of(change: &ChangeKind, metadata: Option<&Metadata>) -> Self {
        let ChangeKind::Topic { topic, .. } = change else {
            unreachable!("expected a topic creation: {change:?}")
        };
        let set = metadata.and_then(|it| it.set(topic.partition(0)?.set?));
        Self {
            topic: Arc::clone(topic),
            replication_factor: set.map_or(1, |set| set.nodes.len() as i16),
        }
    }

    pub fn partitions(&self) -> u32 {
        self.topic.partition_count()
    }
}

impl Shard {
    pub(in crate::api) fn create_topics(
        &mut self,
        context: RequestContext,
        request: CreateTopicsRequest,
    ) {
        let mut call = CreateTopicsCall::new(context);
        let (mut commands, mut memory) = (Vec::new(), TopicMemory::of(&self.view()));
        let too_many = request.topics.len() > CREATED_TOPICS_MAX;
        for (topic, is_repeated) in dedup_by_name(request.topics, |topic| topic.name.0.clone()) {
            let decided = if is_repeated {
                Err(ApiError::duplicate_topic(&topic.name))
            } else if too_many {
                let message = format!("more than {CREATED_TOPICS_MAX} topics in one request");
                Err(ApiError::new(ErrorCode::PolicyViolation, message))
            } else {
                let id = self.turn.new_topic_id();
                create_topic_command(&self.view(), &topic, id, &mut memory)
            };
            let mut result = CreatableTopicResult::default().with_name(topic.name);
            let command = decided.and_then(|(command, created)| {
                if request.validate_only {
                    describe_created(&self.view(), &mut result, &created, context.to.version);
                    return Ok(None);
                }
                self.charge_mutation(context, created.partitions())?;
                Ok(Some(command))
            });
            commands.extend(call.add(result, command));
        }
        if commands.is_empty() {
            return self.respond(context, &call.finish(&self.view(), &[]));
        }
        call.config_memory = Some(memory.configs.taken);
        self.propose_placed(commands, Proposer::CreateTopics(Box::new(call)));
    }
}

/// Builds the command that creates the topic, and predicts its outcome from this shard's
/// metadata. The controller has the final decision.
pub(in crate::api) fn create_topic_command(
    view: &BrokerView<'_>,
    topic: &CreatableTopic,
    id: Uuid,
    memory: &mut TopicMemory,
) -> Result<(Command, Created), ApiError> {
    let metadata = view.metadata.loaded()?;
    // Checked first, as in Kafka: create-if-absent clients ignore only TOPIC_ALREADY_EXISTS.
    let named = metadata.check_new_name(&topic.name);
    named.map_err(|refusal| ApiError::from(&refusal))?;
    let (mut site, context) = (view.config.site(), view.placement_context());
    // `listed` follows a registration only with the next tick.
    let brokers = metadata.brokers().count();
    site.nodes = context.map_or(site.nodes, |it| it.listed.max(brokers) as u16);
    let command = creation(topic, id, site, context);
    let mut command = command.map_err(|error| ApiError::from(&error))?;
    complete_tiering(&mut command, view.config, view.metadata, || id)?;
    let explain = |refusal| explain_refusal(view, &refusal);
    let prepared = with_missing_sets(view, metadata, &command).map_err(explain)?;
    let change = prepared.decide(&command).map_err(explain)?;
    let created = Created::of(&change.kind, Some(&prepared));
    // The second client that creates a topic must get TOPIC_ALREADY_EXISTS from the controller.
    if !view.proposed.total.topics.contains(topic.name.as_str()) {
        memory.configs.take(metadata, &change.kind)?;
        memory.take_topic(created.partitions())?;
    }
    Ok((command, created))
}

/// Returns the metadata for a dry run of `command`, in which the replica sets that it needs exist.
pub(super) fn with_missing_sets<'a>(
    view: &BrokerView<'_>,
    metadata: &'a Metadata,
    command: &Command,
) -> Result<Cow<'a, Metadata>, Refusal> {
    let mut prepared = Cow::Borrowed(metadata);
    if let Some(sets) = view.missing_sets(command) {
        prepared.to_mut().apply(&sets)?;
    }
    Ok(prepared)
}

/// Converts a refusal to an API error. If nodes are too few, names those that never registered.
fn explain_refusal(view: &BrokerView<'_>, refusal: &Refusal) -> ApiError {
    let never_seen = view.never_seen();
    match refusal {
        Refusal::TooFewNodes { found, live } if !never_seen.is_empty() => {
            let missing = Awaited::list(&never_seen);
            let message = format!(
                "{found} replicas need as many nodes, and there are {live}: start {missing}, \
                     or ask for fewer replicas"
            );
            ApiError::new(ErrorCode::InvalidReplicationFactor, message)
        }
        _ => refusal.into(),
    }
}

impl CreateTopicsCall {
    /// Builds the response, given the outcomes of the proposed commands.
    pub fn finish(mut self, view: &BrokerView<'_>, outcomes: &[Outcome]) -> CreateTopicsResponse {
        let version = self.context.to.version;
        for (index, outcome) in outcomes.iter().enumerate() {
            if let Ok(change) = outcome {
                let created = Created::of(&change.kind, view.cluster_metadata());
                describe_created(view, self.proposed_mut(index), &created, version);
            }
        }
        let topics = self.entries(outcomes, CreatableTopicResult::with_error);
        CreateTopicsResponse::default().with_topics(topics)
    }
}

fn describe_created(
    view: &BrokerView<'_>,
    result: &mut CreatableTopicResult,
    created: &Created,
    version: i16,
) {
    result.topic_id = created.topic.id;
    if version < DETAILS_SINCE {
        return;
    }
    result.num_partitions = created.partitions() as i32;
    result.replication_factor = created.replication_factor;
    let broker = view.metadata.broker_config(view.config);
    let configs = describe_topic(&created.topic.overrides, broker, None).map(|one| {
        CreatableTopicConfigs::default()
            .with_name(text_of(one.name))
            .with_value(one.value.map(StrBytes::from_string))
            .with_config_source(one.source as i8)
    });
    result.configs = Some(configs.collect());
}
