//! One broker of a comparison: runs loads against it, each on an idle disk.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use thalweg_load::{Outcome, Plan};

use super::measure::{measure, measure_with};
use super::preparation::{Preparation, PreparationFlags, trial_seconds};
use super::rounds::Participant;
use crate::base::affinity::pin;
use crate::base::interrupt::check_interrupt;
use crate::base::security::ClientProperties;
use crate::brokers::Nodes;
use crate::brokers::identity::Identity;
use crate::brokers::kills::{BrokerKiller, KillPlan};
use crate::brokers::local::LocalBroker;
use crate::brokers::metrics::MetricsUrl;
use crate::brokers::settle::settle;
use crate::brokers::throttle::Throttle;
use crate::experiment::perf_tools::PerfTools;
use crate::report::Report;
use crate::run::java::Client;
use crate::run::observer::RunObserver;
use crate::run::steady_state::{self, SteadyStateWait};
use crate::workload::settings::Settings;
use crate::workload::topic::fresh_topic;

/// One broker of a comparison.
pub struct Target {
    pub name: String,
    /// The product and its release, as far as they are known.
    pub(super) version: Option<String>,
    pub(super) address: SocketAddr,
    pub(super) client: ClientProperties,
    /// The program that runs the loads in place of their own client.
    pub(super) client_program: Option<PathBuf>,
    pub(super) client_cpus: Option<Vec<usize>>,
    pub(super) local: LocalBroker,
    /// Whether the measured machine limits apply to this broker.
    pub(super) is_measured: bool,
    /// Thalweg has no JIT compiler to warm up, and no segments per partition.
    pub(super) is_thalweg: bool,
    pub(super) flags: PreparationFlags,
    /// The preparation for each load, which its later rounds reuse.
    pub(super) preparations: Vec<Preparation>,
    /// The broker processes, which stop when dropped. `None` for an external broker.
    pub(super) started: Option<Nodes>,
    pub(super) kills: KillPlan,
    /// Round-robin counter that selects the next node to kill.
    pub(super) next_victim: usize,
    /// Whether the broker is stopped between runs, and begins each on an empty data directory.
    pub(super) is_wiped: bool,
    /// Whether its disk has the quota of a cloud volume.
    pub(super) has_volume: bool,
}

impl Participant for Target {
    fn name(&self) -> &str {
        &self.name
    }

    /// Before the first round of a load, warms the broker up and finds the producers that saturate
    /// it.
    fn run(&mut self, name: &str, settings: &Settings) -> Result<(Report, Outcome), String> {
        let kills = self.kills;
        let is_own_client = Client::select(settings, self.client_program.as_deref()).is_none();
        if kills.throttle_node.is_some() && !is_own_client {
            // The throttling begins in the warm-up, which another client cannot extend.
            return Err("--throttle-node needs loadgen's own client".to_owned());
        }
        let preparation = self.prepare_for(name, settings);
        let (mut report, outcome) = self.measure(name, &preparation.settings, &kills)?;
        preparation.record(&mut report.conditions);
        report.broker_version.clone_from(&self.version);
        Ok((report, outcome))
    }
}

impl Target {
    pub(super) fn new(
        name: &str,
        data: PathBuf,
        is_thalweg: bool,
        nodes: Nodes,
        client: ClientProperties,
        kills: KillPlan,
    ) -> Self {
        Self {
            name: name.to_string(),
            version: Identity::of(nodes.address(), &client.connector).version,
            address: nodes.address(),
            client,
            client_program: None,
            client_cpus: None,
            local: LocalBroker {
                pids: nodes.pids(),
                data: Some(data),
                // A killed node cannot be scraped, and its counters restart.
                metrics: match kills.kill_every {
                    None => nodes.metrics().into_iter().map(MetricsUrl::at).collect(),
                    Some(_) => Vec::new(),
                },
            },
            is_measured: true,
            is_thalweg,
            flags: PreparationFlags::default(),
            preparations: Vec::new(),
            started: Some(nodes),
            kills,
            next_victim: 0,
            is_wiped: false,
            has_volume: false,
        }
    }

    /// Runs Apache's performance tools in place of our client, and returns their output too.
    pub fn run_tools(&mut self, tools: &PerfTools) -> Result<(Report, String), String> {
        let disk_was_busy = !self.prepare()?;
        let _pinned = pin(self.client_cpus.as_deref())?;
        let ran = tools.run(self.address, &self.client);
        self.clean_up(u64::MAX)?;
        let (report, output) = ran.map_err(|error| format!("{}: {error}", self.name))?;
        let report = Report {
            broker_name: self.name.clone(),
            shared_cores: self.local.shared_cores(),
            disk_was_busy,
            ..report
        };
        Ok((report, output))
    }

    /// Waits until the broker's disk, if it is known, is idle. Returns false on a timeout.
    pub(super) fn settle(&self, deleted_bytes: u64) -> bool {
        let data = self.local.data.as_deref();
        data.is_none_or(|it| settle(it, deleted_bytes))
    }

    /// Waits until the broker is ready for a run. Returns false if its disk has not become idle.
    fn prepare(&mut self) -> Result<bool, String> {
        check_interrupt()?;
        if let Some(nodes) = &mut self.started {
            if self.is_wiped {
                nodes.restart()?;
            }
            nodes.await_ready(&self.client.connector)?;
            self.local.pids = nodes.pids();
        }
        Ok(self.settle(0))
    }

