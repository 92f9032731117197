//! A run's settings. Flags override a workload file, which overrides a preset.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use clap::ValueEnum;
use serde::{Deserialize, Serialize};
use thalweg_base::ByteCount;
use thalweg_client::Connector;
use thalweg_load::admin::Admin;
use thalweg_load::{Keys, Length, Plan, WindowScope, Workload};

use crate::numbers::{
    acks_in_toml, count_in_toml, parse_acks, parse_count, parse_milliseconds, parse_rate,
    parse_seconds, rate_in_toml, seconds_in_toml,
};
use crate::runs::fresh_topic;
use crate::values::{Compression, KeyChoice, Lengths, bytes_in_toml, parse_bytes};

/// Maximum duration of the probe that finds the peak rate.
const PROBE_SECONDS: f64 = 5.0;
/// Time after which slow topic creation is reported. A healthy cluster is faster.
const NOTICE_AFTER: Duration = Duration::from_secs(5);
/// The topic config that says how many replicas must have a record before it is acknowledged.
const MIN_IN_SYNC: &str = "min.insync.replicas";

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
    /// Topic configs, such as retention.bytes=1000000
    #[arg(long, value_name = "KEY=VALUE", value_delimiter = ',')]
    pub configs: Option<Vec<String>>,
    /// Bytes of a record's value, at least 20: fixed `100`, uniform `100..1k`, weighted
    /// `100:9,1k:1`
    #[arg(long)]
    pub record_bytes: Option<Lengths>,
    /// none, uniform:COUNT or zipf:COUNT; keyed records go to the partition of their key
    #[arg(long)]
    pub keys: Option<KeyChoice>,
    /// Compression codec; batches are compressed in advance, and values are text, not random bytes
    #[arg(long, value_enum)]
    pub compression: Option<Compression>,
    /// Batch size on the wire, filled with as many records as fit; k and m are binary
    #[arg(long, value_parser = parse_bytes)]
    #[serde(deserialize_with = "bytes_in_toml")]
    pub batch_bytes: Option<u64>,
    /// With --rate or --load: milliseconds after which a partial batch is sent; 5 by default.
    /// Otherwise every batch is full
    #[arg(long, value_parser = parse_milliseconds)]
    pub linger_ms: Option<f64>,
    /// Batches in one request, each for another partition
    #[arg(long)]
    pub request_batches: Option<u32>,
    /// Producing connections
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
    /// Requests in flight on each connection; not with --rate, which sends on schedule. By default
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
        Self {
            workload: self.workload.or(other.workload),
            topics: self.topics.or(other.topics),
            partitions: self.partitions.or(other.partitions),
            replicas: self.replicas.or(other.replicas),
            configs: self.configs.or(other.configs),
            record_bytes: self.record_bytes.or(other.record_bytes),
            keys: self.keys.or(other.keys),
            compression: self.compression.or(other.compression),
            batch_bytes: self.batch_bytes.or(other.batch_bytes),
            linger_ms: self.linger_ms.or(other.linger_ms),
            request_batches: self.request_batches.or(other.request_batches),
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
            acks: self.acks.or(other.acks.filter(|_| self.replicas.is_none())),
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
            fill: self.fill.or(other.fill),
            fetch_bytes: self.fetch_bytes.or(other.fetch_bytes),
            fetch_partition_bytes: self.fetch_partition_bytes.or(other.fetch_partition_bytes),
            seed: self.seed.or(other.seed),
        }
    }

    /// Rejects flags that would have no effect. `merged` includes the preset and the workload file,
    /// whose unused settings are allowed.
    pub fn check_flags(&self, merged: &Self) -> Result<(), String> {
        let is_open = merged.rate.is_some() || merged.load.is_some();
        // Backlog consumers and the probe for `--load` do use the in-flight limit.
        let has_window = merged.rate.is_none() || merged.backlog.is_some();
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
                "--in-flight is for a run without --rate: with it a request is sent when it is due"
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

    /// Defaults the replication factor to that of `topic`, or else to the cluster's default.
    pub fn on_cluster(
        self,
        address: SocketAddr,
        connector: &Connector,
        topic: &str,
    ) -> Result<Self, String> {
        if self.replicas.is_some() {
            return Ok(self);
        }
        let plan = self.plan(address, topic);
        // Reject an invalid plan before contacting the broker.
        let connected = plan
            .check()
            .and_then(|()| Admin::connect_as(address, connector));
        let probe = fresh_topic("replicas");
        let query = |mut admin: Admin| with_notice(|| admin.default_replicas(&plan, &probe));
        let replicas = connected.and_then(query);
        Ok(self.with_replicas(replicas.map_err(|error| error.to_string())?))
    }

    fn with_replicas(self, replicas: u16) -> Self {
        Self {
            replicas: Some(replicas),
            acks: self.acks.filter(|_| replicas == 1 || !self.is_preset_acks),
            ..self
        }
    }

    /// Converts `--load` into a rate. `rate_of` runs a probe and returns its records per second.
    pub fn resolve_load(
        mut self,
        rate_of: impl FnOnce(&Self) -> Result<f64, String>,
    ) -> Result<Self, String> {
        let Some(share) = self.load.filter(|_| self.rate.is_none()) else {
            return Ok(self);
        };
        let seconds = self.seconds.unwrap_or(PROBE_SECONDS).min(PROBE_SECONDS);
        let full = rate_of(&Self {
            load: None,
            records: None,
            seconds: Some(seconds),
            ..self.clone()
        })?;
        self.rate = Some((full * share).max(1.0) as u64);
        Ok(self)
    }

    /// Returns the number of groups and the fraction of the data that the last one reads.
    fn groups(&self, base: &Plan) -> (u32, f64) {
        let groups = f64::from(self.groups.unwrap_or(base.groups));
        let fan_out = self.fan_out.unwrap_or(groups).max(f64::MIN_POSITIVE);
        (fan_out.ceil() as u32, fan_out + 1.0 - fan_out.ceil())
    }

    /// Returns the topic configs, with `min.insync.replicas=2` by default from three replicas on.
    fn topic_configs(&self, replicas: u16) -> Vec<(String, String)> {
        let pair = |it: &String| {
            let (key, value) = it.split_once('=').unwrap_or((it, ""));
            (key.to_string(), value.to_string())
        };
        let mut configs: Vec<_> = self.configs.iter().flatten().map(pair).collect();
        if replicas > 2 && !configs.iter().any(|it| it.0 == MIN_IN_SYNC) {
            configs.push((MIN_IN_SYNC.to_string(), "2".to_string()));
        }
        configs
    }

    /// Builds the plan for one broker, with the engine's defaults for unset values.
    pub fn plan(&self, address: SocketAddr, topic: &str) -> Plan {
        let base = Plan::new(address, topic);
        let bytes = |value: Option<u64>, base: ByteCount| value.map_or(base, ByteCount);
        let partitions = self.partitions.unwrap_or(base.partitions);
        let workload = self.workload.unwrap_or(Kind::Produce).workload();
        let reads = matches!(workload, Workload::Consume | Workload::Both);
        let seconds = Duration::from_secs_f64(self.seconds.unwrap_or(10.0));
        let topics = self.topics.unwrap_or(base.topics);
        let keys = self.keys.map_or(base.keys, |it| it.0);
        // Keyed and fixed-rate loads send one batch per request; several would take longer to fill.
        let request_batches = match keys {
            Keys::None if self.rate.is_none() => {
                base.request_batches.min(partitions.saturating_mul(topics))
            }
            Keys::None | Keys::Uniform(_) | Keys::Zipf(_) => 1,
        };
        let replicas = self.replicas.unwrap_or(base.replicas);
        let acks = if replicas > 1 { -1 } else { base.acks };
        let record_bytes = self.record_bytes.clone();
        let (groups, last_group_share) = self.groups(&base);
        Plan {
            topics,
            partitions,
            replicas,
            configs: self.topic_configs(replicas),
            workload,
            record_bytes: record_bytes.map_or(base.record_bytes, |it| it.0),
            keys,
            compression: self
                .compression
                .map_or(base.compression, Compression::codec),
            linger: self
                .linger_ms
                .map_or(base.linger, |it| Duration::from_secs_f64(it / 1e3)),
            batch_bytes: bytes(self.batch_bytes, base.batch_bytes),
            request_batches: self.request_batches.unwrap_or(request_batches),
            producers: self.producers.unwrap_or(base.producers),
            consumers: self.consumers.unwrap_or(u32::from(reads)),
            groups,
            last_group_share,
            joins: reads && self.groups.is_some() && self.assign != Some(true),
            rejoin_every: self.rejoin_every.map(Duration::from_secs_f64),
            backlog: bytes(self.backlog, base.backlog),
            lead: self.lead.map_or(base.lead, Duration::from_secs_f64),
            idle: self.idle.unwrap_or(base.idle),
            in_flight: self.in_flight.unwrap_or(base.in_flight),
            acks: self.acks.unwrap_or(acks),
            idempotent: self.idempotent.unwrap_or(replicas > 1),
            rate: self.rate,
            warm_up: self.warm_up.map_or(base.warm_up, Duration::from_secs_f64),
            length: self.records.map_or(Length::Time(seconds), Length::Records),
            fill: bytes(self.fill, base.fill),
            fetch_bytes: bytes(self.fetch_bytes, base.fetch_bytes),
            fetch_partition_bytes: bytes(self.fetch_partition_bytes, base.fetch_partition_bytes),
            seed: self.seed.unwrap_or(base.seed),
            ..base
        }
    }
}

