//! The offsets and sizes of many partitions, with a few requests to each leader.
//!
//! These figures only add to a command's output. Nothing is retried and no error is returned: a
//! figure that a leader does not give promptly is unknown.

use std::collections::BTreeMap;
use std::thread;
use std::time::{Duration, Instant};

use super::{Partition, name_of};
use crate::requests::{by_topic, topic_name};
use crate::responses::Size;
use crate::{Client, Connector, EARLIEST, LATEST, NEWEST, RoutingTable, requests, responses};
use thalweg_wire::client::Message as Request;
use thalweg_wire::messages::describe_log_dirs_request::DescribableLogDirTopic;
use thalweg_wire::messages::metadata_response::MetadataResponseTopic;
use thalweg_wire::messages::{DescribeLogDirsRequest, MetadataResponse};

pub use crate::responses::Remote;

/// A frozen node accepts connections and stays in the metadata until it is fenced, so a new
/// connection gets only this long, plus twice the time that the command has taken so far.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// Keeps a request below the broker's limits on elements and bytes, whatever the topics' names.
const PARTITIONS_PER_REQUEST: usize = 20_000;

/// One figure for each partition where it is known.
pub(super) type Figures<T = i64> = BTreeMap<Partition, T>;

/// Asks one broker for a figure of its partitions.
type Query<T> = fn(&mut Client, &[Partition]) -> Figures<T>;

/// What the leaders report about their partitions' logs.
pub struct Logs {
    starts: Figures,
    ends: Figures,
    sizes: Figures<Size>,
}

impl Logs {
    /// Queries the leaders of all partitions in `metadata`; see `LeaderClients::connect`.
    pub fn fetch(metadata: &MetadataResponse, client: Client, started: Instant) -> Self {
        let connector = client.connector().clone();
        let mut leaders = LeaderClients::connect(&connector, metadata, vec![client], started);
        Self {
            // The starts come first, so that none is beyond its end. A leader that waits for its
            // object store responds within the request's own timeout.
            starts: leaders.query(|client, partitions| list_offsets(client, partitions, EARLIEST)),
            ends: leaders.end_offsets(),
            sizes: leaders.query(replica_sizes),
        }
    }

    /// Returns a partition's start offset, end offset and local bytes, where known.
    pub fn of(&self, topic: &MetadataResponseTopic, index: i32) -> [Option<i64>; 3] {
        let partition = (name_of(topic).unwrap_or_default().to_owned(), index);
        let [start, end] = [&self.starts, &self.ends].map(|it| it.get(&partition).copied());
        [start, end, self.sizes.get(&partition).map(|it| it.local)]
    }

    /// Returns what a partition has in the object store.
    pub fn remote(&self, topic: &MetadataResponseTopic, index: i32) -> Remote {
        let partition = (name_of(topic).unwrap_or_default().to_owned(), index);
        let size = self.sizes.get(&partition);
        size.map_or(Remote::NotReported, |it| it.remote)
    }

    /// Returns whether any leader has reported the topic as tiered.
    pub fn is_tiered(&self, topic: &MetadataResponseTopic) -> bool {
        let mut partitions = topic.partitions.iter();
        partitions.any(|it| self.remote(topic, it.partition_index) != Remote::NotReported)
    }
}

/// Connections to the leaders that respond, each with the partitions that it leads.
pub(super) struct LeaderClients(Vec<(Client, Vec<Partition>)>);

impl LeaderClients {
    /// Connects to the leaders of all partitions in `metadata`, reusing the `open` connections.
    /// `started` is the start of the command, which shows how slow the network and logins are.
    pub fn connect(
        connector: &Connector,
        metadata: &MetadataResponse,
        open: Vec<Client>,
        started: Instant,
    ) -> Self {
        let timeout = CONNECT_TIMEOUT + 2 * started.elapsed();
        let mut led = RoutingTable::of(metadata).by_address();
        let mut leaders = Vec::new();
        for client in open.into_iter().filter(Client::is_open) {
            if let Some(partitions) = led.remove(client.address()) {
                leaders.push((client, partitions));
            }
        }
        let opened = connector.query_each(led, timeout, Some).into_iter();
        leaders.extend(opened.map(|(partitions, client)| (client, partitions)));
        Self(leaders)
    }

    /// Returns the high watermarks.
    pub fn end_offsets(&mut self) -> Figures {
        self.query(|client, partitions| list_offsets(client, partitions, LATEST))
    }

    /// Queries all leaders concurrently.
    fn query<T: Send>(&mut self, send: Query<T>) -> Figures<T> {
        self.query_each(send).into_iter().flatten().collect()
    }

