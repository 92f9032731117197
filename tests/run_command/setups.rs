//! `thalweg run` with fixed ports, topic configs, security, and unusual temporary directories.

use std::ffi::OsStr;
use std::net::TcpListener;
use std::os::unix::ffi::OsStrExt;

use super::*;
use crate::support::skip;

const AUTHORIZER: &str =
    "--override authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
/// Restarts a node, and reads a record that was written before.
const RESTART: &str = "echo kept | $THALWEG produce t && $THALWEG fault restart --leader-of t:0 && \
    $THALWEG consume t --from-beginning --until-end | grep kept";

fn succeeded(output: &Output) -> String {
    assert!(output.status.success(), "{output:?}");
    text(&output.stdout)
}

#[test]
fn the_nodes_take_consecutive_ports_from_the_given_one_and_keep_them_after_a_restart() {
    let script = format!("{RESTART} && echo $KAFKA_BOOTSTRAP_SERVERS");

    // Another test may take a port before the run does.
    let (first, output) = wait_for("three free ports", || {
        let first = thalweg_runtime::probe::free_ports(3).expect("ports")[0].port();
        let output = Runs::new().run(&format!("--nodes 3 --port {first} --topic t"), &script);
        (!text(&output.stderr).contains("in use")).then_some((first, output))
    });

    let addresses = [0, 1, 2].map(|it| format!("127.0.0.1:{}", first + it));
    assert_eq!(
        succeeded(&output).lines().last(),
        Some(&*addresses.join(","))
    );
}

#[test]
fn a_port_in_use_is_named_before_anything_starts() {
    let runs = Runs::new();
    let taken = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = taken.local_addr().expect("an address");

    let output = runs.run(&format!("--port {}", address.port()), "true");

    assert_eq!(output.status.code(), Some(125));
    assert!(text(&output.stderr).contains(&format!("cannot listen on {address}")));
    runs.assert_nothing_is_left();
}

#[test]
fn a_topic_may_be_any_entry_of_create_topics() {
    let flags = "--topic state:1:1:compact,delete,b:2:-1:retention.ms=1h --topic c:3";
    let script = "$THALWEG config describe --topic state && $THALWEG config describe --topic b && \
        $THALWEG topic describe --output json";

    let output = succeeded(&Runs::new().run(flags, script));

    assert!(
        output.contains("compact,delete") && output.contains("3600000"),
        "{output}"
    );
    assert_eq!(output.matches("\"leader\"").count(), 6, "{output}");
}

#[test]
fn an_authorizer_denies_the_command_but_neither_the_topics_nor_the_faults() {
    let script = "$THALWEG fault restart --leader-of t:0 && ! echo x | $THALWEG produce t 2>&1";

    let output = Runs::new().run(&format!("--nodes 3 --topic t:1:3 {AUTHORIZER}"), script);

    assert!(
        succeeded(&output).contains("Write on the topic"),
        "{output:?}"
    );
}

#[test]
fn with_sasl_the_command_needs_its_login_and_relative_paths_start_at_its_directory() {
    for nodes in [1, 3] {
        let runs = Runs::new();
        fs::write(runs.0.path("users"), "alice=secret\n").expect("a file");
        let login = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-256\n\
            sasl.username=alice\nsasl.password=secret\n";
        fs::write(runs.0.path("login"), login).expect("a file");
        let flags = format!(
            "--nodes {nodes} --topic t {AUTHORIZER} --override super.users=User:alice \
             --override listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT \
             --override sasl.enabled.mechanisms=SCRAM-SHA-256 \
             --override sasl.initial.users.file=users"
        );
        let script =
            format!("! $THALWEG topic list && export THALWEG_COMMAND_CONFIG=login && {RESTART}");

        let output = runs
            .command(&flags, &script)
            .current_dir(runs.0.path(""))
            .output();

        succeeded(&output.expect("it runs"));
    }
}

#[test]
fn any_name_of_a_temporary_directory_works_and_nothing_is_written_beside_it() {
    let long = "long".repeat(50);
    for name in [
        b"os=linux,jdk=17",
        &b"a #b ${c}"[..],
        b"\xff",
        long.as_bytes(),
    ] {
        let runs = Runs::new();
        let directory = runs.0.path("").join(OsStr::from_bytes(name));
        fs::create_dir(&directory).expect("ours");
        let script = format!("{RESTART} && test -d \"$TMPDIR\"/thalweg-run-*/node-1");
        let mut command = runs.command(
            &format!("--topic t {AUTHORIZER} --override super.users=User:ANONYMOUS"),
            &script,
        );
        command
            .current_dir(runs.0.path(""))
            .env("TMPDIR", &directory);

        succeeded(&command.output().expect("it runs"));

        assert_eq!(fs::read_dir(&directory).expect("ours").count(), 0);
        assert_eq!(runs.files(), [directory]);
    }
}

#[test]
fn too_little_space_is_refused_at_the_start_and_reported_later() {
    if !skip::is_root("a run on a small disk", "mount one") {
        return;
    }
    let runs = Runs::new();
    let start_on = |size: &str| {
        let script = r#"mount -t tmpfs -o size=$0 none "$TMPDIR" && exec $THALWEG run -- sh -c '
            echo x | $THALWEG produce t; head -c 30M /dev/zero >"$TMPDIR/other"; cat'"#;
        let mut command = Command::new("unshare");
        command.args(["--mount", "sh", "-c", script, size]);
        start(runs.configured(command))
    };

    let (mut child, mut lines) = start_on("64m");
    read_until(&mut lines, "need 112 MiB of free space");
    assert_eq!(await_code(&mut child), Some(125));

    let (mut child, mut lines) = start_on("120m");
    read_until(
        &mut lines,
        "thalweg run: the brokers need 80 MiB of free space",
    );
    drop(child.stdin.take());
    assert_eq!(await_code(&mut child), Some(0));
}

#[test]
fn an_empty_tmpdir_counts_as_unset() {
    let runs = Runs::new();

    let output = runs
        .command("", "echo $THALWEG_RUN_DIR")
        .env("TMPDIR", "")
        .output();

    assert!(succeeded(&output.expect("it runs")).starts_with("/tmp/thalweg-run-"));
}

#[test]
fn the_command_gets_exactly_its_own_words() {
    let words = [
        "--bootstrap-server",
        "a:1",
        "--port",
        "1",
        "-t",
        "--",
        "--list",
    ];

    let output = Runs::new()
        .command("", "echo \"$*\"")
        .arg("sh")
        .args(words)
        .output();

    assert_eq!(succeeded(&output.expect("it runs")).trim(), words.join(" "));
}
