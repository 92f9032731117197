//! What to do: the whole of a run, decided before it starts.

use std::net::SocketAddr;
use std::time::Duration;

use super::LoadError;
use super::follow::IN_FLIGHT_MAX;
use super::records::{Keys, RecordSizes, SIZES_MAX};
use super::stamp::STAMP_BYTES;
use crate::base::ByteCount;
use crate::wire::batch::Codec;

/// A batch that Kafka accepts by default is at most 1 MiB and 12 bytes; brokers are asked for more.
const BATCH_BYTES_MAX: u64 = 8 << 20;

/// More than any cluster has brokers.
const REPLICAS_MAX: u16 = 1_000;

/// Up to this number of producers times partitions, each partition has a connection of its own.
const PARTITION_LANES_MAX: u64 = 256;

/// The default of Kafka's producer.
const LINGER: Duration = Duration::from_millis(5);

/// The memory for keyed and compressed batches, which are made ahead: 1 GiB at most.
const MADE_AHEAD_BYTES_MAX: u64 = 1 << 30;
/// Compressed batches made ahead for each stream. Their numbers are told apart modulo 16, which is
/// more than can be in doubt at one place.
pub const PACKED_PER_STREAM: u64 = 16;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Workload {
    Produce,
    /// Fill the topic, then read it over and over.
    Consume,
    /// Produce, and read the tail as it grows.
    Both,
    /// One batch at a time: sent, acknowledged, received.
    EndToEnd,
}

/// How long the measured part lasts.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Length {
    Time(Duration),
    /// This number of records, over all producers, or read over all consumers.
    Records(u64),
}

#[derive(Clone, Debug)]
pub struct Plan {
    pub address: SocketAddr,
    /// Made by the run, and deleted after it unless `keep_topic`. With several topics, the
    /// beginning of their names.
    pub topic: String,
    pub topics: u32,
    /// Of each topic.
    pub partitions: u32,
    /// Copies of each partition, each on a broker of its own.
    pub replicas: u16,
    /// Topic configs, for all of them.
    pub configs: Vec<(String, String)>,
    pub workload: Workload,
    /// A record's value. Framing adds 8 to 10 bytes.
    pub record_bytes: RecordSizes,
    pub keys: Keys,
    /// The batch as it travels, or would without compression, head included, filled with as many
    /// records as fit.
    pub batch_bytes: ByteCount,
    /// Compressed ahead; values are then words and not noise.
    pub compression: Codec,
    /// In an open loop a batch is sent after this time, full or not.
    pub linger: Duration,
    /// Batches in one Produce request, each for another partition.
    pub request_batches: u32,
    /// Producing connections, each of them a producer that sends to every partition in turn.
    pub producers: u32,
    /// Requests that a producer, or a consumer, has in flight.
    pub in_flight: u32,
    /// 1 or -1, as in Kafka. With 0 there is no reply: nothing is promised, and nothing says when a
    /// request was done.
    pub acks: i16,
    /// Producers ask for an id and number their batches, as Java's does by default.
    pub idempotent: bool,
    /// Consumers of each group, which share the partitions.
    pub consumers: u32,
    /// Groups of consumers, each of which reads everything.
    pub groups: u32,
    /// The last group reads only this share of the partitions; the others read all.
    pub last_group_share: f64,
    /// Whether consumers join their group and get their partitions there. Otherwise each takes its
    /// share without asking.
    pub joins: bool,
    /// For groups that are joined: how often the first member vanishes and comes back.
    pub rejoin_every: Option<Duration>,
    /// Connections that are opened before and do nothing.
    pub idle: u32,
    /// `fetch.max.bytes`.
    pub fetch_bytes: ByteCount,
    /// `max.partition.fetch.bytes`.
    pub fetch_partition_bytes: ByteCount,
    /// Records per second over all producers: an open loop. None: a closed loop, as fast as the
    /// broker answers.
    pub rate: Option<u64>,
    pub warm_up: Duration,
    pub length: Length,
    /// For `Consume`: how much is written to the topic first.
    pub fill: ByteCount,
    /// For `Both` with groups that are joined: how much is in the topic already when the groups
    /// begin to read. The run ends when they have caught up with the producers.
    pub backlog: ByteCount,
    /// How long the producers are measured without consumers before that, after the warm-up.
    pub lead: Duration,
    pub seed: u64,
    pub keep_topic: bool,
}

