//! DeleteTopics 1-6: by name, and from version 6 on by id too.

use crate::api::calls::Proposer;
use crate::api::error::{ApiError, invalid_request};
use crate::api::fields::{dedup_by_name, text};
use crate::api::proposal::ProposalCall;
use crate::machine::Shard;
use crate::message::{Outcome, RequestContext};
use crate::view::BrokerView;
use thalweg_cluster::{Command, Uuid};
use thalweg_wire::messages::delete_topics_request::DeleteTopicState;
use thalweg_wire::messages::delete_topics_response::DeletableTopicResult;
use thalweg_wire::messages::{DeleteTopicsRequest, DeleteTopicsResponse, TopicName};
use thalweg_wire::{ErrorCode, StrBytes};

/// The first version whose request has `topics` instead of `topic_names`.
const IDS_SINCE: i16 = 6;

/// A DeleteTopics that waits for the controller.
pub type DeleteTopicsCall = ProposalCall<DeleteTopicState>;

impl Shard {
    pub(in crate::api) fn delete_topics(
        &mut self,
        context: RequestContext,
        request: DeleteTopicsRequest,
    ) {
        let named = |name| DeleteTopicState::default().with_name(Some(name));
        let topics = if context.to.version >= IDS_SINCE {
            request.topics
        } else {
            request.topic_names.into_iter().map(named).collect()
        };
        let mut call = DeleteTopicsCall::new(context);
        let mut commands = Vec::new();
        for (mut topic, is_repeated) in dedup_by_name(topics, name_or_id) {
            let deletion = match &topic.name {
                _ if !is_repeated => check_topic_deletion(&self.view(), &topic),
                Some(name) => Err(ApiError::duplicate_topic(name)),
                None => Err(ApiError::duplicate(format!("topic id {}", topic.topic_id))),
            };
            let deletion = deletion.and_then(|(name, id)| {
                let partitions = self.metadata.topic_named(&name)?.partition_count();
                self.charge_mutation(context, partitions)?;
                (topic.name, topic.topic_id) = (Some(name), id);
                Ok(Some(Command::DeleteTopic { id }))
            });
            commands.extend(call.add(topic, deletion));
        }
        if commands.is_empty() {
            return self.respond(context, &call.finish(&[]));
        }
        self.propose(commands, Proposer::DeleteTopics(Box::new(call)));
    }
}

fn check_topic_deletion(
    view: &BrokerView<'_>,
    topic: &DeleteTopicState,
) -> Result<(TopicName, Uuid), ApiError> {
    if !view.config.defaults.delete_topics {
        let message = "delete.topic.enable is false on this broker";
        return Err(ApiError::new(ErrorCode::TopicDeletionDisabled, message));
    }
    let found = match (&topic.name, topic.topic_id.is_nil()) {
        (Some(name), true) => view.metadata.topic_named(name)?,
        (None, false) => view.metadata.find_topic("", topic.topic_id)?,
        (Some(_), false) | (None, true) => {
            let message = "give each topic either a name or an id";
            return Err(invalid_request(message));
        }
    };
    if found.is_internal() {
        let message = format!("{} is an internal topic and cannot be deleted", found.name);
        return Err(invalid_request(message));
    }
    let name = TopicName(text(&found.name));
    Ok((name, found.id))
}

impl DeleteTopicsCall {
    /// Builds the response, given the outcomes of the proposed commands.
    pub fn finish(self, outcomes: &[Outcome]) -> DeleteTopicsResponse {
        let entry = |it: DeleteTopicState, error| topic_result(it.name, it.topic_id, error);
        DeleteTopicsResponse::default().with_responses(self.entries(outcomes, entry))
    }
}

/// Identifies a topic of the request, to find duplicates.
fn name_or_id(topic: &DeleteTopicState) -> StrBytes {
    let name = topic.name.as_ref().map(|name| name.0.clone());
    name.unwrap_or_else(|| StrBytes::from_string(format!("id {}", topic.topic_id)))
}

pub fn topic_result(name: Option<TopicName>, id: Uuid, error: ApiError) -> DeletableTopicResult {
    DeletableTopicResult::default()
        .with_name(name)
        .with_topic_id(id)
        .with_error_code(error.code.code())
        .with_error_message(error.message)
}
