//! A run's settings. Flags override a workload file, which overrides a preset.

mod configs;
mod plan;
#[cfg(test)]
mod tests;

use std::path::Path;

use clap::ValueEnum;
use serde::{Deserialize, Serialize};
use thalweg_client::admin::durability::Durability;
use thalweg_client::values::byte_count::parse_bytes;
use thalweg_load::{WindowScope, Workload};

use crate::numbers::{
    acks_in_toml, count_in_toml, parse_acks, parse_count, parse_milliseconds, parse_rate,
    parse_seconds, rate_in_toml, seconds_in_toml,
};
use crate::values::{Compression, KeyChoice, Lengths, bytes_in_toml};

/// The kind of workload.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum Kind {
    Produce,
    Consume,
    Both,
    EndToEnd,
}

impl Kind {
    fn workload(self) -> Workload {
        match self {
            Self::Produce => Workload::Produce,
            Self::Consume => Workload::Consume,
            Self::Both => Workload::Both,
            Self::EndToEnd => Workload::EndToEnd,
        }
    }
}

/// How producers form batches and requests.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum Batching {
    /// Batches grow until they are sent, and a request has one for each partition of its broker
    Java,
    /// Batches grow until they are sent, and a request has one partition
    Librdkafka,
    /// All batches have one size, however slowly the broker responds
    Fixed,
}

