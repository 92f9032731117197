//! `thalweg serve`: passes its flags to `thalweg_server`, and reports the startup.

pub(crate) mod console_flags;
mod summary;

use std::time::{Duration, Instant};

use serde_json::{Value, json};
use thalweg_client::{Connector, address_of};
use thalweg_runtime::real::Stopper;
use thalweg_server::logs;
use thalweg_server::startup::{self, Startup};
use thalweg_shard::{Awaited, Listener};

use self::summary::print_line;
use super::arguments::{BOOTSTRAP_SERVER, Output, Serve};
use super::{Failure, VERSION, hint, program};

/// Kafka's startup log lines. Testcontainers waits for one of them: Java and Go for the first,
/// Python for the second, or for the third without `with_kraft()`.
const KAFKA_STARTUP_LINES: [&str; 3] = [
    "[BrokerLifecycleManager id=1] The broker has been unfenced. Transitioning from RECOVERY to \
     RUNNING.",
    "[KafkaRaftServer nodeId=1] Kafka Server started",
    "[KafkaServer id=1] started",
];

/// Runs a broker until shutdown, and returns the exit code.
pub fn run(options: &Serve) -> Result<u8, Failure> {
    let started = Instant::now();
    Stopper::exit_on_signals();
    let (loggers, _flush) = (crate::logs::start(options.log_format), logs::FlushOnDrop);
    startup::run(options, VERSION, loggers, &|startup| {
        report_startup(startup, options, started);
    })
}

/// Returns the local address of a listener that needs no credentials, if there is one.
fn plaintext_address(startup: &Startup<'_>) -> Option<String> {
    let mut listeners = startup.addresses.listeners.iter();
    let plaintext = listeners.find(|listener| !startup.security.is_secure(&listener.name));
    plaintext.map(local_address)
}

/// Returns a suggested command to run in another terminal.
fn next_command(startup: &Startup<'_>) -> String {
    let what = if startup.data_dir.is_new {
        "topic create orders --partitions 6"
    } else {
        "topic list"
    };
    let Some(listener) = startup.addresses.listeners.first() else {
        return "This node is a separate controller: clients connect to its brokers".to_owned();
    };
    let server = match local_address(listener).as_str() {
        BOOTSTRAP_SERVER => String::new(),
        other => format!(" --bootstrap-server {other}"),
    };
    let login = match startup.security.is_secure(&listener.name) {
        true => " --command-config FILE",
        false => "",
    };
    format!("In another terminal: {} {what}{server}{login}", program())
}

/// Returns the address at which local commands reach a listener.
fn local_address(listener: &Listener) -> String {
    let host = listener.at.concrete_host();
    address_of(host.as_deref().unwrap_or("localhost"), listener.port)
}

/// How long startup waits for other nodes before it reports which are missing.
const PEER_WAIT_NOTICE: Duration = Duration::from_secs(3);

/// Prints the summary once every shard listens, and the startup time once all serve clients. A node
/// of a cluster that takes long is queried for the nodes that it still awaits.
fn report_startup(startup: &Startup<'_>, options: &Serve, started: Instant) {
    let (stats, is_clustered) = (startup.stats.clone(), startup.cluster.is_some());
    let (address, next) = (plaintext_address(startup), next_command(startup));
    let (output, mimics_kafka) = (options.output, options.config_from_env);
    let print = move |text: &str, json: Value| match output {
        Output::Text => print_line(text),
        Output::Json => print_line(&json.to_string()),
    };
    let summary = summary::format(startup, output);
    std::thread::spawn(move || {
        stats.await_listening();
        print_line(&summary);
        if is_clustered && !stats.await_serving(PEER_WAIT_NOTICE) {
            let missing = address.and_then(|it| Connector::plaintext().awaited(&it));
            let missing = missing.unwrap_or_default();
            let named = match missing.is_empty() {
                true => "the other nodes".to_owned(),
                false => Awaited::list(&missing),
            };
            let text = format!("  waits for    {named}; clients are not served yet");
            print(&text, json!({ "waits_for": "nodes", "missing": missing }));
        }
        stats.await_serving(Duration::MAX);
        let took = started.elapsed().as_millis() as u64;
        let text = format!("  started in   {took} ms");
        print(&text, json!({ "started_in_ms": took }));
        for line in KAFKA_STARTUP_LINES.iter().filter(|_| mimics_kafka) {
            print(line, json!({ "log": line }));
        }
        hint(&next);
    });
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use thalweg_base::NodeId;
    use thalweg_server::settings::Settings;

    use super::*;
    use crate::arguments::{Arguments, Command};

    fn resolve(flags: &str) -> Result<Settings, Failure> {
        let words = ["thalweg", "serve"].into_iter().chain(flags.split(' '));
        let Command::Serve(options) = Arguments::parse_from(words).command else {
            panic!("not serve");
        };
        Settings::resolve(&options)
    }

    #[test]
    fn flags_have_precedence_over_overrides() {
        let flags = "--dev --cores 3 --override cores=2 --override shards=5 \
                     --override allow.buffered=false";

        let settings = resolve(flags).expect("settings");

        assert_eq!((settings.cores, settings.shards), (Some(3), Some(5)));
        assert!(settings.allow_buffered);
    }

    #[test]
    fn a_node_of_the_list_may_be_named_by_its_broker_id() {
        let node = |typed, peers| {
            let settings = resolve(&format!("--node-id {typed} --peers {peers}"));
            settings.ok().and_then(|settings| settings.node)
        };

        assert_eq!(node("2000", "localhost:1,localhost:2"), Some(NodeId(2)));
        assert_eq!(node("3000", "localhost:1,localhost:2"), None);
        let numbered = "1@localhost:1,1000@localhost:2";
        assert_eq!(node("1000", numbered), Some(NodeId(1000)));
    }
}
