//! Starts a broker of the demo, and reads its startup summary.

use std::io::{BufRead, BufReader, Read};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{ChildStdout, ExitStatus};

use crate::Failure;
use crate::scratch::brokers::{Brokers, Launch, Mode};

/// Starts `node` in `directory` with additional `flags`.
pub fn start(
    brokers: &mut Brokers,
    node: u16,
    directory: &str,
    driver: Option<&str>,
    mut flags: Vec<String>,
) -> Result<BrokerOutput, Failure> {
    flags.extend(driver.map(|name| format!("--driver={name}")));
    let (pid, stdout) = brokers.start(Launch {
        node,
        directory: directory.into(),
        listen: "127.0.0.1:0",
        flags: &flags,
        mode: Mode::Foreground,
    })?;
    Ok(BrokerOutput {
        pid,
        directory: directory.into(),
        console: None,
        lines: BufReader::new(stdout.expect("it is piped")),
    })
}

/// Returns what a printed `serve` command ends with, if the demo was given a driver.
pub fn driver_flag(driver: Option<&str>) -> String {
    driver.map_or_else(String::new, |name| format!(" --driver {name}"))
}

/// Returns the broker's exit code for the demo to pass on, or 1 if it was killed by a signal.
pub fn code_of(status: ExitStatus) -> u8 {
    let code = status.code().and_then(|code| u8::try_from(code).ok());
    code.unwrap_or(1)
}

/// A broker process's standard output, pid and data directory.
pub struct BrokerOutput {
    pub pid: u32,
    pub directory: PathBuf,
    /// The URL of its console, once it has started.
    pub console: Option<String>,
    lines: BufReader<ChildStdout>,
}

impl BrokerOutput {
    /// Waits until the broker listens and returns its address. Passes each output line to
    /// `on_line`.
    pub fn await_start(
        &mut self,
        mut on_line: impl FnMut(&str) -> Result<(), Failure>,
    ) -> Result<SocketAddr, Failure> {
        let mut address = None;
        let mut line = String::new();
        while !line.trim_start().starts_with("started in") {
            line.clear();
            if !self.lines.read_line(&mut line).is_ok_and(|count| count > 0) {
                return Err(Failure::failed(
                    "the broker ended before it listened; see its output above",
                ));
            }
            on_line(&line)?;
            if let ["console", url, ..] = line.split_whitespace().collect::<Vec<_>>()[..] {
                self.console = url.starts_with("http").then(|| url.to_owned());
            }
            if let Some(found) = line.trim().strip_prefix("listens on") {
                address = found.trim().parse().ok();
            }
        }
        address.ok_or_else(|| Failure::failed("the broker named no address; see its output above"))
    }

    /// Waits until the broker exits.
    pub fn await_end(&mut self) {
        // Treat a read error as an exit.
        let _ = self.lines.read_to_end(&mut Vec::new());
    }
}