/// The optional settings of a run, as flags and as TOML keys of a workload file.
#[derive(clap::Args, Clone, Debug, Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
pub struct Settings {
    /// The kind of workload
    #[arg(long, value_enum)]
    pub workload: Option<Kind>,
    /// Topics to create
    #[arg(long)]
    pub topics: Option<u32>,
    /// Partitions of each topic
    #[arg(long)]
    pub partitions: Option<u32>,
    /// The replication factor; the cluster's default if not given. From 2 on producers use acks=all
    /// and are idempotent, and from 3 on min.insync.replicas is 2, unless set otherwise
    #[arg(long, visible_alias = "replication-factor")]
    pub replicas: Option<u16>,
    /// Topic configs as for `thalweg topic create`, such as retention.bytes=1GiB; separated by
    /// commas, or repeated
    #[arg(long, visible_alias = "config", value_name = "KEY=VALUE", value_parser = configs::parse)]
    #[serde(
        deserialize_with = "configs::in_toml",
        serialize_with = "configs::to_json"
    )]
    pub configs: Option<Vec<String>>,
    /// Sets the topics' flush.messages and flush.ms, on every broker of a comparison
    #[arg(long, value_enum)]
    #[serde(deserialize_with = "configs::durability_in_toml")]
    #[serde(serialize_with = "configs::durability_to_json")]
    pub durability: Option<Durability>,
    /// Bytes of a record's value, at least 20: fixed `100`, uniform `100..1k`, weighted
    /// `100:9,1k:1`
    #[arg(long)]
    pub record_bytes: Option<Lengths>,
    /// none, uniform:COUNT or zipf:COUNT; keyed records go to the partition of their key
    #[arg(long)]
    pub keys: Option<KeyChoice>,
    /// Compression codec; values are then text, not random bytes
    #[arg(long, value_enum)]
    pub compression: Option<Compression>,
    /// The size of a full batch, before compression; k and MiB are binary, kB and MB decimal
    #[arg(long, value_parser = parse_bytes)]
    #[serde(deserialize_with = "bytes_in_toml")]
    pub batch_bytes: Option<u64>,
    /// With --rate or --load: milliseconds after which a partial batch is sent; 5 by default.
    /// Otherwise every batch is full
    #[arg(long, value_parser = parse_milliseconds)]
    pub linger_ms: Option<f64>,
    /// How batches and requests are formed [default: java]
    #[arg(long, value_enum)]
    pub batching: Option<Batching>,
    /// The most batches in one request, each for another partition
    #[arg(long)]
    pub request_batches: Option<u32>,
    /// `request_batches` comes from a preset, which chose it for full batches.
    #[arg(skip)]
    #[serde(skip)]
    pub is_preset_request_batches: bool,
    /// Producers, each with a connection to every leader
    #[arg(long)]
    pub producers: Option<u32>,
    /// Consuming connections of each group
    #[arg(long)]
    pub consumers: Option<u32>,
    /// Consumer groups, each of which reads all records
    #[arg(long)]
    pub groups: Option<u32>,
    /// Assign partitions to consumers manually instead of joining a group
    #[arg(long, num_args = 0..=1, default_missing_value = "true")]
    pub assign: Option<bool>,
    /// How often everything is read, such as 3.5, by consumers that join no group
    #[arg(long, conflicts_with = "groups")]
    pub fan_out: Option<f64>,
    /// Interval in seconds at which each group's first member disconnects abruptly and rejoins
    #[arg(long, value_parser = parse_seconds)]
    #[serde(deserialize_with = "seconds_in_toml")]
    pub rejoin_every: Option<f64>,
    /// Idle connections to open before the run
    #[arg(long)]
    pub idle: Option<u32>,
    /// Cores that the load generator's threads may run on; all if not given
    #[arg(long, value_delimiter = ',')]
    pub pin: Option<Vec<usize>>,
    /// Requests in flight on each connection; 5 with --rate. Without either flag,
    /// a comparison divides the preset's value among a producer's connections
    #[arg(long)]
    pub in_flight: Option<u32>,
    /// `in_flight` comes from a preset, which chose it for one leader.
    #[arg(skip)]
    #[serde(skip)]
    pub is_preset_in_flight: bool,
    /// all (or -1) or 1: with 0 it would be unknown what was stored
    #[arg(long, allow_hyphen_values = true, value_parser = parse_acks)]
    #[serde(deserialize_with = "acks_in_toml")]
    pub acks: Option<i16>,
    /// `acks` comes from a preset, which chose it for one replica.
    #[arg(skip)]
    #[serde(skip)]
    pub is_preset_acks: bool,
    /// Use idempotent producers, as the Java client does by default
    #[arg(long, num_args = 0..=1, default_missing_value = "true")]
    pub idempotent: Option<bool>,
    /// Records per second, all producers together, such as 5000 or 5k: an open loop
    #[arg(long, value_parser = parse_rate)]
    #[serde(deserialize_with = "rate_in_toml")]
    pub rate: Option<u64>,
    /// Instead of --rate: an open loop at this fraction of the peak rate, which is measured first
    #[arg(long, conflicts_with = "rate")]
    pub load: Option<f64>,
    /// Bytes in the topic when the groups start to read; the run ends when they have caught up
    #[arg(long, value_parser = parse_bytes)]
    #[serde(deserialize_with = "bytes_in_toml")]
    pub backlog: Option<u64>,
    /// Seconds in which the producers are measured alone before groups read a backlog
    #[arg(long, value_parser = parse_seconds)]
    #[serde(deserialize_with = "seconds_in_toml")]
    pub lead: Option<f64>,
    /// Seconds before measuring
    #[arg(long, alias = "warmup", value_parser = parse_seconds)]
    #[serde(deserialize_with = "seconds_in_toml")]
    pub warm_up: Option<f64>,
    /// Seconds of measuring, or a duration such as 500ms or 5m
    #[arg(long, visible_alias = "duration", value_parser = parse_seconds)]
    #[serde(deserialize_with = "seconds_in_toml")]
    pub seconds: Option<f64>,
    /// Records to measure, instead of seconds
    #[arg(long, value_parser = parse_count)]
    #[serde(deserialize_with = "count_in_toml")]
    pub records: Option<u64>,
    /// Bytes to produce before a consume-only run
    #[arg(long, value_parser = parse_bytes)]
    #[serde(deserialize_with = "bytes_in_toml")]
    pub fill: Option<u64>,
    /// After producing, empty the broker's caches and read one partition, and likewise all
    #[arg(long, num_args = 0..=1, default_missing_value = "true")]
    pub replay: Option<bool>,
    /// Maximum bytes of a Fetch response
    #[arg(long, value_parser = parse_bytes)]
    #[serde(deserialize_with = "bytes_in_toml")]
    pub fetch_bytes: Option<u64>,
    /// Maximum bytes per partition in a Fetch response
    #[arg(long, value_parser = parse_bytes)]
    #[serde(deserialize_with = "bytes_in_toml")]
    pub fetch_partition_bytes: Option<u64>,
    /// Seed for the random record contents
    #[arg(long)]
    pub seed: Option<u64>,
}

