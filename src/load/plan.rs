//! The plan: all parameters of a load run, fixed before it starts.

mod check;

use std::net::SocketAddr;
use std::time::{Duration, SystemTime};

use super::follow::IN_FLIGHT_MAX;
use super::records::{Keys, RecordSizes};
use super::{Burst, Payloads, WindowScope};
use thalweg_base::ByteCount;
use thalweg_wire::batch::Codec;

/// The default `max.request.size` of Kafka's producer.
pub(super) const REQUEST_BYTES_MAX: u64 = 1 << 20;

/// The default `linger.ms` of Kafka's producer.
const LINGER: Duration = Duration::from_millis(5);

/// The number of precompressed batches per stream. Their batch numbers are known only modulo 16,
/// which is more than can be in doubt at any position.
pub const PACKED_PER_STREAM: u64 = 16;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Workload {
    Produce,
    /// Fill the topic, then read it repeatedly.
    Consume,
    /// Produce, and read the tail as it grows.
    Both,
    /// One batch at a time: sent, acknowledged, received.
    EndToEnd,
}

/// The length of the measurement phase.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Length {
    Time(Duration),
    /// A total number of records, across all producers or all consumers.
    Records(u64),
}

/// How producers form batches and requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Batching {
    /// As Apache's Java producer: each partition's batch grows until it is sent. Once any batch is
    /// full or has lingered, a request takes one of each partition of that leader, up to
    /// `Plan::request_batches`. Tailing consumers use fetch sessions.
    Java,
    /// As librdkafka: batches grow likewise, but a request has only one, which is full or has
    /// lingered. Tailing consumers list up to 512 partitions in every fetch.
    Librdkafka,
    /// All batches have one size. At a fixed rate, it is what is due within the linger. A broker
    /// that responds slowly gets no larger batches, so it is overloaded sooner than by real
    /// clients.
    Fixed,
}

/// The protocol with which consumers form a group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum GroupProtocol {
    /// JoinGroup and SyncGroup, with the range assignor.
    #[default]
    Classic,
    /// The coordinator assigns the partitions (KIP-848).
    Consumer,
    /// Members share partitions, and acknowledge records (KIP-932).
    Share,
}

/// One of several generators that divide the partitions of a load.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Part {
    /// From 1 to `count`. The part has the partitions whose number over all topics is `index - 1`
    /// modulo `count`.
    pub index: u32,
    pub count: u32,
}

