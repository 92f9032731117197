//! CreateTopics 2-7: validated here, decided by the controller, answered when every shard has
//! applied it.

use crate::api::calls::Call;
use crate::api::error::ApiError;
use crate::api::fields::{Named, dedup_by_name, text_of};
use crate::config::awaited::Awaited;
use crate::machine::Shard;
use crate::message::{Outcome, RequestContext};
use thalweg_admin::InForce;
use thalweg_admin::creation::creation;
use thalweg_admin::description::describe_topic;
use thalweg_base::Quoted;
use thalweg_base::limits::CREATED_TOPICS_MAX;
use thalweg_cluster::{Change, ChangeKind, Command, Metadata, Refusal, Topic};
use thalweg_wire::messages::create_topics_request::CreatableTopic;
use thalweg_wire::messages::create_topics_response::{CreatableTopicConfigs, CreatableTopicResult};
use thalweg_wire::messages::{CreateTopicsRequest, CreateTopicsResponse};
use thalweg_wire::{ErrorCode, StrBytes, reply};

/// The first version whose response has partition count, replication factor and configs.
const DETAILS_SINCE: i16 = 5;

/// A CreateTopics that waits for the controller.
#[derive(Debug)]
pub struct CreateTopicsCall {
    context: RequestContext,
    results: Vec<CreatableTopicResult>,
    /// The index of the result that each proposed command belongs to.
    proposed: Vec<usize>,
}

impl Shard {
    pub(in crate::api) fn create_topics(
        &mut self,
        context: RequestContext,
        request: CreateTopicsRequest,
    ) {
        let mut call = CreateTopicsCall {
            context,
            results: Vec::with_capacity(request.topics.len()),
            proposed: Vec::new(),
        };
        let mut commands = Vec::new();
        let too_many = request.topics.len() > CREATED_TOPICS_MAX;
        for named in dedup_by_name(request.topics, |topic| topic.name.0.clone()) {
            let (topic, decided) = match named {
                Named::Once(topic) if too_many => {
                    let message = format!("more than {CREATED_TOPICS_MAX} topics in one request");
                    let error = ApiError::new(ErrorCode::PolicyViolation, message);
                    (topic, Err(error))
                }
                Named::Once(topic) => {
                    let decided = self.create_topic_command(&topic);
                    (topic, decided)
                }
                Named::Repeatedly(topic) => {
                    let name = format!("topic {}", Quoted(&topic.name));
                    (topic, Err(ApiError::duplicate(name)))
                }
            };
            let mut result = CreatableTopicResult::default()
                .with_name(topic.name)
                .with_error_message(None);
            match decided {
                Ok((_, kind)) if request.validate_only => {
                    self.describe_created(&mut result, &kind, context.to.version);
                }
                Ok((command, _)) => {
                    call.proposed.push(call.results.len());
                    commands.push(command);
                }
                Err(error) => set_error(&mut result, error),
            }
            call.results.push(result);
        }
        if commands.is_empty() {
            return self.reply_to_create_topics(call);
        }
        self.propose_placed(commands, Call::CreateTopics(Box::new(call)));
    }

    /// Responds to CreateTopics once the controller has decided and all shards have applied it.
    pub(crate) fn topics_created(&mut self, mut call: CreateTopicsCall, outcomes: &[Outcome]) {
        let version = call.context.to.version;
        for (place, outcome) in call.proposed.iter().zip(outcomes) {
            let result = &mut call.results[*place];
            match outcome {
                Ok(change) => self.describe_created(result, &change.kind, version),
                Err(refusal) => set_error(result, refusal.into()),
            }
        }
        self.reply_to_create_topics(call);
    }

    fn reply_to_create_topics(&mut self, call: CreateTopicsCall) {
        let response = CreateTopicsResponse::default().with_topics(call.results);
        let frame = reply::encode(call.context.to, &response);
        self.send_reply(call.context, frame.map(|frame| vec![frame]));
    }

