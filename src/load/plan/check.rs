//! Rejects plans that cannot be run, before any broker is contacted.

use std::ops::RangeInclusive;
use std::time::Duration;

use super::{Batching, GroupProtocol, PACKED_PER_STREAM, Plan, Workload};
use crate::LoadError;
use crate::records::{Keys, SIZES_MAX};
use crate::stamp::STAMP_BYTES;

/// Maximum batch size. Above Kafka's default of 1 MiB + 12 bytes, the broker's limit must be
/// raised.
const BATCH_BYTES_MAX: u64 = 8 << 20;

/// Maximum replication factor, more than any cluster has brokers.
const REPLICAS_MAX: u16 = 1_000;

/// Memory limit for the compressed batches of a closed loop: 1 GiB.
const PRE_ENCODED_BYTES_MAX: u64 = 1 << 30;

/// The most partitions of all topics together.
const PARTITIONS_MAX: u64 = 1_000_000;
/// The most producers, idle connections, and requests in flight on one connection.
const CONNECTIONS_MAX: u32 = 1_000_000;
/// The most consumers of all groups together, each of which has a thread.
const CONSUMERS_MAX: u64 = 10_000;
/// The most pairs of a client and a partition. Each has a position in memory.
const STREAMS_MAX: u64 = 20_000_000;

/// The periods of bursts. A run keeps an entry for each burst, and a stamp's time wraps at 71 min.
const BURST_PERIODS: RangeInclusive<Duration> = Duration::from_millis(10)..=Duration::from_hours(1);
/// The lengths of transactions, which must stay below `transaction.max.timeout.ms` (15 minutes).
const TRANSACTION_LENGTHS: RangeInclusive<Duration> =
    Duration::from_millis(1)..=Duration::from_mins(10);
/// The highest skew, at which the first key already has 99.9 % of the records.
const SKEW_MAX: f64 = 10.0;

