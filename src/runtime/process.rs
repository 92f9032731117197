//! Supervision of child processes: signals, and the end of a whole process tree.

use std::fs;
use std::io;
use std::mem::zeroed;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Command, ExitStatus};
use std::ptr::null_mut;
use std::time::Duration;

/// A signal's number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Signal(pub(crate) i32);

impl Signal {
    pub const KILL: Self = Self(libc::SIGKILL);
    pub const TERMINATE: Self = Self(libc::SIGTERM);
    pub const INTERRUPT: Self = Self(libc::SIGINT);
    pub const STOP: Self = Self(libc::SIGSTOP);
    pub const CONTINUE: Self = Self(libc::SIGCONT);
    /// Makes `supervise` kill its command. The death of its parent sends this signal too.
    pub const ABORT_SUPERVISED: Self = Self(libc::SIGPWR);

    /// Sends this signal to a child that has not been waited for, and so still has its id. Returns
    /// false if the kernel refuses, as it does for a process of another user.
    pub fn send_to(self, child: u32) -> bool {
        // SAFETY: no memory is passed.
        unsafe { libc::kill(child as libc::pid_t, self.0) == 0 }
    }

    /// Tells the process `supervisor`, which runs `supervise`, to pass this signal to its command.
    pub fn forward_through(self, supervisor: u32) {
        self.as_request().send_to(supervisor);
    }

    /// Returns the real-time signal that stands for this one in `forward_through`. The supervisor
    /// could not tell this signal itself from a copy that its whole process group has received.
    fn as_request(self) -> Self {
        Self(libc::SIGRTMIN() + self.0)
    }

    /// Ends this process by this signal, even if the signal has a handler or is blocked.
    pub fn end_process(self) {
        // SAFETY: the set outlives the call.
        unsafe {
            libc::signal(self.0, libc::SIG_DFL);
            libc::raise(self.0);
            libc::pthread_sigmask(libc::SIG_UNBLOCK, &SignalSet::of([self]).0, null_mut());
        }
    }

    /// Returns the exit code that a shell reports for a process that this signal has ended.
    pub fn exit_code(self) -> u8 {
        128 + self.0 as u8
    }
}

/// Returns the exit code that a shell reports for `status`.
pub fn exit_code(status: ExitStatus) -> u8 {
    match status.signal() {
        Some(signal) => Signal(signal).exit_code(),
        None => libc::WEXITSTATUS(status.into_raw()) as u8,
    }
}

/// The signals with which people and programs interrupt a command.
const INTERRUPTS: [Signal; 6] = [
    Signal(libc::SIGHUP),
    Signal(libc::SIGINT),
    Signal(libc::SIGQUIT),
    Signal(libc::SIGTERM),
    Signal(libc::SIGUSR1),
    Signal(libc::SIGUSR2),
];
const CHILD_ENDED: Signal = Signal(libc::SIGCHLD);

/// How long a forwarded signal waits for a copy to the whole process group. `timeout` signals its
/// child first, and then the group.
const GROUP_SIGNAL_WAIT: Duration = Duration::from_millis(50);

struct SignalSet(libc::sigset_t);

impl SignalSet {
    fn of(signals: impl IntoIterator<Item = Signal>) -> Self {
        // SAFETY: all zero is the empty `sigset_t`, and it is valid for writes.
        unsafe {
            let mut set: libc::sigset_t = zeroed();
            for signal in signals {
                libc::sigaddset(&mut set, signal.0);
            }
            Self(set)
        }
    }

    /// Takes one of these signals, which must be blocked. Returns `None` after `timeout`.
    fn wait(&self, timeout: Duration) -> Option<Signal> {
        let timeout = libc::timespec {
            tv_sec: timeout.as_secs().min(i32::MAX as u64) as _,
            tv_nsec: timeout.subsec_nanos().into(),
        };
        // SAFETY: the set and the timeout outlive the call.
        let signal = unsafe { libc::sigtimedwait(&self.0, null_mut(), &timeout) };
        (signal > 0).then_some(Signal(signal))
    }
}

/// Returns the signals that `supervise` waits for.
fn supervisor_signals() -> impl Iterator<Item = Signal> {
    let requests = INTERRUPTS.into_iter().map(Signal::as_request);
    requests.chain([CHILD_ENDED, Signal::ABORT_SUPERVISED])
}

/// Receives interrupts as values instead of being ended by them.
pub struct Interrupts(SignalSet);

impl Interrupts {
    /// Blocks the interrupts in this thread, and in the threads and the supervisor that it starts
    /// later. A signal that is ignored, as under `nohup`, stays ignored.
    pub fn block() -> Self {
        let handled = || INTERRUPTS.into_iter().filter(|it| !is_ignored(*it));
        let blocked = SignalSet::of(handled().chain(supervisor_signals()));
        // SAFETY: the set outlives the call.
        unsafe {
            // If SIGCHLD were ignored, the kernel would discard the children's exit codes.
            libc::signal(libc::SIGCHLD, libc::SIG_DFL);
            libc::pthread_sigmask(libc::SIG_BLOCK, &blocked.0, null_mut());
        }
        Self(SignalSet::of(handled().chain([CHILD_ENDED])))
    }

    /// Waits for an interrupt. Returns `None` after `timeout`, or earlier if a child has ended.
    pub fn wait(&self, timeout: Duration) -> Option<Signal> {
        self.0.wait(timeout).filter(|it| *it != CHILD_ENDED)
    }
}

