//! Leader hints (KIP-951): NOT_LEADER_OR_FOLLOWER names the current leader, so that the client can
//! retry there without a metadata refresh.
//!
//! Nodes learn of a new leader at different times. A new leader that does not know of its election
//! yet redirects the client back here, and producers then back off for 100 ms. The error response
//! is therefore delayed until the new leader has taken over.

use std::collections::BTreeSet;

use crate::api::produce::call::ProduceCall;
use crate::config::address::Endpoint;
use crate::machine::Shard;
use crate::view::BrokerView;
use thalweg_base::{NodeId, Span};
use thalweg_cluster::Uuid;
use thalweg_runtime::ConnectionId;
use thalweg_wire::ErrorCode;
use thalweg_wire::fetch_reply::{FetchReply, LeaderAndEpoch};
use thalweg_wire::messages::produce_response::{LeaderIdAndEpoch, NodeEndpoint};
use thalweg_wire::messages::{ProduceResponse, fetch_response};

/// The maximum delay of a NOT_LEADER_OR_FOLLOWER response. Waiting longer would be no faster than
/// the client's own metadata refresh.
const REFUSAL_WAIT_MAX: Span = Span::millis(100);

/// The first Fetch version whose response has the endpoints of leaders. Older ones have the field
/// for the hint, but kafka-python raises an error if that names a broker which it does not know.
pub(super) const FETCH_HINTS_VERSION: i16 = 16;

impl Shard {
    /// Returns true if a rejected partition's new leader may not know of its election yet.
    pub(super) fn awaits_new_leader(&self, call: &ProduceCall) -> bool {
        let Some(cluster) = &self.cluster else {
            return false;
        };
        let parts = call.parts.iter().zip(&call.request.partitions);
        let mut refused = parts.filter(|(part, _)| part.is_led_elsewhere());
        refused.any(|(_, partition)| {
            let (name, id) = call.request.topic(partition.topic);
            let location = self.metadata.locate(name, id, partition.index);
            let set = location.and_then(|it| it.set);
            set.is_some_and(|set| cluster.replicator.awaits_leader(set))
        })
    }

    /// Delays the response to a Produce until `send_refusals`.
    pub(super) fn delay_refusal(&mut self, call: Box<ProduceCall>) {
        let until = self.turn.now.ticks + REFUSAL_WAIT_MAX;
        self.requests.refusals.push((until, call));
    }

    /// Sends the delayed Produce responses whose new leaders have taken over. Runs once per turn.
    pub(crate) fn send_refusals(&mut self) {
        for (until, call) in std::mem::take(&mut self.requests.refusals) {
            if self.awaits_new_leader(&call) && self.turn.now.ticks < until {
                self.requests.refusals.push((until, call));
            } else {
                self.reply_to_produce(&call);
            }
        }
    }

    /// Adds leader hints to a Fetch response and returns the leaders' endpoints. librdkafka and
    /// franz-go ignore a hint without an endpoint.
    pub(super) fn add_fetch_leader_hints(
        &self,
        connection: ConnectionId,
        version: i16,
        reply: &mut FetchReply,
    ) -> Vec<fetch_response::NodeEndpoint> {
        if self.cluster.is_none() || version < FETCH_HINTS_VERSION {
            return Vec::new();
        }
        let mut leaders = BTreeSet::new();
        for topic in &mut reply.topics {
            let id = Uuid::from_bytes(topic.id);
            for partition in &mut topic.partitions {
                if partition.error == ErrorCode::NotLeaderOrFollower {
                    partition.current_leader =
                        leader_of(&self.view(), &topic.name, id, partition.index);
                    leaders.extend(partition.current_leader.map(|leader| leader.broker_id));
                }
            }
        }
        let view = self.view();
        let endpoints = endpoints_of(&view, connection, leaders).map(|(id, endpoint)| {
            fetch_response::NodeEndpoint::default()
                .with_node_id(id.into())
                .with_host(endpoint.host)
                .with_port(endpoint.port.into())
                .with_rack(view.rack_of(id))
        });
        endpoints.collect()
    }
}

/// Returns a partition's leader, or `None` if no leader is known.
fn leader_of(view: &BrokerView<'_>, name: &str, id: Uuid, index: i32) -> Option<LeaderAndEpoch> {
    let location = view.metadata.locate(name, id, index)?;
    let seen = view.replica_view(location);
    (seen.leader >= 0).then_some(LeaderAndEpoch {
        broker_id: seen.leader,
        epoch: seen.epoch,
    })
}

pub(super) fn add_produce_leader_hints(
    view: &BrokerView<'_>,
    connection: ConnectionId,
    response: &mut ProduceResponse,
) {
    if view.cluster.is_none() {
        return;
    }
    let mut leaders = BTreeSet::new();
    for topic in &mut response.responses {
        for partition in &mut topic.partition_responses {
            if partition.error_code != ErrorCode::NotLeaderOrFollower.code() {
                continue;
            }
            let (name, id) = (&topic.name, topic.topic_id);
            if let Some(leader) = leader_of(view, name, id, partition.index) {
                leaders.insert(leader.broker_id);
                partition.current_leader = LeaderIdAndEpoch::default()
                    .with_leader_id(leader.broker_id.into())
                    .with_leader_epoch(leader.epoch);
            }
        }
    }
    let endpoints = endpoints_of(view, connection, leaders).map(|(id, endpoint)| {
        NodeEndpoint::default()
            .with_node_id(id.into())
            .with_host(endpoint.host)
            .with_port(endpoint.port.into())
            .with_rack(view.rack_of(id))
    });
    response.node_endpoints = endpoints.collect();
}

/// Returns the endpoints of those `brokers` that this client can reach.
fn endpoints_of(
    view: &BrokerView<'_>,
    connection: ConnectionId,
    brokers: BTreeSet<i32>,
) -> impl Iterator<Item = (i32, Endpoint)> {
    let reach = move |id| Some((id, view.endpoint_of(connection, NodeId::of_broker(id)?)?));
    brokers.into_iter().filter_map(reach)
}