impl Settings {
    /// Fills unset values from `other`. A value set here also suppresses a conflicting one in
    /// `other`, such as `records` and `seconds`.
    pub fn or(self, other: Self) -> Self {
        let acks = self.acks.or(other.acks_with(self.replicas));
        Self {
            workload: self.workload.or(other.workload),
            topics: self.topics.or(other.topics),
            partitions: self.partitions.or(other.partitions),
            replicas: self.replicas.or(other.replicas),
            configs: self.configs.or(other.configs),
            durability: self.durability.or(other.durability),
            record_bytes: self.record_bytes.or(other.record_bytes),
            keys: self.keys.or(other.keys),
            compression: self.compression.or(other.compression),
            batch_bytes: self.batch_bytes.or(other.batch_bytes),
            linger_ms: self.linger_ms.or(other.linger_ms),
            request_batches: self.request_batches.or(other.request_batches),
            is_preset_request_batches: self
                .request_batches
                .map_or(other.is_preset_request_batches, |_| {
                    self.is_preset_request_batches
                }),
            batching: self.batching.or(other.batching),
            producers: self.producers.or(other.producers),
            consumers: self.consumers.or(other.consumers),
            groups: self
                .groups
                .or(other.groups.filter(|_| self.fan_out.is_none())),
            assign: self.assign.or(other.assign),
            fan_out: self
                .fan_out
                .or(other.fan_out.filter(|_| self.groups.is_none())),
            rejoin_every: self.rejoin_every.or(other.rejoin_every),
            load: self.load.or(other.load.filter(|_| self.rate.is_none())),
            backlog: self.backlog.or(other.backlog),
            lead: self.lead.or(other.lead),
            idle: self.idle.or(other.idle),
            pin: self.pin.or(other.pin),
            in_flight: self.in_flight.or(other.in_flight),
            is_preset_in_flight: self
                .in_flight
                .map_or(other.is_preset_in_flight, |_| self.is_preset_in_flight),
            acks,
            is_preset_acks: self
                .acks
                .map_or(other.is_preset_acks, |_| self.is_preset_acks),
            idempotent: self.idempotent.or(other.idempotent),
            rate: self.rate.or(other.rate.filter(|_| self.load.is_none())),
            warm_up: self.warm_up.or(other.warm_up),
            seconds: self
                .seconds
                .or(other.seconds.filter(|_| self.records.is_none())),
            records: self
                .records
                .or(other.records.filter(|_| self.seconds.is_none())),
            replay: self.replay.or(other.replay),
            fill: self.fill.or(other.fill),
            fetch_bytes: self.fetch_bytes.or(other.fetch_bytes),
            fetch_partition_bytes: self.fetch_partition_bytes.or(other.fetch_partition_bytes),
            seed: self.seed.or(other.seed),
        }
    }

    /// Returns the `acks` that hold with `replicas`. A preset chooses acks=1 for one replica only.
    fn acks_with(&self, replicas: Option<u16>) -> Option<i16> {
        let is_replicated = replicas.is_some_and(|it| it > 1);
        let is_for_one_replica = self.is_preset_acks && self.acks == Some(1);
        self.acks.filter(|_| !(is_replicated && is_for_one_replica))
    }

    /// Rejects flags that would have no effect. `merged` includes the preset and the workload file,
    /// whose unused settings are allowed.
    pub fn check_flags(&self, merged: &Self) -> Result<(), String> {
        merged.check_configs()?;
        let is_open = merged.rate.is_some() || merged.load.is_some();
        // Backlog consumers and the probe for `--load` do use the in-flight limit.
        let is_fixed = merged.batching == Some(Batching::Fixed);
        let has_window = !is_fixed || merged.rate.is_none() || merged.backlog.is_some();
        let only_produces = matches!(merged.workload, None | Some(Kind::Produce));
        let has_readers = self.consumers.or(self.groups).is_some_and(|it| it > 0);
        if only_produces && (has_readers || self.fan_out.is_some()) {
            eprintln!("loadgen: this run only produces; for consumers, add --workload both");
        }
        let why = match (self.linger_ms, self.in_flight) {
            (Some(_), _) if !is_open => {
                "--linger-ms is for a run with --rate or --load: without them every batch is full"
            }
            (_, Some(_)) if !has_window => {
                "--in-flight is not for fixed batches at a --rate: they are sent when they are due"
            }
            _ if merged.batching == Some(Batching::Librdkafka)
                && self.request_batches > Some(1) =>
            {
                "--request-batches is not for --batching librdkafka, whose requests have one batch"
            }
            _ if merged.replay == Some(true) && merged.workload == Some(Kind::Consume) => {
                "--replay follows a run that produces: use --workload produce or both"
            }
            _ => return Ok(()),
        };
        Err(why.to_string())
    }

    /// Returns the scope of the in-flight limit: per producer, so that all brokers get the same
    /// load, unless `--in-flight` sets it per connection.
    pub fn scope_in_comparison(&self) -> WindowScope {
        if self.is_preset_in_flight {
            WindowScope::Producer
        } else {
            WindowScope::Leader
        }
    }

    pub fn from_file(file: &Path) -> Result<Self, String> {
        let text = std::fs::read_to_string(file).map_err(|e| format!("{}: {e}", file.display()))?;
        toml::from_str(&text).map_err(|e| format!("{}: {e}", file.display()))
    }
}
