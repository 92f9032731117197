//! What a run may be told: by a flag, by a workload file, by a preset. The first that says it
//! decides.

use std::net::{SocketAddr, ToSocketAddrs};
use std::path::Path;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use clap::ValueEnum;
use serde::{Deserialize, Serialize};
use thalweg::base::ByteCount;
use thalweg::load::admin::Admin;
use thalweg::load::{Keys, Length, Plan, WindowScope, Workload};

use crate::numbers::{
    acks_in_toml, count_in_toml, parse_acks, parse_count, parse_milliseconds, parse_rate,
    parse_seconds, rate_in_toml, seconds_in_toml,
};
use crate::runs::fresh_topic;
use crate::values::{Compression, KeyChoice, Lengths, bytes_in_toml, parse_bytes};

/// How long a probe for the full load takes at most.
const PROBE_SECONDS: f64 = 5.0;
/// A healthy cluster creates a topic sooner.
const NOTICE_AFTER: Duration = Duration::from_secs(5);
/// The topic config that says how many replicas must have a record before it is acknowledged.
const MIN_IN_SYNC: &str = "min.insync.replicas";

/// What to do.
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

/// Everything about a run that can be left open. As a workload file these are TOML keys.
#[derive(clap::Args, Clone, Debug, Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
pub struct Settings {
    /// What to do
    #[arg(long, value_enum)]
    pub workload: Option<Kind>,
    /// Topics to make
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
    /// Bytes of a record's value, at least 20: `100`, evenly `100..1k`, by weight `100:9,1k:1`
    #[arg(long)]
    pub record_bytes: Option<Lengths>,
    /// none, uniform:COUNT or zipf:COUNT; keyed records go to the partition of their key
    #[arg(long)]
    pub keys: Option<KeyChoice>,
    /// Batches are compressed ahead, and values are then words and not noise
    #[arg(long, value_enum)]
    pub compression: Option<Compression>,
    /// Bytes of a batch as it travels, filled with as many records as fit; k and m are binary
    #[arg(long, value_parser = parse_bytes)]
    #[serde(deserialize_with = "bytes_in_toml")]
    pub batch_bytes: Option<u64>,
    /// Only with a rate or a load: milliseconds after which a batch is sent, full or not; 5 if not
    /// given. Without, every batch is full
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
    /// Consumer groups, each of which reads everything; their members join them
    #[arg(long)]
    pub groups: Option<u32>,
    /// Consumers join no group: each takes its share of the partitions unasked
    #[arg(long, num_args = 0..=1, default_missing_value = "true")]
    pub assign: Option<bool>,
    /// How often everything is read, such as 3.5, by consumers that join no group
    #[arg(long, conflicts_with = "groups")]
    pub fan_out: Option<f64>,
    /// Seconds after which the first member of each group goes without a word, and comes back
    #[arg(long, value_parser = parse_seconds)]
    #[serde(deserialize_with = "seconds_in_toml")]
    pub rejoin_every: Option<f64>,
    /// Connections that are opened before and do nothing
    #[arg(long)]
    pub idle: Option<u32>,
    /// Cores that the load generator's threads may run on; all if not given
    #[arg(long, value_delimiter = ',')]
    pub pin: Option<Vec<usize>>,
    /// Requests in flight on each connection. Not with a rate: there a request is sent when its
    /// records are due. If not given, a comparison divides the preset's among the connections of a
    /// producer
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
    /// Producers ask for an id and number their batches, as Java's does by default
    #[arg(long, num_args = 0..=1, default_missing_value = "true")]
    pub idempotent: Option<bool>,
    /// Records per second, all producers together, such as 5000 or 5k: an open loop
    #[arg(long, value_parser = parse_rate)]
    #[serde(deserialize_with = "rate_in_toml")]
    pub rate: Option<u64>,
    /// Instead of a rate: an open loop at this part of what a closed loop reaches just before
    #[arg(long, conflicts_with = "rate")]
    pub load: Option<f64>,
    /// What groups find in the topic when they begin to read; the run ends when they caught up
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
    /// What a topic is filled with before it is consumed
    #[arg(long, value_parser = parse_bytes)]
    #[serde(deserialize_with = "bytes_in_toml")]
    pub fill: Option<u64>,
    /// Most bytes of one fetch reply
    #[arg(long, value_parser = parse_bytes)]
    #[serde(deserialize_with = "bytes_in_toml")]
    pub fetch_bytes: Option<u64>,
    /// Most bytes of one partition in a fetch reply
    #[arg(long, value_parser = parse_bytes)]
    #[serde(deserialize_with = "bytes_in_toml")]
    pub fetch_partition_bytes: Option<u64>,
    /// For the noise in records
    #[arg(long)]
    pub seed: Option<u64>,
}

impl Settings {
    /// What this says, and where it says nothing what `other` says. Of two that exclude each other,
    /// such as records and seconds, a flag for one beats a preset's other.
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