    /// Like `query`, with separate figures for each connection.
    fn query_each<T: Send>(&mut self, send: Query<T>) -> Vec<Figures<T>> {
        thread::scope(|scope| {
            let threads = self.0.iter_mut().map(|(client, partitions)| {
                scope.spawn(move || {
                    let batches = partitions.chunks(PARTITIONS_PER_REQUEST);
                    Figures::from_iter(batches.flat_map(|batch| send(client, batch)))
                })
            });
            let threads: Vec<_> = threads.collect();
            let joined = threads.into_iter().map(|thread| thread.join());
            joined.map(|it| it.expect("no query panics")).collect()
        })
    }
}

/// Returns the sizes of replicas, whether they lead or follow. Takes each broker's address, with
/// its id and the partitions to query there.
pub(super) fn sizes_by_broker(
    connector: &Connector,
    brokers: impl Iterator<Item = (String, (i32, Vec<Partition>))>,
) -> BTreeMap<i32, Figures> {
    let opened = connector
        .query_each(brokers, CONNECT_TIMEOUT, Some)
        .into_iter();
    let opened = opened.map(|((id, partitions), client)| (id, (client, partitions)));
    let (ids, clients): (Vec<i32>, Vec<_>) = opened.unzip();
    let sizes = LeaderClients(clients).query_each(replica_sizes);
    let local = |sizes: Figures<Size>| sizes.into_iter().map(|it| (it.0, it.1.local)).collect();
    ids.into_iter().zip(sizes.into_iter().map(local)).collect()
}

/// Sends a request whose response the command can do without. A timeout closes the connection, so
/// that further requests fail at once.
pub(super) fn try_call<R: Request>(
    client: &mut Client,
    request: &R,
    max_version: i16,
) -> Option<R::Response> {
    let result = client.call_within(request, max_version, RESPONSE_TIMEOUT);
    result.ok().map(|(_, response)| response)
}

fn list_offsets(client: &mut Client, partitions: &[Partition], timestamp: i64) -> Figures {
    let request =
        requests::list_offsets(partitions.iter().map(|it| (it.0.as_str(), it.1, timestamp)));
    let response = try_call(client, &request, NEWEST).unwrap_or_default();
    let known = responses::offsets(&response).filter(|it| it.code == 0 && it.value >= 0);
    Figures::from_iter(known.map(|it| ((it.topic.to_owned(), it.index), it.value)))
}

pub(crate) fn log_dirs_request(partitions: &[Partition]) -> DescribeLogDirsRequest {
    let topics = by_topic(partitions.iter().cloned(), |name, indexes| {
        DescribableLogDirTopic::default()
            .with_topic(topic_name(&name))
            .with_partitions(indexes)
    });
    DescribeLogDirsRequest::default().with_topics(Some(topics))
}

/// Returns the bytes in the broker's replicas. This needs Describe on the cluster.
fn replica_sizes(client: &mut Client, partitions: &[Partition]) -> Figures<Size> {
    let request = log_dirs_request(partitions);
    let response = try_call(client, &request, NEWEST).unwrap_or_default();
    let sizes = responses::sizes(&response);
    Figures::from_iter(sizes.map(|(topic, index, size)| ((topic.to_owned(), index), size)))
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;
    use crate::text;
    use thalweg_wire::messages::metadata_response::{
        MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
    };
    use thalweg_wire::messages::{BrokerId, TopicName};

    #[test]
    fn a_leader_gives_up_on_its_object_store_before_the_connection_times_out() {
        let request = requests::list_offsets([("t", 0, EARLIEST)]);

        let wait = Duration::from_millis(request.timeout_ms as u64);

        assert!(!wait.is_zero() && wait < RESPONSE_TIMEOUT, "{wait:?}");
    }

    #[test]
    fn a_frozen_leader_is_left_out_long_before_a_request_would_time_out() {
        let frozen = TcpListener::bind("127.0.0.1:0").unwrap();
        let broker = MetadataResponseBroker::default()
            .with_node_id(BrokerId(1))
            .with_host(text("127.0.0.1"))
            .with_port(frozen.local_addr().unwrap().port().into());
        let partition = MetadataResponsePartition::default().with_leader_id(BrokerId(1));
        let topic = MetadataResponseTopic::default().with_name(Some(TopicName(text("t"))));
        let metadata = MetadataResponse::default()
            .with_brokers(vec![broker])
            .with_topics(vec![topic.with_partitions(vec![partition])]);
        let (connector, started) = (Connector::plaintext(), Instant::now());

        let ends = LeaderClients::connect(&connector, &metadata, Vec::new(), started).end_offsets();

        assert_eq!(ends, Figures::new());
        assert!((CONNECT_TIMEOUT..Duration::from_secs(30)).contains(&started.elapsed()));
    }
}
