//! `loadgen run`: a load, or its variants, against one running broker.

mod flags;

use std::net::SocketAddr;
use std::time::SystemTime;

use thalweg_client::Connector;
use thalweg_load::{Outcome, Plan, Workload};

pub use flags::RunArguments;

use crate::analysis::search::Search;
use crate::base::affinity::pin;
use crate::base::failure::Failure;
use crate::base::interrupt::catch_signals;
use crate::brokers::external::first_responsive;
use crate::brokers::identity::Identity;
use crate::brokers::local::LocalBroker;
use crate::experiment::measure::{measure, measure_with};
use crate::experiment::rounds::{Experiment, INTERRUPTED, Participant, Runs};
use crate::limits::{Baseline, MachineLimits, Measured};
use crate::render::files::write_with;
use crate::render::session::Subject;
use crate::report::{PartReport, Report, warnings_of};
use crate::run::observer::RunObserver;
use crate::run::record_times::RecordTimesFile;
use crate::workload::parts::plan_of_part;
use crate::workload::settings::{Kind, Settings};
use crate::workload::topic::{fresh_topic, topic_of_parts};
use crate::workload::variation::Variant;

/// Seconds per configuration when the device is measured before and after a run.
const SECONDS_EACH: f64 = 0.12;

/// The broker of `--broker`, which takes each run as it is, without a warm-up of its own.
struct OnlyBroker<'a> {
    flags: &'a RunArguments,
    name: String,
    address: SocketAddr,
    connector: &'a Connector,
    /// The number of runs that have begun.
    runs: usize,
}

impl RunArguments {
    /// Runs the end-to-end workload, by default with the `end-to-end` preset.
    pub fn run_end_to_end(mut self) -> Result<(), Failure> {
        self.preset.get_or_insert_with(|| "end-to-end".to_string());
        self.run(Some(Kind::EndToEnd))
    }

    pub fn run(self, workload: Option<Kind>) -> Result<(), Failure> {
        let variants = self.variants(workload)?;
        let search = self.search.search(&variants[0].settings)?;
        self.conclusion.output.check()?;
        // Scrape once before the run, so that a wrong URL fails early.
        self.local_broker().read_metrics()?;
        let connector = &self.security.read()?.connector;
        let address = first_responsive(&self.broker, connector)?.socket;
        let mut broker = OnlyBroker {
            flags: &self,
            name: self.broker_name.clone().unwrap_or(address.to_string()),
            address,
            connector,
            runs: 0,
        };
        let before = self.machine()?;
        catch_signals()?;
        match search {
            Some(search) => self.run_search(search, &variants[0].settings, &mut broker, before),
            None => self.run_rounds(&variants, &mut broker, before),
        }
    }

    fn run_rounds(
        &self,
        variants: &[Variant],
        broker: &mut OnlyBroker,
        before: Option<Measured>,
    ) -> Result<(), Failure> {
        let output = &self.conclusion.output;
        let is_single = self.vary.is_empty() && self.repeats == 1;
        // The table of a single run waits for the machine's limits.
        let show = |table: &str| {
            if !is_single {
                output.show(table)
            }
        };
        self.announce_defaults(&variants[0].settings);
        let mut runs = Experiment::new(variants, self.repeats.into(), &show).run(&mut [broker]);
        let machine = self.machine_after(before)?;
        for report in &mut runs.reports {
            if let Some(machine) = &machine {
                *report = std::mem::take(report).with_limits(machine.marks);
            }
            if is_single {
                report.round = 0;
                output.show(&report.table());
            }
        }
        self.conclusion.of_load(&runs, machine.as_ref(), None)?;
        // Among variants, an overload is a result. The rate of a preset's small size means nothing.
        if self.vary.is_empty() && !self.smoke {
            let batching = variants[0].settings.offline_plan().batching;
            (runs.reports.iter())
                .try_for_each(|it| it.check_rate(batching, self.rate_tolerance))?;
        }
        Ok(())
    }

    /// Runs each step of a search on a new topic.
    fn run_search(
        &self,
        search: Search,
        settings: &Settings,
        broker: &mut OnlyBroker,
        before: Option<Measured>,
    ) -> Result<(), Failure> {
        let output = &self.conclusion.output;
        let topic = fresh_topic("search");
        let settings = (settings.clone()).on_cluster(broker.address, broker.connector, &topic)?;
        let mut runs = Runs::default();
        let step = |rate| {
            let step = Settings {
                rate: Some(rate),
                ..settings.clone()
            };
            let ran = broker.run(&format!("rate-{rate}"), &step);
            let (mut report, outcome) = ran.inspect_err(|why| runs.failures.push(why.clone()))?;
            report.set_settings(&step);
            runs.reports.push(report.clone());
            runs.outcomes.push(outcome);
            Ok(report)
        };
        let Some(finding) = search.run(|text| output.show(text), step) else {
            for report in &mut runs.reports {
                report.variant = Some(report.name.replace('-', "="));
            }
            runs.failures = vec![INTERRUPTED.to_owned()];
            return self.conclusion.of_load(&runs, None, None);
        };
        // The steps have already shown each overload.
        for warning in warnings_of(runs.reports.iter().filter(|it| it.overload().is_none())) {
            output.show(&format!("warning: {warning}\n"));
        }
        let machine = self.machine_after(before)?;
        write_with(
            output,
            &runs.session(machine.as_ref()),
            Subject::Search(&finding),
        )?;
        finding.check()
    }

