//! The demo's broker: a child process that exits with the demo and leaves no files behind.

use std::fs;
use std::io::{BufRead, BufReader, Read};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Child, ChildStdout, ExitStatus, Stdio};

use crate::{Failure, scratch};

use super::Printer;

/// A broker child process. Its standard input is a pipe from this process, so it stops and removes
/// its data directory however this process exits.
pub struct BrokerProcess {
    child: Child,
    directory: PathBuf,
    /// Whether the directory did not exist before, and so may be removed.
    is_ours: bool,
}

impl BrokerProcess {
    /// Starts a broker in a new subdirectory of the working directory.
    pub fn start(
        printer: Printer,
        driver: Option<&str>,
        flags: &[String],
    ) -> Result<(Self, BrokerOutput), Failure> {
        let directory = PathBuf::from(format!("thalweg-demo-{}", std::process::id()));
        printer.print(&format!(
            "$ thalweg serve --data-dir {} --listen 127.0.0.1:0{}\n",
            directory.display(),
            driver_flag(driver)
        ))?;
        Self::start_in(directory, driver, flags)
    }

    /// Starts a broker in `directory` with additional `flags`.
    pub fn start_in(
        directory: PathBuf,
        driver: Option<&str>,
        flags: &[String],
    ) -> Result<(Self, BrokerOutput), Failure> {
        let is_ours = !directory.exists();
        let mut child = scratch::serve(&directory, "127.0.0.1:0")?
            .arg("--until-input-ends")
            .args(driver.map(|name| format!("--driver={name}")))
            .args(flags)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .map_err(|error| Failure::failed(format!("cannot start the broker: {error}")))?;
        let output = BrokerOutput {
            pid: child.id(),
            directory: directory.clone(),
            console: None,
            lines: BufReader::new(child.stdout.take().expect("it is piped")),
        };
        let running = Self {
            child,
            directory,
            is_ours,
        };
        Ok((running, output))
    }

    /// Kills the broker with SIGKILL and removes its directory.
    pub fn kill(mut self) -> Result<(), Failure> {
        // An error means that the process has already exited.
        let _ = self.child.kill();
        self.stop().map(drop)
    }

    /// Returns the exit status if the broker has exited.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().ok().flatten()
    }

    /// Shuts the broker down cleanly, and removes its directory if the broker did not.
    pub fn stop(mut self) -> Result<ExitStatus, Failure> {
        drop(self.child.stdin.take());
        let status = self.child.wait();
        let status = status
            .map_err(|error| Failure::failed(format!("cannot wait for the broker: {error}")))?;
        if self.is_ours && self.directory.exists() {
            fs::remove_dir_all(&self.directory).map_err(|error| {
                let directory = self.directory.display();
                Failure::failed(format!(
                    "cannot remove {directory}: {error}; remove it by hand"
                ))
            })?;
        }
        Ok(status)
    }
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
