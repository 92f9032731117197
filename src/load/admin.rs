//! Admin requests of a run: creates and deletes topics, finds leaders, and lists offsets.
//!
//! `thalweg_client` has the requests, the routing table and the retries. Unlike its `Admin`, a run
//! uses fixed versions, so that every broker does the same work, and keeps Kafka's error codes.

use std::net::SocketAddr;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::batch::ProducerId;
use super::error::{check_code, check_message, is_retriable_code};
use super::follow::Brokers;
use super::route::{GlobalPartition, Leader, Numbering, Route, named};
use super::sender::connection_config;
use super::{LoadError, Plan};
use thalweg_client::admin::TopicCounts;
use thalweg_client::responses::{self, Entries, first_error};
use thalweg_client::{
    Connection, Connector, LATEST, Retry, RoutingTable, metadata_request, requests,
};
use thalweg_wire::messages::create_topics_response::CreatableTopicResult;
use thalweg_wire::messages::{
    CreateTopicsResponse, DeleteTopicsResponse, ListOffsetsResponse, MetadataResponse,
};
use thalweg_wire::{ErrorCode, client};

pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// The retries of admin and group requests, and of the wait for a new topic's leaders.
pub(super) const RETRY: Retry = Retry {
    backoff: Duration::from_millis(20),
    timeout: Duration::from_secs(60),
};
/// The error for a partition that has no leader.
pub(super) const NO_LEADER: LoadError = LoadError::Refused {
    request: "Metadata",
    code: ErrorCode::LeaderNotAvailable as i16,
};
const TIMEOUT_MS: i32 = 60_000;
/// Topics per request, small enough for any broker's request size limit.
const TOPICS_PER_REQUEST: u32 = 1_000;
/// The CreateTopics value for the cluster's default replication factor.
const DEFAULT_FACTOR: i16 = -1;
const TOPIC_ALREADY_EXISTS: i16 = 36;
const UNKNOWN_TOPIC: i16 = 3;

/// A blocking admin connection, with one request in flight at a time.
pub struct Admin {
    address: SocketAddr,
    connector: Connector,
    pub(super) connection: Connection,
    /// The topics whose creation the broker has confirmed on this connection.
    pub(super) created: Vec<String>,
}

impl Admin {
    /// Connects with the TLS settings and the login of `connector`.
    pub fn connect(address: SocketAddr, connector: &Connector) -> Result<Self, LoadError> {
        Self::open(address, connector, REQUEST_TIMEOUT)
    }

    /// Connects like `connect`, with `timeout` for the connection and for each response.
    pub fn open(
        address: SocketAddr,
        connector: &Connector,
        timeout: Duration,
    ) -> Result<Self, LoadError> {
        let mut config = connection_config(timeout);
        config.connect_timeout = timeout;
        Ok(Self {
            address,
            connector: connector.clone(),
            connection: connector.open(address, config)?,
            created: Vec::new(),
        })
    }

    /// Returns the number of brokers in the cluster metadata.
    pub fn brokers(&mut self) -> Result<usize, LoadError> {
        Ok(self.call(&requests::brokers(), 7)?.brokers.len())
    }

    /// Allocates an id for an idempotent producer.
    pub(super) fn producer_id(&mut self) -> Result<ProducerId, LoadError> {
        let request = requests::init_producer_id();
        let reply = self.call_with_retries(&request, 4, |it| it.error_code)?;
        check_code("InitProducerId", reply.error_code)?;
        Ok(ProducerId {
            id: reply.producer_id.0,
            epoch: reply.producer_epoch,
        })
    }

    /// Creates the plan's topics, and waits until every partition has a leader and all its replicas
    /// on live brokers are in the ISR.
    pub fn create_topics(&mut self, plan: &Plan) -> Result<(), LoadError> {
        self.create_topics_with(plan, Some(plan.replicas))
    }

