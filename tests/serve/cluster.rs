//! Tests a three-node cluster: replication of acknowledged records, leader failover, and catch-up
//! of a restarted node, even with an empty disk.

use std::io::Write;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use thalweg_runtime::probe::free_ports;

use crate::support::{Scratch, system, wait_for};

const THALWEG: &str = env!("CARGO_BIN_EXE_thalweg");

pub struct Nodes {
    scratch: Scratch,
    /// The client, peer and metrics ports, each indexed by node.
    pub ports: [[u16; 3]; 3],
    processes: [Option<Child>; 3],
}

impl Nodes {
    pub fn start(name: &str) -> Self {
        let mut nodes = Self::down(name);
        (0..3).for_each(|node| nodes.start_node(node));
        nodes
    }

    /// Allocates a cluster without starting any node.
    pub fn down(name: &str) -> Self {
        Self {
            scratch: Scratch::new(name),
            ports: [(); 3].map(|()| {
                let free = free_ports(3).expect("three are free");
                [0, 1, 2].map(|node| free[node].port())
            }),
            processes: [None, None, None],
        }
    }

    pub fn data(&self, node: usize) -> PathBuf {
        self.scratch.path(&format!("node-{node}"))
    }

    /// Returns the file with the output of the node's last process.
    fn log(&self, node: usize) -> PathBuf {
        self.scratch.path(&format!("node-{node}.log"))
    }

    pub fn start_node(&mut self, node: usize) {
        self.start_with_peers(node, &[]);
    }

    pub fn start_with_peers(&mut self, node: usize, flags: &[&str]) {
        let peers = self.ports[1].map(|port| format!("127.0.0.1:{port}"));
        self.start_with(node, &[&["--peers", &peers.join(",")], flags].concat());
    }

    fn start_with(&mut self, node: usize, flags: &[&str]) {
        let [clients, _, metrics] = self.ports;
        // An existing data directory already records its node id.
        let number = (node + 1).to_string();
        let number = ["--node-id", &number];
        let number = if self.data(node).exists() {
            &[][..]
        } else {
            &number
        };
        let listen = format!("127.0.0.1:{}", clients[node]);
        let metrics = format!("127.0.0.1:{}", metrics[node]);
        let addresses = ["--listen", &listen, "--metrics", &metrics];
        self.spawn(node, &[flags, number, &addresses].concat());
    }

    /// Starts a node with a Kafka config file for combined broker and controller mode.
    fn start_as_kafka(&mut self, node: usize) {
        let [clients, others, _] = self.ports;
        let voters = [0, 1, 2].map(|it| format!("{}@localhost:{}", it + 1, others[it]));
        let text = format!(
            "process.roles=broker,controller\nnode.id={}\ncontroller.quorum.voters={}\n\
             listeners=PLAINTEXT://127.0.0.1:{},CONTROLLER://127.0.0.1:{}\n\
             controller.listener.names=CONTROLLER\ninter.broker.listener.name=PLAINTEXT\n\
             listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT\n",
            node + 1,
            voters.join(","),
            clients[node],
            others[node],
        );
        let file = self.scratch.path(&format!("{node}.properties"));
        std::fs::write(&file, text).expect("written");
        self.spawn(node, &["--config", file.to_str().expect("text")]);
    }

    fn spawn(&mut self, node: usize, flags: &[&str]) {
        let mut command = Command::new(THALWEG);
        command
            .args(["serve", "--cores", "1", "--dev"])
            .args(flags)
            .arg("--data-dir")
            .arg(self.data(node));
        let log = std::fs::File::create(self.log(node)).expect("a scratch file");
        command
            .stdin(Stdio::null())
            .stdout(log.try_clone().expect("a descriptor"))
            .stderr(log);
        system::die_with_parent(&mut command);
        self.processes[node] = Some(command.spawn().expect("it starts"));
    }

    pub fn kill(&mut self, node: usize) {
        let mut process = self.processes[node].take().expect("it runs");
        process.kill().expect("it is ours");
        process.wait().expect("it ends");
    }

    pub fn stop(&mut self, node: usize) {
        let mut process = self.processes[node].take().expect("it runs");
        system::terminate(process.id());
        assert!(process.wait().expect("it ends").success());
    }

    /// Runs a client command against the cluster. Returns its stdout, or `None` on failure.
    pub fn run(&self, command: &str, input: &str) -> Option<String> {
        self.try_run(command, input).ok()
    }

