//! The brokers of a comparison: started together or there already, driven in turn.

use std::collections::BTreeSet;
use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use clap::Args;
use thalweg::load::Outcome;

use crate::comparison::Lane;
use crate::entrants::{Entrant, Entry, OWN, Rival, SelfPart};
use crate::limits::{BareServer, Bounds, Marks, Measured};
use crate::metrics::MetricsUrl;
use crate::output::create_folder;
use crate::perf_tools::PerfTools;
use crate::report::Report;
use crate::rivals::{KAFKA_VERSION, Kafka, Nodes, Seat, Thalweg};
use crate::running::Running;
use crate::runs::{self, fresh_topic, pin};
use crate::settings::Settings;
use crate::settle::settle;
use crate::strikes::{KillPlan, Strikes};
use crate::watch::{Local, Watch};

/// Of a partition, on clusters that have as many nodes.
const REPLICAS: u16 = 3;

/// Who takes part, and where.
#[derive(Args)]
pub struct Field {
    /// The brokers to compare with. Started here: `kafka`, as it comes, acknowledged from the page
    /// cache; `kafka-flushed`, with flush.messages=1, acknowledged from the disk as Thalweg does;
    /// `thalweg-relaxed`, with Kafka's flush.messages, acknowledged before the flush as Kafka does;
    /// `thalweg-node`, with listener.layout=node, so that what other shards own goes over the mesh;
    /// `thalweg-auto`, with listener.layout=auto, which also steers the clients of a cluster;
    /// `thalweg-ports`, with listener.layout=ports, a port per shard, and no connection moves. Or
    /// NAME=HOST:PORT, any broker that speaks Kafka without TLS and runs already, anywhere (of a
    /// cluster also several addresses, with commas): topics
    /// named loadgen-* are made there and deleted after each run. If it runs on this machine:
    /// NAME=HOST:PORT,pid=N for its CPU, memory and disk, `,data=DIR` to let that disk rest between
    /// runs, `,metrics=URL` for a Thalweg's shards; what is not named is not reported
    #[arg(
        long,
        value_name = "WHO",
        value_parser = Entry::parse,
        value_delimiter = ',',
        default_value = "kafka,kafka-flushed"
    )]
    pub against: Vec<Entry>,
    /// The Thalweg that is compared runs already: it is not started; as NAME=HOST:PORT above, with
    /// the same `,pid=N`, `,data=DIR` and `,metrics=URL`
    #[arg(
        long = "self",
        value_name = "HOST:PORT",
        value_parser = SelfPart::parse,
        value_delimiter = ',',
        conflicts_with_all = ["without_thalweg", "thalweg_bin", "cores", "cache_bytes"]
    )]
    own: Vec<SelfPart>,
    /// A folder for the data of all brokers that are started, on the device that is to be measured
    #[arg(long)]
    data_dir: Option<PathBuf>,
    /// Thalweg's binary; the one beside this if not given
    #[arg(long)]
    thalweg_bin: Option<PathBuf>,
    /// Start a cluster of this number of brokers of each kind, all on this machine; topics then
    /// have three replicas and are written with acks=all, where nothing else is said
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=9))]
    nodes: u16,
    #[command(flatten)]
    kills: KillPlan,
    /// Leave Thalweg out and compare the rivals with each other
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
    /// Seconds of load before the first round of Kafka, and of a rival that runs already, so that
    /// its code is compiled
    #[arg(long, default_value_t = 20.0)]
    kafka_warm_up: f64,
    /// Do not measure the device before and after
    #[arg(long)]
    no_limits: bool,
}

/// One broker of a comparison, and its runs so far.
pub struct Contender {
    pub name: String,
    /// In order. None: a run that could not be made.
    pub rounds: Vec<Option<(Report, Outcome)>>,
    /// Of Kafka, if it is started here.
    pub version: Option<String>,
    address: SocketAddr,
    local: Local,
    /// Whether the machine that is measured here is what limits it.
    is_measured: bool,
    is_warm: bool,
    /// Dropping them stops them. None: it runs already, and goes on.
    started: Option<Nodes>,
    kills: KillPlan,
    /// Which of them is killed next.
    turn: usize,
}

