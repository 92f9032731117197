//! A client's view of a cluster: the leader of each partition, and a connection to each leader.
//!
//! Requests to several leaders are sent in rounds. `Round` collects their successes and retriable
//! errors, and `Cluster::after` decides whether to retry.

use std::collections::btree_map::{BTreeMap, Entry};
use std::time::{Duration, Instant};

use crate::connector::split_servers;
use crate::leaders::{self, RoutingTable, Topic};
use crate::{Client, Connector, Failure, Retry, RetryPolicy, metadata_request, shown};
use thalweg_wire::ErrorCode;
use thalweg_wire::messages::MetadataResponse;

/// Maximum age of cached topic metadata.
pub const METADATA_AGE_MAX: Duration = Duration::from_secs(60);
/// Maximum age of cached metadata while a leader is unavailable.
const METADATA_RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// How long to wait for auto-creation, during which Apache Kafka reports the topic as unknown.
const CREATION_TIMEOUT: Duration = Duration::from_secs(5);
/// How long to wait for a new topic's metadata to reach the other brokers.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(1);

/// The outcome of one request to each leader. One failing leader does not block the others.
#[derive(Debug, Default)]
pub struct Round {
    /// Whether the request succeeded for at least one partition.
    pub served: bool,
    /// The latest retriable failure in this round.
    pub trouble: Option<Failure>,
}

impl Round {
    /// Records a retriable failure and returns `None` for it. Passes other results through.
    pub fn note<T>(&mut self, result: Result<T, Failure>) -> Result<Option<T>, Failure> {
        match result {
            Ok(done) => Ok(Some(done)),
            Err(failure) if failure.is_retriable() => {
                self.trouble = Some(failure);
                Ok(None)
            }
            Err(failure) => Err(failure),
        }
    }

    /// Records the error code of partition `what`, and returns true on success. Corruption is
    /// fatal. An unknown topic is retried, since only a metadata refresh can confirm its deletion.
    pub fn note_code(
        &mut self,
        connector: &Connector,
        code: i16,
        what: &str,
    ) -> Result<bool, Failure> {
        let Err(failure) = connector.check(code, None, what) else {
            self.served = true;
            return Ok(true);
        };
        match ErrorCode::from_i16(code) {
            Some(code) if code.is_retriable() && code != ErrorCode::CorruptMessage => {
                self.trouble = Some(failure);
                Ok(false)
            }
            _ => Err(failure),
        }
    }
}

/// The partition leaders of one topic, with lazily opened connections to them.
#[derive(Debug)]
pub struct Cluster {
    connector: Connector,
    bootstrap_server: String,
    pub topic: String,
    /// Whether brokers may create the topic.
    create: bool,
    pub topic_id: uuid::Uuid,
    table: RoutingTable,
    clients: BTreeMap<i32, Client>,
    /// The connection used for the last Metadata request. Reused because a dead bootstrap server
    /// could delay every refresh by seconds.
    metadata_client: Option<Client>,
    /// Time of the last Metadata request.
    refreshed_at: Instant,
    /// Whether a connection to any advertised address has ever succeeded.
    reached: bool,
    retry: RetryPolicy,
    /// Whether the user has been notified that no broker responds.
    is_outage_reported: bool,
}

impl Cluster {
    /// Fetches the metadata of `topic`. With `create`, auto-creates it if the broker allows that.
    pub fn open(
        connector: &Connector,
        bootstrap_server: &str,
        topic: &str,
        create: bool,
    ) -> Result<Self, Failure> {
        let mut cluster = Self::unconnected(connector, bootstrap_server, topic, create);
        cluster.refresh()?;
        Ok(cluster)
    }

    /// Creates a view that has no metadata yet.
    pub(crate) fn unconnected(
        connector: &Connector,
        bootstrap_server: &str,
        topic: &str,
        create: bool,
    ) -> Self {
        Self {
            connector: connector.clone(),
            bootstrap_server: bootstrap_server.to_owned(),
            topic: topic.to_owned(),
            create,
            topic_id: uuid::Uuid::nil(),
            table: RoutingTable::default(),
            clients: BTreeMap::new(),
            metadata_client: None,
            refreshed_at: Instant::now(),
            reached: false,
            retry: RetryPolicy::new(connector.retry_timeout),
            is_outage_reported: false,
        }
    }

    /// Replaces the backoff and the timeout with which unavailable leaders are retried.
    pub fn with_retry(mut self, retry: Retry) -> Self {
        self.retry = RetryPolicy::with(retry);
        self
    }

