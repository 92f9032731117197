//! Tests clusters with Kafka's separate controllers and brokers, and the defaults of joined nodes.

use std::process::{Child, Command, Stdio};

use serde_json::Value;
use thalweg_runtime::probe::free_ports;

use crate::support::{Scratch, system, wait_for};

const THALWEG: &str = env!("CARGO_BIN_EXE_thalweg");

/// Processes with the node ids from 1 on. Each has one port in its configuration.
struct Processes {
    scratch: Scratch,
    ports: Vec<u16>,
    running: Vec<(usize, Child)>,
}

impl Processes {
    fn new(name: &str) -> Self {
        let free = free_ports(7).expect("they are free");
        Self {
            scratch: Scratch::new(name),
            ports: free.iter().map(|it| it.port()).collect(),
            running: Vec::new(),
        }
    }

    fn address(&self, node: usize) -> String {
        format!("127.0.0.1:{}", self.ports[node])
    }

    /// Starts a node with variables like those of Apache's examples, given without `KAFKA_`.
    fn start(&mut self, node: usize, variables: &str) {
        let mut command = Command::new(THALWEG);
        command.args("serve --cores 1 --dev --config-from-env --data-dir".split(' '));
        command.arg(self.scratch.path(&format!("node-{node}")));
        let variables = format!("NODE_ID={node} CONTROLLER_LISTENER_NAMES=CONTROLLER {variables}");
        for (name, value) in variables.split(' ').filter_map(|it| it.split_once('=')) {
            command.env(format!("KAFKA_{name}"), value);
        }
        command.stdin(Stdio::null()).stdout(Stdio::null());
        system::die_with_parent(command.stderr(Stdio::null()));
        let process = command.spawn().expect("it starts");
        self.running.push((node, process));
    }

    fn start_as(&mut self, node: usize, role: &str, list: &str) {
        let name = if role == "broker" {
            "PLAINTEXT"
        } else {
            "CONTROLLER"
        };
        let listeners = format!("LISTENERS={name}://{}", self.address(node));
        self.start(node, &format!("PROCESS_ROLES={role} {listeners} {list}"));
    }

    fn kill(&mut self, node: usize) {
        for (_, mut process) in self.running.extract_if(.., |it| it.0 == node) {
            let _ = process.kill();
            let _ = process.wait();
        }
    }

    /// Runs a command at a node, and returns its output once it succeeds.
    fn run(&self, node: usize, command: &str) -> String {
        wait_for(command, || {
            let mut client = Command::new(THALWEG);
            client.args(command.split(' '));
            let output = (client.args(["--bootstrap-server", &self.address(node)])).output();
            let output = output.ok().filter(|it| it.status.success())?;
            String::from_utf8(output.stdout).ok()
        })
    }

    /// Waits for a healthy cluster of this size. Returns each node's roles, vote and replicas.
    fn await_nodes(&self, at: usize, count: usize) -> Vec<String> {
        wait_for("all nodes", || {
            let status = self.run(at, "cluster status --check --output json");
            let status: Value = serde_json::from_str(&status).expect("JSON");
            let shown = |it: &Value| {
                let roles = it["roles"].as_str().expect("text");
                format!("{roles} {} {}", it["has_vote"], it["replicas"])
            };
            let nodes = status["nodes"].as_array().filter(|it| it.len() == count)?;
            Some(nodes.iter().map(shown).collect())
        })
    }
}

impl Drop for Processes {
    fn drop(&mut self) {
        (0..self.ports.len()).for_each(|node| self.kill(node));
    }
}

#[test]
fn three_brokers_that_start_before_their_three_controllers_form_one_cluster() {
    let mut nodes = Processes::new("separate");
    let voters = [1, 2, 3].map(|node| format!("{node}@{}", nodes.address(node)));
    let list = format!("CONTROLLER_QUORUM_VOTERS={}", voters.join(","));
    (4..=6).for_each(|node| nodes.start_as(node, "broker", &list));
    (1..=3).for_each(|node| nodes.start_as(node, "controller", &list));
    nodes.await_nodes(4, 6);

    nodes.run(6, "topic create orders --partitions 2");
    [1, 4].into_iter().for_each(|node| nodes.kill(node));
    nodes.start_as(4, "broker", &list);
    nodes.run(4, "topic list");
    nodes.start_as(1, "controller", &list);

    let expected = [["controller true 0"; 3], ["broker false 2"; 3]];
    assert_eq!(nodes.await_nodes(4, 6), expected.concat());
}

#[test]
fn one_controller_in_the_bootstrap_servers_has_several_brokers() {
    let mut nodes = Processes::new("one-controller");
    let list = format!("CONTROLLER_QUORUM_BOOTSTRAP_SERVERS={}", nodes.address(1));
    nodes.start_as(1, "controller", &list);
    (2..=3).for_each(|node| nodes.start_as(node, "broker", &list));
    nodes.await_nodes(2, 3);

    nodes.run(3, "topic create orders --partitions 1");

    let expected = ["controller true 0", "broker false 1", "broker false 1"];
    assert_eq!(nodes.await_nodes(3, 3), expected);
}

#[test]
fn a_node_that_has_just_joined_has_the_default_replication_factor_of_its_cluster() {
    let mut nodes = Processes::new("joined-defaults");
    let [first, second, first_peer, second_peer] = [1, 2, 3, 4].map(|it| nodes.address(it));
    nodes.start(1, &format!("LISTENERS={first} PEER_ADDRESS={first_peer}"));
    let joining = format!("LISTENERS={second} PEER_ADDRESS={second_peer} PEER_JOIN={first_peer}");
    nodes.start(2, &joining);
    nodes.await_nodes(1, 2);

    nodes.run(2, "topic create orders --partitions 1");

    let expected = ["broker,controller true 1", "broker,controller false 1"];
    assert_eq!(nodes.await_nodes(2, 2), expected);
}