fn is_ignored(signal: Signal) -> bool {
    // SAFETY: all zero is a valid `sigaction`, and it is valid for writes.
    unsafe {
        let mut action: libc::sigaction = zeroed();
        libc::sigaction(signal.0, std::ptr::null(), &mut action);
        action.sa_sigaction == libc::SIG_IGN
    }
}

/// Makes the child of `command` start with no signal blocked.
pub fn unblock_signals(command: &mut Command) -> &mut Command {
    let none = SignalSet::of([]);
    // SAFETY: the closure allocates nothing, and makes only an async-signal-safe call.
    unsafe {
        command.pre_exec(move || {
            libc::sigprocmask(libc::SIG_SETMASK, &none.0, null_mut());
            Ok(())
        })
    }
}

/// Makes the kernel kill the child of `command` when the thread that spawns it ends, even while the
/// child is stopped.
pub fn kill_with_parent(command: &mut Command) -> &mut Command {
    let parent = std::process::id();
    let prepare = move || {
        // SAFETY: no memory is passed.
        unsafe { libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL) };
        match std::os::unix::process::parent_id() == parent {
            true => Ok(()),
            false => Err(io::Error::from_raw_os_error(libc::ESRCH)),
        }
    };
    // SAFETY: `prepare` allocates nothing, and makes only async-signal-safe calls.
    unsafe { command.pre_exec(prepare) }
}

/// Runs `command` until it ends, or until the parent of this process ends or sends
/// `Signal::ABORT_SUPERVISED`. Then kills all processes that the command has started, also those
/// that have left its session. Returns the command's exit code.
///
/// The calling process must have been started by `kill_with_parent`, and have no other child and no
/// other thread. The command stays in its process group, so that it can use the terminal.
///
/// # Errors
/// The command cannot be started.
pub fn supervise(command: &mut Command) -> io::Result<u8> {
    let interrupts = Interrupts::block();
    // SAFETY: no memory is passed.
    unsafe {
        // Orphaned descendants become children of this process, so that it can find them.
        libc::prctl(libc::PR_SET_CHILD_SUBREAPER, 1);
        libc::prctl(libc::PR_SET_PDEATHSIG, Signal::ABORT_SUPERVISED.0);
    }
    if let Some(signal) = interrupts.wait(Duration::ZERO) {
        return Ok(signal.exit_code());
    }
    let child = unblock_signals(kill_with_parent(command)).spawn()?.id();
    let awaited = SignalSet::of(supervisor_signals());
    let code = loop {
        match reap(-1, libc::WNOHANG) {
            Some((ended, status)) if ended == child => break exit_code(status),
            Some(_) => continue,
            None => {}
        }
        let received = awaited.wait(Duration::MAX);
        if received == Some(Signal::ABORT_SUPERVISED) {
            break Signal::KILL.exit_code();
        }
        let mut interrupts = INTERRUPTS.into_iter();
        if let Some(signal) = interrupts.find(|it| Some(it.as_request()) == received) {
            forward(signal, child);
        }
    };
    kill_descendants();
    Ok(code)
}

/// Sends `signal` to `child`, unless the child has received it as a member of this process group,
/// as from Ctrl-C. Many programs skip their cleanup at a second signal.
fn forward(signal: Signal, child: u32) {
    // Requests in quick succession are about one event, and count as one.
    let requests = SignalSet::of([signal.as_request()]);
    std::thread::sleep(GROUP_SIGNAL_WAIT);
    while requests.wait(Duration::ZERO).is_some() {}
    // A signal to the group is pending in this process too.
    let was_for_group = SignalSet::of([signal]).wait(Duration::ZERO).is_some();
    // SAFETY: no memory is passed.
    let is_in_group = unsafe { libc::getpgid(child as libc::pid_t) == libc::getpgrp() };
    if !(was_for_group && is_in_group) {
        signal.send_to(child);
    }
}

/// Kills one generation after the other: the children of a killed process become ours.
fn kill_descendants() {
    loop {
        let mut killed = children();
        killed.retain(|child| Signal::KILL.send_to(*child));
        if killed.is_empty() {
            return;
        }
        for child in killed {
            reap(child as libc::pid_t, 0);
        }
    }
}

/// Calls `waitpid`, and returns the id and status of the child that has ended, if any has.
fn reap(child: libc::pid_t, flags: i32) -> Option<(u32, ExitStatus)> {
    let mut status = 0;
    // SAFETY: `status` is valid for writes.
    let ended = unsafe { libc::waitpid(child, &mut status, flags) };
    (ended > 0).then(|| (ended as u32, ExitStatus::from_raw(status)))
}

/// Lists the children of this process. Not every kernel has `/proc/PID/task/TID/children`.
fn children() -> Vec<u32> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let processes = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    let parent = Some(std::process::id());
    processes.filter(|it| parent_of(*it) == parent).collect()
}

fn parent_of(process: u32) -> Option<u32> {
    let stat = fs::read(format!("/proc/{process}/stat")).ok()?;
    // The state and the parent follow the program's name, which may contain any bytes.
    let stat = String::from_utf8_lossy(&stat);
    let (_, fields) = stat.rsplit_once(')')?;
    fields.split_whitespace().nth(1)?.parse().ok()
}
