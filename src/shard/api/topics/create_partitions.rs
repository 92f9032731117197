//! CreatePartitions 0-3: validated here, decided by the controller, answered when every shard has
//! applied it.

use super::create_topics::with_missing_sets;
use super::memory::TopicMemory;
use crate::api::calls::Proposer;
use crate::api::error::{ApiError, invalid_request};
use crate::api::fields::{WithError, dedup_by_name};
use crate::api::proposal::ProposalCall;
use crate::machine::Shard;
use crate::message::{Outcome, RequestContext};
use crate::view::BrokerView;
use thalweg_admin::growth::growth;
use thalweg_cluster::Command;
use thalweg_wire::messages::create_partitions_request::CreatePartitionsTopic;
use thalweg_wire::messages::create_partitions_response::CreatePartitionsTopicResult;
use thalweg_wire::messages::{CreatePartitionsRequest, CreatePartitionsResponse, TopicName};

/// A CreatePartitions that waits for the controller.
pub type CreatePartitionsCall = ProposalCall<TopicName>;

impl Shard {
    pub(in crate::api) fn create_partitions(
        &mut self,
        context: RequestContext,
        request: CreatePartitionsRequest,
    ) {
        let mut call = CreatePartitionsCall::new(context);
        let (mut commands, mut memory) = (Vec::new(), TopicMemory::of(&self.view()));
        for (topic, is_repeated) in dedup_by_name(request.topics, |it| it.name.0.clone()) {
            let command = if is_repeated {
                Err(ApiError::duplicate_topic(&topic.name))
            } else {
                create_partitions_command(&self.view(), &topic)
            };
            let command = command.and_then(|command| {
                let existing = self.metadata.topic_named(&topic.name)?.partition_count();
                let added = topic.count.unsigned_abs().saturating_sub(existing);
                memory.take_partitions(added)?;
                if !request.validate_only {
                    self.charge_mutation(context, added)?;
                }
                Ok((!request.validate_only).then_some(command))
            });
            commands.extend(call.add(topic.name, command));
        }
        if commands.is_empty() {
            return self.respond(context, &call.finish(&[]));
        }
        self.propose_placed(commands, Proposer::CreatePartitions(Box::new(call)));
    }
}

/// Builds the command that adds partitions, validated against this shard's metadata.
fn create_partitions_command(
    view: &BrokerView<'_>,
    topic: &CreatePartitionsTopic,
) -> Result<Command, ApiError> {
    let metadata = view.metadata.loaded()?;
    let found = metadata.topic(&topic.name);
    if let Some(internal) = found.filter(|topic| topic.is_internal()) {
        let message = format!(
            "{} is an internal topic and keeps its partitions: groups would lose their offsets",
            internal.name
        );
        return Err(invalid_request(message));
    }
    let command = growth(
        topic,
        metadata,
        view.config.site(),
        view.placement_context(),
    );
    let command = command.map_err(|error| ApiError::from(&error))?;
    let decided = with_missing_sets(view, metadata, &command).and_then(|it| it.decide(&command));
    decided.map_err(|refusal| ApiError::from(&refusal))?;
    Ok(command)
}

impl CreatePartitionsCall {
    /// Builds the response, given the outcomes of the proposed commands.
    pub fn finish(self, outcomes: &[Outcome]) -> CreatePartitionsResponse {
        CreatePartitionsResponse::default().with_results(self.entries(outcomes, topic_result))
    }
}

pub fn topic_result(name: TopicName, error: ApiError) -> CreatePartitionsTopicResult {
    CreatePartitionsTopicResult::of_error(error).with_name(name)
}
