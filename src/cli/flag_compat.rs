//! Accepts flags of kcat and the Kafka tools, or rejects them with the Thalweg equivalent.

use std::ffi::OsString;

use clap::Error;
use clap::builder::StyledStr;
use clap::error::{ContextKind, ContextValue, ErrorKind};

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

/// A command, flags of other tools that it does not accept, and their equivalent.
type Equivalent = (&'static str, &'static [&'static str], &'static str);
const EQUIVALENTS: &[Equivalent] = &[
    ("serve", &["--port", "--host", "-p"], "--listen HOST:PORT"),
    ("serve", &["--log-dirs", "--log-dir"], "--data-dir DIR"),
    ("serve", &["--broker-id"], "--node-id N"),
    ("produce", &["-p"], "--partition P"),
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
    ("consume", &["-p"], "--partition P"),
    (
        "consume",
        &["-o"],
        "--from-beginning, --offset N or --at TIME",
    ),
    ("consume", &["-e", "--timeout-ms"], "--until-end"),
    ("consume", &["-c"], "--max-messages N"),
    ("consume", &["-G"], "--group GROUP"),
    (
        "consume",
        &["-X", "--consumer-property", "--command-property"],
        "--isolation-level, --group or --from-beginning",
    ),
    (
        "consume",
        &["-J", "-K", "--property", "--formatter-property"],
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
    ("acl", &["--add"], "acl grant"),
    ("acl", &["--remove"], "acl revoke"),
    ("acl", &["--allow-principal"], "--user NAME"),
    ("acl", &["--deny-principal"], "--deny --user NAME"),
    ("acl", &["--allow-host", "--deny-host"], "--host ADDRESS"),
    ("acl", &["--resource-pattern-type"], "--topic-prefix PREFIX"),
    ("user", &["--password"], "--password-file FILE"),
    (
        "top",
        &[
            "--bootstrap-server",
            "--port",
            "--host",
            "-b",
            "--broker-list",
        ],
        "--console URL",
    ),
    (
        "",
        &["--producer.config", "--consumer.config", "-F"],
        "--command-config FILE",
    ),
    (
        "",
        &["--port", "--host", "-b", "--broker-list", "--zookeeper"],
        "--bootstrap-server HOST:PORT",
    ),
];

/// Parses the process's arguments. Exits on a usage error, `--help` or `--version`.
pub(super) fn parse() -> CommandLine {
    read(std::env::args_os().collect()).unwrap_or_else(|error| error.exit())
}

fn read(mut args: Vec<OsString>) -> Result<CommandLine, Error> {
    let mut moved = Vec::new();
    loop {
        let error = match command_line::parse(&args) {
            Ok(arguments) => return Ok(arguments),
            Err(error) => error,
        };
        let Some(flag) = unexpected(&error) else {
            return Err(error);
        };
        let usage = usage_of(&error);
        if let Some(equivalent) = equivalent_of(&flag, &usage) {
            return Err(with_tip(error, &equivalent));
        }
        // Rewrite each flag only once: if it is still rejected, the error is real.
        match rewrite_flag(args, &flag, &usage) {
            Some(rewritten) if !moved.contains(&flag) => args = rewritten,
            _ => return Err(error),
        }
        moved.push(flag);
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
    if POSITIONAL_FLAGS.contains(&flag) {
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

/// Returns Thalweg's equivalent of a flag of kcat or the Kafka tools.
fn equivalent_of(flag: &str, usage: &str) -> Option<String> {
    // Whole words, since `top` is a prefix of `topic`.
    let words = usage.split_once("thalweg ").map(|(_, rest)| rest);
    let used = words.and_then(|it| it.split_whitespace().next());
    let is_of = |command: &str| command.is_empty() || used == Some(command);
    let mut entries = EQUIVALENTS.iter();
    let entry = entries.find(|(command, flags, _)| is_of(command) && flags.contains(&flag));
    let is_file = flag.ends_with(".properties") || flag.ends_with(".toml");
    match entry {
        Some((_, _, equivalent)) => Some((*equivalent).to_owned()),
        None => (is_file && is_of("serve")).then(|| format!("--config {flag}")),
    }
}

fn with_tip(mut error: Error, equivalent: &str) -> Error {
    // Drop clap's spelling-based suggestion, which would be misleading.
    error.remove(ContextKind::SuggestedArg);
    let tip = StyledStr::from(format!("use '{equivalent}' instead"));
    error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip]));
    error
}

#[cfg(test)]
mod tests {
    use super::*;

    fn typed(args: &str) -> Result<String, String> {
        let args = std::iter::once("thalweg").chain(args.split(' '));
        match read(args.map(OsString::from).collect()) {
            Ok(arguments) => Ok(format!("{:?}", arguments.command)),
            Err(error) => Err(error.to_string()),
        }
    }

    #[test]
    fn top_names_its_own_flag_for_a_broker_address_and_topic_does_not() {
        for args in [
            "top --bootstrap-server a:1",
            "--bootstrap-server a:1 top",
            "top -b a:1",
        ] {
            let error = typed(args).unwrap_err();
            assert!(error.contains("use '--console URL' instead"), "{error}");
        }
        let error = typed("topic list -b a:1").unwrap_err();
        assert!(error.contains("use '--bootstrap-server HOST"), "{error}");
    }

    #[test]
    fn a_topic_or_group_may_be_given_by_flag_as_in_the_kafka_tools() {
        for (theirs, ours) in [
            (
                "consume --topic orders --from-beginning",
                "consume orders --from-beginning",
            ),
            ("produce --topic=orders", "produce orders"),
            ("produce -t orders --acks 1", "produce orders --acks 1"),
            (
                "topic create --partitions 3 --topic orders",
                "topic create --partitions 3 orders",
            ),
            ("topic describe --topic orders", "topic describe orders"),
            ("group describe --group billing", "group describe billing"),
            ("group --describe --group billing", "group describe billing"),
            (
                "topic --bootstrap-server a:1 --create --topic orders --partitions 3",
                "topic create orders --partitions 3 --bootstrap-server a:1",
            ),
            (
                "group reset-offsets --group billing --topic orders --to-earliest",
                "group reset-offsets billing --topic orders --to-earliest",
            ),
            (
                "--bootstrap-server a:1 topic list",
                "topic list --bootstrap-server a:1",
            ),
            (
                "topic --bootstrap-server=a:1 list",
                "topic list --bootstrap-server a:1",
            ),
            (
                "--bootstrap-server a:1 consume --topic orders",
                "consume orders --bootstrap-server a:1",
            ),
        ] {
            let ours = typed(ours).expect("our own form");
            assert_eq!(typed(theirs), Ok(ours), "{theirs}");
        }
    }

    #[test]
    fn a_flag_of_other_tools_is_rejected_with_its_equivalent() {
        for (args, tip) in [
            ("serve --broker-id 2", "--node-id N"),
            ("serve --port 9093", "--listen HOST:PORT"),
            (
                "serve config/server.properties",
                "--config config/server.properties",
            ),
            ("topic list --port 9093", "--bootstrap-server HOST:PORT"),
            (
                "consume orders -b localhost:9092",
                "--bootstrap-server HOST:PORT",
            ),
            ("consume orders -o beginning", "--from-beginning"),
            (
                "consume orders -X isolation.level=read_committed",
                "--isolation-level",
            ),
            ("consume orders --property print.key=true", "--format json"),
            (
                "produce orders --property parse.key=true",
                "--key-separator S",
            ),
            (
                "config --alter --entity-type topics",
                "config set KEY=VALUE",
            ),
        ] {
            let refusal = typed(args).expect_err(args);
            assert!(
                refusal.contains("tip: ") && refusal.contains(tip),
                "{args}: {refusal}"
            );
        }
    }

    #[test]
    fn a_flag_that_no_rewrite_can_fix_is_rejected() {
        for args in [
            "serve --bootstrap-server a:1",
            "topic list --topic a",
            // Must not create a topic named `list`.
            "topic create --list",
            "--bootstrap-server",
        ] {
            let refusal = typed(args).expect_err(args);
            assert!(refusal.starts_with("error: "), "{args}: {refusal}");
        }
    }
}
