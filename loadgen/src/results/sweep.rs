//! The chart of latency by offered rate among the results, and its figures.

use super::{ResultsArguments, SWEEP, write_text};
use crate::contenders::Contender;
use crate::output::Output;
use crate::plot::{Formats, draw_sweep};
use crate::report::Report;
use crate::runs::origin;
use crate::sweep::{Sweep, describe};

impl ResultsArguments {
    /// Returns how many runs do not hold. A broker's line ends before such a run.
    pub(super) fn sweep(&self, contenders: &mut [Contender]) -> Result<usize, String> {
        let base = self
            .settings
            .clone()
            .or(self.durations())
            .or(Sweep::defaults()?);
        let sweep = Sweep {
            rates: &self.rates,
            repeats: self.sweep_repeats.map_or(self.repeats, usize::from),
            base: &base,
        };
        let curves = sweep.run(contenders, &Output::default())?;
        let caption = sweep.caption(contenders);
        let rounds = contenders.iter_mut().flat_map(|it| it.rounds.drain(..));
        let reports: Vec<Report> = rounds.flatten().map(|it| it.0).collect();
        self.write_reports(SWEEP, &base, contenders, &reports)?;
        let text = format!("{}\n{caption}\n{}", origin(), describe(&curves));
        write_text(&self.out.join(format!("{SWEEP}.txt")), &text)?;
        // The chart's name gets `-sweep` added.
        draw_sweep(&self.out.join("latency"), Formats::Svg, &curves, caption)?;
        Ok(reports.iter().filter(|it| !it.holds()).count())
    }
}