impl Field {
    /// Who takes part, the own side first.
    pub fn entrants(&self) -> Result<Vec<Entrant>, String> {
        let mut all = match SelfPart::gather(&self.own)? {
            Some(running) => vec![Entrant::Running(running)],
            None if self.without_thalweg => Vec::new(),
            None => vec![Entrant::Started(Rival::Thalweg)],
        };
        all.extend(Entry::gather(&self.against)?);
        let mut names = BTreeSet::new();
        match all.iter().find(|it| !names.insert(it.name().to_string())) {
            Some(twice) => Err(format!("two brokers are called {}", twice.name())),
            None => Ok(all),
        }
    }

    /// What clusters that are started here need, where `flags` say nothing of it.
    pub fn replicate(&self, flags: &mut Settings) {
        if self.nodes > 1 {
            flags.replicas.get_or_insert(self.nodes.min(REPLICAS));
        }
    }

    /// An error, before any broker is started or measured, if one of them can not take part.
    pub fn check(&self) -> Result<(), String> {
        self.kills.check(self.nodes)?;
        for entrant in self.entrants()? {
            match entrant {
                Entrant::Running(running) => running.bootstrapped()?.check()?,
                Entrant::Started(rival) => drop(self.folder_of(rival.name())?),
            }
        }
        Ok(())
    }

    /// Creates the folder for the brokers' data, if one is named: output files may lie in it.
    pub fn create_data_dir(&self) -> Result<(), String> {
        self.data_dir.as_deref().map_or(Ok(()), create_folder)
    }

    /// Starts the brokers that do not run yet, our own side first, and warms up those that need it
    /// with each of `loads` for an equal time.
    pub fn start(&self, loads: &[Settings]) -> Result<Vec<Contender>, String> {
        self.check()?;
        let mut contenders = Vec::new();
        for entrant in self.entrants()? {
            contenders.push(match entrant {
                Entrant::Running(running) => self.running(running.bootstrapped()?),
                Entrant::Started(rival) => self.started(rival)?,
            });
        }
        for contender in contenders.iter_mut().filter(|it| !it.is_warm) {
            eprintln!("warming {} for {} s", contender.name, self.kafka_warm_up);
            for load in loads {
                let settings = Settings {
                    seconds: Some(self.kafka_warm_up / loads.len() as f64),
                    records: None,
                    rate: None,
                    ..load.clone()
                };
                contender.measure("warm", &settings, &KillPlan::default())?;
            }
        }
        contenders.iter().for_each(|it| it.settle(0));
        Ok(contenders)
    }

    fn started(&self, rival: Rival) -> Result<Contender, String> {
        let name = rival.name();
        match rival {
            Rival::Thalweg
            | Rival::ThalwegNode
            | Rival::ThalwegPorts
            | Rival::ThalwegAuto
            | Rival::ThalwegRelaxed => self.thalweg(name, self.cores, rival),
            Rival::Kafka => self.kafka(name, false),
            Rival::KafkaFlushed => self.kafka(name, true),
        }
    }

    /// Measures what the machine can do now. Nothing if that is not wanted, or if no broker is
    /// started here, so that no device is known.
    pub fn measure(&self, seconds_each: f64) -> Result<Measured, String> {
        match &self.data_dir {
            Some(folder) if !self.no_limits => {
                eprintln!("measuring the machine");
                Measured::now(folder, seconds_each).inspect(|_| settle(folder, 0))
            }
            Some(_) | None => Ok(Measured::default()),
        }
    }

