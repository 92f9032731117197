//! Reads from the replica on a given node, at a bounded rate.
//!
//! Requests carry Kafka's replica id for debugging, with which a follower answers Fetch and
//! ListOffsets up to its own high watermark.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::compare::{Kind, Read};
use super::name_of;
use crate::leaders::addresses;
use crate::{Client, Connector, EARLIEST, LATEST, requests, responses};
use thalweg_base::NodeId;
use thalweg_wire::ErrorCode;
use thalweg_wire::client::Message as Request;
use thalweg_wire::codes::DEBUGGING_REPLICA_ID;
use thalweg_wire::messages::MetadataResponse;
use thalweg_wire::messages::fetch_response::PartitionData;
use thalweg_wire::messages::metadata_response::MetadataResponseTopic;

/// The newest version of Fetch that has the replica id as a plain field (KIP-903).
const VERSION_MAX: i16 = 14;
const FETCH_BYTES_MAX: u64 = 1 << 20;
const PARTITIONS_PER_REQUEST: usize = 10_000;
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(15);
/// A follower learns the high watermark a moment after its leader. It is waited for until this long
/// after the ends were read, so a replica that is behind does not delay each of its partitions.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_BACKOFF: Duration = Duration::from_millis(50);

/// A topic and the index of one of its partitions.
pub type Partition<'a> = (&'a MetadataResponseTopic, i32);

/// The offset up to which a partition is compared: the highest high watermark of its replicas.
#[derive(Clone, Copy, Debug, Default)]
pub struct End {
    pub offset: i64,
    /// Whether the leader responded. If not, more records may be committed.
    pub is_from_leader: bool,
}

#[derive(Debug, Default)]
pub struct Ends(BTreeMap<(String, i32), End>);

impl Ends {
    pub fn of(&self, topic: &str, partition: i32) -> End {
        let end = self.0.get(&(topic.to_owned(), partition));
        end.copied().unwrap_or_default()
    }
}

/// Connections to the nodes, by broker id.
#[derive(Debug)]
pub struct Nodes {
    connector: Connector,
    addresses: BTreeMap<i32, String>,
    clients: BTreeMap<i32, Client>,
    /// The error of each unreachable node. Such nodes are not retried, as each attempt may take
    /// seconds.
    unreachable: BTreeMap<i32, String>,
    /// The read rate limit in bytes per second.
    rate: u64,
    /// The earliest time at which the next fetch stays within the rate limit.
    next_fetch: Instant,
    catch_up_deadline: Instant,
    pub bytes_read: u64,
}

impl Nodes {
    pub fn new(connector: &Connector, metadata: &MetadataResponse, rate: u64) -> Self {
        let mut connector = connector.clone();
        // Brokers do not count the reads of this client id as a topic's traffic.
        connector.config.client_id = "thalweg-verify";
        Self {
            connector,
            addresses: addresses(metadata),
            clients: BTreeMap::new(),
            unreachable: BTreeMap::new(),
            rate,
            next_fetch: Instant::now(),
            catch_up_deadline: Instant::now(),
            bytes_read: 0,
        }
    }

    /// Queries every replica's high watermark, retrying briefly for newly elected leaders.
    pub fn ends(&mut self, topics: &[MetadataResponseTopic]) -> Ends {
        let mut hosted: BTreeMap<i32, Vec<(&str, i32)>> = BTreeMap::new();
        let mut leaders = BTreeMap::new();
        for topic in topics {
            for partition in &topic.partitions {
                let key = (name_of(topic), partition.partition_index);
                leaders.insert(key, partition.leader_id.0);
                for node in &partition.replica_nodes {
                    hosted.entry(node.0).or_default().push(key);
                }
            }
        }
        let mut ends = Ends::default();
        let deadline = Instant::now() + CATCH_UP_TIMEOUT;
        for (node, mut partitions) in hosted {
            let leads = |key: (&str, i32)| leaders.get(&key) == Some(&node);
            loop {
                let chunks = partitions.chunks(PARTITIONS_PER_REQUEST);
                let found = chunks.flat_map(|chunk| self.list_offsets(node, chunk, LATEST));
                for (topic, index, offset) in found {
                    let is_leader = leads((&topic, index));
                    let end = ends.0.entry((topic, index)).or_default();
                    end.offset = end.offset.max(offset);
                    end.is_from_leader |= is_leader;
                }
                partitions.retain(|it| leads(*it) && !ends.of(it.0, it.1).is_from_leader);
                let is_unreachable = self.unreachable.contains_key(&node);
                if partitions.is_empty() || is_unreachable || Instant::now() >= deadline {
                    break;
                }
                std::thread::sleep(RETRY_BACKOFF);
            }
        }
        self.catch_up_deadline = Instant::now() + CATCH_UP_TIMEOUT;
        ends
    }

