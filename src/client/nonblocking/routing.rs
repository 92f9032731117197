//! The brokers, topics and leaders of one cluster.

use std::ops::{Deref, DerefMut, RangeInclusive};
use std::sync::Arc;

use uuid::Uuid;

use super::network::{Channel, Peer, Side};
use super::tasks::{Context, check_code};
use crate::{RoutingTable, metadata_request, requests};
use thalweg_base::failure::{Cause, Failure};
use thalweg_wire::ErrorCode;
use thalweg_wire::client::Message;
use thalweg_wire::messages::{MetadataRequest, MetadataResponse};

pub use crate::leaders::Topic;

/// Version 7 has leader epochs, and version 10 topic ids.
const METADATA_VERSIONS: RangeInclusive<i16> = 7..=12;

/// Sends requests that any broker of a cluster can answer. It keeps to one broker until that fails,
/// so that consecutive responses come from the same metadata.
#[derive(Clone)]
pub struct Client<'a> {
    pub context: Context<'a>,
    pub side: Side,
    channel: Channel,
    /// The bootstrap addresses, followed by the other brokers of the last metadata.
    addresses: Vec<String>,
    current: usize,
}

/// The routing table of one Metadata response, with the cluster that it is from.
#[derive(Clone, Debug)]
pub struct Topology {
    pub side: Side,
    pub cluster_id: String,
    pub table: RoutingTable,
}

/// A partition and its leader, which is all that a request for it needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Route {
    pub topic: Arc<str>,
    pub topic_id: Uuid,
    pub index: i32,
    pub leader_epoch: i32,
    /// The leader, on the channel `Admin`.
    pub peer: Arc<Peer>,
}

impl<'a> Client<'a> {
    pub fn new(context: Context<'a>, side: Side) -> Self {
        Self {
            context,
            side,
            channel: Channel::Admin,
            addresses: context.net.bootstrap(side),
            current: 0,
        }
    }

    /// Returns a client whose metadata has the broker ids that the connections for records see.
    pub fn for_routing(self) -> Self {
        let channel = Channel::Routing;
        Self { channel, ..self }
    }

    /// Returns whether the cluster was given.
    pub fn is_configured(&self) -> bool {
        !self.addresses.is_empty()
    }

    /// Makes the next request go to another broker, whose metadata may be newer.
    pub fn switch_broker(&mut self) {
        self.current = (self.current + 1) % self.addresses.len().max(1);
    }

    pub fn peer(&self) -> Result<Peer, Failure> {
        let missing = || Failure::usage(format!("the address of {} is needed", self.side));
        Ok(Peer {
            side: self.side,
            address: self
                .addresses
                .get(self.current)
                .ok_or_else(missing)?
                .clone(),
            broker: -1,
            channel: self.channel,
        })
    }

    /// Sends a request to the current broker.
    pub async fn call<R: Message + Send + 'static>(
        &mut self,
        versions: RangeInclusive<i16>,
        request: R,
    ) -> Result<R::Response, Failure> {
        let response = self.context.call(&self.peer()?, versions, request).await;
        if response.as_ref().is_err_and(Failure::is_retriable) {
            self.switch_broker();
        }
        response
    }

    /// Describes all topics that the user may see.
    pub async fn topology(&mut self) -> Result<Topology, Failure> {
        self.describe(requests::all_topics()).await
    }

    /// Describes the brokers and these topics, without creating any.
    pub async fn topology_of(&mut self, topics: &[&str]) -> Result<Topology, Failure> {
        self.describe(metadata_request(topics)).await
    }

    async fn describe(&mut self, request: MetadataRequest) -> Result<Topology, Failure> {
        let context = self.context.with_timeout(self.context.timing.metadata);
        let mut attempts_left = self.addresses.len().min(3);
        let response = loop {
            let response = context
                .call(&self.peer()?, METADATA_VERSIONS, request.clone())
                .await;
            match response {
                Ok(response) if !response.brokers.is_empty() => break response,
                Err(failure) if !failure.is_retriable() => return Err(failure),
                _ => self.switch_broker(),
            }
            attempts_left -= 1;
            if attempts_left == 0 {
                let not_ready = || Failure::try_again(format!("{} is not ready", self.side));
                return Err(response.err().unwrap_or_else(not_ready));
            }
        };
        let topology = Topology::of(self.side, &response);
        self.remember_brokers(&topology);
        Ok(topology)
    }

    /// Adds the brokers to the addresses, because the bootstrap servers may be removed.
    fn remember_brokers(&mut self, topology: &Topology) {
        let current = self.addresses[self.current].clone();
        self.addresses = topology.servers(self.context.net.bootstrap(self.side));
        let position = self.addresses.iter().position(|it| *it == current);
        self.current = position.unwrap_or(0);
    }
}

