//! Starts or connects to the brokers of a comparison, and runs loads against them.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use clap::Args;

use super::preparation::PreparationFlags;
use super::rounds::Runs;
use super::target::Target;
use crate::base::affinity::{check_available, pin};
use crate::base::files::create_directory;
use crate::base::interrupt::is_interrupted;
use crate::base::numbers::parse_seconds;
use crate::base::security::{Certificates, ClientProperties, CommandConfig};
use crate::brokers::external::ExternalBroker;
use crate::brokers::identity::Identity;
use crate::brokers::kills::KillPlan;
use crate::brokers::settle::settle;
use crate::brokers::spec::{BrokerKind, BrokerSpec, Entry, SelfPart, StartedBroker, THALWEG};
use crate::brokers::throttle::DutyCycle;
use crate::brokers::{KAFKA_VERSION, Kafka, Membership, Nodes, Thalweg, Volume};
use crate::limits::{BareServer, Baseline, Floor, Measured};
use crate::report::Report;
use crate::run::java::parse_program;
use crate::workload::presets::Deployment;
use crate::workload::settings::Settings;
use crate::workload::topic::fresh_topic;

/// The default replication factor, if the cluster has enough nodes.
const REPLICAS: u16 = 3;

/// The flags that select and configure the brokers to compare.
#[derive(Args, Clone)]
pub struct BrokerArguments {
    /// The brokers to compare with. Started by loadgen: `kafka`, with its defaults, which
    /// acknowledges from the page cache; `kafka-flushed`, with flush.messages=1, which acknowledges
    /// from the disk as Thalweg does; `thalweg-relaxed`, with Kafka's flush.messages, which
    /// acknowledges before the flush; `thalweg-unvalidated`, which does not validate compressed
    /// batches; `thalweg-ports`, with listener.layout=ports, a port per shard and no connection
    /// migration. Or NAME=HOST:PORT for any running Kafka-protocol broker
    /// (separate a cluster's addresses by commas): topics named loadgen-* are created
    /// there and deleted after each run. For a local broker, append `,pid=N` to report its CPU,
    /// memory and disk use, `,data=DIR` to wait for an idle disk between runs, and `,metrics=URL`
    /// to report Thalweg's shard metrics. NAME=thalweg, or NAME= with another of the kinds above,
    /// starts a further broker; append `,driver=DRIVER` or `,bin=PATH` to a Thalweg to compare
    /// drivers or binaries. `thalweg-glommio` and `thalweg-threads` are short for those drivers
    #[arg(
        long,
        value_name = "WHO",
        value_parser = Entry::parse,
        value_delimiter = ',',
        default_value = "kafka,kafka-flushed"
    )]
    pub against: Vec<Entry>,
    /// Use a running Thalweg instead of starting one; accepts `,pid=N`, `,data=DIR` and
    /// `,metrics=URL` like --against
    #[arg(
        long = "self",
        value_name = "HOST:PORT",
        value_parser = SelfPart::parse,
        value_delimiter = ',',
        conflicts_with_all = ["without_thalweg", "thalweg_bin", "driver", "cores", "cache_bytes"]
    )]
    running_thalweg: Vec<SelfPart>,
    #[command(flatten)]
    security: CommandConfig,
    /// Give the started brokers an SSL listener with a generated certificate; the nodes of a
    /// cluster then also encrypt replication
    #[arg(long)]
    tls: bool,
    /// The data directory for all started brokers, on the device to measure
    #[arg(long)]
    data_dir: Option<PathBuf>,
    /// Thalweg's binary; by default the one next to loadgen
    #[arg(long)]
    thalweg_bin: Option<PathBuf>,
    /// A program that runs the load in place of loadgen's client, such as the franz-go client in
    /// tests/clients/go/fixed_rate; the load must have a fixed rate
    #[arg(long, value_name = "PATH", value_parser = parse_program)]
    client_program: Option<PathBuf>,
    /// Thalweg's I/O driver, as for `thalweg serve`; its own default if not given
    #[arg(long)]
    driver: Option<String>,
    /// Start each Thalweg on an empty data directory for every run, and stop it afterwards, so that
    /// it holds no memory and deletes no files during another broker's run; `results` always does
    #[arg(long)]
    pub new_directories: bool,
    /// With a fixed rate: seconds for which each of three bare writers runs at the same byte rate
    /// after each round; 0 for none [default: 10 for the results page, otherwise 0]
    #[arg(long, value_parser = parse_seconds)]
    pub floor_seconds: Option<f64>,
    /// Start a local cluster of this many brokers of each kind; topics then default to three
    /// replicas and acks=all
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=9))]
    nodes: u16,
    #[command(flatten)]
    kills: KillPlan,
    /// Hold the disk of each started broker to 3,000 operations and 125 MB a second, as a default
    /// cloud volume does; needs root, and adds no latency
    #[arg(long, requires = "data_dir")]
    cloud_volume: bool,
    /// Leave Thalweg out and compare the other brokers with each other
    #[arg(long)]
    pub without_thalweg: bool,
    /// Thalweg's cores; all if not given
    #[arg(long)]
    cores: Option<usize>,
    /// The CPUs of the brokers that loadgen starts, such as 2,3; all if not given
    #[arg(long, value_name = "CPUS", value_delimiter = ',')]
    broker_cpus: Option<Vec<usize>>,
    /// The CPUs of the clients; all if not given
    #[arg(long, value_name = "CPUS", value_delimiter = ',')]
    client_cpus: Option<Vec<usize>>,
    /// Kafka's version, fetched by Maven if it is not there
    #[arg(long, default_value = KAFKA_VERSION)]
    kafka_version: String,
    /// Kafka's heap [default: 2g]
    #[arg(long)]
    heap: Option<String>,
    /// Thalweg's cache, such as 1GiB; its own default if not given, which a cluster's nodes share
    #[arg(long)]
    cache_bytes: Option<String>,
    /// The most seconds for which Kafka runs each load before it is measured; 0 for none. The
    /// warm-up ends when the JIT compiler takes under 5 % of Kafka's CPU time, or after 20 s for a
    /// running broker without `pid=` [default: 300]
    #[arg(long, value_parser = parse_seconds)]
    kafka_warm_up: Option<f64>,
    /// The most seconds for which Thalweg runs a keyed load at a fixed rate before each
    /// measurement; 0 for none, as with --warm-up 0. The warm-up ends when it sorts segments and
    /// reuses its files [default: 120]
    #[arg(long, value_parser = parse_seconds)]
    thalweg_warm_up: Option<f64>,
    /// Whether the user has chosen the number of producers, so that no probe may raise it.
    #[arg(skip)]
    pub keeps_producers: bool,
    /// Do not measure the device before and after
    #[arg(long)]
    no_limits: bool,
}

