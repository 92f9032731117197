//! FindCoordinator 0-6: returns the node that leads the key's partition of `__consumer_offsets` or
//! `__transaction_state`, or its shard if shards have their own ports. These topics are created on
//! first use.
//!
//! Clients use a dedicated coordinator connection, which migrates to that shard on its first
//! request.

use crate::api::calls::Call;
use crate::api::error::ApiError;
use crate::machine::Shard;
use crate::message::{Outcome, RequestContext};
use thalweg_base::NodeId;
use thalweg_cluster::{Command, Refusal};
use thalweg_groups::OFFSETS_TOPIC;
use thalweg_runtime::ConnectionId;
use thalweg_shares::SHARES_TOPIC;
use thalweg_txn::TRANSACTIONS_TOPIC;
use thalweg_wire::messages::find_coordinator_response::Coordinator;
use thalweg_wire::messages::{FindCoordinatorRequest, FindCoordinatorResponse};
use thalweg_wire::{ErrorCode, StrBytes};

/// `key_type`: group id or transactional id.
const GROUP: i8 = 0;
const TRANSACTION: i8 = 1;
/// From this version on a request has several keys (KIP-699).
const KEYS_SINCE: i16 = 4;
/// Kafka 4.1.1's error message for success, in versions with a single key.
const NO_ERROR: &str = "NONE";

/// A FindCoordinator that may wait for a coordinator's topic to be created.
#[derive(Debug)]
pub struct FindCoordinatorCall {
    context: RequestContext,
    topic: &'static str,
    keys: Vec<StrBytes>,
}

impl Shard {
    pub(in crate::api) fn find_coordinator(
        &mut self,
        context: RequestContext,
        request: FindCoordinatorRequest,
    ) {
        let keys = if context.to.version < KEYS_SINCE {
            vec![request.key]
        } else {
            request.coordinator_keys
        };
        let (topic, refused) = match request.key_type {
            GROUP => (OFFSETS_TOPIC, None),
            TRANSACTION => (TRANSACTIONS_TOPIC, None),
            other => {
                let message = format!("unknown key type {other}: groups are 0, transactions 1");
                let error = ApiError::new(ErrorCode::InvalidRequest, message);
                (OFFSETS_TOPIC, Some(error))
            }
        };
        let call = FindCoordinatorCall {
            context,
            topic,
            keys,
        };
        let found = self.metadata.known().and_then(|known| known.topic(topic));
        let found = found.cloned();
        // If this node is isolated, send the client to another broker.
        let is_cut_off = match &found {
            Some(topic) => (topic.partitions()).any(|place| self.metadata.is_cut_off(place)),
            // The topic cannot be created without the controller.
            None => self.metadata.quorum.is_cut_off(),
        };
        let refused = refused.or_else(|| is_cut_off.then(not_available));
        if refused.is_some() || found.is_some() {
            return self.finish_find_coordinator(call, refused);
        }
        let command = self.internal_topic_creation(topic);
        self.propose_placed(vec![command], Call::FindCoordinator(Box::new(call)));
    }

    /// Completes FindCoordinator after the creation of the internal topic succeeded or failed.
    pub(crate) fn coordinators_topic_created(
        &mut self,
        call: FindCoordinatorCall,
        outcomes: &[Outcome],
    ) {
        let error = match outcomes.first() {
            Some(Ok(_) | Err(Refusal::TopicExists { .. })) => None,
            Some(Err(refusal)) => Some(not_created(call.topic, ApiError::from(refusal))),
            None => {
                let unknown = ApiError::code_only(ErrorCode::None);
                Some(not_created(call.topic, unknown))
            }
        };
        self.finish_find_coordinator(call, error);
    }

