//! Writes the latency sweep's results as a chart, text and JSON.

use super::retention::with_retention;
use super::{ResultsArguments, SWEEP, write_text};
use crate::output::Output;
use crate::plot::{Formats, draw_sweep};
use crate::report::{Report, warnings_of};
use crate::runs::origin;
use crate::settings::Settings;
use crate::sweep::{Sweep, describe};
use crate::targets::Target;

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
        let sweep = Sweep {
            rates: &self.rates,
            repeats: self.sweep_repeats.map_or(self.repeats, usize::from),
            base: &base,
        };
        let curves = sweep.run(targets, &Output::default())?;
        let caption = sweep.caption(targets);
        let rounds = targets.iter_mut().flat_map(|it| it.rounds.drain(..));
        let reports: Vec<Report> = rounds.flatten().map(|it| it.0).collect();
        self.write_reports(SWEEP, &base, targets, &reports)?;
        let mut text = format!("{}\n{caption}\n{}", origin(), describe(&curves));
        for warning in warnings_of(&reports) {
            text.push_str(&format!("warning: {warning}\n"));
        }
        write_text(&self.out.join(format!("{SWEEP}.txt")), &text)?;
        // The chart's name gets `-sweep` added.
        draw_sweep(&self.out.join("latency"), Formats::Svg, &curves, caption)?;
        Ok(reports.iter().filter(|it| !it.is_valid()).count())
    }
}
