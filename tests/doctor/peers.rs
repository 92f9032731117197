//! The other nodes of a cluster: found, asked, and told apart by their secret and their number.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use super::support::{Scratch, system, wait_for};
use super::{Said, ask, doctor, free_port, free_ports};

/// The first of two nodes, which waits for the other.
struct Node {
    child: Child,
    list: String,
    /// Where clients find it.
    listen: String,
}

impl Drop for Node {
    fn drop(&mut self) {
        // It is ours, and may have ended.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn secret(path: &Path, words: &str) -> String {
    fs::write(path, words).expect("written");
    fs::set_permissions(path, Permissions::from_mode(0o600)).expect("it is ours");
    path.display().to_string()
}

impl Node {
    /// `flags` are for the node and for the doctor.
    fn start(scratch: &Scratch, flags: &[&str]) -> Self {
        let free = free_ports(3).expect("they are free");
        let [listen, own, other] = [0, 1, 2].map(|it| format!("127.0.0.1:{}", free[it].port()));
        let list = format!("{own},{other}");
        let mut command = Command::new(env!("CARGO_BIN_EXE_thalweg"));
        command.args(["serve", "--dev", "--cores", "1", "--listen", &listen]);
        command.args(["--node-id", "1", "--peers", &list]);
        command.args(flags).arg("--data-dir");
        command.arg(scratch.path("node"));
        command.stdin(Stdio::null()).stdout(Stdio::null());
        command.stderr(Stdio::null());
        system::die_with_parent(&mut command);
        let child = command.spawn().expect("it can be started");
        let node = Self {
            child,
            list,
            listen,
        };
        wait_for("a node that answers", || {
            let said = node.asked(scratch, flags);
            (said.state("peer") == "ok").then_some(())
        });
        node
    }

    fn asked(&self, scratch: &Scratch, flags: &[&str]) -> Said {
        let all = [&["--peers", &self.list][..], flags].concat();
        ask(doctor(&scratch.path("data"), &all))
    }
}

#[test]
fn a_node_with_another_secret_or_another_list_is_found_out_and_one_that_is_down_is_told() {
    let scratch = Scratch::new("doctor-peers");
    let same = secret(&scratch.path("same"), "a secret\n");
    let other = secret(&scratch.path("other"), "another");
    let node = Node::start(&scratch, &["--peer-secret-file", &same]);

    let said = node.asked(&scratch, &["--peer-secret-file", &same]);
    assert!(said.finding("peer").1.contains("has the same secret"));
    assert_eq!(said.state("secret"), "ok");
    let findings = said.json["findings"].as_array().expect("an array").iter();
    let down = findings.filter(|own| own["what"] == "peer").nth(1);
    let down = down.expect("the other node");
    assert_eq!(down["state"], "advice", "{down}");

    let said = node.asked(&scratch, &["--peer-secret-file", &other]);
    said.problem("peer", "another secret");

    let (first, second) = node.list.split_once(',').expect("two");
    let turned = format!("{second},{first}");
    let mut flags = vec!["--peer-secret-file", &same, "--peers", &turned];
    let said = ask(doctor(&scratch.path("data"), &flags));
    let findings = said.json["findings"].as_array().expect("an array");
    let refused = |own: &&serde_json::Value| own["found"].to_string().contains("refuses node");
    assert!(findings.iter().any(|own| refused(&own)), "{}", said.json);

    let moved = format!("{first},127.0.0.1:{}", free_port());
    flags = vec!["--peer-secret-file", &same, "--peers", &moved];
    let said = ask(doctor(&scratch.path("data"), &flags));
    said.problem(
        "peer",
        &format!("another list: node 2 is at {second} there"),
    );

    flags = vec!["--node-id", "2000", "--peer-secret-file", &same];
    let said = node.asked(&scratch, &flags);
    let text = said.json.to_string();
    assert!(
        text.contains("node 2 is this one, and does not run"),
        "{text}"
    );
}

#[test]
fn a_secret_that_others_can_read_and_a_name_that_nobody_knows_are_found() {
    let scratch = Scratch::new("doctor-secret");
    let file = scratch.path("secret");
    let path = secret(&file, "a secret");
    fs::set_permissions(&file, Permissions::from_mode(0o644)).expect("it is ours");
    let config = scratch.path("broker.toml");
    let list = format!("no-such-host.invalid:9192,127.0.0.1:{}", free_port());
    let text = format!("peers = \"{list}\"\npeer-secret-file = \"{path}\"\nnode-id = 2\n");
    fs::write(&config, text).expect("written");
    let config = config.display().to_string();

    let said = ask(doctor(&scratch.path("data"), &["--config", &config]));

    let fix = said.fix(("advice", "secret"), "others can read");
    assert!(fix.starts_with("chmod "), "{fix}");
    said.problem("peer", "node 1, no-such-host.invalid:9192");

    let missing = scratch.path("nothing").display().to_string();
    let flags = ["--config", &config, "--peer-secret-file", &missing];
    let said = ask(doctor(&scratch.path("data"), &flags));
    said.problem("secret", &missing);
}

#[test]
fn a_port_for_clients_in_the_list_is_not_taken_for_a_node_that_refuses() {
    let scratch = Scratch::new("doctor-client-port");
    let node = Node::start(&scratch, &[]);
    let list = format!("{},127.0.0.1:{}", node.listen, free_port());

    let said = ask(doctor(&scratch.path("data"), &["--peers", &list]));

    said.problem("peer", "seems not to be a port for peers");
}

#[test]
fn a_secret_that_only_one_side_has_is_not_called_another() {
    let (one, other) = (Scratch::new("doctor-with"), Scratch::new("doctor-without"));
    let file = secret(&one.path("secret"), "a secret");
    let flags = ["--peer-secret-file", &file];
    let (with, without) = (Node::start(&one, &flags), Node::start(&other, &[]));

    let left_out = with.asked(&one, &[]);
    let needless = without.asked(&other, &flags);

    let fix = left_out.problem("peer", "none was given");
    assert!(fix.contains("--peer-secret-file"), "{fix}");
    needless.problem("peer", "it has no secret");
}
