//! Verifies the code blocks, inline commands and tables of README and the manual.
//!
//! Every `sh` block is run line by line as written, except that it uses the test binaries, free
//! ports, scratch directories and the short form of slow commands. `SPECIAL_CASES` lists the lines
//! that are handled differently. A block or line that matches no rule fails the test, so nothing
//! untested can be added. `shell` blocks need several machines or root, so only the arguments of
//! their `thalweg` commands are checked. `security` also runs the first one of its page.
//! A `console` block has one command and its output, which `outputs` compares with the real one.
//! `loadgen_output` does that for the load generator.

mod blocks;
mod container;
mod generated;
mod headline;
mod image;
mod loadgen_output;
mod outputs;
mod security;
mod session;
mod transcript;

use std::path::Path;
use std::process::Command;

use crate::support::loadgen;
use blocks::{Block, readme, spans, split};
use session::Session;

const ROOT: &str = env!("CARGO_MANIFEST_DIR");
const THALWEG: &str = env!("CARGO_BIN_EXE_thalweg");
/// The name by which README's commands invoke the binary.
const INSTALLED: &str = "thalweg ";
/// Lines that are not run as written: the prefix of each, and what is done instead.
const SPECIAL_CASES: [(&str, &str); 5] = [
    (
        "cargo install ",
        "cargo has built what is tested: its flags are read",
    ),
    (
        "cargo run --release -- demo",
        "by the program that is tested, with --quick",
    ),
    (
        "./tests/run",
        "this test is a part of it: it is asked for its steps",
    ),
    (
        "docker ",
        "held against tuning/ here, and run by a test of their own where there are containers",
    ),
    ("loadgen versus ", "the preset's small size, once"),
];

/// The way a README command is tested.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    Build,
    Demo,
    TestRun,
    Docker,
    Loadgen,
    Serve,
    /// A `thalweg` client command.
    Client,
    Doctor,
    Inspect,
    Kcat,
    Apache,
}

/// Returns the rule for testing a command line, or `None` if no rule matches.
fn rule_of(line: &str) -> Option<Rule> {
    // The program may be the last stage of a pipeline.
    let command = line.rsplit("| ").next()?;
    if let Some(ours) = command.strip_prefix(INSTALLED) {
        return match ours.split(' ').next()? {
            "serve" => Some(Rule::Serve),
            "topic" | "produce" | "consume" | "config" | "group" => Some(Rule::Client),
            "doctor" => Some(Rule::Doctor),
            "inspect" => Some(Rule::Inspect),
            _ => None,
        };
    }
    let prefixes = [
        ("cargo install ", Rule::Build),
        ("cargo run --release -- demo", Rule::Demo),
        ("./tests/run", Rule::TestRun),
        ("docker ", Rule::Docker),
        ("loadgen versus ", Rule::Loadgen),
    ];
    let matched = prefixes.iter().find(|(prefix, _)| line.starts_with(prefix));
    let foreign = match command.split(' ').next()? {
        "kcat" => Some(Rule::Kcat),
        name if session::APACHE.iter().any(|(script, _)| *script == name) => Some(Rule::Apache),
        _ => None,
    };
    matched.map(|(_, rule)| *rule).or(foreign)
}

/// The contents of README's code blocks, by kind.
#[derive(Default)]
struct Examples {
    commands: Vec<(String, Rule)>,
    /// Commands that need several machines or root.
    unexecuted: Vec<String>,
    /// Configuration files in Kafka's properties format.
    properties: Vec<String>,
    /// Configuration files in TOML.
    toml: Vec<String>,
    /// Client programs, as (language, source).
    programs: Vec<(String, String)>,
}