    /// Runs a client command against the cluster. Returns its stdout, or its stderr as the error.
    pub fn try_run(&self, command: &str, input: &str) -> Result<String, String> {
        let servers = self.ports[0]
            .map(|port| format!("127.0.0.1:{port}"))
            .join(",");
        let mut child = Command::new(THALWEG)
            .args(command.split(' '))
            .args(["--bootstrap-server", &servers])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .expect("it starts");
        let mut stdin = child.stdin.take().expect("it was piped");
        stdin.write_all(input.as_bytes()).expect("it reads");
        drop(stdin);
        let output = child.wait_with_output().expect("it ends");
        let text = |message| String::from_utf8(message).expect("text");
        if output.status.success() {
            Ok(text(output.stdout))
        } else {
            Err(text(output.stderr))
        }
    }

    /// Waits until all ISRs are full and all nodes are voters, so that any one node may fail.
    pub fn await_healthy(&self) {
        wait_for("any node may stop", || {
            let status = self.run("cluster status", "")?;
            let may_stop = status.split_once("may stop now: ")?.1;
            (may_stop.split(", ").count() == 3).then_some(())
        });
    }

    pub fn produce(&self, from: u32, until: u32) {
        let lines: String = (from..until).map(|number| format!("{number}\n")).collect();
        if let Err(message) = self.try_run("produce orders", &lines) {
            let status = self.try_run("cluster status", "");
            let logs =
                [0, 1, 2].map(|it| std::fs::read_to_string(self.log(it)).unwrap_or_default());
            let logs = logs.join("\n");
            panic!("records from {from} on are not all acknowledged: {message}{status:?}\n{logs}");
        }
    }

    fn check(&self, until: u32) {
        let read = self.try_run("consume orders --from-beginning --until-end", "");
        let read = read.unwrap_or_else(|message| panic!("not all can be read: {message}"));
        let mut read: Vec<u32> = read
            .lines()
            .map(|line| line.parse().expect("a number"))
            .collect();
        read.sort_unstable();
        assert_eq!(read, (0..until).collect::<Vec<_>>(), "each once");
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        for process in self.processes.iter_mut().flatten() {
            let _ = process.kill();
            let _ = process.wait();
        }
    }
}

#[test]
fn a_cluster_of_three_loses_nothing_while_its_nodes_come_and_go() {
    let mut nodes = Nodes::start("cluster");
    wait_for("the cluster", || {
        nodes.run("topic create orders --partitions 6", "")
    });
    nodes.await_healthy();
    nodes.produce(0, 1_000);

    // The first node is also the controller.
    nodes.kill(0);
    nodes.produce(1_000, 2_000);
    nodes.check(2_000);
    nodes.start_node(0);
    nodes.await_healthy();

    nodes.stop(1);
    nodes.produce(2_000, 3_000);
    nodes.start_node(1);
    nodes.await_healthy();

    nodes.kill(2);
    std::fs::remove_dir_all(nodes.data(2)).expect("it is there");
    nodes.start_node(2);
    nodes.await_healthy();
    nodes.produce(3_000, 3_100);

    // Kill all nodes at once. Acknowledged records must already be on disk.
    (0..3).for_each(|node| nodes.kill(node));
    (0..3).for_each(|node| nodes.start_node(node));
    nodes.await_healthy();
    nodes.check(3_100);
    (0..3).for_each(|node| nodes.stop(node));
}

#[test]
fn three_files_for_kafka_in_combined_mode_make_one_cluster() {
    let mut nodes = Nodes::down("as-kafka");
    (0..3).for_each(|node| nodes.start_as_kafka(node));

    wait_for("the cluster", || {
        nodes.run("topic create orders --partitions 6", "")
    });
    nodes.await_healthy();
    nodes.produce(0, 1_000);
    nodes.kill(1);
    nodes.produce(1_000, 2_000);
    nodes.check(2_000);
}