    /// Measures the machine again after the runs, and relates them to its limits.
    pub fn measure_after<'a>(
        &self,
        before: Measured,
        seconds_each: f64,
        contenders: impl IntoIterator<Item = &'a mut Contender>,
    ) -> Result<Bounds, String> {
        let machine = Bounds::of(before, self.measure(seconds_each)?);
        for contender in contenders {
            contender.hold_against(machine.marks);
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
            Some(folder) if !self.no_limits && preset == BareServer::PRESET => {
                BareServer::measure_both(folder, settings.seconds)
                    .map_err(|error| format!("measuring in {}: {error}", folder.display()))
            }
            Some(_) | None => Ok(Vec::new()),
        }
    }

    /// Thalweg alone, once with each of these numbers of cores.
    pub fn start_with_cores(&self, cores: &[usize]) -> Result<Vec<Contender>, String> {
        let runs_already = |it: &Entrant| matches!(it, Entrant::Running(_));
        if let Some(other) = self.entrants()?.iter().find(|it| runs_already(it)) {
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
            self.thalweg(name, Some(*cores), Rival::Thalweg)
                .inspect(|it| it.settle(0))
        };
        cores.iter().map(one).collect()
    }

    fn folder_of(&self, name: &str) -> Result<PathBuf, String> {
        let folder = self.data_dir.as_ref().map(|it| it.join(name));
        folder.ok_or_else(|| format!("{name} is started here: name a folder with --data-dir"))
    }

    fn running(&self, running: Running) -> Contender {
        eprintln!("{running} runs already: topics named loadgen-* are made there and deleted");
        let data = running.local.data.as_deref();
        let is_same = |(one, other)| device_of(one).is_some_and(|it| device_of(other) == Some(it));
        Contender {
            is_measured: data.zip(self.data_dir.as_deref()).is_some_and(is_same),
            is_warm: running.name == OWN,
            name: running.name,
            rounds: Vec::new(),
            version: None,
            address: running.address,
            local: running.local,
            started: None,
            kills: KillPlan::default(),
            turn: 0,
        }
    }

    fn thalweg(
        &self,
        name: &str,
        cores: Option<usize>,
        variant: Rival,
    ) -> Result<Contender, String> {
        let data = self.folder_of(name)?;
        let nodes = Nodes::start(self.nodes, Thalweg::READY_WITHIN, |seat| {
            let thalweg = Thalweg {
                binary: self.thalweg_bin.clone(),
                data_dir: node_folder(&data, seat.as_ref()),
                port: None,
                cores,
                cache_bytes: self.cache_bytes.clone(),
                layout: match variant {
                    Rival::ThalwegNode => Some("node"),
                    Rival::ThalwegPorts => Some("ports"),
                    Rival::ThalwegAuto => Some("auto"),
                    _ => None,
                },
                is_relaxed: variant == Rival::ThalwegRelaxed,
                seat,
            };
            thalweg.launch()
        })?;
        Ok(Contender::new(name, data, true, nodes, self.kills))
    }

    fn kafka(&self, name: &str, flush: bool) -> Result<Contender, String> {
        let data = self.folder_of(name)?;
        let nodes = Nodes::start(self.nodes, Kafka::READY_WITHIN, |seat| {
            let kafka = Kafka {
                data_dir: node_folder(&data, seat.as_ref()),
                port: None,
                flush,
                version: self.kafka_version.clone(),
                heap: self.heap.clone(),
                node_id: 1,
                settings: KAFKA_SETTINGS.map(str::to_string).to_vec(),
                seat,
            };
            kafka.launch()
        })?;
        Ok(Contender {
            version: Some(self.kafka_version.clone()),
            ..Contender::new(name, data, false, nodes, self.kills)
        })
    }
}

/// Each node of a cluster has one of its own.
fn node_folder(data: &Path, seat: Option<&Seat>) -> PathBuf {
    seat.map_or(data.to_path_buf(), |it| data.join(it.node.to_string()))
}

