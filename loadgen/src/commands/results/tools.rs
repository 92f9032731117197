//! The results with Apache's own performance tools as the client.

use std::fmt::Write;

use super::{Participants, ResultsArguments};
use crate::base::files::write_text;
use crate::base::provenance::origin;
use crate::base::text::grouped;
use crate::experiment::perf_tools::{APACHE_TOOLS, PerfTools};
use crate::experiment::target::Target;
use crate::render::session::Session;
use crate::report::{Report, with_cluster_note};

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
        let mut selected = Participants::Defaults.among(targets);
        for target in &mut selected {
            if let Some(warm_up) = target.warm_up_with_tools(&tools, self.smoke) {
                let note = warm_up.warning().unwrap_or(format!("warm after {warm_up}"));
                let _ = writeln!(text, "{}: {note}", target.name);
            }
        }
        let mut reports = Vec::new();
        for round in 1..=self.repeats {
            for target in &mut selected {
                let name = format!("round {round} of {}: {}", self.repeats, target.name);
                eprintln!("{APACHE_TOOLS}, {name}");
                let (report, produced) = target.run_tools(&tools)?;
                let name = with_cluster_note(&name, [&report]);
                let consumed = report.main_side().and_then(|it| it.records_per_second);
                let consumed = grouped(consumed.unwrap_or_default());
                let _ = writeln!(text, "{name}\n  {produced}\n  {consumed} records/s read");
                reports.push(Report { round, ..report });
            }
        }
        let session = Session {
            reports: &reports,
            ..Session::default()
        };
        self.write_figures(APACHE_TOOLS, &session)?;
        write_text(&self.out.join(format!("{APACHE_TOOLS}.txt")), &text)
    }
}
