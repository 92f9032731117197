//! Writes the partition scaling results as a chart, text and JSON.

use std::fmt::Write;

use super::{Participants, ResultsArguments, SCALING, SECONDS_EACH};
use crate::analysis::scale::{Point, curves, describe, describe_conditions};
use crate::base::files::write_text;
use crate::base::provenance::origin;
use crate::commands::scale::{BASE_PRESET, Scaling};
use crate::experiment::target::Target;
use crate::render::output::Output;
use crate::render::plot::{Formats, draw_scaling};
use crate::render::session::Session;

impl ResultsArguments {
    /// Runs the scaling benchmark. Returns the number of failed runs, which only the text lists.
    pub(super) fn scaling(&self, targets: &mut [Target]) -> Result<usize, String> {
        let base = self.settings(BASE_PRESET)?;
        let scaling = Scaling::new(&base, &self.settings, &self.steps, 4_000)?;
        let mut selected = Participants::Defaults.among(targets);
        let before = self.field.measure(SECONDS_EACH)?;
        let mut runs = scaling.run(&mut selected, &Output::default());
        runs.check_complete().map_err(|it| it.message)?;
        let machine = (self.field).measure_after(before, SECONDS_EACH, &selected, &mut runs)?;
        let (reports, curves) = (&runs.reports, curves(&runs.reports));
        let session = Session {
            points: &Point::of(&curves),
            ..runs.session(Some(&machine))
        };
        self.write_figures(SCALING, &session)?;
        let mut text = format!("{}\n{}", origin(), describe(&curves));
        text.push_str(&describe_conditions(reports));
        let mut failed = 0;
        for report in reports.iter().filter(|it| !it.is_valid()) {
            failed += 1;
            let _ = write!(text, "a run does not hold:\n{}", report.table());
        }
        // The chart's name gets `-scaling` added.
        draw_scaling(&self.out.join("partitions"), Formats::Svg, &curves, reports)?;
        write_text(&self.out.join(format!("{SCALING}.txt")), &text)?;
        Ok(failed)
    }
}