/// Sorts code blocks by kind. Fails if a block cannot be tested.
fn classify(blocks: &[Block]) -> Result<Examples, String> {
    let mut examples = Examples::default();
    for block in blocks {
        match block.language.as_str() {
            "sh" => {
                for line in block.commands() {
                    let rule = rule_of(&line);
                    let rule = rule.ok_or(format!("line {}: no rule for {line}", block.line))?;
                    examples.commands.push((line, rule));
                }
            }
            "shell" => examples.unexecuted.extend(block.commands()),
            "console" if outputs::is_compared(block) => {}
            "console" if loadgen_output::parse(block).is_some() => {}
            "mermaid" => {}
            // A diagram.
            "text" if block.text.contains('┌') => {}
            // Notes for a file that cannot contain comments. tests/tuning.rs checks them.
            "text" if block.text.starts_with("# Changes") => {}
            // A line of the audit log.
            "text" if block.text.starts_with("{\"time\"") => {}
            // tests/nodes/prometheus.py evaluates the queries.
            "text" if block.text.contains("(thalweg_") => {}
            // tests/nodes/http_api.py runs the examples of the HTTP API.
            "text" if block.commands().iter().all(|it| it.starts_with("curl ")) => {}
            // tests/nodes/alert_rules.py checks Prometheus' configuration.
            "yaml" if block.text.contains("scrape_configs") => {}
            // tests/nodes/metrics_pipeline.py runs the OpenTelemetry Collector with it.
            "yaml" if block.text.contains("exporters:") => {}
            // tests/nodes/benchmarker.py runs the command of the indexed Job.
            "yaml" if block.text.contains("completionMode") => {}
            // The end of the demo's recorded output.
            "text" if include_str!("readme/demo.txt").ends_with(&block.text) => {}
            "json" if serde_json::from_str::<serde_json::Value>(&block.text).is_ok() => {}
            "toml" => examples.toml.push(block.text.clone()),
            "properties" => examples.properties.push(block.text.clone()),
            "python" | "java" => examples
                .programs
                .push((block.language.clone(), block.text.clone())),
            language => return Err(format!("line {}: a block of {language:?}", block.line)),
        }
    }
    Ok(examples)
}

fn docker_lines(commands: &[(String, Rule)]) -> Vec<String> {
    let docker = commands.iter().filter(|(_, rule)| *rule == Rule::Docker);
    docker.map(|(line, _)| line.clone()).collect()
}

/// The build takes minutes, so `tests/run` gives it a step of its own.
#[test]
fn the_image_is_built_serves_and_stops_as_the_readme_says() {
    let examples = classify(&split(&readme()).0).unwrap_or_else(|why| panic!("{why}"));
    match container::Engine::find(&image::bases()) {
        Ok(engine) => container::check(&engine, &docker_lines(&examples.commands)),
        Err(why) => crate::support::skip::skipped("the container image", &why),
    }
}

#[test]
fn every_readme_block_runs_as_documented() {
    let examples = classify(&split(&readme()).0).unwrap_or_else(|why| panic!("{why}"));
    let commands = examples.commands;
    image::check(&docker_lines(&commands));
    let mut session = Session::new("readme");

    for (line, rule) in &commands {
        println!("$ {line}");
        session.run(line, *rule);
    }

    let languages = examples
        .programs
        .iter()
        .map(|(language, _)| language.as_str());
    assert_eq!(languages.collect::<Vec<_>>(), ["python", "java"]);
    for (language, text) in &examples.programs {
        session.program(language, text);
    }
    assert_eq!(examples.properties.len(), 1, "the one of several listeners");
    for text in &examples.properties {
        session.serve_file(text);
    }

    assert!(session.ran >= 20, "only {} were run", session.ran);
    for (prefix, _) in SPECIAL_CASES {
        let stale = !commands.iter().any(|(line, _)| line.starts_with(prefix));
        assert!(!stale, "no line of README begins with {prefix:?} any more");
    }
}

#[test]
fn the_whole_quick_start_works_where_io_uring_is_refused() {
    let readme = readme();
    let (_, rest) = readme
        .split_once("\n## Quick start\n")
        .expect("there is one");
    let (section, _) = rest.split_once("\n## ").expect("more follows");
    let examples = classify(&split(section).0).unwrap_or_else(|why| panic!("{why}"));
    let mut session = Session::without_uring("quick-start");

    for (line, rule) in &examples.commands {
        println!("$ {line}");
        session.run(line, *rule);
    }

    let printed = session.banner();
    assert!(printed.contains("driver       threads"), "{printed}");
    assert!(session.ran >= 10, "only {} were run", session.ran);
}

#[test]
fn a_broker_runs_with_the_example_configuration_file() {
    let examples = classify(&split(&readme()).0).unwrap_or_else(|why| panic!("{why}"));
    assert_eq!(examples.toml.len(), 1);

    let configs = Session::new("example-file").configs_from_toml(&examples.toml[0]);

    // Three days, and 50 GiB.
    for value in ["259200000", "53687091200"] {
        assert!(configs.contains(value), "{configs}");
    }
}