    /// Refuses a flag that the run would not heed. `whole` is all that is said of it, also by its
    /// preset and its file, which may say more than is needed.
    pub fn check_flags(&self, whole: &Self) -> Result<(), String> {
        let is_open = whole.rate.is_some() || whole.load.is_some();
        // Groups read a backlog with this window, and the probe for a load sends with it.
        let has_window = whole.rate.is_none() || whole.backlog.is_some();
        let only_produces = matches!(whole.workload, None | Some(Kind::Produce));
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

    /// A comparison gives all brokers the same load, unless `--in-flight` sets each connection's.
    pub fn scope_in_comparison(&self) -> WindowScope {
        match self.is_preset_in_flight {
            true => WindowScope::Producer,
            false => WindowScope::Leader,
        }
    }

    pub fn from_file(file: &Path) -> Result<Self, String> {
        let text = std::fs::read_to_string(file).map_err(|e| format!("{}: {e}", file.display()))?;
        toml::from_str(&text).map_err(|e| format!("{}: {e}", file.display()))
    }

    /// With the replication factor of `topic` if it exists, or else the cluster's default, unless a
    /// factor was given.
    pub fn on_cluster(self, address: SocketAddr, topic: &str) -> Result<Self, String> {
        if self.replicas.is_some() {
            return Ok(self);
        }
        let plan = self.plan(address, topic);
        // A wrong plan is refused before the broker is asked, or anything is created there.
        let connected = plan.check().and_then(|()| Admin::connect(address));
        let probe = fresh_topic("replicas");
        let ask = |mut admin: Admin| with_notice(|| admin.default_replicas(&plan, &probe));
        let replicas = connected.and_then(ask);
        Ok(self.with_replicas(replicas.map_err(|error| error.to_string())?))
    }

    fn with_replicas(self, replicas: u16) -> Self {
        Self {
            replicas: Some(replicas),
            acks: self.acks.filter(|_| replicas == 1 || !self.is_preset_acks),
            ..self
        }
    }

    /// With the rate that a part of the full load is. `rate_of` runs a probe and says how many
    /// records per second it produced.
    pub fn at_its_load(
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

    /// How many groups, and the share that the last one reads: what is left of the last time.
    fn groups(&self, base: &Plan) -> (u32, f64) {
        let groups = f64::from(self.groups.unwrap_or(base.groups));
        let fan_out = self.fan_out.unwrap_or(groups).max(f64::MIN_POSITIVE);
        (fan_out.ceil() as u32, fan_out + 1.0 - fan_out.ceil())
    }

    /// Those that were given, and what replicated topics need beside them.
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

    /// The plan against one broker; settings that are not given have the engine's defaults.
    pub fn plan(&self, address: SocketAddr, topic: &str) -> Plan {
        let base = Plan::new(address, topic);
        let bytes = |value: Option<u64>, base: ByteCount| value.map_or(base, ByteCount);
        let partitions = self.partitions.unwrap_or(base.partitions);
        let workload = self.workload.unwrap_or(Kind::Produce).workload();
        let reads = matches!(workload, Workload::Consume | Workload::Both);
        let seconds = Duration::from_secs_f64(self.seconds.unwrap_or(10.0));
        let topics = self.topics.unwrap_or(base.topics);
        let keys = self.keys.map_or(base.keys, |it| it.0);
        // What is keyed travels one batch to a request, and so does what comes at a rate: several
        // would take longer to fill.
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

/// Runs `create`, and says what it waits for if that takes seconds.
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

/// An address by number or by name; the first that a name stands for.
pub fn parse_address(text: &str) -> Result<SocketAddr, String> {
    let mut found = text.to_socket_addrs().map_err(|e| format!("{text}: {e}"))?;
    found.next().ok_or_else(|| format!("{text}: no such host"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_workload_file_says_what_flags_say_and_refuses_unknown_keys() {
        let said: Settings = toml::from_str("workload = \"both\"\nbatch-bytes = \"64k\"").unwrap();

        assert_eq!(
            (said.workload, said.batch_bytes),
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
            let whole = flags.or(preset.settings(false));
            whole.plan(([127, 0, 0, 1], 9092).into(), "t")
        };

        let said = |it: &Plan| (it.replicas, it.acks, it.idempotent);
        assert_eq!(said(&plan(None)), (3, -1, true));
        assert_eq!(said(&plan(Some(1))), (3, 1, true));
        let least = ("min.insync.replicas".to_string(), "2".to_string());
        assert!(plan(None).configs.contains(&least));
    }

    #[test]
    fn the_clusters_factor_replaces_a_presets_acks_but_not_those_of_a_flag_or_file() {
        let acks = |file: &str, replicas| {
            let preset = crate::presets::Preset::named("two-million").unwrap();
            let file: Settings = toml::from_str(file).unwrap();
            let whole = Settings::default().or(file).or(preset.settings(false));
            let whole = whole.with_replicas(replicas);
            whole.plan(([127, 0, 0, 1], 9092).into(), "t").acks
        };

        assert_eq!((acks("", 1), acks("", 3)), (1, -1));
        assert_eq!((acks("acks = 'all'", 1), acks("acks = 1", 3)), (-1, 1));
    }

    #[test]
    fn a_flag_for_records_beats_a_presets_seconds() {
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
    fn a_flag_beats_what_a_preset_says_instead_of_it() {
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
    fn a_flag_that_the_run_would_not_heed_is_refused_and_a_presets_is_not() {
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
            // It says both, and a rate.
            (&Settings::default(), "open-50k", ""),
        ] {
            let whole = flags.clone().or(preset(name));

            let said = flags.check_flags(&whole).err().unwrap_or_default();

            assert!(said.starts_with(why), "{name}: {said}");
            assert_eq!(said.is_empty(), why.is_empty(), "{name}: {said}");
        }
    }

    #[test]
    fn a_fan_out_is_so_many_readings_of_which_the_last_may_be_of_a_part() {
        let check = |fan_out: Option<f64>, groups: Option<u32>, expected: (u32, f64)| {
            let said = Settings {
                workload: Some(Kind::Both),
                fan_out,
                groups,
                ..Settings::default()
            };
            let plan = said.plan(([127, 0, 0, 1], 9092).into(), "t");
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
            let said = Settings::from_file(&file.unwrap().path()).unwrap();

            let plan = said.plan(([127, 0, 0, 1], 9092).into(), "t");

            assert!(plan.check().is_ok(), "{plan:?}");
        }
    }
}