impl Plan {
    /// A small produce run against `address`.
    pub fn new(address: SocketAddr, topic: &str) -> Self {
        Self {
            address,
            topic: topic.to_string(),
            topics: 1,
            partitions: 6,
            replicas: 1,
            configs: Vec::new(),
            workload: Workload::Produce,
            record_bytes: RecordSizes::Fixed(ByteCount(100)),
            keys: Keys::None,
            batch_bytes: ByteCount::kib(64),
            compression: Codec::None,
            linger: LINGER,
            request_batches: 6,
            producers: 1,
            in_flight: 5,
            acks: 1,
            idempotent: false,
            consumers: 0,
            groups: 1,
            last_group_share: 1.0,
            joins: false,
            rejoin_every: None,
            idle: 0,
            fetch_bytes: ByteCount::mib(50),
            fetch_partition_bytes: ByteCount::mib(1),
            rate: None,
            warm_up: Duration::from_secs(1),
            length: Length::Time(Duration::from_secs(10)),
            fill: ByteCount::mib(256),
            backlog: ByteCount(0),
            lead: Duration::ZERO,
            seed: 1,
            keep_topic: false,
        }
    }

    pub fn all_partitions(&self) -> u64 {
        u64::from(self.topics) * u64::from(self.partitions)
    }

    /// Together with the producers of the backlog, which have streams of their own.
    pub fn all_producers(&self) -> u32 {
        match self.backlog.0 {
            0 => self.producers,
            _ => self.producers * 2,
        }
    }

    /// Whether producers and consumers follow leaders that change, and producers resend what was
    /// not answered.
    pub fn follows(&self) -> bool {
        self.is_replicated() && self.obstacle_to_following().is_none()
    }

    /// Whether a producer has a connection for each partition, so that the stall of every partition
    /// is measured by itself. Otherwise it has one for each leader.
    pub(super) fn has_lane_per_partition(&self) -> bool {
        let lanes = u64::from(self.producers) * self.all_partitions();
        // An end-to-end run uses only its first lane.
        self.follows() && (lanes <= PARTITION_LANES_MAX || self.workload == Workload::EndToEnd)
    }

    /// Whether a partition can get another leader when its broker fails.
    pub(super) fn is_replicated(&self) -> bool {
        self.replicas > 1
    }