#[test]
fn a_topic_of_a_single_node_is_copied_to_two_more_and_survives_it() {
    let mut nodes = Nodes::down("replicate");
    nodes.start_with(0, &[]);
    wait_for("the first node", || {
        nodes.run("topic create orders --partitions 6", "")
    });
    nodes.produce(0, 1_000);
    nodes.stop(0);
    (0..3).for_each(|node| nodes.start_node(node));
    wait_for("a cluster with a topic on one node", || {
        let status = nodes.run("cluster status", "")?;
        status
            .contains("depend on node 1: orders 0-5")
            .then_some(())
    });

    let report = wait_for("the others", || nodes.run("topic replicate orders", ""));
    nodes.produce(1_000, 2_000);
    nodes.await_healthy();
    let refused = nodes.try_run("topic replicate orders --replicas 4", "");
    let again = nodes.run("topic replicate orders", "");

    let refused = refused.expect_err("there are three");
    assert!(
        refused.contains("4 replicas need as many nodes"),
        "{refused}"
    );
    assert!(
        report.starts_with("Topic orders gets 3 replicas."),
        "{report}"
    );
    let already = "Topic orders has 3 replicas already.\n";
    assert_eq!(again.as_deref(), Some(already));
    nodes.kill(0);
    nodes.produce(2_000, 3_000);
    nodes.check(3_000);
}

/// Starts a cluster of one node, and returns it with the peer addresses of two nodes.
fn alone(name: &str) -> (Nodes, [String; 2]) {
    let mut nodes = Nodes::down(name);
    let [first, second, _] = nodes.ports[1].map(|port| format!("127.0.0.1:{port}"));
    nodes.start_with(0, &["--peer-address", &first]);
    wait_for("the first node", || nodes.run("cluster status", ""));
    (nodes, [first, second])
}

impl Nodes {
    /// Stops a node once it has created its journal.
    fn stop_when_started(&mut self, node: usize) {
        wait_for("the node's journal", || {
            let mut files = std::fs::read_dir(self.data(node).join("shard-0")).ok()?;
            files.next().map(drop)
        });
        self.stop(node);
    }

    fn await_log(&self, node: usize, text: &str) {
        wait_for(text, || {
            let log = std::fs::read_to_string(self.log(node)).ok()?;
            log.contains(text).then_some(())
        });
    }
}

#[test]
fn a_node_does_not_join_under_a_members_id_that_is_left_from_a_wrong_list() {
    let (mut nodes, [first, second]) = alone("leftover-id");
    let wrong = format!("{second},127.0.0.1:{}", nodes.ports[1][2]);
    let listen = format!("127.0.0.1:{}", nodes.ports[0][1]);
    nodes.spawn(
        1,
        &["--peers", &wrong, "--node-id", "1", "--listen", &listen],
    );
    nodes.stop_when_started(1);

    nodes.start_with(1, &["--join", &first, "--peer-address", &second]);

    nodes.await_log(1, "joined no cluster: empty the directory");
}

#[test]
fn a_node_of_another_cluster_says_that_it_must_be_emptied_to_join() {
    let (mut nodes, [first, second]) = alone("other-cluster");
    nodes.start_with(1, &["--peer-address", &second]);
    nodes.await_log(1, "started in");
    nodes.stop(1);

    nodes.start_with(1, &["--join", &first, "--peer-address", &second]);

    nodes.await_log(1, "stop this node and empty the directory");
}

#[test]
fn a_node_that_first_had_a_wrong_list_of_peers_joins_and_can_change_its_address() {
    let (mut nodes, [first, second]) = alone("wrong-list");
    nodes.start_node(1);
    nodes.stop_when_started(1);

    nodes.start_with(1, &["--join", &first, "--peer-address", &second]);

    let address = format!("127.0.0.1:{}", nodes.ports[0][1]);
    wait_for("the second node", || {
        let status = nodes.run("cluster status", "")?;
        status.contains(&address).then_some(())
    });
    nodes.await_log(1, "started in");
    nodes.stop(1);

    let moved = format!("127.0.0.1:{}", nodes.ports[1][2]);
    nodes.start_with(1, &["--join", &first, "--peer-address", &moved]);

    nodes.await_log(1, "started in");
    let log = std::fs::read_to_string(nodes.log(1)).expect("it has logged");
    assert!(!log.contains("another cluster"), "{log}");
}

