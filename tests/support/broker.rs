//! Runs a broker process on a free port, and kills it when the test ends.

use std::fs::{self, File};
use std::net::SocketAddr;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Instant;

use tempfile::TempDir;

use super::client::Client;
use super::{TIMEOUT, system, wait_for};

/// A temporary directory for one test, deleted on drop.
pub struct Scratch(TempDir);

impl Scratch {
    pub fn new(name: &str) -> Self {
        Self(TempDir::with_prefix(format!("thalweg-{name}-")).expect("a scratch directory"))
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }
}

/// Builds a `thalweg serve` command that uses an ephemeral port and dies with the test.
pub fn serve(data_dir: &Path, flags: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_thalweg"));
    command
        .args(["serve", "--listen", "127.0.0.1:0", "--data-dir"])
        .arg(data_dir)
        .args(flags)
        .stdin(Stdio::null());
    system::die_with_parent(&mut command);
    command
}

/// Runs a command that is expected to fail, and returns its exit code and stderr.
pub fn run_failing(mut command: Command) -> (Option<i32>, String) {
    let child = command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn();
    let mut child = Guard(child.expect("spawn failed"));
    let mut text = String::new();
    let mut errors = child.0.stderr.take().expect("piped");
    let reader = std::thread::spawn(move || {
        // Ignore invalid UTF-8. The caller's assertions check the text.
        let _ = std::io::Read::read_to_string(&mut errors, &mut text);
        text
    });
    let status = wait_for("a refusal", || child.0.try_wait().expect("ours"));
    (status.code(), reader.join().expect("it only reads"))
}

struct Guard(Child);

impl Drop for Guard {
    fn drop(&mut self) {
        // The process may already have exited.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// A broker that has answered its first request.
pub struct Broker {
    child: Guard,
    pub address: SocketAddr,
    log: PathBuf,
    out: PathBuf,
}

impl Broker {
    /// Starts a broker on `data_dir`, with its output in files next to that directory.
    pub fn start(data_dir: &Path, flags: &[&str]) -> Self {
        Self::start_command(data_dir, serve(data_dir, flags))
    }

    pub fn start_command(data_dir: &Path, command: Command) -> Self {
        Self::start_at(data_dir, command, None)
    }

    /// Starts a broker at the `known` address, for one that advertises a different address.
    pub fn start_at(data_dir: &Path, command: Command, known: Option<SocketAddr>) -> Self {
        Self::start_with_parser(data_dir, command, |text| known.or_else(|| address_in(text)))
    }

    /// Starts a broker, using `find` to parse its address from the banner.
    pub fn start_with_parser(
        data_dir: &Path,
        command: Command,
        find: impl Fn(&str) -> Option<SocketAddr>,
    ) -> Self {
        Self::start_prepared(data_dir, command, |_| {}, find)
    }

    /// Like `start_with_parser`, but calls `prepare` right after spawning the process.
    pub fn start_prepared(
        data_dir: &Path,
        mut command: Command,
        prepare: impl FnOnce(&mut Child),
        find: impl Fn(&str) -> Option<SocketAddr>,
    ) -> Self {
        let (log, out) = (
            data_dir.with_extension("log"),
            data_dir.with_extension("out"),
        );
        let errors = File::options().create(true).append(true).open(&log);
        command.stdout(File::create(&out).expect("a file for its output"));
        command.stderr(errors.expect("a file for its log"));
        let mut child = Guard(command.spawn().expect("spawn failed"));
        prepare(&mut child.0);
        let address = wait_for("the broker's address", || {
            let status = child.0.try_wait().expect("ours");
            let text = fs::read_to_string(&log).unwrap_or_default();
            assert!(status.is_none(), "it ended: {status:?}\n{}", tail(&text));
            find(&fs::read_to_string(&out).unwrap_or_default())
        });
        let mut broker = Self {
            child,
            address,
            log,
            out,
        };
        wait_for("the first answer", || {
            assert_eq!(broker.exit_status(), None, "{}", tail(&broker.log()));
            Client::try_connect(address).ok()?.try_metadata().ok()
        });
        broker
    }

    pub fn pid(&self) -> u32 {
        self.child.0.id()
    }

    pub fn connect(&self) -> Client {
        Client::try_connect(self.address).expect("the broker takes connections")
    }

    /// Returns the log of all runs on this data directory.
    pub fn log(&self) -> String {
        fs::read_to_string(&self.log).unwrap_or_default()
    }

    /// Returns the broker's startup banner.
    pub fn banner(&self) -> String {
        fs::read_to_string(&self.out).unwrap_or_default()
    }

    /// Returns the exit status, if the broker has exited.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        self.child.0.try_wait().expect("ours")
    }

    /// Sends SIGTERM and returns the exit code and the shutdown time in seconds.
    pub fn stop(mut self) -> (Option<i32>, f64) {
        let started = Instant::now();
        system::terminate(self.pid());
        let status = wait_for("the end after SIGTERM", || self.exit_status());
        assert_eq!(status.signal(), None, "{}", tail(&self.log()));
        assert!(started.elapsed() < TIMEOUT);
        (status.code(), started.elapsed().as_secs_f64())
    }

    /// Kills the broker with SIGKILL.
    pub fn kill(self) {
        drop(self);
    }
}

/// Parses the address from the banner line "clients use  HOST:PORT".
fn address_in(banner: &str) -> Option<SocketAddr> {
    // The line is complete once the next one has started.
    let (before, _) = banner.split_once("directory")?;
    let (_, address) = before.split_once("clients use")?;
    address.trim().parse().ok()
}

pub fn tail(text: &str) -> &str {
    let from = text.len().saturating_sub(3_000);
    let from = (from..text.len()).find(|at| text.is_char_boundary(*at));
    from.map_or("", |from| &text[from..])
}