    /// Creates the plan's topics with replication factor `factor`, or the cluster's default.
    pub(super) fn create_topics_with(
        &mut self,
        plan: &Plan,
        factor: Option<u16>,
    ) -> Result<(), LoadError> {
        let counts = TopicCounts {
            partitions: plan.partitions as i32,
            replication_factor: factor.map_or(DEFAULT_FACTOR, |it| it as i16),
        };
        let mut configs = plan.default_configs.clone();
        configs.retain(|it| plan.configs.iter().all(|given| given.0 != it.0));
        configs.splice(..0, plan.configs.clone());
        for chunk in chunks(0..plan.topics) {
            let names = chunk.map(|it| plan.topic_name(it));
            let request =
                requests::create_topics(names, counts, &configs).with_timeout_ms(TIMEOUT_MS);
            let attempt = || {
                let reply = self.call(&request, 5)?;
                let created = reply.topics.iter().filter(|it| it.error_code == 0);
                self.created.extend(created.map(|it| it.name.to_string()));
                Ok::<_, LoadError>(reply)
            };
            let reply = RETRY.run(attempt, |reply| {
                let error = reply.as_ref().ok().and_then(creation_error);
                error.is_some_and(|it| is_retriable_code(it.error_code))
            })?;
            if let Some(topic) = creation_error(&reply) {
                check_message(
                    "CreateTopics",
                    topic.error_code,
                    topic.error_message.as_deref(),
                )?;
            }
        }
        // Another generator may have created a topic since it was checked.
        let has_raced = plan.keep_topic && self.created.len() < plan.topics as usize;
        let is_ready = || {
            let is_ready = self.is_ready(plan)?;
            if has_raced {
                self.check_topics(plan)?;
            }
            Ok::<_, LoadError>(is_ready)
        };
        if !RETRY.run(is_ready, |it| matches!(it, Ok(false)))? {
            return Err(LoadError::Reply(
                "a new topic got no leaders, or not all replicas",
            ));
        }
        Ok(())
    }

    /// Deletes those of the plan's topics that exist.
    pub fn delete_topics(&mut self, plan: &Plan) -> Result<(), LoadError> {
        let names = (0..plan.topics).map(|it| plan.topic_name(it));
        self.delete_named(&Vec::from_iter(names))
    }

    pub(super) fn delete_named(&mut self, topics: &[String]) -> Result<(), LoadError> {
        for names in topics.chunks(TOPICS_PER_REQUEST as usize) {
            let request = requests::delete_topics(names).with_timeout_ms(TIMEOUT_MS);
            let code = deletion_error(&self.call_with_retries(&request, 4, deletion_error)?);
            check_code("DeleteTopics", code)?;
        }
        Ok(())
    }

    /// Builds the route to each partition's leader. A single broker is reached at this connection's
    /// address, regardless of what it advertises.
    pub(super) fn route(&mut self, plan: &Plan) -> Result<Route, LoadError> {
        let leaders = self.leaders(plan, 0..plan.topics)?;
        let (led_by, brokers) = (led_by(plan, &leaders).ok_or(NO_LEADER)?, &leaders.brokers);
        let mut ids = led_by.clone();
        ids.sort_unstable();
        ids.dedup();
        let is_alone = ids.len() == 1 && leaders.has_one_endpoint();
        let address = |id| {
            let unlisted = LoadError::Reply("a leader that is not in the broker list");
            resolve(&self.connector, brokers.get(id).ok_or(unlisted)?)
        };
        let addresses = if is_alone {
            vec![self.address]
        } else {
            ids.iter().map(address).collect::<Result<_, _>>()?
        };
        let index = |id: &i32| ids.binary_search(id).unwrap_or(0) as u32;
        let led_by = led_by.iter().map(index).collect();
        let leaders = ids.iter().zip(&addresses);
        let leaders = leaders.map(|(id, at)| Leader::new(*id, *at)).collect();
        let mut connector = self.connector.clone();
        let addresses = if is_alone {
            let local = brokers
                .values()
                .map(|it| (it.clone(), self.address.to_string()));
            connector.local_addresses = Arc::new(local.collect());
            addresses
        } else {
            let all = brokers.values().map(|it| resolve(&self.connector, it));
            all.collect::<Result<_, _>>()?
        };
        let brokers = Brokers {
            addresses,
            connector,
        };
        Ok(Route {
            brokers,
            leaders,
            led_by,
        })
    }

    /// Measures the round trip of a Metadata request for all topics, excluding decoding.
    pub(super) fn describe_all(&mut self) -> Result<Duration, LoadError> {
        let request = requests::all_topics();
        let started = Instant::now();
        self.connection.call_undecoded(&request, 7)?;
        Ok(started.elapsed())
    }

    /// Fetches the metadata of the plan's topics with these indices.
    pub(super) fn describe(
        &mut self,
        plan: &Plan,
        topics: Range<u32>,
    ) -> Result<MetadataResponse, LoadError> {
        self.call(&metadata_request(topics.map(|it| plan.topic_name(it))), 7)
    }

    /// Returns the leaders of the plan's topics with these indices.
    pub(super) fn leaders(
        &mut self,
        plan: &Plan,
        topics: Range<u32>,
    ) -> Result<RoutingTable, LoadError> {
        let mut leaders = RoutingTable::default();
        for chunk in chunks(topics) {
            leaders.update(&self.describe(plan, chunk)?);
        }
        Ok(leaders)
    }

