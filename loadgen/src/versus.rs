//! One plan against several brokers in alternation, in one session: what counts is the ratio.
//!
//! These machines are noisy: an absolute figure means nothing across runs, so every round runs
//! each broker once, and ratios are taken within a round.

use std::fs;
use std::path::PathBuf;

use clap::Args;
use thalweg::load::Outcome;

use crate::comparison::Comparison;
use crate::contenders::Contender;
use crate::limits::Bounds;
use crate::output::{Output, check_writable};
use crate::presets::Preset;
use crate::report::Report;
use crate::results::{ResultsArguments, SECONDS, WARM_UP_SECONDS};
use crate::runs::{Session, origin, write};
use crate::scale::Point;
use crate::settings::Settings;
use crate::setup::Setup;

/// For each of the cells of a measurement of the device.
pub const SECONDS_EACH: f64 = 0.3;

#[derive(Args)]
pub struct VersusArguments {
    /// A scenario by name; `loadgen presets` lists them
    #[arg(long)]
    preset: String,
    /// The preset's small size
    #[arg(long)]
    smoke: bool,
    /// How often each broker runs
    #[arg(long, default_value_t = 3)]
    repeats: usize,
    /// Write the summary, with machine, date, commit and command, to a file
    #[arg(long)]
    summary: Option<PathBuf>,
    /// Write tables and charts into this folder, and its page anew, as `loadgen results` does for
    /// all presets; each run is measured for three seconds if --seconds is not given
    #[arg(long, conflicts_with_all = ["summary", "format", "json", "hgrm", "plot"])]
    out: Option<PathBuf>,
    /// Write the first table of this file anew, too, from all that lies in the folder
    #[arg(long, value_name = "FILE", requires = "out")]
    readme: Option<PathBuf>,
    #[command(flatten)]
    setup: Setup,
}

impl VersusArguments {
    pub fn run(mut self) -> Result<(), String> {
        let preset = Preset::named(&self.preset)?;
        let settings = self.setup.prepare(preset.settings(self.smoke))?;
        check_writable("--summary", self.summary.as_deref())?;
        match self.out.take() {
            Some(out) => self.results(out).run(),
            None => self.compare(preset, &settings),
        }
    }

    /// What `results` does, for this preset alone.
    fn results(self, out: PathBuf) -> ResultsArguments {
        ResultsArguments {
            out,
            presets: vec![self.preset],
            page_only: false,
            readme: self.readme,
            repeats: self.repeats,
            seconds: SECONDS,
            warm_up: WARM_UP_SECONDS,
            steps: Vec::new(),
            rates: Vec::new(),
            sweep_repeats: None,
            smoke: self.smoke,
            field: self.setup.field,
            settings: self.setup.settings,
        }
    }

    fn compare(self, preset: &Preset, settings: &Settings) -> Result<(), String> {
        let Setup { field, output, .. } = &self.setup;
        let before = field.measure(SECONDS_EACH)?;
        let mut contenders = match preset.cores() {
            [] => field.start(std::slice::from_ref(settings))?,
            cores => field.start_with_cores(cores)?,
        };
        in_turn(self.repeats, &mut contenders, |round, contender| {
            eprintln!("round {round} of {}: {}", self.repeats, contender.name);
            output.show(&contender.run(preset.name, settings)?.table());
            Ok(())
        })?;
        let bare_servers = field.bare_servers(preset.name, settings)?;
        let mut machine = field.measure_after(before, SECONDS_EACH, &mut contenders)?;
        machine.bare_servers = bare_servers;
        let lanes = contenders.iter().map(Contender::lane).collect();
        let summary = Comparison::new(lanes, machine.clone()).summary();
        output.show(&summary);
        if let Some(file) = &self.summary {
            let about = format!("{} ({})\n{}", preset.name, preset.about, origin());
            fs::write(file, about + &summary).map_err(|e| format!("{}: {e}", file.display()))?;
        }
        finish(&contenders, settings, &machine, &[], output)
    }
}

/// Runs each once per round, in the same order, so that each figure of one has its rival's from the
/// same minute. Ends at the first error.
pub fn in_turn<T>(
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

/// Writes what was asked for. An error if any run does not hold, and then no chart: one without
/// that broker would not show that it is missing.
pub fn finish(
    contenders: &[Contender],
    settings: &Settings,
    machine: &Bounds,
    points: &[Point],
    output: &Output,
) -> Result<(), String> {
    let runs = || contenders.iter().flat_map(|it| it.rounds.iter().flatten());
    let reports: Vec<Report> = runs().map(|it| it.0.clone()).collect();
    let outcomes: Vec<&Outcome> = runs().map(|it| &it.1).collect();
    let failed = reports.iter().filter(|it| !it.holds()).count();
    let output = Output {
        plot: output.plot.clone().filter(|_| failed == 0),
        ..output.clone()
    };
    let session = Session {
        kafka_version: contenders.iter().find_map(|it| it.version.as_deref()),
        settings,
        reports: &reports,
        outcomes: &outcomes,
        machine: Some(machine),
        points,
        troubles: &[],
    };
    write(&output, &session)?;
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
        let mut said = Vec::new();

        let ran = in_turn(3, &mut ["us", "them"], |round, who| {
            said.push(format!("{round} {who}"));
            match said.len() {
                5 => Err("it broke".to_string()),
                _ => Ok(()),
            }
        });

        assert_eq!(said, ["1 us", "1 them", "2 us", "2 them", "3 us"]);
        assert_eq!(ran, Err("it broke".to_string()));
    }
}