impl Topology {
    /// Describes topics as this very broker knows them.
    pub async fn read_from(
        context: &Context<'_>,
        peer: &Peer,
        topics: impl IntoIterator<Item = &str>,
    ) -> Result<Self, Failure> {
        let request = metadata_request(topics);
        let response = context.call(peer, METADATA_VERSIONS, request).await?;
        Ok(Self::of(peer.side, &response))
    }

    fn of(side: Side, response: &MetadataResponse) -> Self {
        Self {
            side,
            cluster_id: response.cluster_id.as_deref().unwrap_or("").to_owned(),
            table: RoutingTable::of(response),
        }
    }

    /// Returns a topic. Its absence is not retriable.
    pub fn topic(&self, name: &str) -> Result<&Topic, Failure> {
        let side = self.side;
        let missing = || Failure::failed(format!("{side} has no topic {name}"));
        let topic = self.topics.get(name).ok_or_else(missing)?;
        if topic.error_code == ErrorCode::ClusterAuthorizationFailed.code() {
            return Err(Failure::failed(format!(
                "topics may be hidden among {name}, because the mirror's user cannot list the ACLs \
                 of {side}; allow Describe on the cluster, or give --topics a list of names"
            )));
        }
        let denial = ErrorCode::TopicAuthorizationFailed;
        let hidden = |what: String, remedy: &str| {
            let message = format!(
                "{what} ({}); allow Read and DescribeConfigs {remedy}",
                denial.name()
            );
            Err(Failure::failed(message).caused_by(Cause::Broker(denial.code())))
        };
        if topic.is_hidden() && name.ends_with('*') {
            let what = format!("the ACLs of {side} may hide topics among {name}");
            return hidden(what, "on all of them, or select fewer with --topics");
        }
        if topic.is_hidden() {
            let what = format!("an ACL of {side} hides {name}");
            return hidden(what, "on it, or leave it out with --topics or --exclude");
        }
        check_code(
            topic.error_code,
            None,
            format_args!("describing {name} on {side}"),
        )?;
        Ok(topic)
    }

    pub fn peer(&self, broker: i32) -> Option<Peer> {
        Some(Peer {
            side: self.side,
            address: self.brokers.get(&broker)?.clone(),
            broker,
            channel: Channel::Admin,
        })
    }

    pub fn route(&self, name: &str, index: i32) -> Result<Route, Failure> {
        let found = self.topics.get_key_value(name).and_then(|(name, topic)| {
            let leader = topic.leader(index)?;
            Some(Route {
                topic: name.clone(),
                topic_id: topic.id,
                index,
                leader_epoch: leader.epoch,
                peer: Arc::new(self.peer(leader.broker)?),
            })
        });
        let side = self.side;
        found.ok_or_else(|| Failure::try_again(format!("{name}:{index} has no leader on {side}")))
    }

    /// Returns the routes of all partitions of a topic.
    pub fn routes(&self, name: &str) -> Result<Vec<Route>, Failure> {
        let indexes = 0..self.topic(name)?.partition_count();
        indexes.map(|index| self.route(name, index)).collect()
    }

    /// Fails if `--from` and `--to` name one cluster. Two clusters may have been given the same id.
    pub fn check_differs_from(&self, other: &Self) -> Result<(), Failure> {
        let is_shared = |address| other.brokers.values().any(|it| it == address);
        let has_same_topic = |(name, topic): (&Arc<str>, &Topic)| {
            !topic.id.is_nil() && other.topics.get(name).is_some_and(|it| it.id == topic.id)
        };
        let is_same = self.cluster_id == other.cluster_id
            && (self.brokers.values().any(is_shared) || self.topics.iter().any(has_same_topic));
        match is_same {
            true => Err(Failure::usage("--from and --to name the same cluster")),
            false => Ok(()),
        }
    }
}

impl Deref for Topology {
    type Target = RoutingTable;

    fn deref(&self) -> &RoutingTable {
        &self.table
    }
}

impl DerefMut for Topology {
    fn deref_mut(&mut self) -> &mut RoutingTable {
        &mut self.table
    }
}

impl std::fmt::Display for Route {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}:{} on {}", self.topic, self.index, self.peer.side)
    }
}
