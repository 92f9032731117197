//! The command line: `serve` and the client commands.
//!
//! Knows: flags, human-readable output, exit codes.
//! Must not know: shard internals, how a broker starts.
//! May use: every module. Used by: `main`.
//!
//! `EXIT_CODES` defines the exit codes; the manual and `--help` list them too.
//! Start reading at `arguments`, then the file of each command.

pub mod acl;
pub mod arguments;
pub mod balance;
pub mod client;
pub mod command_config;
mod command_hints;
mod command_line;
pub mod config;
pub mod consume;
pub mod demo;
pub mod demote;
pub mod doctor;
mod durability;
pub mod elect;
mod flag_compat;
pub mod group;
mod help_texts;
pub mod inspect;
pub mod logs;
pub mod manual;
pub mod mirror;
pub mod monitoring;
pub mod plan;
pub mod produce;
pub mod recover;
pub mod remove_node;
mod replicate;
pub mod run;
mod scratch;
pub mod secure;
pub mod serve;
mod set_aside;
pub mod status;
pub mod tier;
pub mod time;
pub mod top;
pub mod topic;
mod topic_traffic;
pub mod transaction;
pub mod user;
pub mod verify;

use std::fmt::Display;
use std::io::{ErrorKind, IsTerminal, Write};
use std::process::ExitCode;

use thalweg_base::escape;
use thalweg_client::{Admin, Client, Connector, notify_terminal as hint};
use thalweg_runtime::{end_with_closed_pipe, keep_freed_memory};

use arguments::{Broker, Cluster, Command, Consume, Output};
use command_line::CommandLine;
use consume::decoding::Decoding;
use mirror::Mirror;

pub use thalweg_base::failure::{EXIT_CODES, Failure};
pub use thalweg_base::table;
pub use thalweg_server::values::paths;

/// The version string, including the git commit if known.
pub const VERSION: &str = concat!(env!("CARGO_PKG_VERSION"), env!("THALWEG_BUILT_FROM"));

/// Exit code after a broken pipe: 128 + SIGPIPE.
const CLOSED_PIPE: u8 = 141;

/// Formats the exit codes for `--help`, one per line.
fn exit_codes_help() -> String {
    let lines = EXIT_CODES.map(|(code, meaning)| format!("\n  {code:>2}  {meaning}"));
    format!("Exit codes:{}", lines.concat())
}

/// Returns true if `stream` is a terminal and `NO_COLOR` is unset or empty (no-color.org).
fn has_colours(stream: &impl IsTerminal) -> bool {
    let unwanted = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
    stream.is_terminal() && !unwanted
}

/// Prints one or more lines to standard output, with control characters escaped.
fn print_line(line: impl Display) -> Result<(), Failure> {
    let line = escape::lines(&line.to_string());
    writeln!(std::io::stdout(), "{line}").map_err(stdout_failure)
}

/// Converts a failed write to standard output into a `Failure`. A broken pipe gets no message, and
/// the exit code that a shell reports for SIGPIPE.
fn stdout_failure(error: std::io::Error) -> Failure {
    match error.kind() {
        ErrorKind::BrokenPipe => Failure::new(CLOSED_PIPE, ""),
        _ => Failure::failed(format!(
            "cannot write to standard output: {error}; free some space or write elsewhere, then \
             run the command again"
        )),
    }
}

/// Returns the program name as invoked, for use in suggested commands.
fn program() -> String {
    let typed = std::env::args_os().next();
    typed.map_or_else(
        || "thalweg".to_owned(),
        |typed| typed.to_string_lossy().into_owned(),
    )
}

/// Quotes a word of a suggested command for the shell, if it needs that.
fn shell_word(word: &str) -> String {
    let is_plain = |it: char| it.is_ascii_alphanumeric() || "/._-:,=@+".contains(it);
    match !word.is_empty() && word.chars().all(is_plain) {
        true => word.to_owned(),
        false => format!("'{}'", word.replace('\'', r"'\''")),
    }
}

impl Broker {
    fn admin(&self, connector: &Connector) -> Admin {
        Admin::new(connector, &self.bootstrap_server)
    }

    fn connect(&self, connector: &Connector) -> Result<Client, Failure> {
        connector.connect(&self.bootstrap_server)
    }

    /// Prints a result in the selected format.
    fn print(&self, text: impl Display, json: serde_json::Value) -> Result<(), Failure> {
        match self.output {
            Output::Text => print_line(text),
            Output::Json => print_line(json),
        }
    }
}

