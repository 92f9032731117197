//! `loadgen merge`: joins the reports of the parts of one load.

use std::path::PathBuf;

use clap::Args;

use super::conclusion::Conclusion;
use crate::analysis::merge::merge;
use crate::base::failure::Failure;
use crate::experiment::rounds::Runs;
use crate::report::Document;

#[derive(Args)]
pub struct MergeArguments {
    /// The --json file of every --part
    #[arg(required = true, value_name = "FILE")]
    parts: Vec<PathBuf>,
    #[command(flatten)]
    conclusion: Conclusion,
}

impl MergeArguments {
    pub fn run(self) -> Result<(), Failure> {
        self.conclusion.output.check()?;
        let parts: Result<Vec<_>, _> = self.parts.iter().map(|it| Document::read(it)).collect();
        let (report, outcome) = merge(&parts.map_err(Failure::unlike)?)?;
        self.conclusion.output.show(&report.table());
        let runs = Runs {
            reports: vec![report],
            outcomes: vec![outcome],
            ..Runs::default()
        };
        self.conclusion.of_load(&runs, None, None)
    }
}