impl BrokerArguments {
    /// Returns the brokers to compare, Thalweg first.
    pub fn specs(&self) -> Result<Vec<BrokerSpec>, String> {
        let mut all = match SelfPart::gather(&self.running_thalweg)? {
            Some(running) => vec![BrokerSpec::Running(running)],
            None if self.without_thalweg => Vec::new(),
            None => {
                let thalweg = StartedBroker::new(THALWEG, BrokerKind::Thalweg);
                vec![BrokerSpec::Started(thalweg)]
            }
        };
        all.extend(Entry::gather(&self.against)?);
        let mut names = BTreeSet::new();
        match all.iter().find(|it| !names.insert(it.name().to_string())) {
            Some(twice) => Err(format!("two brokers are called {}", twice.name())),
            None => Ok(all),
        }
    }

    /// Completes the flags for a preset that needs its brokers to run in a particular way.
    pub fn deploy(&mut self, deployment: Deployment) -> Result<(), String> {
        let is_running = |it: &BrokerSpec| matches!(it, BrokerSpec::Running(_));
        if let Some(running) = self.specs()?.into_iter().find(is_running) {
            let name = running.name();
            return Err(format!(
                "this preset starts its brokers, so {name} cannot take part"
            ));
        }
        self.new_directories = true;
        if deployment == Deployment::CloudVolume {
            self.cloud_volume = true;
            return Ok(());
        }
        if deployment == Deployment::SlowNode {
            (self.kills.throttle_node).get_or_insert(DutyCycle::PUBLISHED);
        }
        self.nodes = self.nodes.max(REPLICAS);
        // Six brokers share the memory, and this load would need hours to fill a segment.
        self.heap.get_or_insert_with(|| "768m".to_owned());
        self.cache_bytes.get_or_insert_with(|| "256MiB".to_owned());
        self.thalweg_warm_up.get_or_insert(0.0);
        Ok(())
    }