/// Runs `create`, and prints a notice if it is slow.
fn with_notice<T>(create: impl FnOnce() -> T) -> T {
    let (running, ended) = mpsc::channel::<()>();
    thread::spawn(move || {
        if ended.recv_timeout(NOTICE_AFTER) == Err(RecvTimeoutError::Timeout) {
            eprintln!(
                "loadgen: the cluster does not create a topic: it may lack a majority of its \
                 nodes; retrying for 60 s"
            );
        }
    });
    let result = create();
    drop(running);
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_workload_file_accepts_flag_names_and_rejects_unknown_keys() {
        let settings: Settings =
            toml::from_str("workload = \"both\"\nbatch-bytes = \"64k\"").unwrap();

        assert_eq!(
            (settings.workload, settings.batch_bytes),
            (Some(Kind::Both), Some(65_536))
        );
        assert!(toml::from_str::<Settings>("partition = 3").is_err());
    }

    #[test]
    fn replicated_topics_are_written_with_acks_all_unless_a_flag_says_otherwise() {
        let plan = |acks| {
            let flags = Settings {
                replicas: Some(3),
                acks,
                ..Settings::default()
            };
            let preset = crate::presets::Preset::named("two-million").unwrap();
            let merged = flags.or(preset.settings(false));
            merged.plan(([127, 0, 0, 1], 9092).into(), "t")
        };

        let summary = |it: &Plan| (it.replicas, it.acks, it.idempotent);
        assert_eq!(summary(&plan(None)), (3, -1, true));
        assert_eq!(summary(&plan(Some(1))), (3, 1, true));
        let min_isr = ("min.insync.replicas".to_string(), "2".to_string());
        assert!(plan(None).configs.contains(&min_isr));
    }

    #[test]
    fn the_clusters_factor_replaces_a_presets_acks_but_not_those_of_a_flag_or_file() {
        let acks = |file: &str, replicas| {
            let preset = crate::presets::Preset::named("two-million").unwrap();
            let file: Settings = toml::from_str(file).unwrap();
            let merged = Settings::default().or(file).or(preset.settings(false));
            let merged = merged.with_replicas(replicas);
            merged.plan(([127, 0, 0, 1], 9092).into(), "t").acks
        };

        assert_eq!((acks("", 1), acks("", 3)), (1, -1));
        assert_eq!((acks("acks = 'all'", 1), acks("acks = 1", 3)), (-1, 1));
    }

    #[test]
    fn the_records_flag_overrides_a_presets_seconds() {
        let flag = Settings {
            records: Some(5),
            ..Settings::default()
        };
        let preset = Settings {
            seconds: Some(10.0),
            ..Settings::default()
        };

        let plan = flag.or(preset).plan(([127, 0, 0, 1], 9092).into(), "t");

        assert_eq!(plan.length, Length::Records(5));
    }

    #[test]
    fn a_flag_overrides_a_conflicting_preset_setting() {
        let preset = |name| crate::presets::Preset::named(name).unwrap().settings(false);
        let load = Settings {
            load: Some(0.5),
            ..Settings::default()
        };
        let groups = Settings {
            groups: Some(2),
            ..Settings::default()
        };

        let load = load.or(preset("open-50k"));
        let groups = groups.or(preset("linkedin-peak"));

        assert_eq!((load.load, load.rate), (Some(0.5), None));
        assert_eq!((groups.groups, groups.fan_out), (Some(2), None));
    }

    #[test]
    fn an_ineffective_setting_is_rejected_in_a_flag_but_not_in_a_preset() {
        let preset = |name| crate::presets::Preset::named(name).unwrap().settings(false);
        let linger = Settings {
            linger_ms: Some(2.0),
            ..Settings::default()
        };
        let in_flight = Settings {
            in_flight: Some(2),
            ..Settings::default()
        };

        for (flags, name, why) in [
            (&linger, "two-million", "--linger-ms is for a run with"),
            (&linger, "open-50k", ""),
            (&linger, "soak", ""),
            (&in_flight, "open-50k", "--in-flight is for a run without"),
            (&in_flight, "two-million", ""),
            (&in_flight, "soak", ""),
            (&in_flight, "backlog", ""),
            // The preset's own unused settings are allowed.
            (&Settings::default(), "open-50k", ""),
        ] {
            let merged = flags.clone().or(preset(name));

            let error = flags.check_flags(&merged).err().unwrap_or_default();

            assert!(error.starts_with(why), "{name}: {error}");
            assert_eq!(error.is_empty(), why.is_empty(), "{name}: {error}");
        }
    }

    #[test]
    fn a_fractional_fan_out_makes_the_last_group_read_a_part() {
        let check = |fan_out: Option<f64>, groups: Option<u32>, expected: (u32, f64)| {
            let settings = Settings {
                workload: Some(Kind::Both),
                fan_out,
                groups,
                ..Settings::default()
            };
            let plan = settings.plan(([127, 0, 0, 1], 9092).into(), "t");
            assert_eq!((plan.groups, plan.last_group_share), expected);
            assert_eq!(plan.joins, groups.is_some());
        };

        check(Some(3.5), None, (4, 0.5));
        check(Some(2.0), None, (2, 1.0));
        check(None, Some(3), (3, 1.0));
        check(None, None, (1, 1.0));
    }

    #[test]
    fn the_workload_files_that_are_shipped_can_be_run() {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("workloads");
        let files = std::fs::read_dir(folder).unwrap();
        for file in files {
            let settings = Settings::from_file(&file.unwrap().path()).unwrap();

            let plan = settings.plan(([127, 0, 0, 1], 9092).into(), "t");

            assert!(plan.check().is_ok(), "{plan:?}");
        }
    }
}
