//! System calls that the standard library lacks, and process statistics from /proc.

use std::fs;
use std::io;
use std::os::unix::process::CommandExt;
use std::process::Command;

/// Arranges for the child to be killed when the spawning thread exits for any reason.
pub fn die_with_parent(command: &mut Command) {
    // SAFETY: prctl with these arguments touches no memory and may be called after a fork.
    unsafe {
        command.pre_exec(|| {
            libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL);
            Ok(())
        });
    }
}

/// Starts the child in its own process group, like a shell job, with default SIGINT handling. Tests
/// that run in the background may inherit an ignored SIGINT.
pub fn lead_group(command: &mut Command) {
    command.process_group(0);
    // SAFETY: signal with these arguments touches no memory and may be called after a fork.
    unsafe {
        command.pre_exec(|| {
            libc::signal(libc::SIGINT, libc::SIG_DFL);
            Ok(())
        });
    }
}

/// Sends SIGINT to a child's process group, as Ctrl-C does.
pub fn interrupt_group(pid: u32) {
    // SAFETY: no pointers are passed, and the pid is not reused until the child is reaped.
    unsafe { libc::kill(-(pid as i32), libc::SIGINT) };
}

/// Sends SIGINT twice to a child's process group.
pub fn interrupt_group_twice(pid: u32) {
    interrupt_group(pid);
    interrupt_group(pid);
}

/// Returns whether all processes in a child's process group have exited. Zombies count as exited.
pub fn group_is_gone(pid: u32) -> bool {
    let processes = std::fs::read_dir("/proc").expect("procfs");
    let stats = processes.filter_map(|entry| {
        let stat = entry.ok()?.path().join("stat");
        std::fs::read_to_string(stat).ok()
    });
    !stats.into_iter().any(|stat| {
        // State, parent and group follow the process name, which may contain any character.
        let fields = stat.rsplit_once(')').map_or("", |(_, fields)| fields);
        let fields: Vec<&str> = fields.split_whitespace().take(3).collect();
        matches!(fields[..], [state, _, group] if state != "Z" && group == pid.to_string())
    })
}

/// Returns the pids of a process's children.
pub fn children(pid: u32) -> Vec<u32> {
    let list = fs::read_to_string(format!("/proc/{pid}/task/{pid}/children"));
    let list = list.expect("the process is there");
    let pids = list.split_whitespace().map(|pid| pid.parse());
    pids.collect::<Result<_, _>>().expect("numbers")
}

/// Sends SIGKILL to a child that has not been reaped.
pub fn kill(pid: u32) {
    // SAFETY: no pointers are passed, and the pid is not reused until the child is reaped.
    unsafe { libc::kill(pid as i32, libc::SIGKILL) };
}

/// Sends SIGTERM to a child that has not been reaped.
pub fn terminate(pid: u32) {
    // SAFETY: no pointers are passed, and the pid is not reused until the child is reaped.
    unsafe { libc::kill(pid as i32, libc::SIGTERM) };
}

/// Sets the child's soft and hard limit for a resource (`libc::RLIMIT_...`).
pub fn limit(command: &mut Command, resource: u32, value: u64) {
    // SAFETY: setrlimit reads a struct on this stack and may be called after a fork.
    unsafe {
        command.pre_exec(move || {
            let limit = libc::rlimit {
                rlim_cur: value,
                rlim_max: value,
            };
            match libc::setrlimit(resource as _, &limit) {
                0 => Ok(()),
                _ => Err(io::Error::last_os_error()),
            }
        });
    }
}

/// Returns this process's hard limit for a resource.
pub fn hard_limit(resource: u32) -> u64 {
    // SAFETY: all zero is a valid `rlimit`, valid for writes.
    unsafe {
        let mut limit: libc::rlimit = std::mem::zeroed();
        libc::getrlimit(resource as _, &mut limit);
        limit.rlim_max
    }
}

