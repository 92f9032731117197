//! The results with Apache's own performance tools as the client.

use std::fmt::Write;

use super::{Participants, ResultsArguments, write_text};
use crate::perf_tools::{APACHE_TOOLS, PerfTools};
use crate::report::{Report, grouped, with_cluster_note};
use crate::runs::origin;
use crate::targets::Target;
use crate::versus::run_rounds;

const RECORDS: u64 = 4_000_000;
const SMOKE_RECORDS: u64 = 20_000;

impl ResultsArguments {
    pub(super) fn apache_tools(&self, targets: &mut [Target]) -> Result<(), String> {
        let records = if self.smoke { SMOKE_RECORDS } else { RECORDS };
        let tools = PerfTools::new(self.settings.clone(), records)?;
        let mut text = format!(
            "{}\nkafka-producer-perf-test {}\nkafka-consumer-perf-test {}\n\n",
            origin(),
            tools.producer_arguments(),
            tools.consumer_arguments()
        );
        let mut selected: Vec<_> = targets
            .iter_mut()
            .filter(|it| Participants::Defaults.has(&it.name))
            .collect();
        for target in &mut selected {
            if let Some(warm_up) = target.warm_up_with_tools(&tools, self.smoke) {
                let note = warm_up.warning().unwrap_or(format!("warm after {warm_up}"));
                let _ = writeln!(text, "{}: {note}", target.name);
            }
        }
        let mut reports = Vec::new();
        run_rounds(self.repeats, &mut selected, |round, target| {
            let name = format!("round {round} of {}: {}", self.repeats, target.name);
            eprintln!("{APACHE_TOOLS}, {name}");
            let (report, produced) = target.run_tools(&tools)?;
            let name = with_cluster_note(&name, [&report]);
            let consumed = report.main_side().and_then(|it| it.records_per_second);
            let consumed = grouped(consumed.unwrap_or_default());
            let _ = writeln!(text, "{name}\n  {produced}\n  {consumed} records/s read");
            reports.push(Report { round, ..report });
            Ok(())
        })?;
        self.write_reports(APACHE_TOOLS, &self.settings, targets, &reports)?;
        write_text(&self.out.join(format!("{APACHE_TOOLS}.txt")), &text)
    }
}
