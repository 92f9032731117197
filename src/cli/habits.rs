//! What users of Kafka's tools and of kcat type: it works, or the refusal says what it is here.

use std::ffi::OsString;

use clap::Error;
use clap::builder::StyledStr;
use clap::error::{ContextKind, ContextValue, ErrorKind};

use super::arguments::Arguments;
use super::durability::parse_and_expand;

/// Flags for what is a word of its own here.
const WORDS: [&str; 3] = ["--topic", "-t", "--group"];
/// Flags for what is a command here; `thalweg topic --create` is `thalweg topic create`.
const COMMANDS: [&str; 6] = [
    "--create",
    "--list",
    "--describe",
    "--alter",
    "--delete",
    "--reset-offsets",
];
/// The flag that may stand before the command, too.
const ANYWHERE: &str = "--bootstrap-server";

/// A command, flags that are not among its own, and what says the same here.
type Habit = (&'static str, &'static [&'static str], &'static str);
const HABITS: &[Habit] = &[
    ("serve", &["--port", "--host", "-p"], "--listen HOST:PORT"),
    ("serve", &["--log-dirs", "--log-dir"], "--data-dir DIR"),
    (
        "serve",
        &["--node-id", "--broker-id"],
        "--override node.id=N",
    ),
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
    (
        "",
        &["--port", "--host", "-b", "--broker-list", "--zookeeper"],
        "--bootstrap-server HOST:PORT",
    ),
];

/// The program's arguments; ends it where there is nothing to run.
pub fn parse() -> Arguments {
    read(std::env::args_os().collect()).unwrap_or_else(|error| error.exit())
}

fn read(mut words: Vec<OsString>) -> Result<Arguments, Error> {
    let mut moved = Vec::new();
    loop {
        let error = match parse_and_expand(&words) {
            Ok(arguments) => return Ok(arguments),
            Err(error) => error,
        };
        let Some(flag) = unexpected(&error) else {
            return Err(error);
        };
        let usage = usage_of(&error);
        if let Some(said) = said_here(&flag, &usage) {
            return Err(with_tip(error, &said));
        }
        // Once each: what is refused at its right place is wrong.
        if moved.contains(&flag) || !put_right(&mut words, &flag, &usage) {
            return Err(error);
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

/// How the command goes that refuses something.
fn usage_of(error: &Error) -> String {
    let usage = error.get(ContextKind::Usage).map(ToString::to_string);
    usage.unwrap_or_default()
}

/// Puts `flag` and its value as they stand here. False: they have no other form.
fn put_right(words: &mut Vec<OsString>, flag: &str, usage: &str) -> bool {
    let joined = format!("{flag}=");
    let at = words.iter().position(|word| {
        let word = word.to_string_lossy();
        word == flag || word.starts_with(&joined)
    });
    let Some(at) = at else { return false };
    let value = words[at]
        .to_str()
        .and_then(|word| word.strip_prefix(&joined));
    let value = value.map(OsString::from);
    if WORDS.contains(&flag) {
        words.splice(at..=at, value);
    } else if COMMANDS.contains(&flag) && usage.contains("<COMMAND>") {
        words[at] = flag.trim_start_matches('-').into();
    } else if flag == ANYWHERE {
        let end = if value.is_some() { at } else { at + 1 };
        let taken: Vec<OsString> = words.drain(at..=end.min(words.len() - 1)).collect();
        words.extend(taken);
    } else {
        return false;
    }
    true
}

/// What says here what `flag` says elsewhere.
fn said_here(flag: &str, usage: &str) -> Option<String> {
    let is_of = |command: &str| usage.contains(&format!("thalweg {command}"));
    let mut habits = HABITS.iter();
    let habit = habits.find(|(command, flags, _)| is_of(command) && flags.contains(&flag));
    let is_file = flag.ends_with(".properties") || flag.ends_with(".toml");
    match habit {
        Some((_, _, said)) => Some((*said).to_owned()),
        None => (is_file && is_of("serve")).then(|| format!("--config {flag}")),
    }
}

fn with_tip(mut error: Error, said: &str) -> Error {
    // The nearest flag by its letters is another.
    error.remove(ContextKind::SuggestedArg);
    let tip = StyledStr::from(format!("here that is '{said}'"));
    error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip]));
    error
}

#[cfg(test)]
mod tests {
    use super::*;

    fn typed(words: &str) -> Result<String, String> {
        let words = std::iter::once("thalweg").chain(words.split(' '));
        match read(words.map(OsString::from).collect()) {
            Ok(arguments) => Ok(format!("{:?}", arguments.command)),
            Err(error) => Err(error.to_string()),
        }
    }

    #[test]
    fn a_topic_or_group_may_stand_behind_a_flag_as_with_kafkas_tools() {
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
    fn a_flag_of_other_tools_is_refused_with_what_it_is_here() {
        for (words, tip) in [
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
            let refusal = typed(words).expect_err(words);
            assert!(
                refusal.contains("tip: ") && refusal.contains(tip),
                "{words}: {refusal}"
            );
        }
    }

    #[test]
    fn what_is_wrong_at_every_place_is_refused_as_it_was_typed() {
        for words in [
            "serve --bootstrap-server a:1",
            "topic list --topic a",
            // Not a topic called list.
            "topic create --list",
            "--bootstrap-server",
        ] {
            let refusal = typed(words).expect_err(words);
            assert!(refusal.starts_with("error: "), "{words}: {refusal}");
        }
    }
}
