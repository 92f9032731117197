//! Where and in which format a report is written.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use clap::Args;

use crate::plot::{Formats, with_suffix};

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

/// Writes to standard output. If its reader has gone, as `head` does, the text is dropped and the
/// command goes on, so that it still writes its files and stops its brokers. `print!` would panic.
pub fn print(text: &str) {
    // The test harness captures only the output of the macro.
    if cfg!(test) {
        print!("{text}");
        return;
    }
    match io::stdout().write_all(text.as_bytes()) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
            panic!("cannot write to standard output: {error}")
        }
        Ok(()) | Err(_) => {}
    }
}

/// Fails if `flag` names a file that cannot be written. Leaves the file as it is.
pub fn check_writable(flag: &str, file: Option<&Path>) -> Result<(), String> {
    let Some(file) = file else {
        return Ok(());
    };
    try_writing(file).map_err(|error| format!("{flag}: cannot write {}: {error}", file.display()))
}

fn try_writing(file: &Path) -> io::Result<()> {
    match File::create_new(file) {
        Ok(_) => fs::remove_file(file),
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(error),
        Err(_) if file.is_file() || file.is_dir() => {
            File::options().append(true).open(file).map(drop)
        }
        // Opening and closing a named pipe would end its reader's input.
        Err(_) => Ok(()),
    }
}

/// Creates a directory ahead of the run, so that output files in it can be checked.
pub fn create_directory(directory: &Path) -> Result<(), String> {
    fs::create_dir_all(directory).map_err(|error| format!("{}: {error}", directory.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_check_of_a_file_changes_nothing_and_refuses_what_cannot_be_written() {
        let scratch = tempfile::tempdir().expect("a scratch directory");
        let directory = scratch.path();
        fs::write(directory.join("old"), "kept").unwrap();

        let is_writable = |name| check_writable("--json", Some(&directory.join(name))).is_ok();
        let writable = ["old", "new", "missing/new", "."].map(is_writable);

        assert_eq!(writable, [true, true, false, false]);
        assert_eq!(fs::read_to_string(directory.join("old")).unwrap(), "kept");
        assert!(!directory.join("new").exists());
    }
}