    /// Reads from an offset on. Waits for a replica whose high watermark has not reached `end`.
    pub fn read(&mut self, node: i32, partition: Partition<'_>, from: i64, end: i64) -> Read {
        loop {
            let is_last_attempt = Instant::now() >= self.catch_up_deadline;
            let data = match self.fetch(node, partition, from) {
                Ok(data) => data,
                Err(why) => return Read::Stopped(Kind::Unavailable(why)),
            };
            let bytes = data.records.unwrap_or_default();
            let is_behind = bytes.is_empty() && data.high_watermark <= from && from < end;
            let why = match ErrorCode::from_i16(data.error_code) {
                Some(ErrorCode::None) if !is_behind => {
                    let end = data.high_watermark;
                    return Read::Records { bytes, end };
                }
                Some(ErrorCode::None) => "the replica is behind".to_owned(),
                Some(ErrorCode::OffsetOutOfRange) => match self.log_start(node, partition) {
                    Some(start) if start > from => return Read::Trimmed(start),
                    _ => "the replica is behind".to_owned(),
                },
                Some(ErrorCode::CorruptMessage) => return Read::Damaged,
                // Before the timeout, the node's metadata may simply lack a new topic.
                Some(ErrorCode::UnknownTopicId) if is_last_attempt => {
                    return Read::Stopped(Kind::Deleted);
                }
                Some(ErrorCode::NotLeaderOrFollower) => {
                    "the node has no such replica, or runs a release that serves only leaders"
                        .to_owned()
                }
                Some(ErrorCode::TopicAuthorizationFailed) => {
                    return Read::Stopped(Kind::Unavailable(self.connector.missing_acl()));
                }
                Some(code) => format!("the node answers {code}"),
                None => format!("the node answers with error {}", data.error_code),
            };
            if is_last_attempt {
                return Read::Stopped(Kind::Unavailable(why));
            }
            std::thread::sleep(RETRY_BACKOFF);
        }
    }

    fn fetch(
        &mut self,
        node: i32,
        (topic, index): Partition<'_>,
        from: i64,
    ) -> Result<PartitionData, String> {
        // At a low rate, a tenth of a second's worth at a time.
        let bytes_max = (self.rate / 10).clamp(1, FETCH_BYTES_MAX) as i32;
        let request = requests::fetch(name_of(topic), topic.topic_id, [(index, from)], bytes_max)
            .with_replica_id(DEBUGGING_REPLICA_ID.into())
            .with_max_bytes(bytes_max);
        std::thread::sleep(self.next_fetch.saturating_duration_since(Instant::now()));
        let sent = Instant::now();
        let (data, bytes) = loop {
            let response = self.call(node, &request)?;
            let topics = response.responses.into_iter();
            let data = topics.flat_map(|topic| topic.partitions).next();
            let data = data.ok_or("the node's response lacks the partition")?;
            let bytes = data.records.as_ref().map_or(0, |records| records.len());
            // A used-up quota empties a response, which would pass for the end of the log.
            if bytes > 0 || response.throttle_time_ms == 0 || data.high_watermark <= from {
                break (data, bytes);
            }
            if sent.elapsed() >= self.connector.retry_timeout {
                return Err("this client's consumer_byte_rate is used up".to_owned());
            }
            std::thread::sleep(RETRY_BACKOFF);
        };
        self.bytes_read += bytes as u64;
        self.next_fetch = sent + Duration::from_secs_f64(bytes as f64 / self.rate as f64);
        Ok(data)
    }

    fn log_start(&mut self, node: i32, (topic, index): Partition<'_>) -> Option<i64> {
        let found = self.list_offsets(node, &[(name_of(topic), index)], EARLIEST);
        found.first().map(|(_, _, offset)| *offset)
    }

    /// Returns topic, partition and offset for each partition that the node lists without error.
    fn list_offsets(
        &mut self,
        node: i32,
        partitions: &[(&str, i32)],
        timestamp: i64,
    ) -> Vec<(String, i32, i64)> {
        let wanted = partitions.iter().map(|it| (it.0, it.1, timestamp));
        let request = requests::list_offsets(wanted).with_replica_id(DEBUGGING_REPLICA_ID.into());
        let response = self.call(node, &request).unwrap_or_default();
        let listed = responses::offsets(&response).filter(|it| it.code == 0);
        Vec::from_iter(listed.map(|it| (it.topic.to_owned(), it.index, it.value)))
    }

    /// Sends a request, on a new connection if the node has closed the last one.
    fn call<R: Request>(&mut self, node: i32, request: &R) -> Result<R::Response, String> {
        if let Some(why) = self.unreachable.get(&node) {
            return Err(why.clone());
        }
        let client = self.clients.remove(&node).filter(Client::is_open);
        let result = client.map_or_else(|| self.connect(node), Ok);
        let result = result.and_then(|mut client| {
            let result = client.call_within(request, VERSION_MAX, RESPONSE_TIMEOUT);
            let (_, response) = result.map_err(|failure| cause(&failure.message))?;
            self.clients.insert(node, client);
            Ok(response)
        });
        result.inspect_err(|why| drop(self.unreachable.insert(node, why.clone())))
    }

    fn connect(&self, node: i32) -> Result<Client, String> {
        // A node has a broker id for each shard, and the metadata may list only its first.
        let first = || NodeId::named_by(node).and_then(|it| self.addresses.get(&it.broker_id()));
        let address = self.addresses.get(&node).or_else(first);
        let address = address.ok_or("the node is missing from the cluster")?;
        let client = self.connector.connect_advertised(address);
        client.map_err(|failure| cause(&failure.message))
    }
}

/// Returns a failure's message without the advice that follows its semicolon.
fn cause(message: &str) -> String {
    message.split(';').next().unwrap_or(message).to_owned()
}
