//! `loadgen versus`: runs one plan against several brokers in alternation.
//!
//! Machines are noisy, so absolute figures cannot be compared across runs. Every round runs each
//! broker once, and ratios are taken within a round.

use std::fs;
use std::path::PathBuf;

use clap::Args;
use thalweg_load::Outcome;

use crate::comparison::Comparison;
use crate::limits::Baseline;
use crate::output::{Output, check_writable};
use crate::presets::Preset;
use crate::report::Report;
use crate::results::{ResultsArguments, SECONDS, WARM_UP_SECONDS};
use crate::runs::{Session, Subject, origin, write_with};
use crate::scale::Point;
use crate::settings::Settings;
use crate::setup::Setup;
use crate::targets::Target;

/// Seconds per configuration when the device is measured.
pub const SECONDS_EACH: f64 = 0.3;

#[derive(Args)]
pub struct VersusArguments {
    /// A scenario by name; `loadgen presets` lists them
    #[arg(long, required_unless_present = "file")]
    preset: Option<String>,
    /// The preset's small size
    #[arg(long, requires = "preset")]
    smoke: bool,
    /// How often each broker runs
    #[arg(long, default_value_t = 3)]
    repeats: usize,
    /// Write the summary, with machine, date, commit and command, to a file
    #[arg(long)]
    summary: Option<PathBuf>,
    /// Write tables and charts into this directory and regenerate its page, as `loadgen results`
    /// does; runs then default to a minute
    #[arg(long, conflicts_with_all = ["file", "summary", "format", "json", "html", "hgrm", "plot"])]
    out: Option<PathBuf>,
    /// Also regenerate the first table of this file from all results in the directory
    #[arg(long, value_name = "FILE", requires = "out")]
    readme: Option<PathBuf>,
    #[command(flatten)]
    setup: Setup,
}

impl VersusArguments {
    pub fn run(mut self) -> Result<(), String> {
        let preset = self.preset.as_deref().map(Preset::named).transpose()?;
        let base = preset.map(|it| it.settings(self.smoke));
        let settings = self.setup.prepare(base.unwrap_or_default())?;
        settings.check_plan()?;
        check_writable("--summary", self.summary.as_deref())?;
        match self.out.take() {
            Some(out) => self.results(out).run(),
            None => self.compare(preset, &settings),
        }
    }

    /// Converts the flags to those of `loadgen results` for this preset.
    fn results(self, out: PathBuf) -> ResultsArguments {
        ResultsArguments {
            out,
            presets: Vec::from_iter(self.preset),
            page_only: false,
            readme: self.readme,
            repeats: self.repeats,
            seconds: SECONDS,
            warm_up: WARM_UP_SECONDS,
            drift_seconds: None,
            fill: None,
            backlog: None,
            steps: Vec::new(),
            rates: Vec::new(),
            sweep_repeats: None,
            smoke: self.smoke,
            field: self.setup.field,
            settings: self.setup.settings,
        }
    }

    fn compare(self, preset: Option<&Preset>, settings: &Settings) -> Result<(), String> {
        let Setup { field, output, .. } = &self.setup;
        let file_name = self.setup.workload_name().unwrap_or_default();
        let name = preset.map_or(file_name.as_str(), |it| it.name);
        let before = field.measure(SECONDS_EACH)?;
        let mut targets = match preset.map(Preset::cores).unwrap_or_default() {
            [] => field.start()?,
            cores => field.start_with_cores(cores)?,
        };
        let mut floors = Vec::new();
        for round in 1..=self.repeats {
            for target in &mut targets {
                eprintln!("round {round} of {}: {}", self.repeats, target.name);
                output.show(&target.run(name, settings)?.table());
            }
            floors.extend(field.floors(&targets)?);
        }
        let bare_servers = field.bare_servers(name, settings)?;
        let mut machine = field.measure_after(before, SECONDS_EACH, &mut targets)?;
        machine.bare_servers = bare_servers;
        machine.floors = floors;
        let brokers = targets.iter().map(Target::broker_runs).collect();
        let comparison = Comparison::new(brokers, machine.clone());
        let summary = comparison.summary();
        output.show(&summary);
        if let Some(file) = &self.summary {
            let about = preset.map_or("a workload file", |it| it.about);
            let about = format!("{name} ({about})\n{}", origin());
            fs::write(file, about + &summary).map_err(|e| format!("{}: {e}", file.display()))?;
        }
        finish(
            &targets,
            settings,
            &machine,
            Subject::Rounds(&comparison),
            output,
        )
    }
}

/// Runs each item once per round, so that compared figures are from the same minute. Stops at the
/// first error.
pub fn run_rounds<T>(
    rounds: usize,
    all: &mut [T],
    mut run: impl FnMut(usize, &mut T) -> Result<(), String>,
) -> Result<(), String> {
    for round in 1..=rounds {
        for one in &mut *all {
            run(round, one)?;
        }
    }
    Ok(())
}

/// Writes the requested output. If a run failed verification, returns an error and draws no chart,
/// which would silently omit that broker.
pub fn finish(
    targets: &[Target],
    settings: &Settings,
    machine: &Baseline,
    subject: Subject<'_>,
    output: &Output,
) -> Result<(), String> {
    let runs = || targets.iter().flat_map(|it| it.rounds.iter().flatten());
    let reports: Vec<Report> = runs().map(|it| it.0.clone()).collect();
    let outcomes: Vec<&Outcome> = runs().map(|it| &it.1).collect();
    let failed = reports.iter().filter(|it| !it.is_valid()).count();
    let output = Output {
        plot: output.plot.clone().filter(|_| failed == 0),
        ..output.clone()
    };
    let points = match subject {
        Subject::Scale(curves) => Point::of(curves),
        _ => Vec::new(),
    };
    let session = Session {
        kafka_version: targets.iter().find_map(|it| it.version.as_deref()),
        settings,
        reports: &reports,
        outcomes: &outcomes,
        machine: Some(machine),
        points: &points,
        failures: &[],
    };
    write_with(&output, &session, subject)?;
    match failed {
        0 => Ok(()),
        _ => Err(format!(
            "{failed} of {} runs do not hold: no ratio with them, and no chart",
            reports.len()
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn brokers_alternate_in_every_round() {
        let mut calls = Vec::new();

        let ran = run_rounds(3, &mut ["us", "them"], |round, broker| {
            calls.push(format!("{round} {broker}"));
            match calls.len() {
                5 => Err("it broke".to_string()),
                _ => Ok(()),
            }
        });

        assert_eq!(calls, ["1 us", "1 them", "2 us", "2 them", "3 us"]);
        assert_eq!(ran, Err("it broke".to_string()));
    }
}
