//! The broker processes of `demo` and `run`: starts, signals and reaps them. None outlives this
//! process.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, ChildStdout, Command, ExitStatus, Stdio};

use thalweg_runtime::process::{self, Signal};

use crate::Failure;

/// How to start one broker.
pub(crate) struct Launch<'a> {
    pub node: u16,
    pub directory: PathBuf,
    pub listen: &'a str,
    /// Further flags of `serve`.
    pub flags: &'a [String],
    pub mode: Mode,
}

pub(crate) enum Mode {
    /// The broker shares the terminal, and its directory is removed when it ends. Its standard
    /// input is a pipe from this process, so that also happens if this process is killed.
    Foreground,
    /// The broker appends its output to `log`, and keeps its data for a restart. The kernel kills
    /// it, even while it is paused, when the thread that has started it ends.
    Background { log: PathBuf },
}

/// The brokers that have not been waited for, by node id. So their process ids are still theirs.
#[derive(Default)]
pub(crate) struct Brokers(BTreeMap<u16, Broker>);

struct Broker {
    child: Child,
    mode: Mode,
    /// The directory to remove after the exit. One that existed before is not ours.
    removable: Option<PathBuf>,
    /// The signal that was sent to end the process. Any other exit is a failure.
    stopped_by: Option<Signal>,
}

impl Brokers {
    /// Starts a broker that works on any file system. Returns its process id, and its standard
    /// output if it runs in the foreground.
    pub fn start(&mut self, launch: Launch<'_>) -> Result<(u32, Option<ChildStdout>), Failure> {
        let (node, directory, mode) = (launch.node, launch.directory, launch.mode);
        assert!(!self.is_running(node), "node {node} was started twice");
        let mut serve = super::this_program()?;
        serve.args(["serve", "--allow-buffered", "--listen", launch.listen]);
        serve.arg("--data-dir").arg(&directory).args(launch.flags);
        let is_removable = matches!(mode, Mode::Foreground) && !directory.exists();
        let mut child = (mode.spawn(&mut serve))
            .map_err(|error| Failure::failed(format!("cannot start node {node}: {error}")))?;
        let started = (child.id(), child.stdout.take());
        let broker = Broker {
            child,
            mode,
            removable: is_removable.then_some(directory),
            stopped_by: None,
        };
        self.0.insert(node, broker);
        Ok(started)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn is_running(&self, node: u16) -> bool {
        self.0.contains_key(&node)
    }

    /// Returns whether SIGSTOP has taken effect. The kernel interrupts all threads before it shows
    /// the first as stopped.
    pub fn is_paused(&self, node: u16) -> bool {
        let status = |it: &Broker| fs::read_to_string(format!("/proc/{}/status", it.child.id()));
        (self.0.get(&node)).is_some_and(|it| status(it).is_ok_and(|it| it.contains("\nState:\tT")))
    }

    pub fn signal(&self, node: u16, signal: Signal) {
        if let Some(broker) = self.0.get(&node) {
            signal.send_to(broker.child.id());
        }
    }

    /// Sends a signal that ends the process, so that `reap` expects the exit.
    pub fn stop(&mut self, node: u16, signal: Signal) {
        self.signal(node, signal);
        (self.0.entry(node)).and_modify(|it| it.stopped_by = Some(signal));
    }

    /// Kills a broker, if it runs, and waits for its exit.
    pub fn kill(&mut self, node: u16) -> Result<(), Failure> {
        self.signal(node, Signal::KILL);
        self.0.remove(&node).map(Broker::wait).transpose().map(drop)
    }

    /// Kills all brokers. Their data is about to be deleted, so a clean stop would gain nothing.
    pub fn kill_all(&mut self) -> Result<(), Failure> {
        self.0.keys().for_each(|it| self.signal(*it, Signal::KILL));
        let brokers = std::mem::take(&mut self.0).into_values();
        // All are waited for, also after an error.
        let ended = Vec::from_iter(brokers.map(Broker::wait));
        ended.into_iter().try_for_each(|it| it.map(drop))
    }

    /// Shuts a running broker of the foreground down cleanly, and waits for its exit.
    pub fn shut_down(&mut self, node: u16) -> Result<ExitStatus, Failure> {
        self.0.remove(&node).expect("it was started").wait()
    }

    /// Forgets the brokers that have exited.
    ///
    /// # Errors
    /// A broker has exited that was not told to stop, or has failed while it stopped.
    pub fn reap(&mut self) -> Result<(), Failure> {
        let has_exited = |_: &u16, it: &mut Broker| matches!(it.child.try_wait(), Ok(Some(_)));
        for (node, broker) in self.0.extract_if(.., has_exited) {
            let (stopped_by, last_words) = (broker.stopped_by, broker.mode.last_output());
            let status = broker.wait()?;
            let code = process::exit_code(status);
            if !stopped_by.is_some_and(|signal| [0, signal.exit_code()].contains(&code)) {
                // A broker that exits says why. One that is killed cannot.
                let why = status.code().and(last_words).unwrap_or_default();
                let message = format!("node {node} ended unexpectedly ({status}){why}");
                return Err(Failure::failed(message));
            }
        }
        Ok(())
    }
}

impl Mode {
    fn spawn(&self, serve: &mut Command) -> io::Result<Child> {
        match self {
            Self::Foreground => {
                serve.arg("--until-input-ends");
                serve.stdin(Stdio::piped()).stdout(Stdio::piped());
            }
            Self::Background { log } => {
                let log = File::options().create(true).append(true).open(log)?;
                serve.stdin(Stdio::null());
                serve.stdout(log.try_clone()?).stderr(log);
                // Ctrl-C must not reach the brokers: the command may need them for its cleanup.
                serve.process_group(0);
                process::unblock_signals(process::kill_with_parent(serve));
            }
        }
        serve.spawn()
    }

    /// Returns the end of a message that leads to what the broker has printed last.
    fn last_output(&self) -> Option<String> {
        let Self::Background { log } = self else {
            return Some("; see its output above".to_owned());
        };
        let log = fs::read(log).ok()?;
        let log = String::from_utf8_lossy(&log);
        Some(format!("; its log ends with: {}", log.lines().next_back()?))
    }
}

impl Broker {
    /// Closes the broker's input, waits for its exit, and removes its directory if it did not.
    fn wait(mut self) -> Result<ExitStatus, Failure> {
        let status = (self.child.wait())
            .map_err(|error| Failure::failed(format!("cannot wait for the broker: {error}")))?;
        if let Some(directory) = self.removable.filter(|it| it.exists()) {
            fs::remove_dir_all(&directory).map_err(|error| {
                let directory = directory.display();
                Failure::failed(format!(
                    "cannot remove {directory}: {error}; remove it by hand"
                ))
            })?;
        }
        Ok(status)
    }
}
