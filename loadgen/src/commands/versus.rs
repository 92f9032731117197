//! `loadgen versus`: runs one plan against several brokers in alternation.
//!
//! Machines are noisy, so absolute figures cannot be compared across runs. Every round runs each
//! broker once, and ratios are taken within a round.

use std::path::PathBuf;

use clap::{Args, value_parser};

use super::conclusion::summary;
use super::results::{ResultsArguments, SECONDS, WARM_UP_SECONDS};
use super::setup::{SECONDS_EACH, Setup};
use crate::base::failure::Failure;
use crate::base::files::{check_writable, write_text};
use crate::base::interrupt::catch_signals;
use crate::base::provenance::origin;
use crate::experiment::rounds::Experiment;
use crate::workload::presets::Preset;
use crate::workload::variation::{VARY_HELP, Variant, Vary};

#[derive(Args)]
pub struct VersusArguments {
    /// A scenario by name; `loadgen presets` lists them
    #[arg(long, required_unless_present = "file")]
    preset: Option<String>,
    /// The preset's small size
    #[arg(long, requires = "preset")]
    smoke: bool,
    #[arg(long, value_name = "KEY=A,B,C", value_parser = Vary::parse, help = VARY_HELP)]
    vary: Vec<Vary>,
    /// How often each broker runs each variant
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u16).range(1..=1_000))]
    repeats: u16,
    /// Write the summary, with machine, date, commit and command, to a file
    #[arg(long)]
    summary: Option<PathBuf>,
    /// Write tables and charts into this directory and regenerate its page, as `loadgen results`
    /// does; runs then default to a minute
    #[arg(long, conflicts_with_all = ["file", "summary", "format", "json", "html", "hgrm", "plot"])]
    #[arg(conflicts_with_all = ["vary", "require"])]
    out: Option<PathBuf>,
    /// Also regenerate the first table of this file from all results in the directory
    #[arg(long, value_name = "FILE", requires = "out")]
    readme: Option<PathBuf>,
    #[command(flatten)]
    setup: Setup,
}

impl VersusArguments {
    pub fn run(mut self) -> Result<(), Failure> {
        let preset = self.preset.as_deref().map(Preset::named).transpose()?;
        if let Some(deployment) = preset.and_then(Preset::deployment) {
            self.setup.field.deploy(deployment)?;
        }
        let settings = preset.map(|it| it.settings(self.smoke));
        let settings = self.setup.merged(settings.unwrap_or_default())?;
        let file_name = self.setup.workload_name().unwrap_or_default();
        let base = Variant::only(preset.map_or(&file_name, |it| it.name), settings);
        let variants = Variant::all(&base, &self.setup.settings, &self.vary)?;
        self.setup.field.keeps_producers |= self.vary.iter().any(|it| it.key() == "producers");
        self.setup.check()?;
        check_writable("--summary", self.summary.as_deref())?;
        match self.out.take() {
            Some(out) => {
                self.setup.settings = self.setup.settings.with_payloads()?;
                self.results(out).run()
            }
            None => self.compare(preset, &variants),
        }
    }

    /// Converts the flags to those of `loadgen results` for this preset.
    fn results(self, out: PathBuf) -> ResultsArguments {
        ResultsArguments {
            out,
            presets: Vec::from_iter(self.preset),
            page_only: false,
            readme: self.readme,
            repeats: self.repeats.into(),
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

    fn compare(self, preset: Option<&Preset>, variants: &[Variant]) -> Result<(), Failure> {
        let (field, conclusion) = (&self.setup.field, &self.setup.conclusion);
        let before = field.measure(SECONDS_EACH)?;
        let mut targets = match preset.map(Preset::cores).unwrap_or_default() {
            [] => field.start()?,
            cores => field.start_with_cores(cores)?,
        };
        catch_signals()?;
        let mut targets = Vec::from_iter(&mut targets);
        let show = |table: &str| conclusion.output.show(table);
        let experiment = Experiment {
            floors: &|reports| field.floors(reports),
            ..Experiment::new(variants, self.repeats.into(), &show)
        };
        let mut runs = experiment.run(&mut targets);
        let Variant { name, settings, .. } = &variants[0];
        let bare_servers = field.bare_servers(name, settings)?;
        let mut machine = field.measure_after(before, SECONDS_EACH, &targets, &mut runs)?;
        machine.bare_servers = bare_servers;
        if let Some(file) = &self.summary {
            let about = preset.map_or("a workload file", |it| it.about);
            let summary = summary(&runs.reports, Some(&machine));
            write_text(file, &format!("{name} ({about})\n{}{summary}", origin()))?;
        }
        conclusion.of_load(&runs, Some(&machine), field.started_kafka())
    }
}