    /// Sets the default replication factor for clusters that loadgen starts.
    pub fn default_replicas(&self, flags: &mut Settings) {
        if self.nodes > 1 {
            flags.replicas.get_or_insert(self.nodes.min(REPLICAS));
        }
    }

    /// Checks that every broker can take part, before any is started or measured.
    pub fn check(&self) -> Result<(), String> {
        self.kills.check(self.nodes)?;
        for (flag, cpus) in [("broker", &self.broker_cpus), ("client", &self.client_cpus)] {
            let checked = cpus.as_deref().map_or(Ok(()), check_available);
            checked.map_err(|error| format!("--{flag}-cpus: {error}"))?;
        }
        if let Some(directory) = self.data_dir.as_ref().filter(|_| self.cloud_volume) {
            let existing = directory.ancestors().find(|it| it.exists());
            Volume::create(existing.unwrap_or(Path::new(".")), "check")?;
        }
        let connector = &self.security.read()?.connector;
        for spec in self.specs()? {
            match spec {
                BrokerSpec::Running(running) if self.kills.throttle_node.is_some() => {
                    return Err(format!(
                        "--throttle-node cannot throttle {}, which loadgen does not start",
                        running.name
                    ));
                }
                BrokerSpec::Running(running) if self.cloud_volume => {
                    return Err(format!(
                        "--cloud-volume cannot limit {}, which loadgen does not start",
                        running.name
                    ));
                }
                BrokerSpec::Running(running) => {
                    running.bootstrapped(connector)?.check(connector)?
                }
                BrokerSpec::Started(started) => drop(self.data_dir_of(&started.name)?),
            }
        }
        Ok(())
    }

    /// Creates the data directory, if given, since output files may be inside it.
    pub fn create_data_dir(&self) -> Result<(), String> {
        self.data_dir.as_deref().map_or(Ok(()), create_directory)
    }

    /// Starts the brokers, Thalweg first.
    pub fn start(&self) -> Result<Vec<Target>, String> {
        self.start_some(|_| true)
    }

    /// Does the same as `start`, for the brokers whose names are wanted.
    pub fn start_some(&self, is_wanted: impl Fn(&str) -> bool) -> Result<Vec<Target>, String> {
        self.check()?;
        let mut targets = Vec::new();
        for spec in self.specs()?.into_iter().filter(|it| is_wanted(it.name())) {
            targets.push(match spec {
                BrokerSpec::Running(running) => self.running(running)?,
                BrokerSpec::Started(started) => self.started(&started)?,
            });
        }
        for target in &mut targets {
            target.client_program.clone_from(&self.client_program);
            target.client_cpus.clone_from(&self.client_cpus);
            target.flags = PreparationFlags {
                warm_up_seconds_max: self.kafka_warm_up,
                steady_state_seconds_max: self.thalweg_warm_up,
                keeps_producers: self.keeps_producers,
            };
        }
        Ok(targets)
    }

    fn started(&self, started: &StartedBroker) -> Result<Target, String> {
        let name = &started.name;
        let _pinned = pin(self.broker_cpus.as_deref())?;
        match started.kind {
            BrokerKind::Thalweg
            | BrokerKind::ThalwegPorts
            | BrokerKind::ThalwegUnvalidated
            | BrokerKind::ThalwegRelaxed => self.thalweg(started, self.cores),
            BrokerKind::Kafka => self.kafka(name, false),
            BrokerKind::KafkaFlushed => self.kafka(name, true),
        }
    }

    /// Measures the machine's limits, unless disabled or there is no data directory.
    pub fn measure(&self, seconds_each: f64) -> Result<Measured, String> {
        match &self.data_dir {
            Some(directory) if !self.no_limits && !is_interrupted() => {
                eprintln!("measuring the machine");
                Measured::now(directory, seconds_each).inspect(|_| {
                    settle(directory, 0);
                })
            }
            Some(_) | None => Ok(Measured::default()),
        }
    }

