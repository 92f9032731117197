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
pub struct Signal(i32);

impl Signal {
    pub const KILL: Self = Self(libc::SIGKILL);
    pub const TERMINATE: Self = Self(libc::SIGTERM);
    pub const STOP: Self = Self(libc::SIGSTOP);
    pub const CONTINUE: Self = Self(libc::SIGCONT);
    /// Makes `supervise` kill its command. Nothing else sends this signal.
    pub const ABORT_SUPERVISED: Self = Self(libc::SIGPWR);

    /// Sends this signal to a child that has not been waited for, and so still has its id. Returns
    /// false if the kernel refuses, as it does for a process of another user.
    pub fn send_to(self, child: u32) -> bool {
        // SAFETY: no memory is passed.
        unsafe { libc::kill(child as libc::pid_t, self.0) == 0 }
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
const INTERRUPTS: [i32; 6] = [
    libc::SIGHUP,
    libc::SIGINT,
    libc::SIGQUIT,
    libc::SIGTERM,
    libc::SIGUSR1,
    libc::SIGUSR2,
];

/// A signal that this process has received.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Interrupt {
    pub signal: Signal,
    /// Whether a key of the terminal caused it. The whole process group has then received it.
    pub is_from_keyboard: bool,
}

/// Receives interrupts as values instead of being ended by them.
pub struct Interrupts(libc::sigset_t);

impl Interrupts {
    /// Blocks the interrupts in this thread and in those that it starts later. A signal that is
    /// ignored, as under `nohup`, stays ignored.
    pub fn block() -> Self {
        // SAFETY: all zero is a valid `sigset_t` and `sigaction`, and both are valid for writes.
        unsafe {
            let mut set: libc::sigset_t = zeroed();
            for signal in INTERRUPTS {
                let mut action: libc::sigaction = zeroed();
                libc::sigaction(signal, std::ptr::null(), &mut action);
                if action.sa_sigaction != libc::SIG_IGN {
                    libc::sigaddset(&mut set, signal);
                }
            }
            // If SIGCHLD were ignored, the kernel would discard the children's exit codes.
            libc::signal(libc::SIGCHLD, libc::SIG_DFL);
            libc::sigaddset(&mut set, libc::SIGCHLD);
            libc::sigaddset(&mut set, Signal::ABORT_SUPERVISED.0);
            libc::pthread_sigmask(libc::SIG_BLOCK, &set, null_mut());
            Self(set)
        }
    }

    /// Waits for an interrupt. Returns `None` after `timeout`, or earlier if a child has ended.
    pub fn wait(&self, timeout: Duration) -> Option<Interrupt> {
        let timeout = libc::timespec {
            tv_sec: timeout.as_secs().min(i32::MAX as u64) as _,
            tv_nsec: timeout.subsec_nanos().into(),
        };
        // SAFETY: all zero is a valid `siginfo_t`, and all three pointers outlive the call.
        let (signal, code) = unsafe {
            let mut info: libc::siginfo_t = zeroed();
            let signal = libc::sigtimedwait(&self.0, &mut info, &timeout);
            (signal, info.si_code)
        };
        (signal > 0 && signal != libc::SIGCHLD).then_some(Interrupt {
            signal: Signal(signal),
            is_from_keyboard: code == libc::SI_KERNEL
                && matches!(signal, libc::SIGINT | libc::SIGQUIT),
        })
    }
}

/// Makes the kernel kill the child of `command` when the thread that spawns it ends, even while the
/// child is stopped. The child starts with no signal blocked.
pub fn kill_with_parent(command: &mut Command) -> &mut Command {
    let parent = std::process::id();
    let prepare = move || {
        // SAFETY: all zero is the empty `sigset_t`, and it outlives the call.
        unsafe {
            libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL);
            libc::sigprocmask(libc::SIG_SETMASK, &zeroed(), null_mut());
        }
        match std::os::unix::process::parent_id() == parent {
            true => Ok(()),
            false => Err(io::Error::from_raw_os_error(libc::ESRCH)),
        }
    };
    // SAFETY: `prepare` allocates nothing, and makes only async-signal-safe calls.
    unsafe { command.pre_exec(prepare) }
}

/// Runs `command` and forwards interrupts to it, until it ends, or the parent of this process ends
/// or sends `Signal::ABORT_SUPERVISED`. Then kills all processes that the command has started, also
/// those that have left its session. Returns the command's exit code.
///
/// The calling process must have been started by `kill_with_parent`, and have no other child and no
/// other thread.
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
    let child = kill_with_parent(command).spawn()?.id();
    // The command stays in the parent's process group, which may use the terminal. This process
    // leaves it, to survive a kill of that group.
    // SAFETY: no memory is passed.
    unsafe { libc::setpgid(0, 0) };
    let code = loop {
        match reap(-1, libc::WNOHANG) {
            Some((ended, status)) if ended == child => break exit_code(status),
            Some(_) => continue,
            None => {}
        }
        match interrupts.wait(Duration::MAX) {
            Some(it) if it.signal == Signal::ABORT_SUPERVISED => break Signal::KILL.exit_code(),
            Some(it) if !it.is_from_keyboard => _ = it.signal.send_to(child),
            Some(_) | None => {}
        }
    };
    kill_descendants();
    Ok(code)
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
