//! `thalweg run`: runs a command beside scratch brokers, and can inject faults meanwhile.
//!
//! The brokers are children of this process, and the kernel kills them with it. The command runs
//! below a second process of this program, the supervisor, which outlives a kill of this one for
//! long enough to kill everything that the command has started.
//!
//! Start reading at `run`. `session` waits and forwards signals, `nodes` has the brokers, and
//! `directory` has their files. `faults` disturbs them, also when `fault_command` requests that
//! through `control`.

mod control;
mod directory;
mod fault_command;
mod faults;
mod flags;
mod leaders;
mod nodes;
mod security;
mod session;
mod space;

use std::ffi::OsString;
use std::io::{ErrorKind, Write};
use std::path::Path;
use std::process::Command;

use thalweg_client::Admin;
use thalweg_client::admin::TopicCounts;
use thalweg_runtime::process;

use super::{Failure, scratch};
use directory::Directory;
use faults::Injector;
use nodes::Nodes;
use session::{End, Session};
use space::Space;

pub use fault_command::{Fault, fault};
pub use flags::Run;

/// The exit codes that `env` and `timeout` have for their own failures, so that a script can tell
/// them from those of the command.
const RUN_FAILED: u8 = 125;
const NOT_EXECUTABLE: u8 = 126;
const NOT_FOUND: u8 = 127;

/// Runs the command, and returns its exit code.
pub fn run(options: &Run) -> Result<u8, Failure> {
    if options.supervise {
        return supervise(&options.command);
    }
    options.check()?;
    let parent = directory::parent();
    let mut session = Session::new(Space::of(&parent));
    let code = run_beside_brokers(options, &parent, &mut session).map_err(|failure| Failure {
        code: RUN_FAILED,
        ..failure
    })?;
    session.end_if_interrupted(code);
    Ok(code)
}

fn run_beside_brokers(options: &Run, parent: &Path, session: &mut Session) -> Result<u8, Failure> {
    let directory = Directory::create(parent)?;
    session.space.check(options.nodes)?;
    let mut nodes = Nodes::new(options, &directory)?;
    let calls = control::listen(directory.path())?;

    let (end, summary) = match start(options, directory.path(), session, &mut nodes) {
        Ok(()) => Injector::run(options, calls, session, &mut nodes),
        Err(end) => (end, None),
    };

    session.kill_command();
    let killed = nodes.brokers.kill_all();
    for line in killed.err().map(|it| it.message).iter().chain(&summary) {
        print(line);
    }
    if !matches!(end, End::Exited(0) | End::Interrupted(_)) {
        match directory.keep_logs(&nodes.logs()) {
            Ok(kept) => print(&format!("the brokers' logs are in {}", kept.display())),
            Err(error) => print(&format!("cannot keep the brokers' logs: {error}")),
        }
    }
    match end {
        End::Exited(code) => Ok(code),
        End::Interrupted(signal) => Ok(signal.exit_code()),
        End::Failed(failure) => Err(failure),
    }
}

/// Starts the brokers, creates the topics, and then starts the command.
fn start(
    options: &Run,
    directory: &Path,
    session: &mut Session,
    nodes: &mut Nodes,
) -> Result<(), End> {
    for node in 1..=options.nodes {
        nodes.start(node)?;
    }
    session.await_healthy(nodes, &[])??;
    // With more shards than one, the nodes have taken more space than was expected.
    session.space.check(0)?;
    // Under `create.topics`, a restart would bring back a topic that the command has deleted.
    for topic in options.topics().cloned() {
        let counts = TopicCounts {
            partitions: topic.partitions,
            replication_factor: topic.replicas,
        };
        let (name, configs) = (topic.name, Vec::from_iter(topic.configs));
        session.await_call(nodes, move |access| {
            let admin = Admin::new(&access.connector, &access.servers.join(","));
            admin.create_topic(&name, counts, &configs)
        })??;
    }
    let names = Vec::from_iter(options.topics().map(|it| it.name.clone()));
    if !names.is_empty() {
        session.await_healthy(nodes, &names)??;
    }
    let servers = nodes.servers.join(",");
    let mut supervisor = scratch::this_program()?;
    supervisor.args(["run", "--supervise", "--"]);
    supervisor.args(&options.command);
    supervisor.env("KAFKA_BOOTSTRAP_SERVERS", &servers);
    supervisor.env("THALWEG_BOOTSTRAP_SERVER", &servers);
    supervisor.env(control::VARIABLE, directory);
    Ok(session.start(&mut supervisor)?)
}

/// The main function of the supervisor.
fn supervise(words: &[OsString]) -> Result<u8, Failure> {
    let (program, arguments) = words.split_first().expect("clap requires a command");
    process::supervise(Command::new(program).args(arguments)).map_err(|error| {
        let code = match error.kind() {
            ErrorKind::NotFound => NOT_FOUND,
            _ => NOT_EXECUTABLE,
        };
        Failure::new(code, format!("cannot run {}: {error}", program.display()))
    })
}

/// Prints a line on standard error, in one write because the command writes there too.
fn print(text: &str) {
    // A closed standard error must not end the command.
    let _ = std::io::stderr().write_all(format!("thalweg run: {text}\n").as_bytes());
}
