//! Runs the command with which loadgen's page begins, and compares the report with the page's.

use std::process::Command;

use super::blocks::{Block, readme, split};
use super::transcript::sorted_shapes;
use crate::support::{Broker, Scratch, loadgen, wait_for};

const PROMPT: &str = "$ loadgen ";
const DOCUMENTED_BROKER: &str = "localhost:9092";
/// The labels of the lines that only some runs print.
const OPTIONAL_LABELS: [&str; 2] = ["schedule", "WARNING"];
/// The unit of a latency depends on its size.
const TIME_UNITS: [&str; 3] = ["us", "ms", "s"];

/// Returns the arguments and the output of a `console` block that runs loadgen.
pub fn parse(block: &Block) -> Option<(&str, &str)> {
    block.text.strip_prefix(PROMPT)?.split_once('\n')
}

/// Returns the lines of a report without what varies between runs.
fn shapes(report: &str) -> Vec<String> {
    let without_units = |line: &str| {
        let words = line.split_whitespace();
        Vec::from_iter(words.filter(|it| !TIME_UNITS.contains(it))).join(" ")
    };
    let is_optional = |line: &str| OPTIONAL_LABELS.iter().any(|it| line.starts_with(it));
    let lines = report.lines().map(without_units);
    sorted_shapes(&Vec::from_iter(lines.filter(|it| !is_optional(it))).join("\n"))
}

#[test]
fn the_report_on_loadgens_page_is_what_loadgen_prints() {
    let (blocks, _) = split(&readme());
    let examples = Vec::from_iter(blocks.iter().filter_map(parse));
    let [(arguments, documented)] = examples[..] else {
        panic!("{} blocks show loadgen's output", examples.len());
    };
    assert!(arguments.contains(DOCUMENTED_BROKER), "{arguments}");
    let program = loadgen::program();
    let scratch = Scratch::new("readme-loadgen");
    let broker = Broker::start(&scratch.path("data"), &["--cores", "1", "--allow-buffered"]);
    let arguments = arguments.replace(DOCUMENTED_BROKER, &broker.address.to_string());

    // On a busy machine a run may miss its rate, and its report then has no latencies.
    let printed = wait_for("a run that keeps its rate", || {
        let output = Command::new(&program).args(arguments.split(' ')).output();
        let output = output.expect("it was built");
        assert!(matches!(output.status.code(), Some(0 | 3)), "{output:?}");
        let printed = String::from_utf8(output.stdout).expect("text");
        (!printed.contains("overloaded")).then_some(printed)
    });

    assert_eq!(shapes(&printed), shapes(documented), "{printed}");
}
