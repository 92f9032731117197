//! The waits of `thalweg run`. Each forwards signals to the command, and returns early with an
//! `End` once the run is over.

use std::process::{Child, Command};
use std::thread;
use std::time::{Duration, Instant};

use thalweg_runtime::process::{self, Interrupts, Signal};

use super::nodes::{Access, Nodes};
use super::space::Space;
use crate::{Failure, scratch};

/// How long the cluster may take to become healthy, or a node to stop.
const TIMEOUT: Duration = Duration::from_secs(60);
const CALL_POLL_INTERVAL: Duration = Duration::from_millis(1);
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Why a run is over.
#[derive(Debug)]
pub(super) enum End {
    /// The command has ended with this exit code.
    Exited(u8),
    /// A signal has arrived before the start of the command.
    Interrupted(Signal),
    /// A broker has failed, or `run` itself.
    Failed(Failure),
}

impl From<Failure> for End {
    fn from(failure: Failure) -> Self {
        Self::Failed(failure)
    }
}

pub(super) struct Session {
    interrupts: Interrupts,
    /// The process that runs the command, and exits with its code.
    supervisor: Option<Child>,
    has_received_sigint: bool,
    pub space: Space,
}

impl Session {
    /// Call this before the process starts a thread, which would otherwise receive the signals.
    pub(super) fn new(space: Space) -> Self {
        Self {
            interrupts: Interrupts::block(),
            supervisor: None,
            has_received_sigint: false,
            space,
        }
    }

    pub(super) fn start(&mut self, supervisor: &mut Command) -> Result<(), Failure> {
        let started = process::kill_with_parent(supervisor).spawn();
        let failure = |error| Failure::failed(format!("cannot start the command: {error}"));
        self.supervisor = Some(started.map_err(failure)?);
        Ok(())
    }

    /// Kills the command if it still runs.
    pub(super) fn kill_command(&mut self) {
        if let Some(supervisor) = &mut self.supervisor
            && matches!(supervisor.try_wait(), Ok(None))
        {
            Signal::ABORT_SUPERVISED.send_to(supervisor.id());
            // An error means that there is nothing to wait for.
            let _ = supervisor.wait();
        }
    }

    /// Ends this process by SIGINT if that is what the exit code `code` stands for. After a plain
    /// exit, a calling shell's loop would continue.
    pub(super) fn end_if_interrupted(&self, code: u8) {
        if self.has_received_sigint && code == Signal::INTERRUPT.exit_code() {
            Signal::INTERRUPT.end_process();
        }
    }

    /// Makes a blocking call on another thread, so that it delays no signal.
    pub(super) fn await_call<T: Send + 'static>(
        &mut self,
        nodes: &mut Nodes,
        call: impl FnOnce(&Access) -> T + Send + 'static,
    ) -> Result<T, End> {
        let access = nodes.access.clone();
        let thread = thread::spawn(move || call(&access));
        while !thread.is_finished() {
            self.poll(nodes, CALL_POLL_INTERVAL)?;
        }
        let panicked = |_| Failure::failed("a request to the brokers panicked; see above").into();
        thread.join().map_err(panicked)
    }

    /// Waits until all nodes serve, know `topics`, and have all replicas in sync.
    pub(super) fn await_healthy(
        &mut self,
        nodes: &mut Nodes,
        topics: &[String],
    ) -> Result<Result<(), Failure>, End> {
        self.retry(nodes, |session, nodes| {
            let topics = topics.to_vec();
            session.await_call(nodes, move |access| {
                scratch::check_healthy(&access.connector, &access.servers, &topics)
            })
        })
    }

    /// Repeats `attempt` until its inner result is a success, for at most `TIMEOUT`.
    pub(super) fn retry<T>(
        &mut self,
        nodes: &mut Nodes,
        attempt: impl Fn(&mut Self, &mut Nodes) -> Result<Result<T, Failure>, End>,
    ) -> Result<Result<T, Failure>, End> {
        let (started, mut is_reported) = (Instant::now(), false);
        loop {
            let failure = match attempt(self, nodes)? {
                Ok(value) => return Ok(Ok(value)),
                Err(failure) => failure.message,
            };
            let seconds = started.elapsed().as_secs();
            if started.elapsed() > TIMEOUT {
                return Ok(Err(Failure::try_again(format!(
                    "after {seconds} s, {failure}"
                ))));
            }
            if started.elapsed() > TIMEOUT / 4 && !std::mem::replace(&mut is_reported, true) {
                super::print(&format!("waiting for {seconds} s: {failure}"));
            }
            self.poll(nodes, POLL_INTERVAL)?;
        }
    }

    /// Handles the next signal or exit of a child, or returns after `timeout`.
    pub(super) fn poll(&mut self, nodes: &mut Nodes, timeout: Duration) -> Result<(), End> {
        let interrupt = self.interrupts.wait(timeout);
        self.has_received_sigint |= interrupt == Some(Signal::INTERRUPT);
        if let (Some(signal), None) = (interrupt, &self.supervisor) {
            return Err(End::Interrupted(signal));
        }
        nodes.brokers.reap()?;
        self.space.watch();
        let Some(supervisor) = &mut self.supervisor else {
            return Ok(());
        };
        if let Some(signal) = interrupt {
            signal.forward_through(supervisor.id());
        }
        match supervisor.try_wait() {
            Ok(None) => Ok(()),
            Ok(Some(status)) => Err(End::Exited(process::exit_code(status))),
            Err(error) => {
                Err(Failure::failed(format!("cannot wait for the command: {error}")).into())
            }
        }
    }
}
