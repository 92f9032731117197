//! CreatePartitions 0-3: validated here, decided by the controller, answered when every shard has
//! applied it.

use super::create_topics::dry_run;
use super::memory::TopicMemory;
use crate::api::calls::Proposer;
use crate::api::error::{ApiError, invalid_request};
use crate::api::fields::dedup_by_name;
use crate::machine::Shard;
use crate::message::{Outcome, RequestContext};
use crate::view::BrokerView;
use thalweg_admin::growth::growth;
use thalweg_cluster::Command;
use thalweg_wire::messages::create_partitions_request::CreatePartitionsTopic;
use thalweg_wire::messages::create_partitions_response::CreatePartitionsTopicResult;
use thalweg_wire::messages::{CreatePartitionsRequest, CreatePartitionsResponse};

/// A CreatePartitions that waits for the controller.
#[derive(Debug)]
pub struct CreatePartitionsCall {
    pub context: RequestContext,
    results: Vec<CreatePartitionsTopicResult>,
    /// The index of the result that each proposed command belongs to.
    proposed: Vec<usize>,
}

impl Shard {
    pub(in crate::api) fn create_partitions(
        &mut self,
        context: RequestContext,
        request: CreatePartitionsRequest,
    ) {
        let mut call = CreatePartitionsCall {
            context,
            results: Vec::with_capacity(request.topics.len()),
            proposed: Vec::new(),
        };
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
                Ok(command)
            });
            let mut result = CreatePartitionsTopicResult::default().with_name(topic.name);
            match command {
                Ok(_) if request.validate_only => {}
                Ok(command) => {
                    call.proposed.push(call.results.len());
                    commands.push(command);
                }
                Err(error) => set_error(&mut result, error),
            }
            call.results.push(result);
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
    let decided = dry_run(view, metadata, &command);
    decided.map_err(|refusal| ApiError::from(&refusal))?;
    Ok(command)
}

impl CreatePartitionsCall {
    /// Builds the response, given the outcomes of the proposed commands.
    pub fn finish(mut self, outcomes: &[Outcome]) -> CreatePartitionsResponse {
        for (index, outcome) in self.proposed.iter().zip(outcomes) {
            if let Err(refusal) = outcome {
                set_error(&mut self.results[*index], refusal.into());
            }
        }
        CreatePartitionsResponse::default().with_results(self.results)
    }
}

fn set_error(result: &mut CreatePartitionsTopicResult, error: ApiError) {
    result.error_code = error.code.code();
    result.error_message = error.message;
}
