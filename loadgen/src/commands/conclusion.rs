//! How every command that measures ends: it shows its results, writes the files, and decides on its
//! exit code.

use clap::Args;

use crate::analysis::comparison::Comparison;
use crate::analysis::requirement::{Checked, Requirement, check_all};
use crate::analysis::variants::Variants;
use crate::base::failure::Failure;
use crate::experiment::rounds::Runs;
use crate::limits::Baseline;
use crate::render::files::write_with;
use crate::render::output::Output;
use crate::render::session::{Session, Subject};
use crate::report::{Report, warnings_of};

#[derive(Args, Clone)]
pub struct Conclusion {
    /// Exit with 3 unless the median of the rounds keeps this threshold, such as 'p99<20ms' or
    /// 'rate>=5k', in every variant of the first broker. The figures are rate, p50, p90, p99,
    /// p99.9, p99.99, max, drain, and bytes on the wire per record
    #[arg(long, value_name = "THRESHOLD", value_parser = Requirement::parse, value_delimiter = ',')]
    require: Vec<Requirement>,
    #[command(flatten)]
    pub output: Output,
}

impl Runs {
    pub(super) fn session<'a>(&'a self, machine: Option<&'a Baseline>) -> Session<'a> {
        Session {
            reports: &self.reports,
            outcomes: &self.outcomes,
            failures: &self.failures,
            machine,
            ..Session::default()
        }
    }
}

impl Conclusion {
    /// Concludes the rounds of one load, or of its variants.
    pub fn of_load(
        &self,
        runs: &Runs,
        machine: Option<&Baseline>,
        kafka_version: Option<&str>,
    ) -> Result<(), Failure> {
        let session = Session {
            kafka_version,
            ..runs.session(machine)
        };
        let reports = &runs.reports;
        if reports.iter().any(|it| it.round > 0) {
            self.output.show(&summary(reports, machine));
        }
        if is_varied(reports) {
            return self.finish(runs, &session, Subject::Variants(&Variants::of(reports)));
        }
        let comparison = Comparison::of(reports, machine.cloned().unwrap_or_default());
        self.finish(runs, &session, Subject::Rounds(&comparison))
    }

    /// Writes the requested files, also of an experiment that has ended early. If a run failed
    /// verification, draws no chart, which would silently omit it.
    pub fn finish(&self, runs: &Runs, session: &Session, subject: Subject) -> Result<(), Failure> {
        let (invalid, all) = (runs.invalid(), runs.reports.len());
        let complete = runs.check_complete();
        let checked = match complete {
            Ok(()) => check_all(&self.require, &runs.reports),
            Err(_) => Vec::new(),
        };
        for requirement in &checked {
            (self.output).show(&format!("required: {}\n", requirement.describe()));
        }
        let mut output = self.output.clone();
        output.plot.take_if(|_| invalid > 0 || all == 0);
        let session = Session {
            requirements: &checked,
            ..*session
        };
        // Without any run, too: the file of an earlier command must not pass for this one's.
        write_with(&output, &session, subject)?;
        complete?;
        match &runs.reports[..] {
            _ if invalid == 0 => Checked::conclude(&checked),
            [only] => Err(format!("the run does not hold{}", only.cause()).into()),
            _ => {
                let result = "no ratio with them, and no chart";
                Err(format!("{invalid} of {all} runs do not hold: {result}").into())
            }
        }
    }
}

fn is_varied(reports: &[Report]) -> bool {
    reports.iter().any(|it| it.variant.is_some())
}

/// Formats the medians of all rounds: one table of the variants, or every figure of the only load.
pub fn summary(reports: &[Report], machine: Option<&Baseline>) -> String {
    let machine = machine.cloned().unwrap_or_default();
    if !is_varied(reports) {
        return Comparison::of(reports, machine).summary();
    }
    let mut out = format!("\n{}", Variants::of(reports).table());
    machine.write(&mut out);
    out.extend(
        warnings_of(reports)
            .iter()
            .map(|it| format!("warning: {it}\n")),
    );
    out
}
