//! CreatePartitions 0-3: validated here, decided by the controller, answered when every shard has
//! applied it.

use crate::api::calls::Call;
use crate::api::error::ApiError;
use crate::api::fields::{Named, dedup_by_name};
use crate::machine::Shard;
use crate::message::{Outcome, RequestContext};
use thalweg_admin::growth::growth;
use thalweg_base::Quoted;
use thalweg_cluster::Command;
use thalweg_wire::messages::create_partitions_request::CreatePartitionsTopic;
use thalweg_wire::messages::create_partitions_response::CreatePartitionsTopicResult;
use thalweg_wire::messages::{CreatePartitionsRequest, CreatePartitionsResponse};
use thalweg_wire::{ErrorCode, reply};

/// A CreatePartitions that waits for the controller.
#[derive(Debug)]
pub struct CreatePartitionsCall {
    context: RequestContext,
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
        let mut commands = Vec::new();
        for named in dedup_by_name(request.topics, |topic| topic.name.0.clone()) {
            let (topic, command) = match named {
                Named::Once(topic) => {
                    let command = self.create_partitions_command(&topic);
                    (topic, command)
                }
                Named::Repeatedly(topic) => {
                    let name = format!("topic {}", Quoted(&topic.name));
                    (topic, Err(ApiError::duplicate(name)))
                }
            };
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
            return self.reply_to_create_partitions(call);
        }
        self.propose_placed(commands, Call::CreatePartitions(Box::new(call)));
    }

    /// Builds the command that adds partitions, validated against this shard's metadata.
    fn create_partitions_command(
        &self,
        topic: &CreatePartitionsTopic,
    ) -> Result<Command, ApiError> {
        let message = "this broker is starting and has no metadata yet; try again";
        let not_ready = ApiError::new(ErrorCode::CoordinatorLoadInProgress, message);
        let metadata = self.metadata.known().ok_or(not_ready)?;
        let found = metadata.topic(&topic.name);
        if let Some(internal) = found.filter(|topic| topic.is_internal()) {
            let message = format!(
                "{} is an internal topic and keeps its partitions: groups would lose their offsets",
                internal.name
            );
            return Err(ApiError::new(ErrorCode::InvalidRequest, message));
        }
        let command = growth(
            topic,
            metadata,
            self.config.site(),
            self.placement_context(),
        );
        let command = command.map_err(|error| ApiError::from(&error))?;
        let decided = self.dry_run(metadata, &command);
        decided.map_err(|refusal| ApiError::from(&refusal))?;
        Ok(command)
    }

    /// Responds to CreatePartitions once the controller has decided and all shards have applied it.
    pub(crate) fn partitions_created(
        &mut self,
        mut call: CreatePartitionsCall,
        outcomes: &[Outcome],
    ) {
        for (index, outcome) in call.proposed.iter().zip(outcomes) {
            if let Err(refusal) = outcome {
                set_error(&mut call.results[*index], refusal.into());
            }
        }
        self.reply_to_create_partitions(call);
    }

    fn reply_to_create_partitions(&mut self, call: CreatePartitionsCall) {
        let response = CreatePartitionsResponse::default().with_results(call.results);
        let frame = reply::encode(call.context.to, &response);
        self.send_reply(call.context, frame.map(|frame| vec![frame]));
    }
}

fn set_error(result: &mut CreatePartitionsTopicResult, error: ApiError) {
    result.error_code = error.code.code();
    result.error_message = error.message;
}
