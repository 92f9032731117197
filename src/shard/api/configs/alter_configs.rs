//! AlterConfigs 0-2 (replaces all values of a resource) and IncrementalAlterConfigs 0-1 (KIP-339).
//! Validated here, decided by the controller, and applied on every shard before the reply. Log
//! levels (KIP-412) are changed at once.

use std::collections::BTreeMap;

use super::loggers::change_loggers;
use super::memory::ConfigMemory;
use crate::api::calls::Proposer;
use crate::api::error::ApiError;
use crate::api::fields::Encoded;
use crate::api::proposal::ProposalCall;
use crate::api::topics::tiering::complete_tiering;
use crate::config::ShardConfig;
use crate::machine::Shard;
use crate::message::{Outcome, RequestContext};
use thalweg_admin::alteration::{Alterable, edits, replacement};
use thalweg_admin::loggers::{LoggerEdit, logger_edits};
use thalweg_admin::{AdminError, ResourceKind};
use thalweg_base::Quoted;
use thalweg_cluster::{Command, Metadata};
use thalweg_wire::messages::alter_configs_response::AlterConfigsResourceResponse;
use thalweg_wire::messages::incremental_alter_configs_response as edited;
use thalweg_wire::messages::{
    AlterConfigsRequest, AlterConfigsResponse, IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse,
};
use thalweg_wire::{ApiKey, StrBytes, reply};

/// An alteration that waits for the controller.
pub type AlterConfigsCall = ProposalCall<Resource>;

/// The type and name of a resource.
type Resource = (i8, StrBytes);

/// Type and name of a resource, and its alteration if that is valid.
type ResourceAlteration = (i8, StrBytes, Result<Alteration, AdminError>);

/// How a valid alteration is performed.
enum Alteration {
    /// Proposed to the controller.
    Command(Command),
    /// Applied immediately: log levels belong to the process and are not persisted.
    Loggers(Vec<LoggerEdit>),
}

impl Shard {
    pub(in crate::api) fn alter_configs(
        &mut self,
        context: RequestContext,
        request: AlterConfigsRequest,
    ) {
        let Some(image) = self.metadata.image() else {
            return self.send_frame(context, AlterConfigsCall::new(context).finish(&[]));
        };
        let alterable = alterable(self, image);
        let alterations = request.resources.into_iter().map(|resource| {
            let command = replacement(&resource, alterable).map(Alteration::Command);
            (resource.resource_type, resource.resource_name, command)
        });
        let alterations = alterations.collect();
        self.alter(context, alterations, request.validate_only);
    }

    pub(in crate::api) fn incremental_alter_configs(
        &mut self,
        context: RequestContext,
        request: IncrementalAlterConfigsRequest,
    ) {
        let Some(image) = self.metadata.image() else {
            return self.send_frame(context, AlterConfigsCall::new(context).finish(&[]));
        };
        let alterable = alterable(self, image);
        let alterations = request.resources.into_iter().map(|resource| {
            let alteration = if resource.resource_type == ResourceKind::BrokerLogger as i8 {
                let loggers = self.config.loggers.get();
                logger_edits(&resource, alterable.site, &loggers).map(Alteration::Loggers)
            } else {
                edits(&resource, alterable).map(Alteration::Command)
            };
            (resource.resource_type, resource.resource_name, alteration)
        });
        let alterations = alterations.collect();
        self.alter(context, alterations, request.validate_only);
    }

    fn alter(
        &mut self,
        context: RequestContext,
        alterations: Vec<ResourceAlteration>,
        validate_only: bool,
    ) {
        let mut times = BTreeMap::<(i8, StrBytes), u32>::new();
        for (kind, name, _) in &alterations {
            *times
                .entry(resource_key(&self.config, *kind, name))
                .or_default() += 1;
        }
        let mut call = AlterConfigsCall::new(context);
        let mut commands = Vec::new();
        let mut memory = ConfigMemory::of(&self.view());
        for (kind, name, alteration) in alterations {
            let twice = times
                .get(&resource_key(&self.config, kind, &name))
                .is_some_and(|times| *times > 1);
            let alteration = if twice {
                Err(ApiError::duplicate(format_args!(
                    "resource {}",
                    Quoted(&name)
                )))
            } else {
                self.check_alteration(alteration, &mut memory)
            };
            let command = alteration.map(|alteration| match alteration {
                _ if validate_only => None,
                Alteration::Loggers(edits) => {
                    change_loggers(&self.config, edits);
                    None
                }
                Alteration::Command(command) => Some(command),
            });
            commands.extend(call.add((kind, name), command));
        }
        if commands.is_empty() {
            return self.send_frame(context, call.finish(&[]));
        }
        call.config_memory = Some(memory.taken);
        self.propose(commands, Proposer::AlterConfigs(Box::new(call)));
    }

    /// Completes a command, and validates it against this shard's copy of the metadata. The
    /// controller decides.
    fn check_alteration(
        &mut self,
        alteration: Result<Alteration, AdminError>,
        memory: &mut ConfigMemory,
    ) -> Result<Alteration, ApiError> {
        let mut alteration = alteration.map_err(|error| ApiError::from(&error))?;
        let (Alteration::Command(command), Some(image)) = (&mut alteration, self.metadata.image())
        else {
            return Ok(alteration);
        };
        complete_tiering(command, &self.config, &self.metadata, || {
            self.turn.new_topic_id()
        })?;
        match image.decide(command).map_err(|it| ApiError::from(&it)) {
            // Changing nothing is not an error.
            Err(error) if error.code.is_none() => Ok(alteration),
            Err(error) => Err(error),
            Ok(change) => memory.take(image, &change.kind).map(|()| alteration),
        }
    }
}

fn alterable<'a>(shard: &'a Shard, image: &'a Metadata) -> Alterable<'a> {
    Alterable {
        known: image,
        site: shard.config.site(),
        fixed: &shard.config.broker,
        pause_end: shard.cleanup_pause_end(),
    }
}

/// Identifies a resource, to find duplicates. The broker ids of a node all name its
/// configuration.
fn resource_key(config: &ShardConfig, kind: i8, name: &StrBytes) -> (i8, StrBytes) {
    let is_broker = kind == ResourceKind::Broker as i8;
    let node = is_broker.then(|| config.site().broker(name).ok()).flatten();
    let name = match node {
        Some(node) => StrBytes::from_string(node.broker_id().to_string()),
        None => name.clone(),
    };
    (kind, name)
}

impl AlterConfigsCall {
    /// Builds the response, given the outcomes of the proposed commands.
    pub fn finish(self, outcomes: &[Outcome]) -> Encoded {
        let to = self.context.to;
        if to.api == ApiKey::AlterConfigs {
            let results = self.entries(outcomes, replacement_result);
            return reply::encode(to, &AlterConfigsResponse::default().with_responses(results));
        }
        let results = self.entries(outcomes, edit_result);
        let response = IncrementalAlterConfigsResponse::default().with_responses(results);
        reply::encode(to, &response)
    }
}

pub fn replacement_result(resource: Resource, error: ApiError) -> AlterConfigsResourceResponse {
    AlterConfigsResourceResponse::default()
        .with_resource_type(resource.0)
        .with_resource_name(resource.1)
        .with_error_code(error.code.code())
        .with_error_message(error.message)
}

pub fn edit_result(resource: Resource, error: ApiError) -> edited::AlterConfigsResourceResponse {
    edited::AlterConfigsResourceResponse::default()
        .with_resource_type(resource.0)
        .with_resource_name(resource.1)
        .with_error_code(error.code.code())
        .with_error_message(error.message)
}
