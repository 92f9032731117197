//! Apache's Java clients, or another program, as the client of a run at a fixed rate.
//!
//! Knows: how to start `FixedRate.java`, and the protocol of such a program.
//! Must not know: which broker it drives.
//! Start reading at `Client::measure`.

mod protocol;
mod report;
#[cfg(test)]
mod tests;

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use tempfile::TempDir;
use thalweg_load::admin::Admin;
use thalweg_load::{Keys, Outcome, Plan};
use thalweg_wire::batch::Codec;

pub use report::JavaReport;

use crate::base::interrupt::is_interrupted;
use crate::base::security::ClientProperties;
use crate::brokers::{KAFKA_VERSION, child_command, client_jars, kafka_jars};
use crate::run::observer::{Observation, RunObserver};
use crate::run::timeline::interval_of;
use crate::workload::settings::{JavaClient, Settings};
use protocol::Output;

const SOURCE: &str = include_str!("FixedRate.java");
/// The JVM may share its cores with the broker, so it gets the collector that has no threads, and
/// maps its heap before the run. Its compilers are the default ones, as in users' programs.
const JAVA_FLAGS: [&str; 5] = [
    "-XX:+UseSerialGC",
    "-Xms384m",
    "-Xmx2g",
    "-Xmn256m",
    "-XX:+AlwaysPreTouch",
];

/// A client that runs in a process of its own.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Client<'a> {
    Java(JavaClient),
    /// A program that follows [`protocol`].
    Program(&'a Path),
}

/// Parses the path of a client program, so that a wrong one fails before a broker is started.
pub fn parse_program(text: &str) -> Result<PathBuf, String> {
    let path = fs::canonicalize(text).map_err(|error| error.to_string())?;
    if !path.is_file() {
        return Err("not a file".to_owned());
    }
    Ok(path)
}

impl<'a> Client<'a> {
    /// Returns the client for a load, or `None` for loadgen's own. `program` overrides either.
    pub fn select(settings: &Settings, program: Option<&'a Path>) -> Option<Self> {
        let java = settings.java_client.map(Self::Java);
        program.map(Self::Program).or(java)
    }

    /// Runs the plan on a new topic. `properties` has the settings for TLS and SASL.
    pub fn measure(
        self,
        plan: &Plan,
        properties: &ClientProperties,
        mut observer: RunObserver<'_>,
    ) -> Result<(Observation, Outcome), String> {
        let arguments = protocol::arguments(plan, properties.file.as_deref())?;
        for deviation in deviations(plan) {
            eprintln!("loadgen: contrary to the settings, this client {deviation}");
        }
        let connect = || Admin::connect(plan.address, &properties.connector);
        let created = connect().and_then(|mut admin| {
            admin.create_topics(plan)?;
            admin.brokers()
        });
        let nodes = created.map_err(|it| it.to_string())?;
        observer.plan(plan);
        let ran = match self {
            Self::Java(release) => run_java(release, &arguments, &mut observer),
            Self::Program(path) => run(child_command(path).args(&arguments), &mut observer)
                .map_err(|error| format!("the client {} failed: {error}", path.display())),
        };
        let deleted = connect().and_then(|mut admin| admin.delete_topics(plan));
        let output = ran?;
        deleted.map_err(|it| it.to_string())?;
        let mut outcome = output.outcome(plan)?;
        outcome.nodes = nodes as u32;
        observer.replace_client(output.client);
        let mut observation = observer.finish(&outcome);
        observation.is_other_client = true;
        if matches!(self, Self::Java(_)) && outcome.holds() {
            let interval = interval_of(plan.length).as_secs() as usize;
            observation.java = Some(JavaReport::new(&output, interval));
        }
        Ok((observation, outcome))
    }
}

/// Lists how the load of these clients differs from the plan.
fn deviations(plan: &Plan) -> Vec<&'static str> {
    let has_sizes = plan.record_bytes.classes().len() > 1;
    let has_one_consumer = plan.consumers == 1 && plan.groups == 1;
    let has_fraction = !plan.linger.subsec_nanos().is_multiple_of(1_000_000);
    let all = [
        (matches!(plan.keys, Keys::Zipf(..)), "draws keys uniformly"),
        (plan.compression != Codec::None, "does not compress"),
        (has_sizes, "sends only the smallest record size"),
        (!has_one_consumer, "has one group of one consumer"),
        (plan.backlog.0 > 0, "reads no backlog"),
        (has_fraction, "rounds the linger down to milliseconds"),
        (plan.idempotent && plan.acks != -1, "is not idempotent"),
    ];
    all.iter().filter(|it| it.0).map(|it| it.1).collect()
}

fn run_java(
    release: JavaClient,
    arguments: &[String],
    observer: &mut RunObserver<'_>,
) -> Result<Output, String> {
    let jars = match release {
        JavaClient::Current => kafka_jars(KAFKA_VERSION)?,
        JavaClient::OpenMessaging => client_jars("3.6.1")?,
    };
    let scratch = TempDir::with_prefix("loadgen-").map_err(|error| error.to_string())?;
    let source = scratch.path().join("client.java");
    let mut command = child_command("java");
    command
        .args(JAVA_FLAGS)
        .arg("-cp")
        .arg(jars.join("*"))
        .arg(&source)
        .args(arguments);
    fs::write(&source, SOURCE).map_err(|error| format!("{}: {error}", source.display()))?;
    let ran = run(&mut command, observer);
    ran.map_err(|error| format!("the Java client, which needs a JDK 25, failed: {error}"))
}

/// Starts a client and reads its events until it exits, which it does by its own deadlines.
fn run(command: &mut Command, observer: &mut RunObserver<'_>) -> Result<Output, String> {
    let started = command.stdin(Stdio::null()).stdout(Stdio::piped()).spawn();
    let mut child = started.map_err(|error| error.to_string())?;
    let mut output = Output::default();
    let stdout = child.stdout.take().map(BufReader::new);
    let lines = stdout.into_iter().flat_map(BufRead::lines);
    for line in lines.map_while(Result::ok) {
        if is_interrupted() {
            let _ = child.kill();
        }
        match serde_json::from_str(&line) {
            Ok(event) => output.apply(event, child.id(), observer),
            // The client library logs its errors to standard output.
            Err(_) => eprintln!("{line}"),
        }
    }
    match child.wait().map_err(|error| error.to_string())? {
        status if status.success() => Ok(output),
        status => Err(status.to_string()),
    }
}