#[derive(Clone, Debug)]
pub struct Plan {
    pub address: SocketAddr,
    /// The topic name, or the name prefix if there are several. The run creates the topics, and
    /// deletes them unless `keep_topic` is set.
    pub topic: String,
    pub topics: u32,
    /// The number of partitions per topic.
    pub partitions: u32,
    /// The replication factor.
    pub replicas: u16,
    /// The configs of every topic.
    pub configs: Vec<(String, String)>,
    /// Further configs of the topics that the run creates. An existing topic may have other values.
    pub default_configs: Vec<(String, String)>,
    pub workload: Workload,
    /// The size of record values. Framing adds 8 to 10 bytes.
    pub record_bytes: RecordSizes,
    pub keys: Keys,
    /// The uncompressed batch size, including the header. A batch holds as many records as fit.
    pub batch_bytes: ByteCount,
    /// The codec. With one, values are text instead of random bytes.
    pub compression: Codec,
    pub batching: Batching,
    /// The time after which an open loop sends a batch that is not full.
    pub linger: Duration,
    /// The maximum number of batches per Produce request, each for a different partition.
    pub request_batches: u32,
    /// The number of producers. Each sends to all partitions.
    pub producers: u32,
    /// The maximum number of in-flight requests per producer or consumer.
    pub in_flight: u32,
    /// What a producer's `in_flight` applies to.
    pub scope: WindowScope,
    /// Kafka's `acks`: 1 or -1. Zero is not supported, since nothing could be verified or timed.
    pub acks: i16,
    /// Whether producers are idempotent, as the Java producer is by default.
    pub idempotent: bool,
    /// The number of consumers per group.
    pub consumers: u32,
    /// The number of consumer groups; each reads all records.
    pub groups: u32,
    /// The fraction of the partitions that the last group reads. Other groups read all.
    pub last_group_share: f64,
    /// Whether consumers use the group protocol. Otherwise partitions are assigned manually.
    pub joins: bool,
    /// With `joins`, how often each group's first member leaves without committing and rejoins.
    pub rejoin_every: Option<Duration>,
    /// The number of idle connections to hold open during the run.
    pub idle: u32,
    /// `fetch.max.bytes`.
    pub fetch_bytes: ByteCount,
    /// `max.partition.fetch.bytes`.
    pub fetch_partition_bytes: ByteCount,
    /// The open-loop rate in records per second across all producers, or `None` for a closed loop
    /// at maximum speed.
    pub rate: Option<u64>,
    pub warm_up: Duration,
    pub length: Length,
    /// The number of bytes written before a `Consume` workload starts.
    pub fill: ByteCount,
    /// For `Both` with `joins`: the bytes written before the groups start reading. The run ends
    /// when they have caught up with the producers.
    pub backlog: ByteCount,
    /// The duration of the baseline phase after the warm-up, which measures producers without
    /// consumers.
    pub lead: Duration,
    /// Whether the run ends with two cold reads of what it has produced: of one partition, and then
    /// of all. See `Observer::before_replay`.
    pub replays: bool,
    /// Whether tailing consumers report every 16th record: see `Observer::records_sampled`.
    pub samples_records: bool,
    /// The records of all producers after which a measurement ends before its time.
    pub records_max: Option<u64>,
    pub seed: u64,
    pub keep_topic: bool,
    /// Whether an existing topic must have exactly `replicas`.
    pub replicas_are_given: bool,
    /// Makes the records of `rate` due in bursts. A measured time is rounded up to whole periods.
    pub burst: Option<Burst>,
    /// The lines that follow the stamps. With them, `record_bytes` is unused.
    pub payloads: Option<Payloads>,
    /// How often each producer commits its transaction. It implies `idempotent` and `acks` -1, and
    /// consumers read only committed records.
    pub transaction: Option<Duration>,
    /// Makes each producer abort every Nth transaction instead.
    pub abort_every: Option<u32>,
    /// The protocol of the groups, with `joins`.
    pub group_protocol: GroupProtocol,
    /// The partitions that this generator writes and reads. All other numbers are this part's.
    pub part: Option<Part>,
    /// The time for which the load waits, after topics, fill and groups are ready.
    pub start_at: Option<SystemTime>,
}

impl Plan {
    /// Returns the plan for a small produce run against `address`.
    pub fn new(address: SocketAddr, topic: &str) -> Self {
        Self {
            address,
            topic: topic.to_string(),
            topics: 1,
            partitions: 6,
            replicas: 1,
            configs: Vec::new(),
            default_configs: Vec::new(),
            workload: Workload::Produce,
            record_bytes: RecordSizes::Fixed(ByteCount(100)),
            keys: Keys::None,
            batch_bytes: ByteCount::kib(64),
            compression: Codec::None,
            batching: Batching::Java,
            linger: LINGER,
            request_batches: 6,
            producers: 1,
            in_flight: 5,
            scope: WindowScope::Leader,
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
            replays: false,
            samples_records: false,
            records_max: None,
            seed: 1,
            keep_topic: false,
            replicas_are_given: false,
            burst: None,
            payloads: None,
            transaction: None,
            abort_every: None,
            group_protocol: GroupProtocol::Classic,
            part: None,
            start_at: None,
        }
    }

    pub fn all_partitions(&self) -> u64 {
        u64::from(self.topics) * u64::from(self.partitions)
    }

    /// Returns the fraction of the whole load's records that belong to this part's partitions. It
    /// is 1 without a part, and 0 for one that `check` refuses.
    pub fn part_share(&self) -> f64 {
        if self.part.is_none() {
            return 1.0;
        }
        let all = u32::try_from(self.all_partitions()).unwrap_or(0);
        if all == 0 {
            return 0.0;
        }
        let Some(spread) = self.keys.spread(self.partitions) else {
            return self.part_partitions() as f64 / f64::from(all);
        };
        let weight = |it: u32| spread.weight(it % self.partitions);
        let in_part: f64 = (0..all)
            .filter(|it| self.has_partition(*it))
            .map(weight)
            .sum();
        // `max` also replaces the NaN of a plan without any key.
        (in_part / (0..all).map(weight).sum::<f64>()).max(0.0)
    }

