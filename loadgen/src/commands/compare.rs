//! `loadgen compare`: fails if a new report is worse than an old one.

use std::path::PathBuf;

use clap::Args;

use crate::analysis::regression::{Limit, Regressions};
use crate::base::failure::Failure;
use crate::base::files::{print, write_text};
use crate::render::html::regressions_page;
use crate::report::Document;

#[derive(Args)]
pub struct CompareArguments {
    /// The --json file to compare with
    old: PathBuf,
    /// The --json file to judge
    new: PathBuf,
    /// Exit with 3 if a median is worse by more than this and by more than the noise of the rounds,
    /// such as p99=10%,rate=5%. The figures are those of --require
    #[arg(long, value_name = "FIGURE=PERCENT", value_parser = Limit::parse, value_delimiter = ',')]
    max_regression: Vec<Limit>,
    /// The broker to judge [default: the first of each report]
    #[arg(long, value_name = "NAME")]
    broker_name: Option<String>,
    /// Write the table as a self-contained HTML page
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
}

impl CompareArguments {
    pub fn run(self) -> Result<(), Failure> {
        let [old, new] = [&self.old, &self.new].map(|it| Document::read(it));
        let (old, new) = (old.map_err(Failure::unlike)?, new.map_err(Failure::unlike)?);
        let broker = self.broker_name.as_deref();
        let regressions = Regressions::between([&old, &new], broker, &self.max_regression)?;
        print(&regressions.table.to_string());
        if let Some(file) = &self.html {
            write_text(file, &regressions_page(&regressions))?;
        }
        if regressions.found.is_empty() {
            return Ok(());
        }
        let found = regressions.found.join("; ");
        Err(Failure::missed(format!("a regression: {found}")))
    }
}