    fn local_broker(&self) -> LocalBroker {
        LocalBroker {
            pids: self.broker_pid.clone(),
            data: self.broker_data.clone(),
            metrics: self.broker_metrics.clone(),
        }
    }

    /// Warns that without load flags the run saturates the broker.
    fn announce_defaults(&self, settings: &Settings) {
        let has_load = self.preset.is_some() || settings.rate.is_some() || settings.load.is_some();
        if !has_load && settings.seconds.is_none() && settings.records.is_none() {
            eprintln!(
                "loadgen: running at full speed for 10 s; choose another load with --rate, \
                 --duration or --preset"
            );
        }
    }

    fn machine(&self) -> Result<Option<Measured>, String> {
        match (&self.limits, &self.broker_data) {
            (Some(file), _) => Ok(Some(MachineLimits::from_file(file)?.into())),
            (None, Some(folder)) if !self.no_limits => {
                Measured::now(folder, SECONDS_EACH).map(Some)
            }
            (None, _) => Ok(None),
        }
    }

    /// Measures the machine again, if it was measured before. A limits file gives the same values.
    fn machine_after(&self, before: Option<Measured>) -> Result<Option<Baseline>, String> {
        let both = before.zip(self.machine()?);
        Ok(both.map(|(before, after)| Baseline::of(before, after)))
    }
}

impl Participant for OnlyBroker<'_> {
    fn name(&self) -> &str {
        &self.name
    }

    fn run(&mut self, name: &str, settings: &Settings) -> Result<(Report, Outcome), String> {
        self.runs += 1;
        // Pin before the probe, so that it measures the maximum rate on the same cores.
        let _pinned = pin(settings.pin.as_deref())?;
        let plan = self.plan(name, settings)?;
        let (mut report, outcome) = self.measure(name, &plan)?;
        report.broker_version = Identity::of(self.address, self.connector).version;
        report.part = (plan.part).map(|part| PartReport::new(part, &plan.topic, &outcome));
        Ok((report, outcome))
    }
}

impl OnlyBroker<'_> {
    fn plan(&self, name: &str, settings: &Settings) -> Result<Plan, String> {
        let (flags, address, connector) = (self.flags, self.address, self.connector);
        let topic = match (&flags.topic, flags.part) {
            // Some brokers may still list the topic that the previous run has deleted.
            (Some(topic), _) if self.runs > 1 && !flags.keep_topic => {
                format!("{topic}-{}", self.runs)
            }
            (Some(topic), _) => topic.clone(),
            (None, Some(part)) => topic_of_parts(name, part.count, flags.start_at),
            (None, None) => fresh_topic(name),
        };
        let settings = settings.clone().on_cluster(address, connector, &topic)?;
        let settings = settings.resolve_load(|probe| {
            let plan = probe.plan(address, &fresh_topic("probe"));
            let local = LocalBroker::default();
            let (report, _) = measure("probe", &self.name, &plan, connector, local)?;
            report.produced_rate()
        })?;
        match flags
            .start_at
            .map(|it| it.duration_since(SystemTime::now()))
        {
            Some(Ok(wait)) => eprintln!("loadgen: the load begins in {} s", wait.as_secs()),
            Some(Err(late)) => eprintln!("loadgen: --start-at was {:.1?} ago", late.duration()),
            None => {}
        }
        let plan = Plan {
            keep_topic: flags.keep_topic,
            samples_records: flags.record_times.is_some(),
            start_at: flags.start_at,
            ..settings.plan(address, &topic)
        };
        match flags.part {
            Some(part) => plan_of_part(plan, part),
            None => Ok(plan),
        }
    }

    /// Runs the plan, and writes the file of `--record-times`.
    fn measure(&self, name: &str, plan: &Plan) -> Result<(Report, Outcome), String> {
        let local = self.flags.local_broker();
        let Some(path) = &self.flags.record_times else {
            return measure(name, &self.name, plan, self.connector, local);
        };
        if plan.workload != Workload::Both || plan.rate.is_none() || plan.backlog.0 > 0 {
            return Err("--record-times needs --workload both, --rate and no --backlog".to_owned());
        }
        let failed = |error| format!("--record-times: {}: {error}", path.display());
        let mut file = RecordTimesFile::create(path).map_err(failed)?;
        let mut watch = RunObserver::new(local, None);
        watch.record_times = Some(&mut file);
        let measured = measure_with(name, &self.name, plan, self.connector, watch)?;
        file.finish().map_err(failed)?;
        Ok(measured)
    }
}
