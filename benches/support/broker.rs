//! Runs the real broker as a child process and samples its resource usage.

use std::fs::{self, File};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use thalweg_base::Span;
use thalweg_client::Connector;
use thalweg_load::admin::Admin;
use thalweg_load::process::ProcessSample;
use thalweg_load::{Batching, Observer, Outcome, Plan, run};
use thalweg_runtime::probe::{DeviceFinding, DeviceProbe, free_ports, measure};

const CORES: &str = "2";
const TRY_EVERY: Duration = Duration::from_millis(20);
const READY_WITHIN: Duration = Duration::from_secs(30);

const FILLING_RUNS_MAX: usize = 20;

/// A broker on a free port with a temporary directory. Dropping it removes both.
pub struct Broker {
    pub address: SocketAddr,
    connector: Connector,
    child: Child,
    directory: PathBuf,
}

impl Broker {
    /// Starts this build's broker in `THALWEG_BENCH_DIR`, or else in cargo's temporary directory.
    pub fn start(name: &str) -> Broker {
        Self::start_on(name, CORES)
    }

    /// Starts a broker on `cores` cores.
    pub fn start_on(name: &str, cores: &str) -> Broker {
        Self::start_as(name, cores, "")
    }

    /// Starts a broker whose configuration file is `config` plus `THALWEG_BENCH_CONFIG`.
    pub fn start_as(name: &str, cores: &str, config: &str) -> Broker {
        Self::start_for(Connector::plaintext(), name, cores, config)
    }

    /// Starts such a broker for a client that needs TLS or a login.
    pub fn start_for(connector: Connector, name: &str, cores: &str, config: &str) -> Broker {
        let parent = std::env::var_os("THALWEG_BENCH_DIR")
            .map_or(PathBuf::from(env!("CARGO_TARGET_TMPDIR")), PathBuf::from);
        let directory = parent.join(format!("{name}-{}", std::process::id()));
        fs::create_dir_all(&directory).expect("a folder for the broker");
        // The listener layout `ports` takes one port for each core.
        let ports = cores.parse().expect("a number of cores");
        let address = free_ports(ports).expect("free ports")[0];
        let more = std::env::var("THALWEG_BENCH_CONFIG").unwrap_or_default();
        fs::write(
            directory.join("thalweg.toml"),
            format!("{config}\n{more}\n"),
        )
        .expect("a configuration file");
        let log = File::create(directory.join("log")).expect("a log file");
        let child = Command::new(env!("CARGO_BIN_EXE_thalweg"))
            .args(["serve", "--cores", cores, "--listen", &address.to_string()])
            .arg("--data-dir")
            .arg(directory.join("data"))
            .arg("--config")
            .arg(directory.join("thalweg.toml"))
            .stdin(Stdio::null())
            .stdout(log.try_clone().expect("a second handle"))
            .stderr(log)
            .spawn()
            .expect("the broker starts");
        let broker = Broker {
            address,
            connector,
            child,
            directory,
        };
        broker.await_ready();
        broker
    }

    fn await_ready(&self) {
        let started = Instant::now();
        while Admin::connect(self.address, &self.connector)
            .and_then(|mut it| it.brokers())
            .is_err()
        {
            assert!(
                started.elapsed() < READY_WITHIN,
                "the broker is not ready: {}",
                self.log()
            );
            thread::sleep(TRY_EVERY);
        }
    }

    /// Returns what the broker has printed so far.
    pub fn log(&self) -> String {
        fs::read_to_string(self.directory.join("log")).unwrap_or_default()
    }

    /// Returns the CPU time that the broker has used so far.
    pub fn cpu_seconds(&self) -> f64 {
        ProcessSample::of(self.child.id()).map_or(0.0, |it| it.cpu_seconds)
    }

    /// Measures the device that holds the broker's data.
    pub fn device(&self, is_full: bool) -> DeviceFinding {
        let each = Span::millis(if is_full { 300 } else { 5 });
        let probe = DeviceProbe {
            each,
            ..DeviceProbe::default()
        };
        measure(&self.directory, probe).expect("the device can be measured")
    }

    /// Runs `plan` until the broker's memory has ceased to grow.
    pub fn fill_cache(&self, plan: &Plan) {
        let resident = || ProcessSample::of(self.child.id()).map_or(0, |it| it.resident_bytes);
        for _ in 0..FILLING_RUNS_MAX {
            let before = resident();
            self.run(plan);
            if resident() < before + before / 50 {
                return;
            }
        }
        panic!("the broker's memory grows on and on: {} bytes", resident());
    }

    /// Runs and verifies `plan`. Also returns the broker's CPU seconds in the measured phase.
    pub fn run(&self, plan: &Plan) -> (Outcome, f64) {
        let mut watch = CpuObserver {
            broker: self,
            before: 0.0,
            after: 0.0,
        };
        // Batches of one size make the runs of two builds comparable.
        let plan = Plan {
            batching: Batching::Fixed,
            ..plan.clone()
        };
        let outcome = run(&plan, &self.connector, &mut watch).expect("a run");
        let (verdict, failure) = (&outcome.verdict, &outcome.failure);
        assert!(
            outcome.holds(),
            "{verdict:?} {failure:?} {:?}",
            outcome.errors()
        );
        (outcome, watch.after - watch.before)
    }
}

impl Drop for Broker {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        let _ = fs::remove_dir_all(&self.directory);
    }
}

struct CpuObserver<'a> {
    broker: &'a Broker,
    before: f64,
    after: f64,
}

impl Observer for CpuObserver<'_> {
    fn measuring_begins(&mut self) {
        self.before = self.broker.cpu_seconds();
    }

    fn measuring_ends(&mut self) {
        self.after = self.broker.cpu_seconds();
    }
}
