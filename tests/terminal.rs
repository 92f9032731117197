//! Tests of output that appears only on a terminal: colours, hints and the demo's progress bar.

use std::path::Path;
use std::process::{Command, Stdio};

use crate::support::terminal::{END, INTERRUPT, Terminal, run_on_terminal};
use crate::support::{Broker, Scratch, system};

/// Builds a `thalweg` command that runs in `dir` without the caller's terminal settings.
fn thalweg(dir: &Path, arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_thalweg"));
    command.args(arguments).current_dir(dir);
    for name in [
        "NO_COLOR",
        "CLICOLOR",
        "CLICOLOR_FORCE",
        "RUST_LOG",
        "THALWEG_BOOTSTRAP_SERVER",
    ] {
        command.env_remove(name);
    }
    system::die_with_parent(&mut command);
    command
}

/// Runs a command with piped output, and returns its stdout followed by its stderr.
fn piped(mut command: Command) -> String {
    command.env("TERM", "xterm-256color").stdin(Stdio::null());
    let output = command.output().expect("spawn failed");
    let both = [output.stdout, output.stderr].concat();
    String::from_utf8(both).expect("text")
}

const ESCAPE: char = '\u{1b}';

/// Checks that a command prints `word`, and uses colours only on a terminal without NO_COLOR.
fn check_colours(arguments: &[&str], word: &str) {
    let scratch = Scratch::new("terminal");
    let dir = scratch.path("");
    let command = || thalweg(&dir, arguments);
    let mut without = command();
    without.env("NO_COLOR", "1");

    let (_, shown) = run_on_terminal(command());
    let (_, plain) = run_on_terminal(without);
    let piped = piped(command());

    assert!(shown.contains("\u{1b}["), "{arguments:?}: {shown:?}");
    assert!(!plain.contains(ESCAPE), "{arguments:?}: {plain:?}");
    assert!(!piped.contains(ESCAPE), "{arguments:?}: {piped:?}");
    for printed in [shown, plain, piped] {
        assert!(printed.contains(word), "{arguments:?}: {printed}");
    }
}

#[test]
fn the_doctors_findings_have_colours_on_a_terminal_only() {
    check_colours(&["doctor", "--data-dir", "data"], "advice");
}

#[test]
fn the_brokers_log_has_colours_on_a_terminal_only() {
    // The broker warns about the public address, then exits because its input is closed.
    let flags = ["serve", "--listen", "0.0.0.0:0", "--data-dir", "data"];
    let more = ["--cores", "1", "--allow-buffered", "--until-input-ends"];
    check_colours(&[&flags[..], &more].concat(), "WARN");
}

#[test]
fn help_and_its_errors_have_colours_on_a_terminal_only() {
    check_colours(&["topic", "--help"], "describe");
    check_colours(&["topic", "describe", "--no-such"], "--no-such");
}

fn broker(scratch: &Scratch) -> (Broker, String) {
    let broker = Broker::start(&scratch.path("data"), &["--cores", "1", "--dev"]);
    let address = broker.address.to_string();
    (broker, address)
}

#[test]
fn interactive_produce_reports_how_to_quit_topic_creation_and_a_lost_broker() {
    let scratch = Scratch::new("terminal-produce");
    let (broker, address) = broker(&scratch);
    let words = ["produce", "fresh", "--bootstrap-server", &address];
    let mut producer = Terminal::start(thalweg(&scratch.path(""), &words));

    producer.await_text("Ctrl-D ends it");
    producer.press("hello\n");
    let consume = ["consume", "fresh", "--bootstrap-server", &address];
    let more = ["--from-beginning", "--max-messages", "1"];
    let read = piped(thalweg(&scratch.path(""), &[&consume[..], &more].concat()));
    assert_eq!(broker.stop().0, Some(0));
    producer.await_text("waiting for it");
    producer.press(END);
    let (status, shown) = producer.end();

    assert!(status.success(), "{shown}");
    assert_eq!(read, "hello\n");
    let made = "fresh did not exist: the broker created it with 1 partition.";
    for expected in [made, "1 record acknowledged"] {
        assert!(shown.contains(expected), "no {expected:?} in {shown}");
    }
}

#[test]
fn interactive_consume_reports_waiting_and_a_lost_broker() {
    let scratch = Scratch::new("terminal-consume");
    let (broker, address) = broker(&scratch);
    let run = |words: &[&str]| {
        let words = [words, &["--bootstrap-server", &address]].concat();
        thalweg(&scratch.path(""), &words)
    };
    piped(run(&["topic", "create", "t"]));

    let consumer = Terminal::start(run(&["consume", "t"]));
    consumer.await_text("Waiting for new records of t; --from-beginning shows");
    let mut member = Terminal::start(run(&["consume", "t", "--group", "g"]));
    member.await_text("t has nothing new for g: waiting for records. Ctrl-C ends it.");
    member.press(INTERRUPT);
    let (status, _) = member.end();
    assert_eq!(status.code(), None, "it ends by its signal");

    assert_eq!(broker.stop().0, Some(0));
    let mut consumer = consumer;
    consumer.await_text("waiting for it");
    consumer.press(INTERRUPT);
    consumer.end();
}

#[test]
fn the_startup_banner_on_a_terminal_ends_with_a_working_command() {
    let scratch = Scratch::new("terminal-serve");
    let flags = ["serve", "--listen", "127.0.0.1:0", "--data-dir", "data"];
    let more = ["--cores", "1", "--allow-buffered"];
    let dir = scratch.path("");
    let mut broker = Terminal::start(thalweg(&dir, &[&flags[..], &more].concat()));

    let shown = broker.await_text("--bootstrap-server 127.0.0.1:");
    let next = shown
        .lines()
        .find_map(|line| line.strip_prefix("In another terminal: "));
    let next: Vec<&str> = next.expect("a command").split_whitespace().collect();
    let made = piped(thalweg(&dir, &next[1..]));
    broker.press(INTERRUPT);
    let (status, shown) = broker.end();

    assert_eq!(next[0], env!("CARGO_BIN_EXE_thalweg"));
    assert_eq!(made, "Created topic orders.\n");
    assert!(status.success(), "{shown}");
}

#[test]
fn the_demo_shows_its_progress_on_a_terminal_only_and_its_table_everywhere() {
    let scratch = Scratch::new("terminal-demo");
    let command = || thalweg(&scratch.path(""), &["demo", "--quick"]);

    let (status, shown) = run_on_terminal(command());
    let piped = piped(command());

    assert!(status.success(), "{shown}");
    let expected = "M records/s";
    assert!(shown.contains(expected) && shown.contains('█'), "{shown:?}");
    assert!(!piped.contains('█') && !piped.contains(ESCAPE), "{piped:?}");
    for printed in [&shown, &piped] {
        for row in [
            "records/s",
            "share of the disk",
            "From nothing to the first message",
        ] {
            assert!(printed.contains(row), "no {row:?} in {printed}");
        }
    }
}