    /// Measures the machine again after the runs, and relates those of `targets` to its limits,
    /// unless a broker uses another machine or disk.
    pub fn measure_after(
        &self,
        before: Measured,
        seconds_each: f64,
        targets: &[&mut Target],
        runs: &mut Runs,
    ) -> Result<Baseline, String> {
        let mut machine = Baseline::of(before, self.measure(seconds_each)?);
        machine.floors = std::mem::take(&mut runs.floors);
        for report in &mut runs.reports {
            if (targets.iter()).any(|it| it.is_measured && it.name == report.broker_name) {
                *report = std::mem::take(report).with_limits(machine.marks);
            }
        }
        Ok(machine)
    }

    /// Returns the version of Kafka, if one is started.
    pub fn started_kafka(&self) -> Option<&str> {
        let is_kafka =
            |it: &BrokerSpec| matches!(it, BrokerSpec::Started(it) if !it.kind.is_thalweg());
        let has_kafka = self.specs().is_ok_and(|all| all.iter().any(is_kafka));
        has_kafka.then_some(&self.kafka_version)
    }

    /// Measures the bare servers, if `preset` is the load that they take and limits are wanted.
    pub fn bare_servers(
        &self,
        preset: &str,
        settings: &Settings,
    ) -> Result<Vec<BareServer>, String> {
        match &self.data_dir {
            Some(directory) if !self.no_limits && preset == BareServer::PRESET => {
                BareServer::measure_both(directory, settings.seconds)
                    .map_err(|error| format!("measuring in {}: {error}", directory.display()))
            }
            Some(_) | None => Ok(Vec::new()),
        }
    }

    /// Measures the bare writers at the byte rate that `reports` were offered, if they are wanted
    /// and the load has a fixed rate.
    pub fn floors(&self, reports: &[Report]) -> Result<Vec<Floor>, String> {
        let rate = reports.iter().find_map(Report::offered_bytes_per_second);
        match (&self.data_dir, self.floor_seconds, rate) {
            (Some(directory), Some(seconds), Some(rate)) if seconds > 0.0 => {
                eprintln!("measuring the floor");
                Floor::measure_all(directory, rate, seconds)
                    .map_err(|error| format!("measuring in {}: {error}", directory.display()))
            }
            _ => Ok(Vec::new()),
        }
    }

    /// Starts one Thalweg for each core count in `cores`.
    pub fn start_with_cores(&self, cores: &[usize]) -> Result<Vec<Target>, String> {
        let runs_already = |it: &BrokerSpec| matches!(it, BrokerSpec::Running(_));
        if let Some(other) = self.specs()?.iter().find(|it| runs_already(it)) {
            return Err(format!(
                "{} cannot take part: this compares Thalwegs of so many cores each, which it \
                 starts itself",
                other.name()
            ));
        }
        let _pinned = pin(self.broker_cpus.as_deref())?;
        let one = |cores: &usize| {
            let name = match cores {
                1 => "one-core",
                2 => "two-cores",
                _ => "more-cores",
            };
            let started = StartedBroker::new(name, BrokerKind::Thalweg);
            Ok(Target {
                client_cpus: self.client_cpus.clone(),
                ..self.thalweg(&started, Some(*cores))?
            })
        };
        cores.iter().map(one).collect()
    }

    fn data_dir_of(&self, name: &str) -> Result<PathBuf, String> {
        let directory = self.data_dir.as_ref().map(|it| it.join(name));
        directory.ok_or_else(|| format!("{name} is started here: name a folder with --data-dir"))
    }

    /// Generates a started broker's certificates if TLS is wanted, and returns the properties
    /// with which to connect to it.
    fn secure(&self, data: &Path) -> Result<(Option<Certificates>, ClientProperties), String> {
        let tls = self.tls.then(|| Certificates::generate(&data.join("tls")));
        let tls = tls.transpose()?;
        let client = ClientProperties::of_started(tls.as_ref())?;
        Ok((tls, client))
    }

    fn running(&self, running: ExternalBroker) -> Result<Target, String> {
        let client = self.security.read()?;
        let running = running.bootstrapped(&client.connector)?;
        eprintln!("{running} runs already: topics named loadgen-* are made there and deleted");
        let data = running.local.data.as_deref();
        let is_same = |(one, other)| device_of(one).is_some_and(|it| device_of(other) == Some(it));
        let identity = Identity::of(running.address.socket, &client.connector);
        Ok(Target {
            client,
            client_program: None,
            client_cpus: None,
            is_measured: data.zip(self.data_dir.as_deref()).is_some_and(is_same),
            flags: PreparationFlags::default(),
            preparations: Vec::new(),
            is_thalweg: identity.is_thalweg || running.name == THALWEG,
            name: running.name,
            version: identity.version,
            address: running.address.socket,
            local: running.local,
            started: None,
            kills: KillPlan::default(),
            next_victim: 0,
            is_wiped: false,
            has_volume: false,
        })
    }

