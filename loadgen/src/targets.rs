//! Starts or connects to the brokers of a comparison, and runs loads against them.

use std::collections::BTreeSet;
use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use clap::Args;
use thalweg::load::Outcome;

use crate::broker_spec::{BrokerKind, BrokerSpec, Entry, SelfPart, THALWEG};
use crate::brokers::{KAFKA_VERSION, Kafka, Membership, Nodes, Thalweg};
use crate::comparison::BrokerRuns;
use crate::external::ExternalBroker;
use crate::kills::{BrokerKiller, KillPlan};
use crate::limits::{BareServer, Baseline, MachineLimits, Measured};
use crate::metrics::MetricsUrl;
use crate::observer::{LocalBroker, RunObserver};
use crate::output::create_directory;
use crate::perf_tools::PerfTools;
use crate::report::Report;
use crate::runs::{self, fresh_topic, pin};
use crate::security::{Certificates, ClientProperties, CommandConfig};
use crate::settings::Settings;
use crate::settle::settle;

/// The default replication factor, if the cluster has enough nodes.
const REPLICAS: u16 = 3;

/// The flags that select and configure the brokers to compare.
#[derive(Args)]
pub struct BrokerArguments {
    /// The brokers to compare with. Started by loadgen: `kafka`, with its defaults, which
    /// acknowledges from the page cache; `kafka-flushed`, with flush.messages=1, which acknowledges
    /// from the disk as Thalweg does; `thalweg-relaxed`, with Kafka's flush.messages, which
    /// acknowledges before the flush; `thalweg-node`, with listener.layout=node, so that requests
    /// for other shards cross the mesh; `thalweg-auto`, with listener.layout=auto, which also
    /// steers the clients of a cluster; `thalweg-ports`, with listener.layout=ports, a port per
    /// shard and no connection migration. Or NAME=HOST:PORT for any running Kafka-protocol broker
    /// (separate a cluster's addresses by commas): topics named loadgen-* are created
    /// there and deleted after each run. For a local broker, append `,pid=N` to report its CPU,
    /// memory and disk use, `,data=DIR` to wait for an idle disk between runs, and `,metrics=URL`
    /// to report Thalweg's shard metrics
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
        conflicts_with_all = ["without_thalweg", "thalweg_bin", "cores", "cache_bytes"]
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
    /// Start a local cluster of this many brokers of each kind; topics then default to three
    /// replicas and acks=all
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=9))]
    nodes: u16,
    #[command(flatten)]
    kills: KillPlan,
    /// Leave Thalweg out and compare the other brokers with each other
    #[arg(long)]
    without_thalweg: bool,
    /// Thalweg's cores; all if not given
    #[arg(long)]
    cores: Option<usize>,
    /// Kafka's version, fetched by Maven if it is not there
    #[arg(long, default_value = KAFKA_VERSION)]
    kafka_version: String,
    /// Kafka's heap
    #[arg(long, default_value = "2g")]
    heap: String,
    /// Thalweg's cache, such as 1GiB; its own default if not given, which a cluster's nodes share
    #[arg(long)]
    cache_bytes: Option<String>,
    /// Seconds of JIT warm-up load for Kafka, and for other brokers that are already running
    #[arg(long, default_value_t = 20.0)]
    kafka_warm_up: f64,
    /// Do not measure the device before and after
    #[arg(long)]
    no_limits: bool,
}

/// One broker of a comparison, and its runs so far.
pub struct Target {
    pub name: String,
    /// One result per round, or `None` if the run could not be executed.
    pub rounds: Vec<Option<(Report, Outcome)>>,
    /// The Kafka version, if this is a Kafka started by loadgen.
    pub version: Option<String>,
    address: SocketAddr,
    client: ClientProperties,
    local: LocalBroker,
    /// Whether the measured machine limits apply to this broker.
    is_measured: bool,
    is_warm: bool,
    /// The broker processes, which stop when dropped. `None` for an external broker.
    started: Option<Nodes>,
    kills: KillPlan,
    /// Round-robin counter that selects the next node to kill.
    next_victim: usize,
}

