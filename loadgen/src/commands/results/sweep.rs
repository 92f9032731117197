//! Writes the latency sweep's results as a chart, text and JSON.

use super::retention::with_retention;
use super::{Participants, ResultsArguments, SWEEP};
use crate::analysis::sweep::{LatencyCurve, describe};
use crate::base::files::write_text;
use crate::base::provenance::origin;
use crate::commands::sweep::Sweep;
use crate::experiment::target::Target;
use crate::render::output::Output;
use crate::render::plot::{Formats, draw_sweep};
use crate::report::warnings_of;
use crate::workload::settings::Settings;

impl ResultsArguments {
    /// Runs the sweep and returns the number of failed runs. A broker's line ends before such a
    /// run.
    pub(super) fn sweep(&self, targets: &mut [Target]) -> Result<usize, String> {
        let base = self
            .settings
            .clone()
            .or(self.durations())
            .or(Sweep::defaults()?);
        // Without a rate, retention is that of a closed loop, which suits the highest rates.
        let base = with_retention(Settings { rate: None, ..base });
        let repeats = self.sweep_repeats.map_or(self.repeats, usize::from);
        let sweep = Sweep::new(&base, &Settings::default(), &self.rates, repeats)?;
        let runs = sweep.run(&mut Participants::All.among(targets), &Output::default());
        runs.check_complete().map_err(|it| it.message)?;
        let (curves, caption) = (
            LatencyCurve::all(&runs.reports),
            sweep.caption(&runs.reports),
        );
        self.write_figures(SWEEP, &runs.session(None))?;
        let mut text = format!("{}\n{caption}\n{}", origin(), describe(&curves));
        for warning in warnings_of(&runs.reports) {
            text.push_str(&format!("warning: {warning}\n"));
        }
        write_text(&self.out.join(format!("{SWEEP}.txt")), &text)?;
        // The chart's name gets `-sweep` added.
        draw_sweep(&self.out.join("latency"), Formats::Svg, &curves, caption)?;
        Ok(runs.invalid())
    }
}