    /// Waits until the data of a run, which had `deleted_bytes`, is gone from the disk.
    pub(super) fn clean_up(&mut self, deleted_bytes: u64) -> Result<(), String> {
        match self.started.as_mut().filter(|_| self.is_wiped) {
            Some(nodes) => {
                nodes.wipe()?;
                self.settle(0)
            }
            None => self.settle(deleted_bytes),
        };
        Ok(())
    }

    /// Executes one run on an idle disk, and waits until the disk is idle again.
    pub(super) fn measure(
        &mut self,
        name: &str,
        settings: &Settings,
        kills: &KillPlan,
    ) -> Result<(Report, Outcome), String> {
        check_interrupt()?;
        let measured = self.prepare().and_then(|is_idle| {
            let (mut report, outcome) = self.apply_load(name, settings, kills)?;
            report.disk_was_busy = !is_idle;
            report.conditions.cloud_volume = self.has_volume;
            Ok((report, outcome))
        });
        let stored_bytes = measured.as_ref().ok().and_then(|(_, outcome)| {
            let records = u64::from(outcome.batch_records);
            (outcome.verdict.read * outcome.batch_bytes.0).checked_div(records)
        });
        let cleaned = self.clean_up(stored_bytes.unwrap_or(u64::MAX));
        let measured = measured.and_then(|it| cleaned.map(|()| it));
        measured.map_err(|error| format!("{}: {error}", self.name))
    }

    pub(super) fn apply_load(
        &mut self,
        name: &str,
        settings: &Settings,
        kills: &KillPlan,
    ) -> Result<(Report, Outcome), String> {
        if settings.replay == Some(true) && kills.kill_every.is_some() {
            return Err("a replay restarts brokers itself: leave out --kill-every".to_owned());
        }
        let _pinned = pin(settings.pin.as_deref().or(self.client_cpus.as_deref()))?;
        let mut plan = self.plan(name, settings)?;
        let wait = self.steady_state_wait(settings, &plan);
        let throttle = self.throttle(kills)?;
        if throttle.is_some() {
            // A run without a warm-up would begin to measure at once.
            plan.warm_up = plan.warm_up.max(Duration::from_millis(1));
        }
        let connector = &self.client.connector;
        let mut watch = match self.started.as_mut() {
            // Thalweg's cache is its own memory, which only a restart empties.
            Some(nodes) if plan.replays && self.is_thalweg => {
                RunObserver::new(self.local.clone(), None).restarting(nodes, connector)
            }
            nodes => {
                let killer =
                    nodes.and_then(|it| BrokerKiller::new(kills, it, &mut self.next_victim));
                RunObserver::new(self.local.clone(), killer)
            }
        };
        watch.steady_state = wait;
        watch.throttle = throttle;
        match Client::select(settings, self.client_program.as_deref()) {
            Some(client) => {
                let fixed = wait.map(|it| it.fixed_warm_up());
                plan.warm_up = plan.warm_up.max(fixed.unwrap_or_default());
                let (observation, outcome) = client.measure(&plan, &self.client, watch)?;
                Ok((
                    Report::observed(name, &self.name, &outcome, observation),
                    outcome,
                ))
            }
            None => measure_with(name, &self.name, &plan, connector, watch),
        }
    }

    /// Prepares to throttle the last node, if that is wanted. Clients bootstrap from the first.
    fn throttle(&self, kills: &KillPlan) -> Result<Option<Throttle>, String> {
        let wanted = kills.throttle_node.zip(self.local.pids.last());
        let throttle = wanted.map(|(cycle, pid)| Throttle::new(cycle, *pid));
        (throttle.transpose()).map_err(|error| format!("--throttle-node needs /bin/sh: {error}"))
    }

    /// Returns the plan of a run, after probing the broker if the rate is a share of its highest.
    fn plan(&self, name: &str, settings: &Settings) -> Result<Plan, String> {
        let connector = &self.client.connector;
        let settings = match self.started {
            // `--nodes` has already determined the replication factor.
            Some(_) => Ok(settings.clone()),
            None => settings
                .clone()
                .on_cluster(self.address, connector, &fresh_topic(name)),
        };
        let plan_of = |settings: &Settings, name| Plan {
            scope: settings.scope_in_comparison(),
            ..settings.plan(self.address, &fresh_topic(name))
        };
        let settings = settings?.resolve_load(|probe| {
            let (plan, local) = (plan_of(probe, "probe"), LocalBroker::default());
            let (report, _) = measure("probe", &self.name, &plan, connector, local)?;
            report.produced_rate()
        });
        Ok(plan_of(&settings?, name))
    }

    /// Returns the wait for Thalweg's steady state, if the run needs one.
    fn steady_state_wait(&self, settings: &Settings, plan: &Plan) -> Option<SteadyStateWait> {
        let default = trial_seconds(settings).map_or(steady_state::SECONDS_MAX, |_| 0.0);
        let seconds_max = self.flags.steady_state_seconds_max.unwrap_or(default);
        let is_needed = self.is_thalweg && steady_state::is_needed_for(plan) && seconds_max > 0.0;
        is_needed.then(|| SteadyStateWait::new(seconds_max))
    }
}