/// Raises this process's soft limit on open files to the hard limit, and returns it.
pub fn raise_open_files() -> u64 {
    // SAFETY: all zero is a valid `rlimit`, valid for writes, then for reads.
    unsafe {
        let mut limit: libc::rlimit = std::mem::zeroed();
        libc::getrlimit(libc::RLIMIT_NOFILE, &mut limit);
        limit.rlim_cur = limit.rlim_max;
        libc::setrlimit(libc::RLIMIT_NOFILE, &limit);
        libc::getrlimit(libc::RLIMIT_NOFILE, &mut limit);
        limit.rlim_cur
    }
}

const LOAD: u16 = (libc::BPF_LD | libc::BPF_W | libc::BPF_ABS) as u16;
const JUMP: u16 = (libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K) as u16;
const RETURN: u16 = (libc::BPF_RET | libc::BPF_K) as u16;

/// Installs a seccomp filter in the child that fails system call `number` with `errno`.
pub fn refuse_call(command: &mut Command, number: i64, errno: i32) {
    let refuse = libc::SECCOMP_RET_ERRNO | errno as u32;
    filter_calls(command, &[(number, refuse)], libc::SECCOMP_RET_ALLOW);
}

/// Installs a seccomp filter in the child, with an action per system call and a default action.
pub fn filter_calls(command: &mut Command, calls: &[(i64, u32)], others: u32) {
    let step = |code, jt, jf, k| libc::sock_filter { code, jt, jf, k };
    // The call's number is the first field of `seccomp_data`.
    let mut program = vec![step(LOAD, 0, 0, 0)];
    for (number, outcome) in calls {
        program.push(step(JUMP, 0, 1, *number as u32));
        program.push(step(RETURN, 0, 0, *outcome));
    }
    program.push(step(RETURN, 0, 0, others));
    // SAFETY: prctl reads the program, which the closure owns; nothing is allocated.
    unsafe {
        command.pre_exec(move || {
            let filter = libc::sock_fprog {
                len: program.len() as u16,
                filter: program.as_mut_ptr(),
            };
            let set = libc::prctl(libc::PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) == 0
                && libc::prctl(libc::PR_SET_SECCOMP, libc::SECCOMP_MODE_FILTER, &filter) == 0;
            if set {
                Ok(())
            } else {
                Err(io::Error::last_os_error())
            }
        });
    }
}

/// Moves this thread and its future children to an empty network namespace. Needs root.
pub fn unshare_network() {
    // SAFETY: unshare takes no pointers and affects only this thread.
    let left = unsafe { libc::unshare(libc::CLONE_NEWNET) };
    assert_eq!(left, 0, "{}", io::Error::last_os_error());
}

pub fn is_root() -> bool {
    // SAFETY: geteuid takes no arguments and always succeeds.
    unsafe { libc::geteuid() == 0 }
}

pub fn open_descriptors(pid: u32) -> usize {
    let list = fs::read_dir(format!("/proc/{pid}/fd"));
    list.expect("the process is there").count()
}

pub fn open_sockets(pid: u32) -> usize {
    let list = fs::read_dir(format!("/proc/{pid}/fd")).expect("the process is there");
    // A descriptor may be closed during the scan.
    let targets = list.filter_map(|entry| fs::read_link(entry.ok()?.path()).ok());
    let sockets = targets.filter(|target| target.to_string_lossy().starts_with("socket:"));
    sockets.count()
}

/// Returns the resident memory of a process in bytes.
pub fn resident(pid: u32) -> u64 {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).expect("it is there");
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let kib = line.and_then(|rest| rest.trim().strip_suffix("kB"));
    kib.and_then(|kib| kib.trim().parse::<u64>().ok())
        .expect("a number")
        << 10
}

/// Returns the CPU time of a process in seconds.
pub fn cpu_seconds(pid: u32) -> f64 {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).expect("it is there");
    // The name, in parentheses, may hold anything; utime and stime are fields 14 and 15.
    let (_, fields) = stat.rsplit_once(')').expect("a name");
    let ticks = fields.split_whitespace().skip(11).take(2);
    let ticks: u64 = ticks
        .map(|field| field.parse::<u64>().expect("a number"))
        .sum();
    // SAFETY: sysconf only reads a constant.
    ticks as f64 / unsafe { libc::sysconf(libc::_SC_CLK_TCK) } as f64
}
