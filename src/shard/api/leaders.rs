//! Who leads a partition that was looked for here: told with NOT_LEADER_OR_FOLLOWER (KIP-951), so
//! that the client goes on there at once and asks for no metadata first.
//!
//! Nodes hear of a new leader one after the other, and a client may be faster. If the leader itself
//! does not know yet, it sends the client back here; then producers wait for 100 ms. So a refusal
//! waits for a moment, until the leader has shown that it knows.

use std::collections::BTreeSet;

use crate::base::{NodeId, Span};
use crate::cluster::Uuid;
use crate::runtime::ConnectionId;
use crate::shard::api::produce::call::ProduceCall;
use crate::shard::config::address::Endpoint;
use crate::shard::machine::Shard;
use crate::wire::ErrorCode;
use crate::wire::fetch_reply::{FetchReply, LeaderAndEpoch};
use crate::wire::messages::produce_response::{LeaderIdAndEpoch, NodeEndpoint};
use crate::wire::messages::{ProduceResponse, fetch_response};

/// No refusal waits longer: the client may as well look for the leader by itself.
const REFUSAL_WAIT_MAX: Span = Span::millis(100);

impl Shard {
    /// Answers a Produce whose partitions all have their outcome, now or with `send_refusals`.
    pub(super) fn conclude_produce(&mut self, call: Box<ProduceCall>) {
        if self.is_ahead_of_leaders(&call) {
            let until = self.turn.now.ticks + REFUSAL_WAIT_MAX;
            return self.requests.refusals.push((until, call));
        }
        self.answer_produce(&call);
    }

    /// Whether a request names partitions whose new leaders may not know that they lead.
    fn is_ahead_of_leaders(&self, call: &ProduceCall) -> bool {
        let Some(nodes) = &self.nodes else {
            return false;
        };
        let mut refused = call.parts.iter().filter(|part| part.is_led_elsewhere());
        refused.any(|part| {
            let (name, id) = &call.topics[part.topic];
            let topic = self.find_topic(name, *id).ok();
            let place = topic.and_then(|topic| self.find_partition(topic, part.index).ok());
            let set = place.and_then(|place| place.set);
            set.is_some_and(|set| nodes.replicator.awaits_leader(set))
        })
    }

    /// Once per turn: sends the refusals whose new leaders know by now that they lead.
    pub(in crate::shard) fn send_refusals(&mut self) {
        for (until, call) in std::mem::take(&mut self.requests.refusals) {
            if self.is_ahead_of_leaders(&call) && self.turn.now.ticks < until {
                self.requests.refusals.push((until, call));
            } else {
                self.answer_produce(&call);
            }
        }
    }

    /// None: nobody leads it now, as far as is known here.
    fn leader_of(
        &self,
        client: ConnectionId,
        name: &str,
        id: Uuid,
        index: i32,
    ) -> Option<LeaderAndEpoch> {
        let topic = self.find_topic(name, id).ok()?;
        let place = self.find_partition(topic, index).ok()?;
        let seen = self.seen(place, self.sees_shards(client));
        (seen.leader >= 0).then_some(LeaderAndEpoch {
            broker_id: seen.leader,
            epoch: seen.epoch,
        })
    }

    pub(super) fn tell_leaders_to_producer(
        &self,
        connection: ConnectionId,
        response: &mut ProduceResponse,
    ) {
        if self.nodes.is_none() {
            return;
        }
        let mut leaders = BTreeSet::new();
        for topic in &mut response.responses {
            for partition in &mut topic.partition_responses {
                if partition.error_code != ErrorCode::NotLeaderOrFollower.code() {
                    continue;
                }
                if let Some(leader) =
                    self.leader_of(connection, &topic.name, topic.topic_id, partition.index)
                {
                    leaders.insert(leader.broker_id);
                    partition.current_leader = LeaderIdAndEpoch::default()
                        .with_leader_id(leader.broker_id.into())
                        .with_leader_epoch(leader.epoch);
                }
            }
        }
        let endpoints = self
            .endpoints_of(connection, leaders)
            .map(|(id, endpoint)| {
                NodeEndpoint::default()
                    .with_node_id(id.into())
                    .with_host(endpoint.host)
                    .with_port(endpoint.port.into())
                    .with_rack(self.rack_of(id))
            });
        response.node_endpoints = endpoints.collect();
    }

    /// Returns the addresses of the leaders that it names: librdkafka and franz-go ignore a leader
    /// without one.
    pub(super) fn tell_leaders_to_consumer(
        &self,
        connection: ConnectionId,
        reply: &mut FetchReply,
    ) -> Vec<fetch_response::NodeEndpoint> {
        if self.nodes.is_none() {
            return Vec::new();
        }
        let mut leaders = BTreeSet::new();
        for topic in &mut reply.topics {
            let id = Uuid::from_bytes(topic.id);
            for partition in &mut topic.partitions {
                if partition.error == ErrorCode::NotLeaderOrFollower {
                    partition.current_leader =
                        self.leader_of(connection, &topic.name, id, partition.index);
                    leaders.extend(partition.current_leader.map(|leader| leader.broker_id));
                }
            }
        }
        let endpoints = self
            .endpoints_of(connection, leaders)
            .map(|(id, endpoint)| {
                fetch_response::NodeEndpoint::default()
                    .with_node_id(id.into())
                    .with_host(endpoint.host)
                    .with_port(endpoint.port.into())
                    .with_rack(self.rack_of(id))
            });
        endpoints.collect()
    }

    /// Where the client reaches these brokers, if it can.
    fn endpoints_of(
        &self,
        connection: ConnectionId,
        brokers: BTreeSet<i32>,
    ) -> impl Iterator<Item = (i32, Endpoint)> {
        let reach = move |id| Some((id, self.reach(connection, NodeId::of_broker(id)?)?));
        brokers.into_iter().filter_map(reach)
    }
}
