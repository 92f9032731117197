//! Starts, awaits, kills and stops a broker process.

use std::fs::{self, File};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use thalweg_runtime::probe::free_ports;

use crate::kafka::{Connection, Error};
use crate::power::die_with_parent;

/// The timeout for a starting broker to recover and serve every partition.
const READY_TIMEOUT: Duration = Duration::from_secs(60);
/// The timeout for exiting after SIGTERM. The broker's own shutdown limit is 10 s.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);
const LOG_TAIL_BYTES: usize = 2_000;

/// The command and environment for starting a broker. Arguments may contain the placeholders
/// `{dir}`, `{address}`, `{port}` and `{cores}`.
#[derive(Clone, Debug)]
pub struct Recipe {
    pub command: Vec<String>,
    /// The value of THALWEG_FAULTS. A broker built without the `faults` feature ignores it.
    pub faults: String,
    /// The expected exit code after SIGTERM: 0, or 143 for a JVM.
    pub stop_code: i32,
    /// The file that receives the broker's stdout and stderr.
    pub log: PathBuf,
}

pub struct Broker {
    child: Child,
    pub address: SocketAddr,
    stop_code: i32,
    log: PathBuf,
}

impl Recipe {
    /// Starts the broker on a free port, without waiting for it to be ready.
    pub fn start(&self, dir: &Path, cores: usize) -> Result<Broker, String> {
        let address = free_ports(1).map_err(|e| format!("a free port: {e}"))?[0];
        let fill = |word: &String| {
            word.replace("{dir}", &dir.to_string_lossy())
                .replace("{address}", &address.to_string())
                .replace("{port}", &address.port().to_string())
                .replace("{cores}", &cores.to_string())
        };
        let args: Vec<String> = self.command.iter().map(fill).collect();
        let log = File::options().create(true).append(true).open(&self.log);
        let log = log.map_err(|e| format!("{}: {e}", self.log.display()))?;
        let errors = log.try_clone().map_err(|e| format!("the log: {e}"))?;
        let mut command = Command::new(&args[0]);
        command.args(&args[1..]);
        command.stdin(Stdio::null()).stdout(log).stderr(errors);
        if !self.faults.is_empty() {
            command.env("THALWEG_FAULTS", &self.faults);
        }
        let child = die_with_parent(&mut command).spawn();
        Ok(Broker {
            child: child.map_err(|e| format!("{args:?}: {e}"))?,
            address,
            stop_code: self.stop_code,
            log: self.log.clone(),
        })
    }
}

impl Broker {
    /// Creates the topic if necessary, and waits until every partition serves requests.
    pub fn wait_ready(&mut self, topic: &str, partitions: i32) -> Result<Connection, String> {
        self.wait_ready_with(topic, partitions, &[])
    }

    pub(crate) fn wait_ready_with(
        &mut self,
        topic: &str,
        partitions: i32,
        configs: &[(&str, &str)],
    ) -> Result<Connection, String> {
        let until = Instant::now() + READY_TIMEOUT;
        loop {
            let problem = match self.probe(topic, partitions, configs) {
                Ok(connection) => return Ok(connection),
                Err(problem) => problem,
            };
            self.is_alive()?;
            if Instant::now() > until {
                let tail = self.log_tail();
                return Err(format!(
                    "not ready after {READY_TIMEOUT:?}: {problem}\n{tail}"
                ));
            }
            thread::sleep(Duration::from_millis(10));
        }
    }

    /// Returns an error with the end of the log if the broker has exited.
    pub fn is_alive(&mut self) -> Result<(), String> {
        match self.child.try_wait() {
            Ok(Some(status)) => {
                let tail = self.log_tail();
                Err(format!("the broker ended: {status}\n{tail}"))
            }
            Ok(None) | Err(_) => Ok(()),
        }
    }

    fn probe(
        &self,
        topic: &str,
        partitions: i32,
        configs: &[(&str, &str)],
    ) -> Result<Connection, Error> {
        const TOPIC_EXISTS: i16 = 36;
        let mut connection = Connection::open(self.address, topic)?;
        // The topic lies on all shards, so that a crash meets writes in each journal.
        let width = partitions.to_string();
        let configs = [configs, &[("shard.count", &width)]].concat();
        match connection.create_topic_with(partitions, &configs) {
            Ok(()) | Err(Error::Code(TOPIC_EXISTS)) => {}
            Err(error) => return Err(error),
        }
        for partition in 0..partitions {
            connection.list_offset(partition, -1)?;
        }
        Ok(connection)
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Sends SIGKILL and waits for the process to exit.
    pub fn kill(&mut self) {
        drop(self.child.kill());
        drop(self.child.wait());
    }

    /// Sends SIGTERM and waits. Fails on a timeout or an unexpected exit code.
    pub fn stop(&mut self) -> Result<(), String> {
        // SAFETY: no pointers are passed, and the child has not been reaped, so its pid is still
        // valid.
        unsafe { libc::kill(self.child.id() as i32, libc::SIGTERM) };
        let until = Instant::now() + STOP_TIMEOUT;
        let status: ExitStatus = loop {
            match self.child.try_wait().map_err(|e| format!("waiting: {e}"))? {
                Some(status) => break status,
                None if Instant::now() > until => {
                    return Err(format!("still there {STOP_TIMEOUT:?} after SIGTERM"));
                }
                None => thread::sleep(Duration::from_millis(5)),
            }
        };
        if status.code() == Some(self.stop_code) {
            Ok(())
        } else {
            Err(format!(
                "SIGTERM ended it with {status}\n{}",
                self.log_tail()
            ))
        }
    }

    fn log_tail(&self) -> String {
        let text = fs::read_to_string(&self.log).unwrap_or_default();
        let from = text.len().saturating_sub(LOG_TAIL_BYTES);
        let from = (from..text.len()).find(|at| text.is_char_boundary(*at));
        format!("end of its log:\n{}", &text[from.unwrap_or(text.len())..])
    }
}

impl Drop for Broker {
    fn drop(&mut self) {
        self.kill();
    }
}
