//! Compares the manual's `console` blocks with what the program prints.
//!
//! A block has a line `$ thalweg ARGUMENTS`, and then the output. Numbers and the order of lines
//! are ignored, because ports and the controller vary between runs.

use std::process::Command;
use std::time::{Duration, Instant};

use super::THALWEG;
use super::blocks::{Block, readme, split};
use super::transcript::sorted_shapes;
use crate::serve::cluster::Nodes;
use crate::support::TIMEOUT;

const PROMPT: &str = "$ thalweg ";

const TOPIC_CREATE: &str = "topic create orders --partitions 6";
const CLUSTER_STATUS: &str = "cluster status";
const GROUP_LIST: &str = "group list";
const CONFIG_SET: &str = "config set log.retention.ms=1d --all-brokers";
const CONFIG_DESCRIBE: &str = "config describe --all-brokers";
const CONFIG_REFUSED: &str = "config set num.partitions=6 --all-brokers";
const TOPIC_CONFIGS: &str =
    "topic create events --config retention.ms=1h --config cleanup.policy=compact,delete";
const DECLARE_RESTORE: &str = "cluster recover --restored --data-dir n1 --execute";
/// This command needs a secured cluster, so `security` runs it.
pub const ACL_EXPLAIN: &str = "acl explain --user alice --producer --topic orders";

const COMPARED: [&str; 9] = [
    TOPIC_CREATE,
    CLUSTER_STATUS,
    GROUP_LIST,
    CONFIG_SET,
    CONFIG_DESCRIBE,
    CONFIG_REFUSED,
    TOPIC_CONFIGS,
    DECLARE_RESTORE,
    ACL_EXPLAIN,
];

/// Returns the arguments and the output of a `console` block.
fn parse(block: &Block) -> Option<(&str, &str)> {
    block.text.strip_prefix(PROMPT)?.split_once('\n')
}

/// Returns true if a test compares the output in `block` with the real one.
pub fn is_compared(block: &Block) -> bool {
    parse(block).is_some_and(|(arguments, _)| COMPARED.contains(&arguments))
}

fn shapes(output: &str) -> Vec<String> {
    sorted_shapes(&output.replace("localhost", "127.0.0.1"))
}

/// Returns the normalized output of the one block that shows `arguments`.
fn documented(arguments: &str) -> Vec<String> {
    let (blocks, _) = split(&readme());
    let examples = blocks.iter().filter_map(parse);
    let matching = Vec::from_iter(examples.filter(|(shown, _)| *shown == arguments));
    let [(_, output)] = matching[..] else {
        panic!("{} blocks show `thalweg {arguments}`", matching.len());
    };
    shapes(output)
}

pub fn assert_documented(arguments: &str, printed: &str) {
    let expected = documented(arguments);
    assert_eq!(shapes(printed), expected, "`{arguments}`:\n{printed}");
}

/// Repeats a command that only reads, until the cluster has reached the documented state.
fn await_documented(nodes: &Nodes, arguments: &str) {
    let expected = documented(arguments);
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let printed = nodes.try_run(arguments, "").unwrap_or_else(|error| error);
        if shapes(&printed) == expected {
            return;
        }
        assert!(Instant::now() < deadline, "`{arguments}`:\n{printed}");
        std::thread::sleep(Duration::from_millis(100));
    }
}

#[test]
fn the_output_in_the_manual_is_what_the_program_prints() {
    let mut nodes = Nodes::start("readme-outputs");
    nodes.await_healthy();
    let run = |arguments| nodes.try_run(arguments, "").expect(arguments);

    assert_documented(TOPIC_CREATE, &run(TOPIC_CREATE));
    await_documented(&nodes, CLUSTER_STATUS);

    nodes.produce(0, 3);
    run("group reset-offsets billing --topic orders --to-earliest --execute");
    await_documented(&nodes, GROUP_LIST);

    assert_documented(CONFIG_SET, &run(CONFIG_SET));
    await_documented(&nodes, CONFIG_DESCRIBE);
    let refusal = nodes.try_run(CONFIG_REFUSED, "").expect_err("a static key");
    assert_documented(CONFIG_REFUSED, &refusal);
    assert_documented(TOPIC_CONFIGS, &run(TOPIC_CONFIGS));

    nodes.stop(0);
    let data_dir = nodes.data(0);
    let mut recover = Command::new(THALWEG);
    for word in DECLARE_RESTORE.split(' ') {
        match word {
            "n1" => recover.arg(&data_dir),
            word => recover.arg(word),
        };
    }
    let output = recover.output().expect("it runs");
    assert!(output.status.success(), "{output:?}");
    assert_documented(DECLARE_RESTORE, &String::from_utf8_lossy(&output.stdout));
}
