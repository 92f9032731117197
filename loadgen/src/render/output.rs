//! Where and in which format a report is written.

use std::path::PathBuf;

use clap::Args;

use crate::base::files::{check_writable, print, with_suffix};
use crate::render::plot::Formats;

/// The format of the standard output.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Format {
    Text,
    Json,
}

/// The flags for a report's format and files.
#[derive(Args, Clone, Debug, Default)]
pub struct Output {
    /// The format on standard output; with json the tables go to standard error [default: text]
    #[arg(long = "output", value_enum)]
    pub format: Option<Format>,
    /// Write the report as JSON
    #[arg(long)]
    pub json: Option<PathBuf>,
    /// Write a self-contained HTML report with charts, settings and warnings
    #[arg(long, value_name = "FILE")]
    pub html: Option<PathBuf>,
    /// Write the latencies as HdrHistogram percentiles; with several runs, one file per broker and
    /// round
    #[arg(long)]
    pub hgrm: Option<PathBuf>,
    /// Write latency and throughput charts, SVG and PNG, with this name
    #[arg(long)]
    pub plot: Option<PathBuf>,
    /// No PNG beside each SVG; a build without the feature `png` never writes one
    #[arg(long)]
    pub svg_only: bool,
    /// Whether the JSON is written without whitespace.
    #[arg(skip)]
    pub is_compact: bool,
}

impl Output {
    pub fn formats(&self) -> Formats {
        #[cfg(feature = "png")]
        if !self.svg_only {
            return Formats::SvgAndPng;
        }
        Formats::Svg
    }

    pub fn prints_json(&self) -> bool {
        self.format == Some(Format::Json)
    }

    /// Prints human-readable text, to standard error if standard output carries JSON.
    pub fn show(&self, text: &str) {
        if self.prints_json() {
            eprint!("{text}")
        } else {
            print(text)
        }
    }

    /// Checks before the run that all output files are writable.
    pub fn check(&self) -> Result<(), String> {
        let chart = self.plot.as_ref().map(|it| with_suffix(it, "-latency.svg"));
        check_writable("--json", self.json.as_deref())?;
        check_writable("--html", self.html.as_deref())?;
        check_writable("--hgrm", self.hgrm.as_deref())?;
        check_writable("--plot", chart.as_deref())
    }
}