#[test]
fn unreplicated_partitions_return_when_the_disk_that_their_node_started_without_does() {
    let mut nodes = Nodes::start("unmounted");
    nodes.await_healthy();
    let create = "topic create orders --partitions 3 --replication-factor 1";
    nodes.try_run(create, "").expect("all nodes run");
    nodes.produce(0, 1_000);
    nodes.stop(0);
    let disk = nodes.scratch.path("disk");
    std::fs::rename(nodes.data(0), &disk).expect("it is there");
    nodes.start_node(0);
    wait_for("the node without its disk", || {
        let status = nodes.try_run("cluster elect --topic orders", "");
        let status = status.unwrap_or_else(|message| message);
        status.contains("no known node").then_some(())
    });

    nodes.stop(0);
    std::fs::remove_dir_all(nodes.data(0)).expect("it is there");
    std::fs::rename(&disk, nodes.data(0)).expect("it is there");
    nodes.start_node(0);

    wait_for("a leader", || nodes.run("cluster status", ""));
    nodes.check(1_000);
}

#[test]
fn a_node_can_be_emptied_once_its_topic_has_a_lower_replication_factor() {
    let mut nodes = Nodes::start("fewer");
    wait_for("the cluster", || {
        nodes.run("topic create orders --partitions 6", "")
    });
    nodes.await_healthy();
    nodes.produce(0, 1_000);
    let consume = "consume orders --group readers --from-beginning --until-end";
    nodes.try_run(consume, "").expect("all nodes run");

    let refused = nodes.try_run("cluster remove-node 3 --keep", "");
    let fewer = nodes.try_run("topic replicate orders --replicas 2", "");
    nodes
        .try_run("cluster status --wait", "")
        .expect("the moves end");
    let emptied = nodes.try_run("cluster remove-node 3 --keep", "");

    let refused = refused.expect_err("no node can take a replica");
    assert!(refused.contains("its replicas of orders 0-5"), "{refused}");
    assert!(!refused.contains("__consumer_offsets"), "{refused}");
    let fewer = fewer.expect("it is possible");
    assert!(fewer.starts_with("Topic orders keeps 2 of its"), "{fewer}");
    assert_eq!(emptied.as_deref(), Ok("Node 3 has no replicas.\n"));
    nodes.kill(2);
    nodes.produce(1_000, 2_000);
    nodes.check(2_000);
    let resumed = nodes
        .try_run(consume, "")
        .expect("the group has its offsets");
    assert_eq!(resumed.lines().count(), 1_000);
}

#[test]
fn a_node_that_takes_replicas_again_gets_its_share_once_balancing_is_on() {
    let mut nodes = Nodes::start("balance");
    nodes.await_healthy();
    let run = |command: &str| nodes.try_run(command, "").expect(command);
    let plan = |flags: &str| {
        let text = run(&format!("cluster balance{flags} --output json"));
        serde_json::from_str::<serde_json::Value>(&text).expect("it is JSON")
    };
    run("cluster balance --off");
    run("cluster remove-node 3 --keep");
    let status = run("cluster status");
    run("topic create orders --partitions 6 --replication-factor 2");
    nodes.produce(0, 1_000);

    run("cluster remove-node 3 --cancel");
    let refused = nodes.try_run("cluster balance --wait 1m", "");
    let (before, after) = (plan(""), plan(" --on --wait 1m"));

    assert!(status.contains("up, cordoned"), "{status}");
    let refused = refused.expect_err("it is off");
    assert!(refused.contains("balance --on"), "{refused}");
    assert_eq!(before["nodes"][2]["replicas"], 0, "{before}");
    assert_eq!(before["moves"][0]["topic"], "orders", "{before}");
    assert_eq!(after["moves"], serde_json::json!([]), "{after}");
    for node in after["nodes"].as_array().expect("it is a list") {
        assert!(node["replicas"] == 4 && node["leads"] == 2, "{after}");
    }
    nodes.kill(0);
    nodes.check(1_000);
}

#[test]
fn cluster_recover_rebuilds_a_cluster_from_its_last_disk() {
    let mut nodes = Nodes::start("recovery");
    wait_for("the cluster", || {
        nodes.run("topic create orders --partitions 6", "")
    });
    nodes.await_healthy();
    nodes.produce(0, 1_000);
    (0..3).for_each(|node| nodes.kill(node));
    for node in [1, 2] {
        std::fs::remove_dir_all(nodes.data(node)).expect("it is there");
        nodes.start_node(node);
    }
    let recover = |nodes: &Nodes, more: &[&str]| {
        let mut command = Command::new(THALWEG);
        command.args(["cluster", "recover", "--data-dir"]);
        let output = command.arg(nodes.data(0)).args(more).output();
        let output = output.expect("it starts");
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).expect("text")
    };

    let report = recover(&nodes, &[]);
    assert!(report.contains("Nothing was changed"), "{report}");
    assert!(
        report.contains("6 partitions were in sync here"),
        "{report}"
    );
    recover(&nodes, &["--execute"]);
    nodes.start_node(0);

    nodes.await_healthy();
    nodes.produce(1_000, 2_000);
    nodes.check(2_000);
}

