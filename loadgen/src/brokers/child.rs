//! A broker child process that does not outlive loadgen.

use std::env;
use std::fs::{self, File};
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::os::unix::fs::FileTypeExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread;

use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::iterator::Signals;
use thalweg_runtime::probe::free_ports;

use super::Volume;
use crate::base::affinity::{cpus_of, pin};

/// A broker that we started. Dropping it kills it.
pub struct Broker {
    pub name: &'static str,
    pub address: SocketAddr,
    /// The metrics address, if the broker is Thalweg.
    pub metrics: Option<SocketAddr>,
    /// The data directory, if the broker is Thalweg, which can start without one.
    pub data: Option<PathBuf>,
    /// The file with the broker's standard output and error.
    pub log: PathBuf,
    /// The command line and the CPUs, kept for restarts.
    command: Command,
    cpus: Option<Vec<usize>>,
    child: Child,
    volume: Option<Volume>,
}

impl Broker {
    /// Spawns `command`, which will serve at `address`, with its output redirected to `log`.
    pub fn start(
        name: &'static str,
        address: SocketAddr,
        mut command: Command,
        log: PathBuf,
    ) -> io::Result<Self> {
        let output = File::create(&log)?;
        command
            .stdin(Stdio::null())
            .stdout(output.try_clone()?)
            .stderr(output);
        let child = command.spawn()?;
        Ok(Self {
            name,
            address,
            metrics: None,
            data: None,
            log,
            command,
            cpus: cpus_of(0),
            child,
            volume: None,
        })
    }

    /// Kills the broker with SIGKILL and waits for it.
    pub fn kill(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }

    /// Sends SIGTERM for a graceful shutdown. `restart` waits for the exit.
    pub fn terminate(&mut self) {
        let _ = Command::new("kill").arg(self.pid().to_string()).status();
    }

    /// Waits for the broker to exit, and restarts it on its existing data.
    pub fn restart(&mut self) -> Result<(), String> {
        let _ = self.child.wait();
        let _pinned = pin(self.cpus.as_deref())?;
        let child = self.command.spawn();
        self.child = child.map_err(|error| format!("{}: {error}", self.name))?;
        (self.volume.iter()).try_for_each(|it| it.add(self.child.id()))
    }

    /// Limits the disk of `directory` for this broker, also after a restart.
    pub fn use_volume(&mut self, directory: &Path) -> Result<(), String> {
        let name = self.address.port().to_string();
        (self.volume.insert(Volume::create(directory, &name)?)).add(self.child.id())
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Describes the exit status, or returns `None` if the broker is still running.
    pub fn exit_message(&mut self) -> Option<String> {
        match self.child.try_wait() {
            Ok(None) => None,
            Ok(Some(status)) => Some(format!("{} ended: {status}", self.name)),
            Err(e) => Some(format!("{}: {e}", self.name)),
        }
    }

    /// Waits for the broker to exit, or kills it when loadgen is signalled to stop.
    pub fn wait(mut self) -> Result<(), String> {
        let pid = self.pid();
        exit_on_signal(pid);
        let status = self.child.wait().map_err(|e| e.to_string())?;
        Err(format!("{} ended: {status}", self.name))
    }
}

impl Drop for Broker {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Returns a command that the kernel kills when its parent thread exits, if `setpriv` is installed.
/// Otherwise a SIGKILL of loadgen would leave a broker behind.
pub fn child_command(program: impl AsRef<Path>) -> Command {
    let program = program.as_ref();
    match find_in_path("setpriv") {
        Some(setpriv) => {
            let mut command = Command::new(setpriv);
            command.args(["--pdeathsig", "KILL", "--"]).arg(program);
            // Ctrl-C must reach only loadgen, which still reads its records back.
            command.process_group(0);
            command
        }
        None => Command::new(program),
    }
}

/// Returns `wanted`, or any free port. Fails if `wanted` is in use, since another broker there
/// would be mistaken for ours.
pub fn choose_port(wanted: Option<u16>) -> Result<u16, String> {
    match wanted {
        Some(port) => match TcpListener::bind(("127.0.0.1", port)) {
            Ok(_) => Ok(port),
            Err(error) => Err(format!("port {port} is not available: {error}")),
        },
        None => match free_ports(1) {
            Ok(free) => Ok(free[0].port()),
            Err(error) => Err(format!("no port is free: {error}")),
        },
    }
}

pub fn find_in_path(program: &str) -> Option<PathBuf> {
    let path = env::var_os("PATH")?;
    env::split_paths(&path)
        .map(|folder| folder.join(program))
        .find(|file| file.is_file())
}

/// Kills `child` and exits on SIGTERM, SIGINT or SIGHUP, or when a pipe on standard input closes.
fn exit_on_signal(child: u32) {
    let stop = move || {
        let _ = Command::new("kill")
            .args(["-9", &child.to_string()])
            .status();
        std::process::exit(0)
    };
    if let Ok(mut signals) = Signals::new([SIGTERM, SIGINT, SIGHUP]) {
        thread::spawn(move || {
            if signals.forever().next().is_some() {
                stop();
            }
        });
    }
    if standard_input_is_a_pipe() {
        thread::spawn(move || {
            let _ = io::copy(&mut io::stdin(), &mut io::sink());
            stop();
        });
    }
}

/// Returns true for a pipe or socket. A background job has /dev/null, whose EOF means nothing.
fn standard_input_is_a_pipe() -> bool {
    fs::metadata("/proc/self/fd/0")
        .map(|it| it.file_type().is_fifo() || it.file_type().is_socket())
        .unwrap_or(false)
}