    pub fn connector(&self) -> &Connector {
        &self.connector
    }

    /// Returns the bootstrap server and all known brokers as a list for `Connector::connect`.
    pub fn servers(&self) -> String {
        let bootstrap = split_servers(&self.bootstrap_server);
        self.table.servers(bootstrap).join(",")
    }

    /// Refreshes the topic's metadata.
    fn refresh(&mut self) -> Result<(), Failure> {
        let mut request = metadata_request([&self.topic]);
        let mut retry = RetryPolicy::new(if self.create {
            CREATION_TIMEOUT
        } else {
            PROPAGATION_TIMEOUT
        });
        self.refreshed_at = Instant::now();
        let mut metadata_client = match self.metadata_client.take().filter(Client::is_open) {
            Some(metadata_client) => metadata_client,
            None => self.connector.connect(&self.servers())?,
        };
        loop {
            let (_, reply) = metadata_client.call(&request)?;
            let is_creating = request.allow_auto_topic_creation;
            match (self.apply_metadata(&reply), topic_error(&reply)) {
                (Ok(()), _) if is_creating => break self.report_created(),
                (Ok(()), _) => break,
                // Allow auto-creation only on the second attempt, to be able to report it.
                (Err(_), Some(ErrorCode::UnknownTopicOrPartition))
                    if self.create && !is_creating =>
                {
                    request.allow_auto_topic_creation = true;
                }
                (
                    Err(failure),
                    Some(ErrorCode::UnknownTopicOrPartition | ErrorCode::LeaderNotAvailable),
                ) => retry.wait(failure)?,
                (Err(failure), Some(ErrorCode::InvalidTopicException)) if is_creating => {
                    return Err(self.collision(&mut metadata_client)?.unwrap_or(failure));
                }
                (Err(failure), _) => return Err(failure),
            }
        }
        self.metadata_client = Some(metadata_client);
        Ok(())
    }

    fn report_created(&self) {
        let partitions = match self.partition_count() {
            1 => "1 partition".to_owned(),
            count => format!("{count} partitions"),
        };
        let topic = &self.topic;
        (self.connector.notify)(&format!(
            "{topic} did not exist: the broker created it with {partitions}."
        ));
    }

    /// Looks for an existing topic whose name differs only in dots and underscores. Brokers reject
    /// such names because they collide in metric names.
    fn collision(&self, metadata_client: &mut Client) -> Result<Option<Failure>, Failure> {
        let reply = metadata_client.metadata(None)?;
        let normalized = self.topic.replace('.', "_");
        let names = reply.topics.iter().filter_map(|topic| topic.name.as_ref());
        let twin = names
            .map(|name| name.0.as_str())
            .find(|name| name.replace('.', "_") == normalized);
        Ok(twin.map(|twin| {
            let topic = &self.topic;
            Failure::failed(format!(
                "{topic} cannot be created because {twin} exists: names that differ only in dots \
                 and underscores collide in metrics; write to {twin}, or choose another name"
            ))
        }))
    }

    fn apply_metadata(&mut self, reply: &MetadataResponse) -> Result<(), Failure> {
        if let Some(topic) = reply.topics.first() {
            self.connector
                .check(topic.error_code, None, &shown(&self.topic))?;
            self.topic_id = topic.topic_id;
        }
        self.table.update(reply);
        Ok(())
    }

    /// Finishes a round. If every partition failed, backs off and refreshes the metadata, or fails
    /// after the retry timeout. If only some failed, refreshes without backing off.
    pub fn after(&mut self, round: Round) -> Result<(), Failure> {
        let is_served = round.served || round.trouble.is_none();
        if is_served {
            self.retry.reset();
            self.report_recovery();
        }
        let Some(failure) = round.trouble else {
            return Ok(());
        };
        if is_served {
            return self.refresh_older_than(METADATA_RETRY_INTERVAL);
        }
        if !self.is_reachable() {
            return Err(failure);
        }
        // Do not report the first failure: a new leader is usually found at once.
        if self.retry.is_retrying() {
            self.report_outage(&failure);
        }
        self.retry.wait(failure)?;
        // The broker that supplied the metadata may itself be partitioned from the cluster.
        self.metadata_client = None;
        self.refresh_older_than(Duration::ZERO)
    }