#[test]
fn cluster_recover_refuses_a_join_that_would_delete_a_topic_unknown_to_the_first_survivor() {
    let mut nodes = Nodes::start("recovery-order");
    nodes.await_healthy();
    nodes.kill(0);
    // An attempt during the failover may take effect although it fails.
    wait_for("a topic", || {
        let created = nodes.try_run("topic create orders", "");
        let created = created.inspect_err(|it| eprintln!("{it}")).ok();
        created.or_else(|| nodes.run("topic describe orders", ""))
    });
    nodes.produce(0, 10);
    (1..3).for_each(|node| nodes.kill(node));
    std::fs::remove_dir_all(nodes.data(2)).expect("it is there");
    let recover = |node: usize, flags: &str| {
        let mut command = Command::new(THALWEG);
        command.args(["cluster", "recover"]).args(flags.split(' '));
        let output = command.arg("--data-dir").arg(nodes.data(node)).output();
        let output = output.expect("it starts");
        let text = String::from_utf8([output.stdout, output.stderr].concat());
        (output.status.code(), text.expect("text"))
    };
    let join_flag = |(_, text): (_, String)| {
        let flags = text.rsplit_once(" DIR ").expect("a command").1;
        flags.trim().trim_end_matches(" --execute").to_owned()
    };

    let to_older = join_flag(recover(0, "--survivor 2 --execute"));

    for flags in [to_older.clone(), format!("{to_older} --execute")] {
        let (code, text) = recover(1, &flags);
        assert!(code == Some(1) && text.contains("is newer"), "{text}");
    }
    let to_newer = join_flag(recover(1, "--survivor 1 --execute"));
    assert_eq!(recover(0, &format!("{to_newer} --execute")).0, Some(0));
    [1, 0, 2].into_iter().for_each(|it| nodes.start_node(it));
    nodes.await_healthy();
    nodes.check(10);
}

#[test]
fn an_unclean_election_previews_the_data_loss() {
    let mut nodes = Nodes::start("unclean");
    let create = "topic create orders --partitions 1 --replication-factor 2 \
                  --config min.insync.replicas=1";
    wait_for("the cluster", || nodes.run("cluster status", ""));
    nodes.await_healthy();
    nodes.try_run(create, "").expect("it is created");
    nodes.produce(0, 10);
    // The first partition of a cluster is on its first two nodes.
    nodes.kill(1);
    nodes.produce(10, 20);
    nodes.kill(0);
    nodes.start_node(1);

    let elect = "cluster elect --topic orders";
    let lossy = |report: &String| report.contains("loses any records from offset 10 on");
    // The status recommends an election only when there is a controller to hold it.
    let recommends = |status: &String| status.contains("thalweg cluster elect");
    wait_for("the advice", || {
        nodes.run("cluster status", "").filter(recommends)
    });
    let shown = wait_for("a candidate", || nodes.run(elect, "").filter(lossy));
    let confirm = shown[shown.rfind("--execute").expect("a command")..].trim_end();
    let epoch = confirm.strip_prefix("--execute --plan orders-0.e");
    let epoch = epoch.and_then(|it| it.strip_suffix(":2@10")).expect(&shown);
    let other_offset = confirm.replace("@10", "@20");
    let other_epoch = confirm.replace(&format!(".e{epoch}"), &format!(".e{epoch}0"));
    for flags in ["--execute", &other_offset, &other_epoch] {
        let refused = nodes.try_run(&format!("{elect} {flags}"), "");
        assert!(refused.is_err_and(|it| it.contains(confirm)), "{flags}");
    }
    assert!(nodes.run(elect, "").is_some_and(|it| lossy(&it)));
    let executed = nodes.try_run(&format!("{elect} {confirm}"), "");
    assert!(executed.as_ref().is_ok_and(lossy), "{executed:?}");
    nodes.start_node(0);

    nodes.await_healthy();
    nodes.produce(10, 30);
    nodes.check(30);
}
