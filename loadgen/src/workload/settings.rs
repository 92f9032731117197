//! A run's settings. Flags override a workload file, which overrides a preset.

mod configs;
mod effective;
mod merge;
mod plan;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};

use clap::ValueEnum;
use serde::{Deserialize, Serialize};
use thalweg_client::admin::durability::Durability;
use thalweg_client::values::byte_count::parse_bytes;
use thalweg_files::{SETTINGS_BYTES_MAX, read_text};
use thalweg_load::Workload;

pub use effective::Entries;

use super::payload::PayloadFile;
use crate::base::numbers::{
    acks_in_toml, count_in_toml, parse_acks, parse_count, parse_milliseconds, parse_rate,
    parse_seconds, rate_in_toml, seconds_in_toml,
};
use crate::workload::values::{Compression, KeyChoice, Lengths, bytes_in_toml};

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

/// How the members of a group divide a topic.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum GroupProtocol {
    /// JoinGroup and SyncGroup, with the range assignor
    Classic,
    /// The broker assigns the partitions (KIP-848)
    Consumer,
    /// A share group, whose members acknowledge single records (KIP-932)
    Share,
}

/// A release of Apache's Java clients.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq, Serialize, ValueEnum)]
pub enum JavaClient {
    /// The release of the Kafka that loadgen starts
    #[serde(rename = "4.4")]
    #[value(name = "4.4")]
    Current,
    /// The release of the OpenMessaging Benchmark
    #[serde(rename = "3.6.1")]
    #[value(name = "3.6.1")]
    OpenMessaging,
}

/// The optional settings of a run, as flags and as TOML keys of a workload file.
#[derive(clap::Args, Clone, Debug, Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
pub struct Settings {
    /// The kind of workload
    #[arg(long, value_enum)]
    pub workload: Option<Kind>,
    /// Send and read with Apache's Java clients of this release; only in a comparison
    #[arg(long, value_enum, value_name = "RELEASE")]
    pub java_client: Option<JavaClient>,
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
    /// A text file of up to 64 MiB with one record in each line. A value is such a line after the
    /// ledger's stamp of 20 bytes
    #[arg(long, value_name = "FILE", conflicts_with = "record_bytes")]
    pub payload_file: Option<PathBuf>,
    /// The lines of `payload_file`, after `with_payloads`.
    #[arg(skip)]
    #[serde(skip)]
    pub payloads: Option<PayloadFile>,
    /// none, uniform:COUNT, zipf:COUNT or zipf:COUNT:SKEW; keyed records go to the partition of
    /// their key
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
    /// The protocol of the groups; it implies one group [default: classic]
    #[arg(long, value_enum)]
    pub group_protocol: Option<GroupProtocol>,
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
    /// Send in transactions, and commit them at this interval, such as 100ms; consumers then read
    /// committed records. 0 is for none
    #[arg(long, value_name = "SECONDS", value_parser = parse_seconds)]
    #[serde(deserialize_with = "seconds_in_toml")]
    pub transaction_every: Option<f64>,
    /// Abort every Nth transaction; none of its records may be read
    #[arg(long, value_name = "N")]
    pub abort_every: Option<u32>,
    /// Records per second, all producers together, such as 5000 or 5k: an open loop
    #[arg(long, value_parser = parse_rate)]
    #[serde(deserialize_with = "rate_in_toml")]
    pub rate: Option<u64>,
    /// Instead of --rate: an open loop at this fraction of the peak rate, which is measured first
    #[arg(long, conflicts_with = "rate")]
    pub load: Option<f64>,
    /// With --rate: all records of each such period are due at its start, and their latency counts
    /// from then. 0 is for an even rate
    #[arg(long, value_name = "SECONDS", value_parser = parse_seconds)]
    #[serde(deserialize_with = "seconds_in_toml")]
    pub burst_every: Option<f64>,
    /// With --burst-every: the time over which the records of a burst become due [default: 0]
    #[arg(long, value_name = "SECONDS", value_parser = parse_seconds)]
    #[serde(deserialize_with = "seconds_in_toml")]
    pub burst_spread: Option<f64>,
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
    /// Reads a workload file. Its `payload-file` is relative to its own directory.
    pub fn from_file(file: &Path) -> Result<Self, String> {
        let text = read_text(file, SETTINGS_BYTES_MAX).map_err(|it| it.to_string())?;
        let mut read: Self =
            toml::from_str(&text).map_err(|e| format!("{}: {e}", file.display()))?;
        // All defaults together are a load at full speed, which an empty file has not asked for.
        if read.entries().is_empty() {
            return Err(format!(
                "{}: it has no key; write a load such as rate = \"5k\"",
                file.display()
            ));
        }
        let directory = file.parent().unwrap_or(file);
        read.payload_file = read.payload_file.map(|it| directory.join(it));
        Ok(read)
    }

    /// Reads the payload file, if there is one and it is not read yet.
    pub fn with_payloads(mut self) -> Result<Self, String> {
        if let (Some(file), None) = (&self.payload_file, &self.payloads) {
            self.payloads = Some(PayloadFile::read(file)?);
        }
        Ok(self)
    }
}