/// Parses the process's arguments and runs the command.
pub fn main() -> ExitCode {
    keep_freed_memory();
    let arguments = flag_compat::parse();
    // These commands must survive a broken pipe: a broker keeps serving, a mirror keeps copying,
    // the demo and `run` must stop their brokers, and a group member must leave its group.
    if !matches!(
        arguments.command,
        Command::Serve(_)
            | Command::Mirror(Mirror::Run(_))
            | Command::Demo(_)
            | Command::Run(_)
            | Command::Consume(Consume { group: Some(_), .. })
    ) {
        end_with_closed_pipe();
    }
    // These have a log, or show their progress.
    if !matches!(
        arguments.command,
        Command::Serve(_)
            | Command::Mirror(Mirror::Run(_))
            | Command::Demo(_)
            | Command::Run(_)
            | Command::Top(_)
    ) {
        thalweg_client::report_waits();
    }
    match run(arguments) {
        Ok(code) => ExitCode::from(code),
        Err(failure) => {
            if failure.code != CLOSED_PIPE {
                logs::print_last(&format!("thalweg: {}", escape::lines(&failure.message)));
            }
            ExitCode::from(failure.code)
        }
    }
}

/// Runs a command, and returns its exit code.
fn run(line: CommandLine) -> Result<u8, Failure> {
    let mut decoding = Decoding::new(line.decoding, &line.config)?;
    let connector = &line.config.connector()?;
    match line.command {
        Command::Serve(options) => serve::run(&options),
        Command::Demo(options) => demo::run(&options),
        Command::Run(options) => run::run(&options),
        Command::Fault(options) => run::fault(&options),
        Command::Topic(command) => topic::run(&command, connector),
        Command::Produce(options) => {
            decoding.warn_about_text(options.key_separator.is_some());
            produce::run(&options, connector)
        }
        Command::Consume(options) => consume::run_with(&options, connector, decoding),
        Command::Config(command) => config::run(&command, connector),
        Command::Group(command) => group::run(&command, connector),
        Command::Client(command) => client::run(&command, connector),
        Command::Transaction(command) => transaction::run(&command, connector),
        Command::Secure(command) => secure::run(&command),
        Command::User(command) => user::run(&command, connector),
        Command::Acl(command) => acl::run(&command, connector),
        Command::Cluster(Cluster::Balance(options)) => balance::run(&options, connector),
        Command::Cluster(Cluster::Elect(options)) => elect::run(&options, connector),
        Command::Cluster(Cluster::Status { health, broker }) => {
            status::run(&health, &broker, connector)
        }
        Command::Cluster(Cluster::SetAside(command)) => set_aside::run(&command, connector),
        Command::Cluster(Cluster::Verify(options)) => verify::run(&options, connector),
        Command::Cluster(Cluster::Recover(options)) => recover::run(&options),
        Command::Cluster(Cluster::RemoveNode(options)) => remove_node::run(&options, connector),
        Command::Cluster(Cluster::Demote(options)) => demote::demote(&options, connector),
        Command::Cluster(Cluster::Promote(options)) => demote::promote(&options, connector),
        Command::Mirror(command) => mirror::run(&command),
        Command::Tier(command) => tier::run(&command, connector),
        Command::Inspect(options) => inspect::run(&options),
        Command::Doctor(options) => doctor::run(&options, connector),
        Command::Top(options) => top::run(options, connector).map(|()| 0),
        Command::Metrics(command) => monitoring::run(command),
        Command::Completions { shell } => {
            manual::print_completions(command_line::definition(), shell).map(|()| 0)
        }
        Command::Manual { folder } => {
            manual::write_pages(command_line::definition(), &folder).map(|()| 0)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn readme_and_help_list_every_exit_code() {
        let readme = include_str!("../docs/reference.md").split_whitespace();
        let readme = readme.collect::<Vec<_>>().join(" ");
        let help = command_line::definition().render_help().to_string();

        let codes = EXIT_CODES.map(|(code, meaning)| format!("{code} {meaning}"));

        // Match the next word too, so that an extra code in the docs fails the test.
        let list = format!("exit codes for scripts: {}. Colours", codes.join(", "));
        assert!(readme.contains(&list), "reference.md should say: {list}");
        assert!(help.ends_with(&(exit_codes_help() + "\n")), "{help}");
    }

    #[test]
    fn every_failure_ends_with_a_code_that_is_listed_and_every_code_is_used() {
        let kinds: [fn(&'static str) -> Failure; 6] = [
            Failure::failed,
            Failure::usage,
            Failure::unavailable,
            Failure::data_dir,
            Failure::try_again,
            Failure::config,
        ];
        let mut used: Vec<u8> = kinds.iter().map(|kind| kind("").code).collect();
        used.extend([0, thalweg_base::failure::DISK_FAILED]);
        used.sort_unstable();

        assert_eq!(used, EXIT_CODES.map(|(code, _)| code));
    }
}