    /// Builds the command that creates the topic, and predicts its outcome from this shard's
    /// metadata. The controller has the final decision.
    pub(in crate::api) fn create_topic_command(
        &mut self,
        topic: &CreatableTopic,
    ) -> Result<(Command, ChangeKind), ApiError> {
        let id = self.new_topic_id();
        let message = "this broker is starting and has no metadata yet; try again";
        let not_ready = ApiError::new(ErrorCode::CoordinatorLoadInProgress, message);
        let metadata = self.metadata.known().ok_or(not_ready)?;
        // Checked first, as in Kafka: create-if-absent clients ignore only TOPIC_ALREADY_EXISTS.
        let named = metadata.check_new_name(&topic.name);
        named.map_err(|refusal| ApiError::from(&refusal))?;
        let command = creation(topic, id, self.config.site(), self.placement_context());
        let command = command.map_err(|error| ApiError::from(&error))?;
        let change = self.dry_run(metadata, &command);
        let change = change.map_err(|refusal| self.explain_refusal(&refusal))?;
        Ok((command, change.kind))
    }

    /// Predicts a command's outcome, assuming that the replica sets it needs are created first.
    pub(super) fn dry_run(
        &self,
        metadata: &Metadata,
        command: &Command,
    ) -> Result<Change, Refusal> {
        let Some(sets) = self.missing_sets(command) else {
            let decided = metadata.decide(command);
            // If no replica set can be created for lack of nodes, report that cause.
            let has_no_set = matches!(decided, Err(Refusal::UnknownShard { shard: None }));
            let why = self.sets_of(command).filter(|_| has_no_set);
            let why = why.and_then(|sets| metadata.decide(&sets).err());
            let why = why.filter(|why| matches!(why, Refusal::TooFewNodes { .. }));
            return why.map_or(decided, Err);
        };
        let mut ahead = metadata.clone();
        ahead.apply(&sets)?;
        ahead.decide(command)
    }

    /// Converts a refusal to an API error. If nodes are too few, names those that never registered.
    fn explain_refusal(&self, refusal: &Refusal) -> ApiError {
        let never_seen = self.never_seen();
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

    fn describe_created(
        &self,
        result: &mut CreatableTopicResult,
        created: &ChangeKind,
        version: i16,
    ) {
        match created {
            ChangeKind::Topic { topic, .. } => {
                let cluster = self.metadata.known().filter(|_| self.nodes.is_some());
                let set = topic.partition(0).and_then(|place| place.set);
                let set = cluster.and_then(|metadata| metadata.set(set?));
                let replicas = set.map_or(1, |set| set.nodes.len() as i16);
                let broker = self.metadata.broker_config(&self.config);
                describe_created(result, (topic, replicas), broker, version)
            }
            ChangeKind::Moved { .. }
            | ChangeKind::BrokerConfig { .. }
            | ChangeKind::GroupConfig { .. }
            | ChangeKind::ClusterNamed { .. }
            | ChangeKind::NodeRegistered { .. }
            | ChangeKind::LeadersElected { .. }
            | ChangeKind::ProducerIds { .. }
            | ChangeKind::RetentionClock { .. }
            | ChangeKind::QuorumMoved
            | ChangeKind::Membership(_) => {
                unreachable!("expected a topic creation: {created:?}")
            }
        }
    }
}

fn set_error(result: &mut CreatableTopicResult, error: ApiError) {
    result.error_code = error.code.code();
    result.error_message = error.message;
    result.num_partitions = -1;
    result.replication_factor = -1;
    result.configs = Some(Vec::new());
}

fn describe_created(
    result: &mut CreatableTopicResult,
    (created, replicas): (&Topic, i16),
    broker: InForce<'_>,
    version: i16,
) {
    result.topic_id = created.id;
    if version < DETAILS_SINCE {
        return;
    }
    result.num_partitions = created.partition_count() as i32;
    result.replication_factor = replicas;
    let configs = describe_topic(&created.overrides, broker, None).map(|one| {
        CreatableTopicConfigs::default()
            .with_name(text_of(one.name))
            .with_value(one.value.map(StrBytes::from_string))
            .with_config_source(one.source as i8)
    });
    result.configs = Some(configs.collect());
}