    /// Returns true if every partition has a leader, and an ISR of all its replicas or of as many
    /// as there are live brokers.
    fn is_ready(&mut self, plan: &Plan) -> Result<bool, LoadError> {
        let mut leaders = RoutingTable::default();
        for chunk in chunks(0..plan.topics) {
            let reply = self.describe(plan, chunk)?;
            let wanted = usize::from(plan.replicas).min(reply.brokers.len());
            let mut partitions = reply.topics.iter().flat_map(|it| &it.partitions);
            if partitions
                .any(|it| it.error_code != 0 || plan.is_replicated() && it.isr_nodes.len() < wanted)
            {
                return Ok(false);
            }
            leaders.update(&reply);
        }
        Ok(led_by(plan, &leaders).is_some())
    }

    /// Returns the end offset of each partition of `topic`. This broker must lead them all.
    pub fn ends(&mut self, topic: &str, partitions: u32) -> Result<Vec<i64>, LoadError> {
        let plan = Plan {
            partitions,
            ..Plan::new(self.address, topic)
        };
        let all: Vec<GlobalPartition> = (0..partitions).collect();
        let mut ends = self.list_offsets(&plan, &all, LATEST)?;
        ends.sort_unstable();
        Ok(ends.into_iter().map(|it| it.1).collect())
    }

    /// Lists the offsets of the `wanted` partitions at `timestamp`. Retries, because Kafka's
    /// metadata can name a leader before that broker is ready. Replicated partitions are not
    /// retried: their leader may have changed, which the caller must handle.
    pub(super) fn list_offsets(
        &mut self,
        plan: &Plan,
        wanted: &[GlobalPartition],
        timestamp: i64,
    ) -> Result<Vec<(GlobalPartition, i64)>, LoadError> {
        let numbering = Numbering::of(plan);
        let wanted = wanted.iter().map(|it| named(plan, *it));
        let request =
            requests::list_offsets(wanted.map(|(topic, index)| (topic, index, timestamp)));
        let first_error =
            |reply: &ListOffsetsResponse| first_error(responses::offsets(reply).map(|it| it.code));
        let reply = if plan.is_replicated() {
            self.call(&request, 5)?
        } else {
            self.call_with_retries(&request, 5, first_error)?
        };
        check_code("ListOffsets", first_error(&reply))?;
        let offsets = responses::offsets(&reply);
        Ok(Vec::from_iter(offsets.map(|it| {
            (numbering.global_named(it.topic, it.index), it.value)
        })))
    }

    /// Repeats the request while `code` finds a retriable error in the response, for up to 60 s.
    fn call_with_retries<R: client::Message>(
        &mut self,
        request: &R,
        version: i16,
        code: impl Fn(&R::Response) -> i16,
    ) -> Result<R::Response, LoadError> {
        RETRY.run(
            || self.call(request, version),
            |reply| reply.as_ref().is_ok_and(|it| is_retriable_code(code(it))),
        )
    }

    pub(super) fn call<R: client::Message>(
        &mut self,
        request: &R,
        version: i16,
    ) -> Result<R::Response, LoadError> {
        Ok(self.connection.call(request, version)?)
    }
}

/// Returns the broker id of each partition's leader, or `None` if any has no leader.
fn led_by(plan: &Plan, leaders: &RoutingTable) -> Option<Vec<i32>> {
    let all = 0..plan.all_partitions() as u32;
    all.map(|it| leader_of(plan, leaders, it)).collect()
}

/// Returns the broker id of a partition's leader, if it has one.
pub(super) fn leader_of(
    plan: &Plan,
    leaders: &RoutingTable,
    partition: GlobalPartition,
) -> Option<i32> {
    let (topic, index) = named(plan, partition);
    leaders.leader(&topic, index)
}

/// Resolves an advertised `HOST:PORT`.
pub(super) fn resolve(connector: &Connector, advertised: &str) -> Result<SocketAddr, LoadError> {
    let failed = LoadError::socket("finding a broker by its advertised name");
    let address = connector.resolve(advertised).map_err(failed)?;
    address.ok_or(LoadError::Reply("a broker without an address"))
}

/// Returns the first topic that could not be created and does not already exist.
fn creation_error(response: &CreateTopicsResponse) -> Option<&CreatableTopicResult> {
    let mut topics = response.topics.iter();
    topics.find(|it| !matches!(it.error_code, 0 | TOPIC_ALREADY_EXISTS))
}

/// Returns the error code of the first topic that could not be deleted, or 0.
fn deletion_error(response: &DeleteTopicsResponse) -> i16 {
    let codes = response.outcomes().map(|it| it.code);
    first_error(codes.filter(|it| *it != UNKNOWN_TOPIC))
}

/// Splits the topic indices into ranges that each fit in one request.
pub(super) fn chunks(topics: Range<u32>) -> impl Iterator<Item = Range<u32>> {
    let starts = topics.clone().step_by(TOPICS_PER_REQUEST as usize);
    starts.map(move |start| start..topics.end.min(start + TOPICS_PER_REQUEST))
}