impl BrokerArguments {
    /// Returns the brokers to compare, Thalweg first.
    pub fn specs(&self) -> Result<Vec<BrokerSpec>, String> {
        let mut all = match SelfPart::gather(&self.running_thalweg)? {
            Some(running) => vec![BrokerSpec::Running(running)],
            None if self.without_thalweg => Vec::new(),
            None => vec![BrokerSpec::Started(BrokerKind::Thalweg)],
        };
        all.extend(Entry::gather(&self.against)?);
        let mut names = BTreeSet::new();
        match all.iter().find(|it| !names.insert(it.name().to_string())) {
            Some(twice) => Err(format!("two brokers are called {}", twice.name())),
            None => Ok(all),
        }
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
        self.security.read()?.install();
        for spec in self.specs()? {
            match spec {
                BrokerSpec::Running(running) => running.bootstrapped()?.check()?,
                BrokerSpec::Started(kind) => drop(self.data_dir_of(kind.name())?),
            }
        }
        Ok(())
    }

    /// Creates the data directory, if given, since output files may be inside it.
    pub fn create_data_dir(&self) -> Result<(), String> {
        self.data_dir.as_deref().map_or(Ok(()), create_directory)
    }

    /// Starts the brokers, Thalweg first. Warms up those that need it with each of `loads` for an
    /// equal time.
    pub fn start(&self, loads: &[Settings]) -> Result<Vec<Target>, String> {
        self.check()?;
        let mut targets = Vec::new();
        for spec in self.specs()? {
            targets.push(match spec {
                BrokerSpec::Running(running) => self.running(running)?,
                BrokerSpec::Started(kind) => self.started(kind)?,
            });
        }
        for target in targets.iter_mut().filter(|it| !it.is_warm) {
            eprintln!("warming {} for {} s", target.name, self.kafka_warm_up);
            for load in loads {
                let settings = Settings {
                    seconds: Some(self.kafka_warm_up / loads.len() as f64),
                    records: None,
                    rate: None,
                    ..load.clone()
                };
                target.measure("warm", &settings, &KillPlan::default())?;
            }
        }
        targets.iter().for_each(|it| it.settle(0));
        Ok(targets)
    }

    fn started(&self, kind: BrokerKind) -> Result<Target, String> {
        let name = kind.name();
        match kind {
            BrokerKind::Thalweg
            | BrokerKind::ThalwegNode
            | BrokerKind::ThalwegPorts
            | BrokerKind::ThalwegAuto
            | BrokerKind::ThalwegRelaxed => self.thalweg(name, self.cores, kind),
            BrokerKind::Kafka => self.kafka(name, false),
            BrokerKind::KafkaFlushed => self.kafka(name, true),
        }
    }

    /// Measures the machine's limits, unless disabled or there is no data directory.
    pub fn measure(&self, seconds_each: f64) -> Result<Measured, String> {
        match &self.data_dir {
            Some(directory) if !self.no_limits => {
                eprintln!("measuring the machine");
                Measured::now(directory, seconds_each).inspect(|_| settle(directory, 0))
            }
            Some(_) | None => Ok(Measured::default()),
        }
    }