#[test]
fn a_block_or_line_without_a_rule_is_rejected() {
    let refused = |readme: &str| classify(&split(readme).0).is_err();

    assert!(!refused("```sh\nthalweg topic list\n```\n"));
    assert!(refused("```sh\nthalweg frobnicate\n```\n"));
    assert!(refused("```sh\nmake install\n```\n"));
    assert!(refused("```\nthalweg topic list\n```\n"));
    assert!(refused("```ini\ncores = 2\n```\n"));
    assert!(refused("```text\nsomething\n```\n"));
    assert!(refused("```console\n$ thalweg topic list\norders\n```\n"));
}

/// Asserts that `program` accepts `args`. Appends `--help`, so nothing is executed.
fn check_args(program: &str, args: &[&str]) {
    // Arguments after `--` belong to another program.
    let leading: Vec<&str> = args
        .iter()
        .copied()
        .take_while(|word| *word != "--")
        .collect();
    let mut command = Command::new(program);
    let output = command.args(&leading).arg("--help").output();
    let output = output.expect("spawn failed");
    let printed = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(
        output.status.success(),
        "README's `{}`: {printed}",
        args.join(" ")
    );
}

/// Asserts that `args` has every flag that `program` requires. Used for complete command lines,
/// recognized by their `--`.
fn check_required_flags(program: &str, args: &[&str]) {
    let help = Command::new(program).args([args[0], "--help"]).output();
    let help = String::from_utf8(help.expect("spawn failed").stdout).expect("text");
    let usage = help.lines().find(|line| line.starts_with("Usage: "));
    // The usage line shows optional flags in brackets.
    let needed = usage.expect("a usage").split(' ');
    for flag in needed.filter(|word| word.starts_with("--") && *word != "--") {
        let line = args.join(" ");
        assert!(args.contains(&flag), "README's `{line}` lacks {flag}");
    }
}

/// Returns the argument after each occurrence of `flag`.
fn flag_values<'a>(args: &[&'a str], flag: &str) -> Vec<&'a str> {
    let pairs = args.windows(2).filter(|pair| pair[0] == flag);
    pairs.map(|pair| pair[1]).collect()
}

#[test]
fn inline_commands_use_only_valid_arguments() {
    let loadgen = loadgen::program();
    let presets = Command::new(&loadgen).arg("presets").output();
    let presets = String::from_utf8(presets.expect("it runs").stdout).expect("text");
    let presets: Vec<&str> = presets
        .lines()
        .filter_map(|line| line.split(' ').next())
        .collect();
    let mut checked = 0;
    let (blocks, text) = split(&readme());
    let lines = classify(&blocks).expect("known blocks").unexecuted;
    let commands = lines.iter().flat_map(|line| line.split(['&', '|', '>']));

    for span in spans(&text).iter().map(String::as_str).chain(commands) {
        let args = Vec::from_iter(span.split_whitespace().map(|it| it.trim_matches('\'')));
        match args[..] {
            ["thalweg", _, ..] => check_args(THALWEG, &args[1..]),
            ["loadgen", _, ..] => check_args(&loadgen, &args[1..]),
            ["cargo", "bench" | "test", ..] => {}
            _ => continue,
        }
        if args[0] == "loadgen" && args.contains(&"--") {
            check_required_flags(&loadgen, &args[1..]);
        }
        for name in flag_values(&args, "--preset") {
            let known = name == "NAME" || presets.contains(&name);
            assert!(known, "no preset {name}: `{span}`");
        }
        for (flag, dir) in [("--bench", "benches"), ("--test", "tests")] {
            for name in flag_values(&args, flag) {
                let file = Path::new(ROOT).join(dir).join(format!("{name}.rs"));
                assert!(file.is_file(), "no {}: `{span}`", file.display());
            }
        }
        checked += 1;
    }

    assert!(checked >= 10, "only {checked} were found");
}

#[test]
fn durability_is_explained_in_ten_lines() {
    let readme = readme();
    let (_, rest) = readme
        .split_once("## How durability works\n\n")
        .expect("it is there");
    let (list, _) = rest.split_once("\n\n").expect("an end");

    let numbers = list
        .lines()
        .map(|line| line.split(". ").next().unwrap_or_default());
    let numbers: Vec<String> = numbers.map(str::to_owned).collect();

    let wanted: Vec<String> = (1..=10).map(|number| number.to_string()).collect();
    assert_eq!(
        numbers, wanted,
        "ten numbered lines, none of them continued"
    );
}
