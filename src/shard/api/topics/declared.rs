//! Creates the topics of `create.topics`. Runs on shard 0.
//!
//! The node proposes the commands of a CreateTopics request itself, so it needs no login and no
//! ACL. The controller refuses a name that exists, so any number of nodes may do that at once.
//!
//! The first attempt precedes the opening of the listeners. If it fails, for example because
//! brokers have yet to join, the node serves clients all the same, and tries again at each tick. A
//! client that asks for such a topic never gets it with the defaults.

use std::collections::BTreeMap;

use super::create_topics::create_topic_command;
use super::memory::TopicMemory;
use crate::api::calls::Proposer;
use crate::api::error::ApiError;
use crate::machine::Shard;
use crate::message::Outcome;
use thalweg_admin::BrokerConfig;
use thalweg_admin::declared_topics::{CREATE_TOPICS, DeclaredTopic, declared_topics};
use thalweg_cluster::{Command, INTERNAL_TOPICS, Metadata, Refusal};
use thalweg_wire::{ErrorCode, StrBytes};

/// The declared topics that this process has not seen to exist. A topic that is deleted later
/// therefore stays deleted until a node starts.
#[derive(Debug)]
pub struct DeclaredTopics {
    missing: BTreeMap<String, MissingTopic>,
    /// Whether a proposal is in flight.
    is_proposed: bool,
}

#[derive(Debug)]
struct MissingTopic {
    topic: DeclaredTopic,
    /// The code of the last error that was logged.
    logged: Option<ErrorCode>,
}

impl DeclaredTopics {
    pub fn of(broker: &BrokerConfig) -> Self {
        let missing = declared_topics(broker).into_iter().map(|topic| {
            let logged = None;
            (topic.name.clone(), MissingTopic { topic, logged })
        });
        Self {
            missing: missing.collect(),
            is_proposed: false,
        }
    }

    fn remove_existing(&mut self, metadata: Option<&Metadata>) {
        let exists = |name: &str| metadata.is_some_and(|it| it.topic(name).is_some());
        self.missing.retain(|name, _| !exists(name));
    }

    /// Logs why a topic is still missing, unless the previous attempt has failed in the same way.
    fn on_failed(&mut self, name: &str, error: &ApiError) {
        if let Some(missing) = self.missing.get_mut(name)
            && missing.logged.replace(error.code) != Some(error.code)
        {
            let reason = error.message.as_ref().map_or("", |it| it.as_str());
            thalweg_base::warn!(
                code = ?error.code,
                "topic {name} of {CREATE_TOPICS} is not created yet, and is retried: {reason}"
            );
        }
    }
}

impl Shard {
    /// Returns the commands that create the topics `names` on their first use. A declared topic is
    /// created as declared, or else removed from `names`: the default retention could delete what
    /// its entry keeps.
    pub(in crate::api) fn automatic_creations(
        &mut self,
        names: &mut Vec<StrBytes>,
    ) -> Vec<Command> {
        let mut commands = Vec::new();
        if names.is_empty() {
            return commands;
        }
        let declared = declared_topics(&self.config.broker);
        let mut memory = TopicMemory::of(&self.view());
        names.retain(|name| {
            let id = self.turn.new_topic_id();
            let view = self.view();
            commands.push(match declared.iter().find(|it| it.name == name.as_str()) {
                Some(it) => match create_topic_command(&view, &it.to_request(), id, &mut memory) {
                    Ok((command, _)) => command,
                    Err(_) => return false,
                },
                None if INTERNAL_TOPICS.contains(&name.as_str()) => {
                    view.internal_topic_creation(name, id)
                }
                None => view.default_topic_creation(name, id, &[]),
            });
            true
        });
        commands
    }

    /// Proposes the declared topics that are missing. Returns whether a proposal is in flight,
    /// whose outcomes `on_declared_topics_decided` will get.
    pub(crate) fn propose_declared_topics(&mut self) -> bool {
        let declared = &mut self.requests.declared_topics;
        declared.remove_existing(self.metadata.image());
        if declared.is_proposed || declared.missing.is_empty() {
            return declared.is_proposed;
        }
        let requests = Vec::from_iter(declared.missing.values().map(|it| it.topic.to_request()));
        let mut memory = TopicMemory::of(&self.view());
        let (mut names, mut commands) = (Vec::new(), Vec::new());
        for request in requests {
            let (name, id) = (request.name.to_string(), self.turn.new_topic_id());
            match create_topic_command(&self.view(), &request, id, &mut memory) {
                Ok((command, _)) => {
                    names.push(name);
                    commands.push(command);
                }
                Err(error) => self.requests.declared_topics.on_failed(&name, &error),
            }
        }
        if commands.is_empty() {
            return false;
        }
        self.requests.declared_topics.is_proposed = true;
        self.propose_placed(commands, Proposer::DeclaredTopics(names));
        true
    }

    /// Records the outcome for each proposed topic, and continues the start if it has waited.
    pub(in crate::api) fn on_declared_topics_decided(
        &mut self,
        names: &[String],
        outcomes: &[Outcome],
    ) {
        self.requests.declared_topics.is_proposed = false;
        (self.requests.declared_topics).remove_existing(self.metadata.image());
        for (name, outcome) in names.iter().zip(outcomes) {
            if outcome.is_ok() {
                self.audit_creation(None, name);
                thalweg_base::info!("created topic {name} of {CREATE_TOPICS}");
            }
            let declared = &mut self.requests.declared_topics;
            match outcome {
                Ok(_) | Err(Refusal::TopicExists { .. }) => {
                    declared.missing.remove(name);
                }
                Err(refusal) => declared.on_failed(name, &ApiError::from(refusal)),
            }
        }
        if !self.lifecycle.has_started {
            self.open_listeners();
        }
    }
}
