//! Black-box tests of `thalweg run`: its streams, signals and exit codes, and its cleanup however
//! it ends. `tests/run` has the step that uses it with real clients.

mod faults;
mod setups;

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, UdpSocket};
use std::os::unix::fs::symlink;
use std::os::unix::process::ExitStatusExt;
use std::path::PathBuf;
use std::process::{Child, Command, Output, Stdio};

use crate::support::terminal::{INTERRUPT, Terminal};
use crate::support::{Scratch, system, wait_for};

const THALWEG: &str = env!("CARGO_BIN_EXE_thalweg");

/// A temporary directory for runs. Their processes are those that have it in their environment.
struct Runs(Scratch);

impl Runs {
    fn new() -> Self {
        Self(Scratch::new("run"))
    }

    /// Builds a run of the shell script `script`, which finds the program in `$THALWEG`.
    fn command(&self, flags: &str, script: &str) -> Command {
        let mut command = Command::new(THALWEG);
        command.arg("run").args(flags.split_whitespace());
        command.args(["--", "sh", "-c", script]);
        self.configured(command)
    }

    fn configured(&self, mut command: Command) -> Command {
        command.env("TMPDIR", self.0.path(""));
        command.env("THALWEG", THALWEG).stdin(Stdio::null());
        system::die_with_parent(&mut command);
        command
    }

    fn run(&self, flags: &str, script: &str) -> Output {
        self.command(flags, script).output().expect("it runs")
    }

    fn start(&self, flags: &str, script: &str) -> (Child, impl Iterator<Item = String> + use<>) {
        start(self.command(flags, script))
    }

    fn files(&self) -> Vec<PathBuf> {
        let entries = fs::read_dir(self.0.path("")).expect("it is there");
        let mut files = Vec::from_iter(entries.map(|it| it.expect("ours").path()));
        files.sort();
        files
    }

    /// Returns the id and command line of each process. A zombie has no environment.
    fn processes(&self) -> Vec<(u32, String)> {
        let variable = format!("TMPDIR={}\0", self.0.path("").display());
        let entries = fs::read_dir("/proc").expect("procfs").flatten();
        let found = entries.filter_map(|entry| {
            let read = |name| fs::read(entry.path().join(name)).ok();
            let text = |name| Some(String::from_utf8_lossy(&read(name)?).into_owned());
            let pid = entry.file_name().to_str()?.parse().ok()?;
            let is_ours = text("environ")?.contains(&variable);
            is_ours.then_some((pid, text("cmdline")?))
        });
        found.collect()
    }

    fn assert_nothing_is_left(&self) {
        assert_eq!((self.processes(), self.files()), (vec![], vec![]));
    }
}

/// Starts a run as a shell's job, and returns it with the lines of both its output streams.
fn start(mut command: Command) -> (Child, impl Iterator<Item = String>) {
    let (reader, writer) = std::io::pipe().expect("a pipe");
    system::lead_group(&mut command);
    command.stdout(writer.try_clone().expect("a pipe"));
    let child = command.stderr(writer).stdin(Stdio::piped()).spawn();
    let lines = BufReader::new(reader).lines().map_while(Result::ok);
    (child.expect("it runs"), lines)
}

/// Reads up to the first line that contains `text`, and returns it.
fn read_until(lines: &mut impl Iterator<Item = String>, text: &str) -> String {
    let mut seen = Vec::new();
    let found = (lines.inspect(|it| seen.push(it.clone()))).find(|it| it.contains(text));
    found.unwrap_or_else(|| panic!("it ended before it said {text:?}: {seen:#?}"))
}