    /// Why the producers cannot resend batches to a new leader, if they cannot.
    pub(super) fn obstacle_to_following(&self) -> Option<&'static str> {
        // An open loop limits its window by itself, but a backlog is produced in a closed loop.
        let has_window = self.rate.is_none() || self.backlog.0 > 0;
        if !self.idempotent {
            Some("the producers are not idempotent")
        } else if has_window && self.in_flight as usize > IN_FLIGHT_MAX {
            Some("more than 5 requests are in flight")
        } else {
            None
        }
    }

    /// Whether old records may be deleted while the run goes on.
    pub fn expires(&self) -> bool {
        self.configs.iter().any(|it| it.0.starts_with("retention."))
    }

    /// The name of the `index`-th topic. With several, all names are of one length.
    pub fn topic_name(&self, index: u32) -> String {
        match self.topics {
            1 => self.topic.clone(),
            _ => format!("{}-{index:05}", self.topic),
        }
    }

    /// Whether batches must be put together for every request.
    pub fn is_mixed(&self) -> bool {
        self.topics > 1 || self.keys != Keys::None || self.compression != Codec::None
    }

    /// The most records of a batch. At a fixed rate that is what comes within the linger, for each
    /// of this number of leaders: all batches of a request fill at once.
    pub fn batch_records_max(&self, leaders: usize) -> u32 {
        let Some(rate) = self.rate else {
            return u32::MAX;
        };
        let requests = f64::from(self.producers) * leaders as f64;
        let batches = requests * self.batches_per_request(leaders);
        let each = rate as f64 * self.linger.as_secs_f64() / batches;
        each.clamp(1.0, f64::from(u32::MAX)) as u32
    }

    /// On average over this number of leaders. A request has at most one batch for each partition
    /// of its leader: just one, if each partition has its own lane.
    pub(super) fn batches_per_request(&self, leaders: usize) -> f64 {
        let partitions = self.all_partitions() as f64 / leaders as f64;
        f64::from(self.request_batches).min(partitions)
    }

    /// Refuses a plan that cannot be run, before anything is changed.
    pub fn check(&self) -> Result<(), LoadError> {
        self.check_records()?;
        refuse(self.partitions == 0, "at least one partition")?;
        refuse(
            !matches!(self.topics, 1..=99_999),
            "1 to 99,999 topics: their numbers have five digits",
        )?;
        refuse(
            !matches!(self.replicas, 1..=REPLICAS_MAX),
            "1 to 1,000 copies of a partition",
        )?;
        refuse(self.in_flight == 0, "at least one request in flight")?;
        refuse(
            self.request_batches == 0 || u64::from(self.request_batches) > self.all_partitions(),
            "a request carries 1 batch to one batch per partition",
        )?;
        refuse(
            self.acks == 0,
            "acks=0 is never answered: what was stored, and when, would be unknown",
        )?;
        refuse(!matches!(self.acks, -1 | 1), "acks is -1 or 1")?;
        refuse(self.rate == Some(0), "a rate of zero never ends")?;
        refuse(
            self.rate.is_some() && matches!(self.workload, Workload::Consume | Workload::EndToEnd),
            "a rate is for the workloads produce and both: a consumer reads as fast as it can, and \
             end to end each batch waits for the one before",
        )?;
        refuse(
            self.producers == 0,
            "at least one producer, also to fill a topic",
        )?;
        self.check_groups()?;
        refuse(
            u64::from(self.all_producers()) * self.all_partitions() > u64::from(u32::MAX),
            "more than 2^32 streams (producers times partitions)",
        )
    }

    fn check_groups(&self) -> Result<(), LoadError> {
        let reads = matches!(self.workload, Workload::Consume | Workload::Both);
        refuse(
            (self.consumers == 0 || self.groups == 0) && reads,
            "this workload needs a consumer",
        )?;
        refuse(
            self.backlog.0 > 0 && !(self.joins && self.workload == Workload::Both),
            "a backlog is for the workload both, and for groups that are joined",
        )?;
        refuse(
            self.rejoin_every.is_some() && !self.joins,
            "only a member of a group can join it again",
        )
    }

    fn check_records(&self) -> Result<(), LoadError> {
        refuse(
            self.record_bytes.least() < STAMP_BYTES,
            "a record needs 20 bytes for its stamp",
        )?;
        refuse(
            self.record_bytes.classes().len() > SIZES_MAX,
            "at most 16 different lengths of records",
        )?;
        refuse(
            self.batch_bytes.0 > BATCH_BYTES_MAX,
            "a batch is at most 8 MiB",
        )?;
        refuse(
            matches!(self.keys, Keys::Uniform(0) | Keys::Zipf(0)),
            "at least one key",
        )?;
        refuse(
            self.keys != Keys::None && self.request_batches > 1,
            "keyed batches travel one to a request",
        )?;
        let shapes = match self.keys {
            Keys::None => 0,
            Keys::Uniform(_) | Keys::Zipf(_) => u64::from(self.partitions),
        };
        let packed = match self.compression {
            Codec::None => 0,
            _ => u64::from(self.producers) * self.all_partitions() * PACKED_PER_STREAM,
        };
        refuse(
            (shapes + packed).saturating_mul(self.batch_bytes.0) > MADE_AHEAD_BYTES_MAX,
            "keyed batches are made ahead for every partition, compressed ones 16 for every \
             partition of every producer: that is more than 1 GiB",
        )
    }
}

fn refuse(bad: bool, why: &'static str) -> Result<(), LoadError> {
    match bad {
        true => Err(LoadError::Plan(why)),
        false => Ok(()),
    }
}