    fn thalweg(&self, started: &StartedBroker, cores: Option<usize>) -> Result<Target, String> {
        let (name, variant) = (&started.name, started.kind);
        let mut data = self.data_dir_of(name)?;
        // A cluster that remembers its slow node would have an advantage in the next round.
        let is_wiped = self.new_directories || self.kills.throttle_node.is_some();
        if is_wiped {
            // Only a directory that this process has created may be wiped.
            create_directory(&data)?;
            data.push(fresh_topic("runs"));
            fs::create_dir(&data).map_err(|e| format!("{}: {e}", data.display()))?;
        }
        let (tls, client) = self.secure(&data)?;
        let connector = &client.connector;
        let nodes = Nodes::start(self.nodes, connector, Thalweg::READY_WITHIN, |membership| {
            let thalweg = Thalweg {
                binary: started.binary.clone().or(self.thalweg_bin.clone()),
                driver: started.driver.clone().or(self.driver.clone()),
                data_dir: node_directory(&data, membership.as_ref()),
                port: None,
                cores,
                cache_bytes: self.cache_bytes.clone(),
                has_port_per_shard: variant == BrokerKind::ThalwegPorts,
                is_relaxed: variant == BrokerKind::ThalwegRelaxed,
                skips_validation: variant == BrokerKind::ThalwegUnvalidated,
                membership,
                tls: tls.clone(),
            };
            thalweg.launch()
        })?;
        let mut target = Target {
            is_wiped,
            ..self.on_volume(Target::new(name, data, true, nodes, client, self.kills))?
        };
        if target.is_wiped {
            target.clean_up(0)?;
        }
        Ok(target)
    }

    fn kafka(&self, name: &str, flush: bool) -> Result<Target, String> {
        let data = self.data_dir_of(name)?;
        let (tls, client) = self.secure(&data)?;
        let connector = &client.connector;
        let nodes = Nodes::start(self.nodes, connector, Kafka::READY_WITHIN, |membership| {
            let kafka = Kafka {
                data_dir: node_directory(&data, membership.as_ref()),
                port: None,
                flush,
                version: self.kafka_version.clone(),
                heap: self.heap.as_deref().unwrap_or("2g").to_owned(),
                node_id: 1,
                settings: KAFKA_SETTINGS.map(str::to_string).to_vec(),
                membership,
                tls: tls.clone(),
            };
            kafka.launch()
        })?;
        Ok(Target {
            version: Some(format!("Kafka {}", self.kafka_version)),
            ..self.on_volume(Target::new(name, data, false, nodes, client, self.kills))?
        })
    }

    /// Applies `--cloud-volume` to a started broker. The machine's limits then do not hold for it.
    fn on_volume(&self, mut target: Target) -> Result<Target, String> {
        let directory = self.data_dir.as_ref().filter(|_| self.cloud_volume);
        if let Some((nodes, directory)) = target.started.as_mut().zip(directory) {
            nodes.use_volumes(directory)?;
            (target.has_volume, target.is_measured) = (true, false);
        }
        Ok(target)
    }
}

/// Returns a node's data directory, which in a cluster is a subdirectory of `data`.
fn node_directory(data: &Path, membership: Option<&Membership>) -> PathBuf {
    membership.map_or(data.to_path_buf(), |it| data.join(it.node.to_string()))
}

/// Returns the id of the device that holds `directory`, if it can be read.
fn device_of(directory: &Path) -> Option<u64> {
    fs::metadata(directory).ok().map(|it| it.dev())
}

/// Overrides that make Kafka delete promptly. By default it removes files a minute late, during
/// another broker's run, and checks retention every five minutes, which is longer than a run.
const KAFKA_SETTINGS: [&str; 2] = [
    "log.segment.delete.delay.ms=1000",
    "log.retention.check.interval.ms=1000",
];