/// None: unknown, or no such folder.
fn device_of(folder: &Path) -> Option<u64> {
    fs::metadata(folder).ok().map(|it| it.dev())
}

/// By default Kafka removes a file a minute after it was deleted, which would be during another
/// broker's run: here it does so at once. And it looks every five minutes for what is too old or
/// too much, and so would delete nothing in a run of seconds: here it looks every second.
const KAFKA_SETTINGS: [&str; 2] = [
    "log.segment.delete.delay.ms=1000",
    "log.retention.check.interval.ms=1000",
];

impl Contender {
    fn new(name: &str, data: PathBuf, is_warm: bool, nodes: Nodes, kills: KillPlan) -> Self {
        Self {
            name: name.to_string(),
            rounds: Vec::new(),
            version: None,
            address: nodes.address(),
            local: Local {
                pids: nodes.pids(),
                data: Some(data),
                metrics: nodes.metrics().map(MetricsUrl::at),
            },
            is_measured: true,
            is_warm,
            started: Some(nodes),
            kills,
            turn: 0,
        }
    }

    /// Runs `settings`, and keeps what came of it.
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

    /// Holds its runs against what the machine can do. Not those of a broker that another machine,
    /// or another disk, limits.
    fn hold_against(&mut self, marks: Marks) {
        if self.is_measured {
            for (report, _) in self.rounds.iter_mut().flatten() {
                *report = report.clone().against(marks);
            }
        }
    }

    /// What came of its runs so far, for a comparison.
    pub fn lane(&self) -> Lane {
        let report = |it: &Option<(Report, Outcome)>| it.as_ref().map(|it| it.0.clone());
        Lane {
            name: self.name.clone(),
            rounds: self.rounds.iter().map(report).collect(),
        }
    }

    /// Runs Apache's performance tools in place of our client, and returns their output too.
    pub fn run_tools(&self, tools: &PerfTools) -> Result<(Report, String), String> {
        let ran = tools.run(self.address);
        self.settle(u64::MAX);
        let (report, output) = ran.map_err(|error| format!("{}: {error}", self.name))?;
        let report = Report {
            broker_name: self.name.clone(),
            shared_cores: self.local.shared_cores(),
            ..report
        };
        Ok((report, output))
    }

    /// The runs that could be made so far.
    pub fn reports(&self) -> impl Iterator<Item = &Report> {
        self.rounds.iter().flatten().map(|it| &it.0)
    }

    fn settle(&self, deleted_bytes: u64) {
        if let Some(data) = &self.local.data {
            settle(data, deleted_bytes);
        }
    }

    /// Makes one run, and leaves the disk idle for the next.
    fn measure(
        &mut self,
        name: &str,
        settings: &Settings,
        kills: &KillPlan,
    ) -> Result<(Report, Outcome), String> {
        if let Some(nodes) = &mut self.started {
            nodes.await_ready()?;
        }
        let scope = settings.scope_in_comparison();
        let _pinned = pin(settings.pin.as_deref())?;
        let fail = |error: String| format!("{}: {error}", self.name);
        let settings = match self.started {
            // The size of a cluster that is started here has decided its replication factor.
            Some(_) => Ok(settings.clone()),
            None => settings
                .clone()
                .on_cluster(self.address, &fresh_topic(name)),
        };
        let settings = settings.map_err(fail)?.at_its_load(|probe| {
            let plan = probe.plan(self.address, &fresh_topic("probe"));
            let watch = Watch::new(Local::default(), None);
            let (report, _) = runs::measure_with("probe", &self.name, &plan, scope, watch)?;
            report.produced_rate()
        });
        let plan = settings
            .map_err(fail)?
            .plan(self.address, &fresh_topic(name));
        let nodes = self.started.as_mut();
        let strikes = nodes.and_then(|it| Strikes::new(kills, it, &mut self.turn));
        let watch = Watch::new(self.local.clone(), strikes);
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
