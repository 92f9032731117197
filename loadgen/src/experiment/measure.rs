//! One run: from a plan to its outcome and report.

use std::net::SocketAddr;

use thalweg_client::Connector;
use thalweg_load::{Outcome, Plan};

use crate::base::interrupt::check_interrupt;
use crate::brokers::local::LocalBroker;
use crate::report::Report;
use crate::run::observer::RunObserver;
use crate::run::replay::Primer;
use crate::workload::presets::Preset;
use crate::workload::settings::Settings;
use crate::workload::topic::fresh_topic;

/// Runs a plan and returns its report and raw outcome.
pub fn measure(
    name: &str,
    broker: &str,
    plan: &Plan,
    connector: &Connector,
    local: LocalBroker,
) -> Result<(Report, Outcome), String> {
    let watch = RunObserver::new(local, None);
    measure_with(name, broker, plan, connector, watch)
}

/// Runs a plan with the given observer, which may kill brokers.
pub fn measure_with(
    name: &str,
    broker: &str,
    plan: &Plan,
    connector: &Connector,
    mut watch: RunObserver<'_>,
) -> Result<(Report, Outcome), String> {
    check_interrupt()?;
    watch.plan(plan);
    if plan.backlog.0 > 0 {
        watch.omit_space();
    }
    watch.primer = plan.replays.then(|| Primer::of(plan, connector));
    let outcome =
        thalweg_load::run(plan, connector, &mut watch).map_err(|error| error.to_string())?;
    if outcome.holds() && outcome.latencies().is_empty() {
        let why = "no record came through in the measured time: measure for longer (--seconds), or \
                   send more";
        return Err(why.to_string());
    }
    let observation = watch.finish(&outcome);
    Ok((
        Report::observed(name, broker, &outcome, observation),
        outcome,
    ))
}

/// Runs a preset against a running broker, ignoring the preset's core counts.
pub fn run_preset(
    preset: &Preset,
    broker: SocketAddr,
    connector: &Connector,
    smoke: bool,
) -> Result<Report, String> {
    let name = broker.to_string();
    let run = |settings: &Settings| {
        let plan = settings.plan(broker, &fresh_topic(preset.name));
        let (report, _) = measure(preset.name, &name, &plan, connector, LocalBroker::default())?;
        Ok::<_, String>(report)
    };
    let settings = preset.settings(smoke);
    let settings = settings.on_cluster(broker, connector, &fresh_topic(preset.name))?;
    run(&settings.resolve_load(|probe| run(probe)?.produced_rate())?)
}