    /// Measures the machine again after the runs, and relates them to its limits.
    pub fn measure_after<'a>(
        &self,
        before: Measured,
        seconds_each: f64,
        targets: impl IntoIterator<Item = &'a mut Target>,
    ) -> Result<Baseline, String> {
        let machine = Baseline::of(before, self.measure(seconds_each)?);
        for target in targets {
            target.apply_limits(machine.marks);
        }
        Ok(machine)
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
        let one = |cores: &usize| {
            let name = match cores {
                1 => "one-core",
                2 => "two-cores",
                _ => "more-cores",
            };
            self.thalweg(name, Some(*cores), BrokerKind::Thalweg)
                .inspect(|it| it.settle(0))
        };
        cores.iter().map(one).collect()
    }

    fn data_dir_of(&self, name: &str) -> Result<PathBuf, String> {
        let directory = self.data_dir.as_ref().map(|it| it.join(name));
        directory.ok_or_else(|| format!("{name} is started here: name a folder with --data-dir"))
    }

    /// Generates a started broker's certificates if TLS is wanted, and installs the properties
    /// with which to connect to it.
    fn secure(&self, data: &Path) -> Result<(Option<Certificates>, ClientProperties), String> {
        let tls = self.tls.then(|| Certificates::generate(&data.join("tls")));
        let tls = tls.transpose()?;
        let client = tls.as_ref().map(Certificates::client).transpose()?;
        let client = client.unwrap_or_default();
        client.install();
        Ok((tls, client))
    }

    fn running(&self, running: ExternalBroker) -> Result<Target, String> {
        let client = self.security.read()?;
        client.install();
        let running = running.bootstrapped()?;
        eprintln!("{running} runs already: topics named loadgen-* are made there and deleted");
        let data = running.local.data.as_deref();
        let is_same = |(one, other)| device_of(one).is_some_and(|it| device_of(other) == Some(it));
        Ok(Target {
            client,
            is_measured: data.zip(self.data_dir.as_deref()).is_some_and(is_same),
            is_warm: running.name == THALWEG,
            name: running.name,
            rounds: Vec::new(),
            version: None,
            address: running.address,
            local: running.local,
            started: None,
            kills: KillPlan::default(),
            next_victim: 0,
        })
    }

    fn thalweg(
        &self,
        name: &str,
        cores: Option<usize>,
        variant: BrokerKind,
    ) -> Result<Target, String> {
        let data = self.data_dir_of(name)?;
        let (tls, client) = self.secure(&data)?;
        let nodes = Nodes::start(self.nodes, Thalweg::READY_WITHIN, |membership| {
            let thalweg = Thalweg {
                binary: self.thalweg_bin.clone(),
                data_dir: node_directory(&data, membership.as_ref()),
                port: None,
                cores,
                cache_bytes: self.cache_bytes.clone(),
                layout: match variant {
                    BrokerKind::ThalwegNode => Some("node"),
                    BrokerKind::ThalwegPorts => Some("ports"),
                    BrokerKind::ThalwegAuto => Some("auto"),
                    _ => None,
                },
                is_relaxed: variant == BrokerKind::ThalwegRelaxed,
                membership,
                tls: tls.clone(),
            };
            thalweg.launch()
        })?;
        Ok(Target {
            client,
            ..Target::new(name, data, true, nodes, self.kills)
        })
    }

    fn kafka(&self, name: &str, flush: bool) -> Result<Target, String> {
        let data = self.data_dir_of(name)?;
        let (tls, client) = self.secure(&data)?;
        let nodes = Nodes::start(self.nodes, Kafka::READY_WITHIN, |membership| {
            let kafka = Kafka {
                data_dir: node_directory(&data, membership.as_ref()),
                port: None,
                flush,
                version: self.kafka_version.clone(),
                heap: self.heap.clone(),
                node_id: 1,
                settings: KAFKA_SETTINGS.map(str::to_string).to_vec(),
                membership,
                tls: tls.clone(),
            };
            kafka.launch()
        })?;
        Ok(Target {
            client,
            version: Some(self.kafka_version.clone()),
            ..Target::new(name, data, false, nodes, self.kills)
        })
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

impl Target {
    fn new(name: &str, data: PathBuf, is_warm: bool, nodes: Nodes, kills: KillPlan) -> Self {
        Self {
            name: name.to_string(),
            rounds: Vec::new(),
            version: None,
            address: nodes.address(),
            client: ClientProperties::default(),
            local: LocalBroker {
                pids: nodes.pids(),
                data: Some(data),
                metrics: nodes.metrics().map(MetricsUrl::at),
            },
            is_measured: true,
            is_warm,
            started: Some(nodes),
            kills,
            next_victim: 0,
        }
    }

    /// Runs `settings` and records the result as the next round.
    pub fn run(&mut self, name: &str, settings: &Settings) -> Result<&Report, String> {
        let kills = self.kills;
        let ran = self.measure(name, settings, &kills);
        let (run, error) = match ran {
            Ok((report, outcome)) => {
                let round = self.rounds.len() + 1;
                (Some((Report { round, ..report }, outcome)), None)
            }
            Err(error) => (None, Some(error)),
        };
        self.rounds.push(run);
        let last = self.rounds.last().and_then(|it| it.as_ref());
        last.map(|it| &it.0).ok_or(error.unwrap_or_default())
    }

    /// Relates the reports to the machine's limits, unless the broker uses another machine or disk.
    fn apply_limits(&mut self, limits: MachineLimits) {
        if self.is_measured {
            for (report, _) in self.rounds.iter_mut().flatten() {
                *report = report.clone().with_limits(limits);
            }
        }
    }

    /// Returns the reports so far, for a comparison.
    pub fn broker_runs(&self) -> BrokerRuns {
        let report = |it: &Option<(Report, Outcome)>| it.as_ref().map(|it| it.0.clone());
        BrokerRuns {
            name: self.name.clone(),
            rounds: self.rounds.iter().map(report).collect(),
        }
    }

    /// Runs Apache's performance tools in place of our client, and returns their output too.
    pub fn run_tools(&self, tools: &PerfTools) -> Result<(Report, String), String> {
        self.client.install();
        let ran = tools.run(self.address, self.client.file.as_deref());
        self.settle(u64::MAX);
        let (report, output) = ran.map_err(|error| format!("{}: {error}", self.name))?;
        let report = Report {
            broker_name: self.name.clone(),
            shared_cores: self.local.shared_cores(),
            ..report
        };
        Ok((report, output))
    }

    /// Returns the reports of the completed runs.
    pub fn reports(&self) -> impl Iterator<Item = &Report> {
        self.rounds.iter().flatten().map(|it| &it.0)
    }

    fn settle(&self, deleted_bytes: u64) {
        if let Some(data) = &self.local.data {
            settle(data, deleted_bytes);
        }
    }

    /// Executes one run, and waits until the disk is idle.
    fn measure(
        &mut self,
        name: &str,
        settings: &Settings,
        kills: &KillPlan,
    ) -> Result<(Report, Outcome), String> {
        self.client.install();
        if let Some(nodes) = &mut self.started {
            nodes.await_ready()?;
        }
        let scope = settings.scope_in_comparison();
        let _pinned = pin(settings.pin.as_deref())?;
        let fail = |error: String| format!("{}: {error}", self.name);
        let settings = match self.started {
            // `--nodes` has already determined the replication factor.
            Some(_) => Ok(settings.clone()),
            None => settings
                .clone()
                .on_cluster(self.address, &fresh_topic(name)),
        };
        let settings = settings.map_err(fail)?.resolve_load(|probe| {
            let plan = probe.plan(self.address, &fresh_topic("probe"));
            let watch = RunObserver::new(LocalBroker::default(), None);
            let (report, _) = runs::measure_with("probe", &self.name, &plan, scope, watch)?;
            report.produced_rate()
        });
        let plan = settings
            .map_err(fail)?
            .plan(self.address, &fresh_topic(name));
        let nodes = self.started.as_mut();
        let killer = nodes.and_then(|it| BrokerKiller::new(kills, it, &mut self.next_victim));
        let watch = RunObserver::new(self.local.clone(), killer);
        let measured = runs::measure_with(name, &self.name, &plan, scope, watch);
        if let Some(nodes) = &self.started {
            self.local.pids = nodes.pids();
        }
        self.settle(measured.as_ref().map_or(u64::MAX, |(_, outcome)| {
            outcome.verdict.read * outcome.batch_bytes.0 / u64::from(outcome.batch_records)
        }));
        measured.map_err(|error| format!("{}: {error}", self.name))
    }
}
