//! Writes the partition scaling results as a chart, text and JSON.

use std::fmt::Write;

use thalweg_load::Outcome;

use super::{Participants, ResultsArguments, SCALING, SECONDS_EACH, write_text};
use crate::output::Output;
use crate::plot::{Formats, draw_scaling};
use crate::report::Report;
use crate::runs::{self, origin};
use crate::scale::{BASE_PRESET, Point, ScalingRun, describe, describe_conditions};
use crate::targets::Target;

impl ResultsArguments {
    /// Runs the scaling benchmark. Returns the number of failed runs, which only the text lists.
    pub(super) fn scaling(&self, targets: &mut [Target]) -> Result<usize, String> {
        let base = self.settings(BASE_PRESET)?;
        let scaling = ScalingRun {
            steps: &self.steps,
            rivals_up_to: 4_000,
            base: &base,
        };
        // Only brokers with their default durability take part, with one run per step.
        let defaults = targets
            .iter()
            .filter(|it| Participants::Defaults.has(&it.name));
        let count = defaults.count();
        let selected = &mut targets[..count];
        let before = self.field.measure(SECONDS_EACH)?;
        let curves = scaling.run(selected, &Output::default())?;
        let machine = self
            .field
            .measure_after(before, SECONDS_EACH, &mut *selected)?;
        let rounds = selected.iter_mut().map(|it| std::mem::take(&mut it.rounds));
        let runs: Vec<(Report, Outcome)> = rounds.flatten().flatten().collect();
        let outcomes: Vec<&Outcome> = runs.iter().map(|it| &it.1).collect();
        let reports: Vec<Report> = runs.iter().map(|it| it.0.clone()).collect();
        let session = runs::Session {
            kafka_version: selected.iter().find_map(|it| it.version.as_deref()),
            settings: &base,
            reports: &reports,
            outcomes: &outcomes,
            machine: Some(&machine),
            points: &Point::of(&curves),
            failures: &[],
        };
        self.write_figures(SCALING, &session)?;
        let mut text = format!("{}\n{}", origin(), describe(&curves));
        text.push_str(&describe_conditions(&reports));
        let mut failed = 0;
        for report in reports.iter().filter(|it| !it.is_valid()) {
            failed += 1;
            let _ = write!(text, "a run does not hold:\n{}", report.table());
        }
        // The chart's name gets `-scaling` added.
        draw_scaling(&self.out.join("partitions"), Formats::Svg, curves, &reports)?;
        write_text(&self.out.join(format!("{SCALING}.txt")), &text)?;
        Ok(failed)
    }
}