    /// Checks connectivity while idle, and notifies the user when it is lost or restored.
    pub fn check_connection(&mut self) {
        if self.metadata_client.as_ref().is_some_and(Client::is_open) {
            return;
        }
        // Reconnect first: brokers close idle connections.
        match self.connector.connect(&self.servers()) {
            Ok(metadata_client) => {
                self.metadata_client = Some(metadata_client);
                self.report_recovery();
            }
            Err(failure) => self.report_outage(&failure),
        }
    }

    fn report_outage(&mut self, failure: &Failure) {
        if !std::mem::replace(&mut self.is_outage_reported, true) {
            let what = failure.message.split(';').next().unwrap_or_default();
            (self.connector.notify)(&format!("{what}; waiting for it."));
        }
    }

    fn report_recovery(&mut self) {
        if std::mem::take(&mut self.is_outage_reported) {
            (self.connector.notify)("The broker answers again.");
        }
    }

    /// Returns true if any advertised address has ever been reachable. If not, the addresses are
    /// misconfigured and retrying will not help.
    fn is_reachable(&mut self) -> bool {
        if !self.reached {
            let advertised = self.table.brokers.values().cloned().collect();
            let found =
                self.connector
                    .connect_first(advertised, Connector::connect_advertised, |_| false);
            self.reached = matches!(found, Some(Ok(_)));
        }
        self.reached
    }

    /// Drops connections that brokers have closed (connections.max.idle.ms), and then refreshes the
    /// metadata, since leaders may have moved. Also refreshes after `METADATA_AGE_MAX`, to discover
    /// new partitions.
    pub fn freshen(&mut self) -> Result<(), Failure> {
        let held = self.clients.len();
        self.clients.retain(|_, client| client.is_open());
        self.refresh_older_than(if self.clients.len() < held {
            Duration::ZERO
        } else {
            METADATA_AGE_MAX
        })
    }

    /// Refreshes metadata older than `age`. Keeps the cached metadata if no broker responds.
    fn refresh_older_than(&mut self, age: Duration) -> Result<(), Failure> {
        if self.refreshed_at.elapsed() < age {
            return Ok(());
        }
        match self.refresh() {
            Err(failure) if failure.is_retriable() => Ok(()),
            done => done,
        }
    }

    fn partition_count(&self) -> i32 {
        let topic = self.table.topics.get(self.topic.as_str());
        topic.map_or(0, Topic::partition_count)
    }

    pub fn partitions(&self) -> Vec<i32> {
        (0..self.partition_count()).collect()
    }

    /// Returns the partitions that have a leader, or all partitions if none has one.
    pub fn led(&self) -> Vec<i32> {
        let mut led = self.partitions();
        led.retain(|partition| self.table.leader(&self.topic, *partition).is_some());
        if led.is_empty() {
            self.partitions()
        } else {
            led
        }
    }

    /// Fails if the topic does not have this partition.
    pub fn check_partition(&self, partition: i32) -> Result<(), Failure> {
        if (0..self.partition_count()).contains(&partition) {
            return Ok(());
        }
        Err(Failure::failed(format!(
            "{} has no partition {partition}; it has {}, counted from 0",
            self.topic,
            self.partition_count()
        )))
    }

    /// Groups `partitions` by the broker id of their leader.
    pub fn by_leader(&self, partitions: &[i32]) -> BTreeMap<i32, Vec<i32>> {
        leaders::by_leader(partitions, |it| self.table.leader(&self.topic, it))
    }

    /// Returns the connection to `broker`, reconnecting if it was closed.
    pub fn client(&mut self, broker: i32) -> Result<&mut Client, Failure> {
        self.clients
            .retain(|id, client| *id != broker || client.is_open());
        let address = self.table.brokers.get(&broker).ok_or_else(|| {
            let topic = &self.topic;
            let command = format!("'thalweg topic describe {topic}'");
            let place = self.connector.interface.choose(&*command, "its page");
            Failure::try_again(format!(
                "a partition of {topic} has no leader now; {place} shows which"
            ))
        })?;
        match self.clients.entry(broker) {
            Entry::Occupied(held) => Ok(held.into_mut()),
            Entry::Vacant(entry) => {
                let client = self.connector.connect_advertised(address)?;
                self.reached = true;
                Ok(entry.insert(client))
            }
        }
    }
}

/// Returns the error code of the requested topic.
fn topic_error(reply: &MetadataResponse) -> Option<ErrorCode> {
    ErrorCode::from_i16(reply.topics.first()?.error_code)
}
