//! Tests how `doctor` probes cluster peers and checks their secret and node id.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use super::{DoctorReport, doctor, free_port, free_ports, run_doctor};
use crate::support::{Scratch, system, wait_for};

/// The first of two nodes, which waits for the other.
struct Node {
    child: Child,
    list: String,
    /// The node's client address.
    listen: String,
}

impl Drop for Node {
    fn drop(&mut self) {
        // The process may already have exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn secret(path: &Path, text: &str) -> String {
    fs::write(path, text).expect("written");
    fs::set_permissions(path, Permissions::from_mode(0o600)).expect("it is ours");
    path.display().to_string()
}

impl Node {
    /// Starts the node and waits until `doctor` reaches it. Both commands get `flags`.
    fn start(scratch: &Scratch, flags: &[&str]) -> Self {
        let free = free_ports(3).expect("they are free");
        let [listen, local, other] = [0, 1, 2].map(|it| format!("127.0.0.1:{}", free[it].port()));
        let list = format!("{local},{other}");
        let mut command = Command::new(env!("CARGO_BIN_EXE_thalweg"));
        command.args(["serve", "--dev", "--cores", "1", "--listen", &listen]);
        command.args(["--node-id", "1", "--peers", &list]);
        command.args(flags).arg("--data-dir");
        command.arg(scratch.path("node"));
        command.stdin(Stdio::null()).stdout(Stdio::null());
        command.stderr(Stdio::null());
        system::die_with_parent(&mut command);
        let child = command.spawn().expect("spawn failed");
        let node = Self {
            child,
            list,
            listen,
        };
        wait_for("a node that answers", || {
            let report = node.diagnose(scratch, flags);
            (report.state("peer") == "ok").then_some(())
        });
        node
    }

    fn diagnose(&self, scratch: &Scratch, flags: &[&str]) -> DoctorReport {
        let all = [&["--peers", &self.list][..], flags].concat();
        run_doctor(doctor(&scratch.path("data"), &all))
    }
}

#[test]
fn a_peer_that_is_down_or_has_another_secret_or_peer_list_is_reported() {
    let scratch = Scratch::new("doctor-peers");
    let same = secret(&scratch.path("same"), "a secret\n");
    let other = secret(&scratch.path("other"), "another");
    let node = Node::start(&scratch, &["--peer-secret-file", &same]);

    let report = node.diagnose(&scratch, &["--peer-secret-file", &same]);
    assert!(report.finding("peer").1.contains("has the same secret"));
    assert_eq!(report.state("secret"), "ok");
    let findings = report.json["findings"].as_array().expect("an array").iter();
    let down = findings.filter(|finding| finding["what"] == "peer").nth(1);
    let down = down.expect("the other node");
    assert_eq!(down["state"], "advice", "{down}");

    let report = node.diagnose(&scratch, &["--peer-secret-file", &other]);
    report.problem("peer", "another secret");

    let (first, second) = node.list.split_once(',').expect("two");
    let reversed = format!("{second},{first}");
    let mut flags = vec!["--peer-secret-file", &same, "--peers", &reversed];
    let report = run_doctor(doctor(&scratch.path("data"), &flags));
    let findings = report.json["findings"].as_array().expect("an array");
    let refused =
        |finding: &&serde_json::Value| finding["found"].to_string().contains("refuses node");
    assert!(
        findings.iter().any(|finding| refused(&finding)),
        "{}",
        report.json
    );

    let moved = format!("{first},127.0.0.1:{}", free_port());
    flags = vec!["--peer-secret-file", &same, "--peers", &moved];
    let report = run_doctor(doctor(&scratch.path("data"), &flags));
    report.problem(
        "peer",
        &format!("another list: node 2 is at {second} there"),
    );

    flags = vec!["--node-id", "2000", "--peer-secret-file", &same];
    let report = node.diagnose(&scratch, &flags);
    let text = report.json.to_string();
    assert!(
        text.contains("node 2 is this one, and does not run"),
        "{text}"
    );
}

#[test]
fn a_world_readable_secret_and_an_unresolvable_peer_are_reported() {
    let scratch = Scratch::new("doctor-secret");
    let file = scratch.path("secret");
    let path = secret(&file, "a secret");
    fs::set_permissions(&file, Permissions::from_mode(0o644)).expect("it is ours");
    let config = scratch.path("broker.toml");
    let list = format!("no-such-host.invalid:9192,127.0.0.1:{}", free_port());
    let text = format!("peers = \"{list}\"\npeer-secret-file = \"{path}\"\nnode-id = 2\n");
    fs::write(&config, text).expect("written");
    let config = config.display().to_string();

    let report = run_doctor(doctor(&scratch.path("data"), &["--config", &config]));

    let fix = report.fix(("advice", "secret"), "others can read");
    assert!(fix.starts_with("chmod "), "{fix}");
    report.problem("peer", "node 1, no-such-host.invalid:9192");

    let missing = scratch.path("nothing").display().to_string();
    let flags = ["--config", &config, "--peer-secret-file", &missing];
    let report = run_doctor(doctor(&scratch.path("data"), &flags));
    report.problem("secret", &missing);
}

#[test]
fn a_client_port_in_the_peer_list_is_recognized() {
    let scratch = Scratch::new("doctor-client-port");
    let node = Node::start(&scratch, &[]);
    let list = format!("{},127.0.0.1:{}", node.listen, free_port());

    let report = run_doctor(doctor(&scratch.path("data"), &["--peers", &list]));

    report.problem("peer", "seems not to be a port for peers");
}

#[test]
fn a_missing_secret_is_not_reported_as_a_mismatch() {
    let (one, other) = (Scratch::new("doctor-with"), Scratch::new("doctor-without"));
    let file = secret(&one.path("secret"), "a secret");
    let flags = ["--peer-secret-file", &file];
    let (with, without) = (Node::start(&one, &flags), Node::start(&other, &[]));

    let left_out = with.diagnose(&one, &[]);
    let needless = without.diagnose(&other, &flags);

    let fix = left_out.problem("peer", "none was given");
    assert!(fix.contains("--peer-secret-file"), "{fix}");
    needless.problem("peer", "it has no secret");
}