fn await_code(child: &mut Child) -> Option<i32> {
    wait_for("the end of the run", || child.try_wait().expect("ours")).code()
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

#[test]
fn the_command_gets_the_input_the_output_and_a_ready_cluster_with_its_topics() {
    for nodes in [1, 3] {
        let runs = Runs::new();
        let script = r#"[ "$KAFKA_BOOTSTRAP_SERVERS" = "$THALWEG_BOOTSTRAP_SERVER" ] &&
            $THALWEG cluster status --check >/dev/null && $THALWEG produce one >/dev/null 2>&1 &&
            $THALWEG consume one --from-beginning --until-end &&
            $THALWEG topic describe orders --output json && echo "$KAFKA_BOOTSTRAP_SERVERS""#;
        let flags = format!("--nodes {nodes} --topic orders:6 --topic one");
        let (mut child, lines) = runs.start(&flags, script);

        let mut input = child.stdin.take().expect("piped");
        input.write_all(b"hello\n").expect("it reads");
        drop(input);

        let lines = Vec::from_iter(lines);
        assert_eq!(await_code(&mut child), Some(0), "{lines:?}");
        let [record, topic, servers] = &lines[..] else {
            panic!("run itself must print nothing: {lines:?}");
        };
        assert_eq!(record, "hello");
        assert_eq!(topic.matches("\"leader\"").count(), 6, "{topic}");
        assert_eq!(servers.matches("127.0.0.1:").count(), nodes);
        runs.assert_nothing_is_left();
    }
}

#[test]
fn a_failed_command_gives_its_exit_code_and_leaves_only_the_logs() {
    for (script, code) in [("exit 7", 7), ("kill -9 $$", 137)] {
        let runs = Runs::new();

        let output = runs.run("--nodes 3", script);
        let next = runs.run("", "true");

        assert_eq!(output.status.code(), Some(code), "{output:?}");
        assert!(next.status.success(), "{next:?}");
        let [logs] = &runs.files()[..] else {
            panic!("{:?}", runs.files());
        };
        assert!(text(&output.stderr).contains(&*logs.to_string_lossy()));
        assert_eq!(fs::read_dir(logs).expect("a directory").count(), 3);
        let log = fs::read_to_string(logs.join("node-3.log")).expect("a log");
        assert!(log.contains("listens on"), "{log}");
    }
}

#[test]
fn failures_of_run_itself_have_the_exit_codes_of_env_and_name_their_cause() {
    let cases = [
        ("-- no-such-program", 127, "cannot run no-such-program"),
        ("-- /dev/null", 126, "cannot run /dev/null"),
        ("--override num.partitions=x -- true", 125, "num.partitions"),
        ("--topic a:2000000 -- true", 2, "from 1 to"),
        ("--topic a:1:3 -- true", 2, "--nodes is 1"),
        ("--topic a:1:1:tidy -- true", 2, "cleanup.policy"),
        ("--nodes 3 --port 65534 -- true", 2, "too high"),
        ("--bootstrap-server a:1 -- true", 2, "--port PORT"),
        (
            "--override sasl.enabled.mechanisms=PLAIN -- true",
            2,
            "PLAINTEXT:SASL_PLAINTEXT",
        ),
        (
            "--override listener.name.a.sasl.jaas.config=x -- true",
            2,
            "listener.name.plaintext.",
        ),
        (
            "--override listener.security.protocol.map=PLAINTEXT:SSL -- true",
            125,
            "ssl.keystore",
        ),
        ("--override listen=localhost:1 -- true", 2, "set listeners"),
        ("--topic a:1 --topic a:2 -- true", 2, "twice"),
        ("--topic a:0 -- true", 2, "number of partitions"),
        ("--topic a/b:1 -- true", 2, "topic name"),
        ("--nodes 2 -- true", 2, "1 or 3"),
        ("--fault kill --every 0s -- true", 2, "above zero"),
        ("--seed 1 -- true", 2, "--fault"),
        ("--nodes 3", 2, "COMMAND"),
    ];
    for (words, code, cause) in cases {
        let runs = Runs::new();
        let mut command = Command::new(THALWEG);
        command.arg("run").args(words.split(' '));

        let output = command.env("TMPDIR", runs.0.path("")).output();

        let output = output.expect("it runs");
        assert_eq!(output.status.code(), Some(code), "{words}: {output:?}");
        assert!(text(&output.stderr).contains(cause), "{words}: {output:?}");
        assert_eq!(runs.processes(), []);
    }
}

#[test]
fn a_broker_that_dies_by_itself_fails_the_run() {
    let runs = Runs::new();
    let (mut child, mut lines) = runs.start("", "echo ready; sleep 600");
    read_until(&mut lines, "ready");
    let processes = runs.processes();
    let broker = processes.iter().find(|it| it.1.contains("\0serve\0"));

    system::kill(broker.expect("a broker").0);

    read_until(&mut lines, "node 1 ended unexpectedly");
    assert_eq!(await_code(&mut child), Some(125));
    assert_eq!(runs.processes(), []);
}

#[test]
fn a_signal_reaches_the_command_while_the_brokers_still_serve() {
    let runs = Runs::new();
    let script = "trap '$THALWEG topic list; exit 0' TERM; echo ready; sleep 600 & wait";
    let (mut child, mut lines) = runs.start("--topic orders:1", script);
    read_until(&mut lines, "ready");

    system::terminate(child.id());

    read_until(&mut lines, "orders");
    assert_eq!(await_code(&mut child), Some(0));
    runs.assert_nothing_is_left();
}

#[test]
fn the_command_reads_the_terminal_and_gets_each_ctrl_c_once() {
    let runs = Runs::new();
    // A forwarded copy of the signal would arrive while the first handler waits for the broker.
    let script = "trap 'echo interrupt; $THALWEG topic list; done=1' INT; read line; \
        echo \"got $line\"; until [ $done ]; do sleep 0.05; done; $THALWEG topic list";
    let mut terminal = Terminal::start(runs.command("--topic orders:1", script));
    terminal.press("hello\n");
    terminal.await_text("got hello");

    terminal.press(INTERRUPT);

    let (status, shown) = terminal.end();
    assert!(status.success(), "{shown}");
    assert_eq!(shown.matches("interrupt").count(), 1, "{shown}");
    assert_eq!(shown.matches("orders").count(), 2, "{shown}");
    runs.assert_nothing_is_left();
}

#[test]
fn a_signal_to_the_process_group_reaches_the_command_once() {
    let runs = Runs::new();
    // Signals are forwarded in order, so a copy of SIGINT would arrive before SIGTERM.
    let script = "trap 'echo interrupt' INT; trap 'exit 0' TERM; echo ready; \
        while :; do sleep 0.01; done";
    let (mut child, mut lines) = runs.start("", script);
    read_until(&mut lines, "ready");

    system::interrupt_group(child.id());
    read_until(&mut lines, "interrupt");
    system::terminate(child.id());

    assert_eq!(lines.filter(|it| it == "interrupt").count(), 0);
    assert_eq!(await_code(&mut child), Some(0));
}

#[test]
fn ctrl_c_reaches_a_command_in_another_process_group_and_then_ends_the_run_by_sigint() {
    let runs = Runs::new();
    let script = "exec setsid sh -c 'echo ready; exec sleep 600'";
    let (mut child, mut lines) = runs.start("", script);
    read_until(&mut lines, "ready");

    system::interrupt_group(child.id());

    let status = wait_for("the end of the run", || child.try_wait().expect("ours"));
    assert_eq!(status.signal(), Some(libc::SIGINT));
    assert_eq!(runs.processes(), []);
}

#[test]
fn the_port_of_a_killed_node_stays_reserved() {
    let runs = Runs::new();
    let flags = "--topic t:1 --fault kill --every 100ms";
    let (mut child, mut lines) = runs.start(flags, "echo $KAFKA_BOOTSTRAP_SERVERS; cat");
    let address = read_until(&mut lines, "127.0.0.1:").parse::<SocketAddr>();
    read_until(&mut lines, "killed");

    let lock = UdpSocket::bind(address.expect("an address"));

    assert!(lock.is_err(), "another run could take the port");
    drop(child.stdin.take());
    assert_eq!(await_code(&mut child), Some(0));
}

#[test]
fn a_killed_run_leaves_no_process_and_the_next_run_removes_its_files() {
    let runs = Runs::new();
    let script = "setsid sleep 600 & (sleep 600 &); echo ready; sleep 600";
    let flags = "--nodes 3 --topic t:1 --fault pause --every 1s";
    let (mut child, mut lines) = runs.start(flags, script);
    read_until(&mut lines, "ready");
    read_until(&mut lines, "paused");
    assert!(runs.processes().len() >= 8, "{:?}", runs.processes());

    system::kill(child.id());

    assert_eq!(await_code(&mut child), None);
    wait_for("the end of all its processes", || {
        runs.processes().is_empty().then_some(())
    });
    assert_eq!(runs.files().len(), 1);
    assert!(runs.run("", "true").status.success());
    runs.assert_nothing_is_left();
}

#[test]
fn a_run_removes_neither_the_files_of_a_running_one_nor_others_of_a_similar_name() {
    let runs = Runs::new();
    let (mut child, mut lines) = runs.start("--topic t:1", "echo ready; $THALWEG produce t");
    read_until(&mut lines, "ready");
    let (notes, target) = (runs.0.path("thalweg-run-notes"), runs.0.path("target"));
    for directory in [&notes, &target] {
        fs::create_dir(directory).expect("a directory");
    }
    let marker = target.join("scratch-of-thalweg-run");
    fs::write(&marker, "").expect("a file");
    symlink(&target, runs.0.path("thalweg-run-link")).expect("a link");
    let before = runs.files();

    let other = runs.run("", "true");

    assert!(other.status.success(), "{other:?}");
    assert_eq!((runs.files(), marker.exists()), (before, true));
    drop(child.stdin.take());
    assert_eq!(await_code(&mut child), Some(0));
}

#[test]
fn a_temporary_directory_named_tilde_is_not_the_home_directory() {
    let runs = Runs::new();
    fs::create_dir(runs.0.path("~")).expect("ours");
    let mut command = runs.command("", "test -d ./~/thalweg-run-*/node-1");
    command.current_dir(runs.0.path(""));
    command.env("TMPDIR", "~").env("HOME", runs.0.path("home"));

    let output = command.output().expect("it runs");

    assert!(output.status.success(), "{output:?}");
    assert_eq!(runs.files(), [runs.0.path("~")]);
}

#[test]
fn a_killed_node_starts_again_after_a_rebuild_has_removed_the_program() {
    let runs = Runs::new();
    // The topic, and with it the first fault, comes only after the removal.
    let script = r#"cp "$THALWEG" "$TMPDIR/copy" &&
        exec "$TMPDIR/copy" run --fault kill --every 300ms -- sh -c '
            rm "$TMPDIR/copy"; "$THALWEG" topic create t; read line'"#;
    let mut command = Command::new("sh");
    command.args(["-c", script]);
    let (mut child, mut lines) = start(runs.configured(command));

    read_until(&mut lines, "started node 1");
    // The next fault waits until the node serves again.
    read_until(&mut lines, "killed node 1");
    writeln!(child.stdin.take().expect("piped")).expect("it reads");

    assert_eq!(await_code(&mut child), Some(0));
    runs.assert_nothing_is_left();
}

/// Writes one record before each of three faults and reads all back. Returns the partitions whose
/// leaders were disturbed.
fn write_under_faults(nodes: u16, fault: &str, verb: &str, seed: u64) -> Vec<String> {
    let runs = Runs::new();
    let flags = format!("--nodes {nodes} --topic t:12 --fault {fault} --every 300ms --seed {seed}");
    let script = "while read line; do \
            until echo $line | $THALWEG produce t --partition 0; do :; done; done; \
        until $THALWEG consume t --from-beginning --until-end; do :; done";
    let (mut child, mut lines) = runs.start(&flags, script);
    let mut input = child.stdin.take().expect("piped");
    let partitions = ["one", "two", "three"].map(|record| {
        writeln!(input, "{record}").expect("it reads");
        let line = read_until(&mut lines, &format!(" s: {verb} node "));
        line.rsplit(' ').next().expect("a word").to_owned()
    });
    drop(input);

    let rest = Vec::from_iter(lines);
    assert_eq!(await_code(&mut child), Some(0), "{rest:?}");
    for record in ["one", "two", "three"] {
        assert!(rest.iter().any(|it| it == record), "{record}: {rest:?}");
    }
    let last = rest.last().expect("a line");
    assert!(last.ends_with(" faults were injected"), "{rest:?}");
    runs.assert_nothing_is_left();
    partitions.into()
}

#[test]
fn records_survive_each_fault_and_a_seed_repeats_its_partitions() {
    let killed = write_under_faults(1, "kill", "killed", 7);

    assert_eq!(write_under_faults(3, "restart", "terminated", 7), killed);
    assert_ne!(write_under_faults(3, "pause", "paused", 8), killed);
}

#[test]
fn a_run_that_ends_before_its_first_fault_says_so() {
    let output = Runs::new().run("--fault kill --every 1h", "true");

    assert!(output.status.success(), "{output:?}");
    assert!(text(&output.stderr).contains("no fault was injected"));
}
