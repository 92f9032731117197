//! Accepts flags of kcat, rpk and the Kafka tools, or rejects them with the Thalweg equivalent.

use std::ffi::OsString;

use clap::Error;
use clap::builder::StyledStr;
use clap::error::{ContextKind, ContextValue, ErrorKind};

use super::arguments::Command;
use super::command_hints::{self, starts_with};
use super::command_line::{self, CommandLine};

/// Flags of other tools whose value is a positional argument here.
const POSITIONAL_FLAGS: [&str; 3] = ["--topic", "-t", "--group"];
/// Flags that are subcommands here: `thalweg topic --create` means `thalweg topic create`.
const SUBCOMMAND_FLAGS: [&str; 6] = [
    "--create",
    "--list",
    "--describe",
    "--alter",
    "--delete",
    "--reset-offsets",
];
/// The flags that are also accepted before the subcommand.
const GLOBAL_FLAGS: [&str; 2] = ["--bootstrap-server", "--command-config"];
/// The flags with which tools name a broker.
const BROKER_FLAGS: &[&str] = &[
    "--bootstrap-server",
    "--port",
    "--host",
    "-b",
    "--broker-list",
    "--brokers",
];

/// A command, flags of other tools that it does not accept, and their equivalent. The first match
/// counts, and an empty command matches all.
type Equivalent = (&'static str, &'static [&'static str], &'static str);
const EQUIVALENTS: &[Equivalent] = &[
    ("serve", &["--port", "--host", "-p"], "--listen HOST:PORT"),
    ("serve", &["--log-dirs", "--log-dir"], "--data-dir DIR"),
    ("serve", &["--broker-id"], "--node-id N"),
    ("serve", &["--kafka-addr"], "--listen HOST:PORT"),
    (
        "serve",
        &["--advertise-kafka-addr"],
        "--advertise HOST:PORT",
    ),
    ("serve", &["--rpc-addr"], "--peer-address HOST:PORT"),
    ("serve", &["--seeds"], "--join HOST:PORT"),
    ("serve", &["--smp"], "--cores N"),
    ("serve", &["--set", "-X"], "--override KEY=VALUE"),
    ("topic create", &["-p"], "--partitions N"),
    (
        "topic create",
        &["-r", "--replicas"],
        "--replication-factor R",
    ),
    (
        "topic create",
        &["-c", "--topic-config"],
        "--config KEY=VALUE",
    ),
    ("topic alter", &["-s", "--set"], "--config KEY=VALUE"),
    ("topic alter", &["-d", "--delete"], "--unset KEY"),
    ("topic alter", &["-n", "--num"], "--partitions TOTAL"),
    (
        "topic describe",
        &["-c", "--print-configs"],
        "thalweg config describe --topic NAME",
    ),
    (
        "topic describe",
        &["-p", "--print-partitions"],
        "thalweg topic describe NAME",
    ),
    (
        "topic list",
        &["-d", "--detailed"],
        "thalweg topic describe",
    ),
    ("topic", &["--format"], "--output json"),
    (
        "produce",
        &["-k", "--key", "-f", "--format"],
        "--key-separator S",
    ),
    ("produce", &["-p"], "--partition P"),
    ("produce", &["-r"], "--schema-registry URL"),
    (
        "produce",
        &["-K", "--property", "--reader-property"],
        "--key-separator S",
    ),
    ("produce", &["-H"], "--header KEY=VALUE"),
    (
        "produce",
        &["-z", "--compression-codec"],
        "--compression CODEC",
    ),
    ("consume", &["-p", "--partitions"], "--partition P"),
    (
        "consume",
        &["-o"],
        "--from-beginning, --offset N or --at TIME",
    ),
    ("consume", &["-e", "--timeout-ms"], "--until-end"),
    ("consume", &["-c", "-n", "--num"], "--max-messages N"),
    ("consume", &["-r"], "--schema-registry URL"),
    (
        "consume",
        &["-s"],
        "--schema-registry URL, or --value-format FORMAT",
    ),
    (
        "consume",
        &["--value-deserializer", "--formatter"],
        "--value-format FORMAT, or --schema-registry URL",
    ),
    ("consume", &["--key-deserializer"], "--key-format FORMAT"),
    ("consume", &["-G", "-g"], "--group GROUP"),
    (
        "consume",
        &["--read-committed"],
        "--isolation-level read_committed",
    ),
    (
        "consume",
        &["-X", "--consumer-property", "--command-property"],
        "--isolation-level, --group or --from-beginning",
    ),
    (
        "consume",
        &["-J", "-K", "-f", "--property", "--formatter-property"],
        "--format json",
    ),
    (
        "config",
        &["--entity-type", "--entity-name"],
        "--topic NAME or --broker-id ID",
    ),
    (
        "config",
        &["--alter", "--add-config"],
        "config set KEY=VALUE",
    ),
    ("config", &["--delete-config"], "config unset KEY"),
    ("group", &["--all-groups"], "group list"),
    (
        "group reset-offsets",
        &["--to"],
        "--to-earliest, --to-latest or --to-datetime TIME",
    ),
    ("group reset-offsets", &["--topics"], "--topic TOPIC"),
    ("group", &["--format"], "--output json"),
    ("cluster status", &["-e", "--exit-when-healthy"], "--wait"),
    ("cluster status", &["-w", "--watch"], "thalweg top"),
    ("cluster", &["--format"], "--output json"),
    ("acl", &["--add"], "acl grant"),
    ("acl", &["--remove"], "acl revoke"),
    ("acl", &["--allow-principal"], "--user NAME"),
    ("acl", &["--deny-principal"], "--deny --user NAME"),
    ("acl", &["--allow-host", "--deny-host"], "--host ADDRESS"),
    ("acl", &["--resource-pattern-type"], "--topic-prefix PREFIX"),
    ("user", &["--password", "-p"], "--password-file FILE"),
    ("run", BROKER_FLAGS, "--port PORT"),
    ("run", &["-p"], "--port PORT"),
    ("run", &["-t"], "--topic NAME:PARTITIONS"),
    ("run", &["--set", "-X"], "--override KEY=VALUE"),
    ("top", BROKER_FLAGS, "--console URL"),
    ("client", BROKER_FLAGS, "--console URL"),
    ("topic traffic", BROKER_FLAGS, "--console URL"),
    (
        "",
        &[
            "--producer.config",
            "--consumer.config",
            "-F",
            "-X",
            "--profile",
            "--password",
            "--sasl-mechanism",
            "--tls-enabled",
        ],
        "--command-config FILE",
    ),
    (
        "",
        &[
            "--port",
            "--host",
            "-b",
            "--broker-list",
            "--brokers",
            "--zookeeper",
        ],
        "--bootstrap-server HOST:PORT",
    ),
];

/// Parses the process's arguments. Exits on a usage error, `--help` or `--version`.
pub(super) fn parse() -> CommandLine {
    read(std::env::args_os().collect()).unwrap_or_else(|error| error.exit())
}

fn read(mut args: Vec<OsString>) -> Result<CommandLine, Error> {
    let (mut moved, mut first_error) = (Vec::new(), None);
    loop {
        let error = match command_line::parse(&args) {
            Ok(line) => {
                // A rewrite would have made our flag, or its value, a part of the user's command.
                let refusal = first_error.filter(|_| matches!(line.command, Command::Run(_)));
                return refusal.map_or(Ok(line), Err);
            }
            Err(error) => error,
        };
        let usage = usage_of(&error);
        let command = command_of(&usage);
        let ours = args.iter().skip(1).take_while(|it| *it != "--");
        let words: Vec<&str> = ours.filter_map(|it| it.to_str()).collect();
        let Some(flag) = unexpected(&error) else {
            return Err(with_command_hint(error, &command, &words));
        };
        if let Some(tips) = flag_tips(&flag, &command, &words) {
            return Err(with_tips(error, tips));
        }
        // Rewrite each flag only once: if it is still rejected, the error is real.
        match rewrite_flag(args, &flag, &usage) {
            Some(rewritten) if !moved.contains(&flag) => args = rewritten,
            _ => return Err(error),
        }
        moved.push(flag);
        first_error.get_or_insert(error);
    }
}

fn unexpected(error: &Error) -> Option<String> {
    match error.get(ContextKind::InvalidArg) {
        Some(ContextValue::String(flag)) if error.kind() == ErrorKind::UnknownArgument => {
            Some(flag.clone())
        }
        _ => None,
    }
}

/// Returns the usage line of the command that raised `error`.
fn usage_of(error: &Error) -> String {
    let usage = error.get(ContextKind::Usage).map(ToString::to_string);
    usage.unwrap_or_default()
}

/// Rewrites `flag` and its value into Thalweg's syntax. Returns `None` if no rewrite applies.
fn rewrite_flag(mut args: Vec<OsString>, flag: &str, usage: &str) -> Option<Vec<OsString>> {
    let joined = format!("{flag}=");
    let at = args.iter().position(|arg| {
        let arg = arg.to_string_lossy();
        arg == flag || arg.starts_with(&joined)
    })?;
    let value = args[at].to_str().and_then(|arg| arg.strip_prefix(&joined));
    let value = value.map(OsString::from);
    if POSITIONAL_FLAGS.contains(&flag) && !deletes_another_kind(flag, usage) {
        args.splice(at..=at, value);
    } else if SUBCOMMAND_FLAGS.contains(&flag) && usage.contains("<COMMAND>") {
        args[at] = flag.trim_start_matches('-').into();
    } else if GLOBAL_FLAGS.contains(&flag) {
        let end = if value.is_some() { at } else { at + 1 };
        let taken: Vec<OsString> = args.drain(at..=end.min(args.len() - 1)).collect();
        args.extend(taken);
    } else {
        return None;
    }
    Some(args)
}

/// Returns whether the command would delete a topic that `flag` names as a group, or the reverse.
fn deletes_another_kind(flag: &str, usage: &str) -> bool {
    let kind = if flag == "--group" { "group" } else { "topic" };
    matches!(command_of(usage)[..], [of, "delete"] if of != kind)
}

/// Returns the subcommands in a usage line, such as `topic` and `create`.
fn command_of(usage: &str) -> Vec<&str> {
    // The first words are "Usage:" and the program.
    let words = usage.split_whitespace().skip(2);
    words
        .take_while(|it| it.starts_with(char::is_lowercase))
        .collect()
}

/// Adds a hint to `error` if it is about an unknown subcommand of `command`.
fn with_command_hint(error: Error, command: &[&str], words: &[&str]) -> Error {
    let typed = error
        .get(ContextKind::InvalidSubcommand)
        .map(ToString::to_string);
    let Some(typed) = typed.filter(|_| error.kind() == ErrorKind::InvalidSubcommand) else {
        return error;
    };
    let rest = words.iter().skip_while(|it| **it != typed);
    let theirs: Vec<&str> = command.iter().chain(rest).copied().collect();
    match command_hints::equivalent_of(&theirs) {
        Some(ours) => with_tips(error, vec![format!("use '{ours}' instead")]),
        None => command_hints::without_destructive_guesses(error, &typed),
    }
}

/// Returns a tip for `flag`, and one for each later short flag, which would be rejected next.
fn flag_tips(flag: &str, command: &[&str], words: &[&str]) -> Option<Vec<String>> {
    let at = words.iter().position(|it| it.starts_with(flag))?;
    let ours = |flag, at: usize| equivalent_of(long_form(flag, &words[at..]), command);
    let mut tips = vec![format!("use '{}' instead", ours(flag, at)?)];
    for (at, word) in words.iter().enumerate().skip(at + 1) {
        if word.len() == 2
            && let Some(ours) = ours(word, at)
            && !tips.iter().any(|it| it.contains(&ours))
        {
            tips.push(format!("use '{ours}' instead of '{word}'"));
        }
    }
    Some(tips)
}

/// Returns the flag that a setting like `-X KEY=VALUE` at the start of `words` stands for, or else
/// `flag`.
fn long_form<'a>(flag: &'a str, words: &[&str]) -> &'a str {
    let setting = match words {
        [joined, ..] if joined.contains("=schema.registry.url") => return "-r",
        [_, setting, ..] if setting.starts_with("schema.registry.url") => return "-r",
        ["-X", setting, ..] => setting,
        [joined, ..] if flag == "-X" => joined.trim_start_matches(['-', 'X', '=']),
        _ => return flag,
    };
    match setting.split(['=', '.']).next() {
        Some("brokers" | "bootstrap" | "admin") => "--brokers",
        Some("user" | "pass" | "sasl" | "security" | "ssl" | "tls") => "--profile",
        _ => flag,
    }
}

/// Returns Thalweg's equivalent of a flag of another tool.
fn equivalent_of(flag: &str, used: &[&str]) -> Option<String> {
    // The entries for all commands name flags of clients, which `run` and `fault` are not.
    let is_of = |command: &str| match used {
        [name @ ("run" | "fault")] => command == *name,
        _ => starts_with(used, command),
    };
    let mut entries = EQUIVALENTS.iter();
    let entry = entries.find(|(command, flags, _)| is_of(command) && flags.contains(&flag));
    let is_file = flag.ends_with(".properties") || flag.ends_with(".toml");
    match entry {
        Some((_, _, equivalent)) => Some((*equivalent).to_owned()),
        None => (is_file && is_of("serve")).then(|| format!("--config {flag}")),
    }
}

fn with_tips(mut error: Error, tips: Vec<String>) -> Error {
    // Drop clap's spelling-based suggestions, which would be misleading.
    error.remove(ContextKind::SuggestedArg);
    error.remove(ContextKind::SuggestedSubcommand);
    let tips = tips.into_iter().map(StyledStr::from).collect();
    error.insert(ContextKind::Suggested, ContextValue::StyledStrs(tips));
    error
}

#[cfg(test)]
mod tests;
