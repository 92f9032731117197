//! The readiness check: a broker responds to Metadata and lists all brokers.

use std::fs;
use std::thread;
use std::time::{Duration, Instant};

use thalweg_client::Connector;
use thalweg_load::LoadError;
use thalweg_load::admin::Admin;

use super::Broker;

const TRY_EVERY: Duration = Duration::from_millis(50);
/// The request timeout. A cluster node may listen long before it responds.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// How many of its last lines of output are shown of a broker that did not start.
const LOG_LINES: usize = 6;

/// Waits until the broker lists `nodes` brokers. Fails if it exits or times out.
pub fn wait_until_ready(
    broker: &mut Broker,
    connector: &Connector,
    nodes: usize,
    within: Duration,
) -> Result<(), String> {
    let started = Instant::now();
    let see = format!("; see {}", broker.log.display());
    loop {
        if let Some(end) = broker.exit_message() {
            let log = fs::read_to_string(&broker.log).unwrap_or_default();
            let lines: Vec<&str> = log.lines().collect();
            let last = lines[lines.len().saturating_sub(LOG_LINES)..].join("\n");
            return Err(format!("{end}, before it was ready{see}\n{last}"));
        }
        let connected = Admin::open(broker.address, connector, REQUEST_TIMEOUT);
        let listed = connected.and_then(|mut admin| admin.brokers());
        match listed {
            Ok(count) if count >= nodes => return Ok(()),
            Err(LoadError::Security(why)) => return Err(format!("{}: {why}{see}", broker.name)),
            _ => {}
        }
        if started.elapsed() > within {
            let name = broker.name;
            return Err(format!("{name} was not ready within {within:?}{see}"));
        }
        thread::sleep(TRY_EVERY);
    }
}
