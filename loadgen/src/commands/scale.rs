//! `loadgen scale`: throughput by partition count (scenario 7), with all brokers on one chart.

use clap::Args;

use super::setup::{SECONDS_EACH, Setup};
use crate::analysis::scale::{Point, curves, describe, describe_conditions};
use crate::analysis::variants::Variants;
use crate::base::failure::Failure;
use crate::base::interrupt::catch_signals;
use crate::brokers::spec::THALWEG;
use crate::experiment::rounds::{Experiment, Runs};
use crate::experiment::target::Target;
use crate::render::output::Output;
use crate::render::session::{Session, Subject};
use crate::report::distinct;
use crate::workload::presets::Preset;
use crate::workload::settings::Settings;
use crate::workload::variation::Variant;

/// The preset that supplies all settings but the partition count.
pub const BASE_PRESET: &str = "partitions-1";

#[derive(Args)]
pub struct ScaleArguments {
    /// How many partitions in each step
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "1,10,100,1000,10000,70000,140000"
    )]
    steps: Vec<u32>,
    /// Maximum partitions for the other brokers; Kafka is designed for about 4,000 per broker
    #[arg(long, default_value_t = 4_000)]
    rivals_up_to: u32,
    /// Half a second for each run
    #[arg(long)]
    smoke: bool,
    #[command(flatten)]
    setup: Setup,
}

impl ScaleArguments {
    pub fn run(mut self) -> Result<(), Failure> {
        let preset = Preset::named(BASE_PRESET)?.settings(self.smoke);
        let base = self.setup.merged(preset)?;
        let scaling = Scaling::new(&base, &self.setup.settings, &self.steps, self.rivals_up_to)?;
        self.setup.check()?;
        let (field, conclusion) = (&self.setup.field, &self.setup.conclusion);
        let before = field.measure(SECONDS_EACH)?;
        let mut targets = field.start()?;
        catch_signals()?;
        let mut targets = Vec::from_iter(&mut targets);
        let mut runs = scaling.run(&mut targets, &conclusion.output);
        let machine = field.measure_after(before, SECONDS_EACH, &targets, &mut runs)?;
        let (reports, curves) = (&runs.reports, curves(&runs.reports));
        let (table, conditions) = (Variants::of(reports).table(), describe_conditions(reports));
        (conclusion.output).show(&format!("\n{table}\n{}{conditions}", describe(&curves)));
        let session = Session {
            kafka_version: field.started_kafka(),
            points: &Point::of(&curves),
            ..runs.session(Some(&machine))
        };
        conclusion.finish(&runs, &session, Subject::Scale(&curves))
    }
}

/// One round in which the partitions are varied.
pub struct Scaling {
    steps: Vec<Variant>,
    rivals_up_to: u32,
}

impl Scaling {
    pub fn new(
        base: &Settings,
        flags: &Settings,
        steps: &[u32],
        rivals_up_to: u32,
    ) -> Result<Self, String> {
        let flags = Settings {
            partitions: None,
            ..flags.clone()
        };
        Ok(Self {
            steps: Variant::steps(base, &flags, "partitions", distinct(steps.iter()))?,
            rivals_up_to,
        })
    }

    pub fn run(&self, targets: &mut [&mut Target], output: &Output) -> Runs {
        let show = |table: &str| output.show(table);
        let experiment = Experiment {
            is_skipped: &|step, broker, _| {
                broker != THALWEG && step.settings.partitions > Some(self.rivals_up_to)
            },
            ..Experiment::new(&self.steps, 1, &show)
        };
        experiment.run(targets)
    }
}