impl Plan {
    /// Validates the plan without contacting a broker.
    pub fn check(&self) -> Result<(), LoadError> {
        self.check_sizes()?;
        self.check_records()?;
        refuse(self.partitions == 0, "at least one partition")?;
        refuse(
            !matches!(self.topics, 1..=99_999),
            "1 to 99,999 topics: their numbers have five digits",
        )?;
        refuse(
            !matches!(self.replicas, 1..=REPLICAS_MAX),
            "1 to 1,000 replicas per partition",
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
        self.check_bursts()?;
        self.check_transactions()?;
        self.check_part()
    }

    /// Bounds all numbers by which a run allocates memory or starts threads.
    fn check_sizes(&self) -> Result<(), LoadError> {
        refuse(
            self.record_bytes.most() >= thalweg_base::limits::BATCH_BYTES_MAX,
            "a record must be smaller than 64 MiB, a broker's largest batch: lower record-bytes",
        )?;
        refuse(
            self.all_partitions() > PARTITIONS_MAX,
            "at most 1,000,000 partitions in all topics together",
        )?;
        refuse(
            self.producers.max(self.idle).max(self.in_flight) > CONNECTIONS_MAX,
            "producers, idle and in-flight are at most 1,000,000 each",
        )?;
        let consumers = u64::from(self.groups) * u64::from(self.consumers.max(1));
        refuse(
            consumers > CONSUMERS_MAX,
            "at most 10,000 consumers in all groups together",
        )?;
        refuse(
            consumers.max(self.all_producers().into()) * self.all_partitions() > STREAMS_MAX,
            "producers or consumers times partitions are at most 20,000,000",
        )
    }

    fn check_bursts(&self) -> Result<(), LoadError> {
        let Some(burst) = self.burst else {
            return Ok(());
        };
        let rate = self.rate.ok_or(LoadError::Plan("bursts need a rate"))?;
        refuse(
            !BURST_PERIODS.contains(&burst.every),
            "bursts come every 10 ms to 1 hour",
        )?;
        refuse(
            burst.spread > burst.every,
            "a burst cannot be spread over more than its period",
        )?;
        refuse(
            u128::from(rate) * burst.every.as_micros() < 1_000_000,
            "a burst needs at least one record: raise the rate or the period",
        )?;
        refuse(
            self.batching == Batching::Fixed,
            "bursts need the batching java or librdkafka: the last fixed batch of a burst would \
             wait for the next burst",
        )?;
        refuse(
            self.backlog.0 > 0 || !self.lead.is_zero(),
            "bursts are measured without a backlog or a lead",
        )
    }

    fn check_transactions(&self) -> Result<(), LoadError> {
        let Some(length) = self.transaction else {
            return refuse(
                self.abort_every.is_some(),
                "only transactions can be aborted",
            );
        };
        refuse(
            !TRANSACTION_LENGTHS.contains(&length),
            "a transaction lasts 1 ms to 10 minutes",
        )?;
        refuse(
            matches!(self.abort_every, Some(0 | 1)),
            "at most every second transaction is aborted, so that some records can be read",
        )?;
        refuse(
            self.workload == Workload::EndToEnd,
            "transactions are for the workloads produce, both and consume",
        )
    }

    fn check_part(&self) -> Result<(), LoadError> {
        let Some(part) = self.part else {
            return Ok(());
        };
        refuse(
            !(1..=part.count).contains(&part.index),
            "a part is K/N, with K from 1 to N",
        )?;
        refuse(
            u64::from(part.count) > self.all_partitions(),
            "more parts than partitions: each part needs a partition of its own",
        )?;
        refuse(
            self.part_share() <= 0.0,
            "no key belongs to the partitions of this part: use more keys or fewer parts",
        )
    }

    fn check_values(&self) -> Result<(), LoadError> {
        let Some(payloads) = &self.payloads else {
            refuse(
                self.record_bytes.least() < STAMP_BYTES,
                "a record needs 20 bytes for its stamp",
            )?;
            return refuse(
                self.record_bytes.classes().len() > SIZES_MAX,
                "at most 16 different lengths of records",
            );
        };
        refuse(payloads.is_empty(), "the payloads have no line")?;
        refuse(
            payloads.longest_batch_bytes() as u64 > BATCH_BYTES_MAX,
            "a line of the payloads does not fit the largest batch, of 8 MiB",
        )?;
        refuse(
            self.batching == Batching::Fixed && self.rate.is_some(),
            "at a fixed rate, payloads need the batching java or librdkafka",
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
            self.group_protocol != GroupProtocol::Classic && !self.joins,
            "a group protocol is for consumers that join groups",
        )?;
        refuse(
            self.rejoin_every.is_some() && !self.joins,
            "only a member of a group can join it again",
        )
    }

    fn check_records(&self) -> Result<(), LoadError> {
        self.check_values()?;
        refuse(
            self.batch_bytes.0 > BATCH_BYTES_MAX,
            "a batch is at most 8 MiB",
        )?;
        refuse(
            matches!(self.keys, Keys::Uniform(0) | Keys::Zipf(0, _)),
            "at least one key",
        )?;
        refuse(
            matches!(self.keys, Keys::Zipf(_, skew) if !(0.0..=SKEW_MAX).contains(&skew)),
            "the skew of keys is 0 to 10",
        )?;
        let streams = u64::from(self.producers).saturating_mul(self.part_partitions());
        let packed = streams.saturating_mul(PACKED_PER_STREAM);
        refuse(
            self.reuses_batches()
                && packed.saturating_mul(self.batch_bytes.0) > PRE_ENCODED_BYTES_MAX,
            "a run at full speed keeps 16 compressed batches for every partition of every \
             producer: that is more than 1 GiB",
        )
    }
}

fn refuse(bad: bool, why: &'static str) -> Result<(), LoadError> {
    if bad {
        Err(LoadError::Plan(why))
    } else {
        Ok(())
    }
}