    /// Builds the command that creates a coordinator's internal topic, with Kafka's configs.
    pub(in crate::api) fn internal_topic_creation(&mut self, topic: &str) -> Command {
        let (compression, partitions) = match topic {
            TRANSACTIONS_TOPIC => ("uncompressed", self.config.transactions.partitions),
            SHARES_TOPIC => ("producer", self.config.shares.partitions),
            _ => ("producer", self.config.groups.offsets_partitions),
        };
        let configs = [
            ("cleanup.policy", "compact"),
            ("compression.type", compression),
            ("segment.bytes", "104857600"),
        ];
        let owned = |(key, value): (&str, &str)| (key.to_owned(), value.to_owned());
        Command::CreateTopic {
            name: topic.to_owned(),
            id: self.turn.new_topic_id(),
            partitions,
            placement: self.view().default_placement(true),
            configs: configs.into_iter().map(owned).collect(),
        }
    }

    /// Returns a key's coordinator on the client's listener, or `None` if that node lacks it.
    fn coordinator_at(&self, id: ConnectionId, topic: &str, key: &str) -> Option<Coordinator> {
        let (broker, host, port) = if let Some(node) = self.coordinating_node(topic, key) {
            let remote = self.view().endpoint_of(id, node)?;
            (node.broker_id(), remote.host, i32::from(remote.port))
        } else {
            let endpoint = self.view().endpoint(id);
            let (broker, port) = self.coordinator_here(id, endpoint.port, topic, key);
            (broker, endpoint.host, port)
        };
        let coordinator = Coordinator::default().with_node_id(broker.into());
        Some(coordinator.with_host(host).with_port(port))
    }

    /// Returns the leader of the key's partition in a multi-node cluster.
    fn coordinating_node(&self, topic: &str, key: &str) -> Option<NodeId> {
        let known = self.metadata.known().filter(|_| self.nodes.is_some())?;
        let place = self.metadata.coordinator_partition(topic, key)?;
        known.leader_of(place).map(|(node, _)| node)
    }

    fn coordinator_here(
        &self,
        id: ConnectionId,
        first_port: u16,
        topic: &str,
        key: &str,
    ) -> (i32, i32) {
        let shard = self.local_coordinator(topic, key).map(|(shard, _)| shard);
        // If that shard has failed, the client's next request reports it.
        let shard = shard.unwrap_or(self.id);
        let layout = self.config.layout;
        if layout.migrates() || !self.view().sees_shards(id) {
            // Use the node id, which is in every Metadata response. librdkafka consumers drop a
            // coordinator that is missing from a later response, and look it up again.
            (self.config.node.broker_id(), i32::from(first_port))
        } else {
            (
                self.view().ids().of(shard, true),
                layout.port(first_port, shard),
            )
        }
    }

    fn finish_find_coordinator(&mut self, call: FindCoordinatorCall, error: Option<ApiError>) {
        let context = call.context;
        let find = |key: &str| {
            let found = self.coordinator_at(context.connection, call.topic, key);
            match (&error, found) {
                (Some(error), _) => no_coordinator(error.clone()),
                (None, None) => no_coordinator(not_available()),
                (None, Some(found)) => found.with_error_message(None),
            }
        };
        let response = if context.to.version < KEYS_SINCE {
            let found = find(call.keys.first().map_or("", |key| key));
            FindCoordinatorResponse::default()
                .with_error_code(found.error_code)
                .with_error_message(found.error_message.or(Some(NO_ERROR.into())))
                .with_node_id(found.node_id)
                .with_host(found.host)
                .with_port(found.port)
        } else {
            let coordinators = call.keys.into_iter().map(|key| {
                let mut found = find(&key).with_key(key);
                found.error_message.get_or_insert_default();
                found
            });
            FindCoordinatorResponse::default().with_coordinators(coordinators.collect())
        };
        self.respond(context, &response);
    }
}

fn not_available() -> ApiError {
    ApiError::code_only(ErrorCode::CoordinatorNotAvailable)
}

fn no_coordinator(error: ApiError) -> Coordinator {
    Coordinator::default()
        .with_node_id((-1).into())
        .with_port(-1)
        .with_error_code(error.code.code())
        .with_error_message(error.message)
}

/// Builds the error for a failed creation of the internal topic.
fn not_created(topic: &str, reason: ApiError) -> ApiError {
    let reason = reason.message.unwrap_or_default();
    let message = format!("{topic} could not be created: {reason}; try again");
    ApiError::new(ErrorCode::CoordinatorNotAvailable, message)
}