    /// Returns true if this generator writes and reads the partition with this global number.
    pub(super) fn has_partition(&self, partition: u32) -> bool {
        let is_in = |it: Part| partition.checked_rem(it.count) == Some(it.index.wrapping_sub(1));
        self.part.is_none_or(is_in)
    }

    /// Returns the number of partitions that this generator writes and reads.
    pub(super) fn part_partitions(&self) -> u64 {
        match self.part {
            None => self.all_partitions(),
            Some(Part { index, count }) if (1..=count).contains(&index) => {
                let from_first = self.all_partitions().saturating_sub((index - 1).into());
                from_first.div_ceil(count.into())
            }
            Some(_) => 0,
        }
    }

    /// Returns the plan with the settings that others imply.
    pub(super) fn effective(&self) -> Self {
        let is_transactional = self.transaction.is_some();
        Self {
            idempotent: self.idempotent || is_transactional,
            acks: if is_transactional { -1 } else { self.acks },
            ..self.clone()
        }
    }

    /// Returns true if producers repeat compressed batches. The positions in those are ambiguous
    /// for a consumer that does not read a partition from its start.
    pub(super) fn reuses_batches(&self) -> bool {
        let rebalances =
            self.rejoin_every.is_some() || self.group_protocol != GroupProtocol::Classic;
        let is_generated = self.payloads.is_none();
        self.compression != Codec::None && self.rate.is_none() && is_generated && !rebalances
    }

    /// Returns the number of producers, including the backlog's, which have separate streams.
    pub fn all_producers(&self) -> u32 {
        match self.backlog.0 {
            0 => self.producers,
            _ => self.producers * 2,
        }
    }

    /// Returns true if clients follow leader changes and producers resend unacknowledged batches.
    pub fn follows(&self) -> bool {
        self.is_replicated() && self.obstacle_to_following().is_none()
    }

    /// Returns how many full batches Kafka's producer puts in a request of 1 MiB, at least one.
    pub fn full_batches_max(&self) -> u32 {
        (REQUEST_BYTES_MAX / self.batch_bytes.0.max(1)).max(1) as u32
    }

    /// Returns true if partitions are replicated, and so can fail over.
    pub(super) fn is_replicated(&self) -> bool {
        self.replicas > 1
    }

    /// Returns the reason why producers cannot resend batches to a new leader, if any.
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

    /// Returns true if retention may delete records during the run.
    pub fn expires(&self) -> bool {
        self.configs.iter().any(|it| it.0.starts_with("retention."))
    }

    /// Returns true if the configs move old records to an object store.
    pub(crate) fn is_tiered(&self) -> bool {
        let mut configs = self.configs.iter();
        configs.any(|it| it.0 == "remote.storage.enable" && it.1.eq_ignore_ascii_case("true"))
    }

    /// Returns the name of topic number `index`. All names have the same length.
    pub fn topic_name(&self, index: u32) -> String {
        match self.topics {
            1 => self.topic.clone(),
            _ => format!("{}-{index:05}", self.topic),
        }
    }

    /// Returns true if the run has several topics, keys or compression.
    pub fn is_mixed(&self) -> bool {
        self.topics > 1 || self.keys != Keys::None || self.compression != Codec::None
    }

    /// Returns the maximum records of a fixed batch. At a fixed rate, that is the number due within
    /// the linger while all batches for all `leaders` fill concurrently.
    pub fn batch_records_max(&self, leaders: usize) -> u32 {
        let Some(rate) = self.rate else {
            return u32::MAX;
        };
        let requests = f64::from(self.producers) * leaders as f64;
        let batches = requests * self.batches_per_request(leaders);
        let each = rate as f64 * self.linger.as_secs_f64() / batches;
        each.clamp(1.0, f64::from(u32::MAX)) as u32
    }

    /// Returns the average batches per request with `leaders` leaders. A request has at most one
    /// batch per partition of its leader.
    fn batches_per_request(&self, leaders: usize) -> f64 {
        let partitions = self.part_partitions() as f64 / leaders as f64;
        f64::from(self.request_batches).min(partitions)
    }
}
