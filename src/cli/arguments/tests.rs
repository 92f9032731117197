use super::*;
use crate::command_line;
use clap::Arg;
use std::collections::BTreeSet;

#[test]
fn the_flags_are_consistent() {
    command_line::definition().debug_assert();
}

#[test]
fn every_command_has_help_with_an_example_that_is_a_command() {
    for (path, command) in commands() {
        let help = command.get_after_help().map(ToString::to_string);
        let help = help.unwrap_or_else(|| panic!("{path} has no example"));
        assert!(help.starts_with("Example"), "{path}: {help}");
        assert!(help.contains(&path), "{path}: {help}");
    }
}

#[test]
fn the_help_begins_with_what_the_product_is() {
    let mut root = command_line::definition();

    for help in [root.render_help(), root.render_long_help()] {
        assert!(
            help.to_string().starts_with("Thalweg is a message broker"),
            "{help}"
        );
    }
}

#[test]
fn the_summary_of_a_command_names_all_its_subcommands() {
    for (path, command) in commands().into_iter().skip(1) {
        let summary = command.get_about().expect(&path).to_string().to_lowercase();
        let words: Vec<&str> = summary.split(|it: char| !it.is_alphabetic()).collect();

        for name in command.get_subcommands().map(clap::Command::get_name) {
            let is_named = name.split('-').all(|part| words.contains(&part));
            assert!(is_named, "the summary of '{path}' omits {name}");
        }
    }
}

#[test]
fn every_flag_for_a_size_or_rate_takes_units() {
    let mut checked = 0;
    for (path, command) in leaves() {
        let flags = command.get_arguments().filter_map(Arg::get_long);
        let is_amount = |word| ["bytes", "size", "rate", "memory"].contains(&word);
        for flag in flags.filter(|it| it.split('-').any(is_amount)) {
            let unit = if flag.ends_with("rate") {
                "MiB/s"
            } else {
                "MiB"
            };
            let required = if is_mirror(&path) {
                " --from a:1 --to b:1"
            } else {
                ""
            };
            let parse = |value: &str| {
                let line = format!("{path} --{flag} {value}{required}");
                let args = Vec::from_iter(line.split(' ').map(Into::into));
                format!("{:?}", command_line::parse(&args).expect(&line).command)
            };

            assert_eq!(parse(&format!("2{unit}")), parse("2097152"));
            checked += 1;
        }
    }
    assert!(checked >= 2);
}

/// Returns whether a command names its two clusters with `--from` and `--to`, without defaults.
fn is_mirror(path: &str) -> bool {
    path.starts_with("thalweg mirror ")
}

/// Returns the commands that have no subcommands, with their full names.
fn leaves() -> Vec<(String, clap::Command)> {
    let all = commands().into_iter();
    all.filter(|(_, command)| !command.has_subcommands())
        .collect()
}

/// Returns the root command and all subcommands, with their full names.
fn commands() -> Vec<(String, clap::Command)> {
    fn gather(command: &clap::Command, path: &str, into: &mut Vec<(String, clap::Command)>) {
        into.push((path.to_owned(), command.clone()));
        for below in command.get_subcommands() {
            gather(below, &format!("{path} {}", below.get_name()), into);
        }
    }
    let mut found = Vec::new();
    gather(&command_line::definition(), "thalweg", &mut found);
    found
}

#[test]
fn every_client_command_defaults_to_localhost_9092() {
    let mut without = Vec::new();
    for (path, command) in leaves() {
        let mut flags = command.get_arguments();
        match flags.find(|flag| flag.get_long() == Some("bootstrap-server")) {
            Some(flag) => assert_eq!(flag.get_default_values(), ["localhost:9092"], "{path}"),
            None if is_mirror(&path) => {}
            None => without.push(path),
        }
    }
    without.sort_unstable();

    let offline = [
        "client describe",
        "client list",
        "cluster recover",
        "completions",
        "demo",
        "doctor",
        "fault",
        "inspect",
        "manual",
        "metrics dashboard",
        "metrics rules",
        "run",
        "secure add",
        "secure init",
        "secure renew",
        "serve",
        "tier list",
        "top",
        "topic traffic",
    ];
    assert_eq!(without, offline.map(|name| format!("thalweg {name}")));
    let parsed = Arguments::parse_from(["thalweg", "topic", "list"]);
    let Command::Topic(Topic::List { broker }) = parsed.command else {
        panic!("not `topic list`");
    };
    assert_eq!(broker.bootstrap_server, "localhost:9092");
}

#[test]
fn every_client_command_and_flag_is_also_tested_against_kafka() {
    let compared = include_str!("../../../tests/clients/commands.py");
    for (path, command) in leaves() {
        let mut flags: Vec<&str> = command.get_arguments().filter_map(Arg::get_long).collect();
        if !flags.contains(&"bootstrap-server") {
            continue;
        }
        let name = path
            .strip_prefix("thalweg ")
            .expect("starts with the program name");
        // The brokers of that comparison have no security; see the next test.
        if is_about_security(name) {
            continue;
        }
        // Kafka has no balancer to compare with; `tests/serve/cluster.rs` runs this command.
        if name == "cluster balance" {
            continue;
        }
        // Kafka demotes no node; `tests/nodes/sick_nodes.py` runs these commands.
        if ["cluster demote", "cluster promote"].contains(&name) {
            continue;
        }
        // Kafka sets no records aside; `tests/nodes/last_copy.py` runs these commands.
        if name.starts_with("cluster set-aside ") {
            continue;
        }
        // Kafka has neither extension; `tests/nodes/tiered_recovery.py` runs these commands.
        if name.starts_with("tier ") {
            continue;
        }
        // Match a table row, or the arguments of a long-running command.
        let starts = [format!("(\"{name}"), format!("*\"{name}")];
        let rows = compared
            .lines()
            .filter(|row| starts.iter().any(|it| row.contains(it)));
        let rows: Vec<&str> = rows.collect();
        assert!(!rows.is_empty(), "{path}");
        flags.retain(|flag| !["bootstrap-server", "command-config"].contains(flag));
        // Decoding does not depend on the broker; `tests/clients/decoding.py` tests it.
        let decoding = ["commit-undecoded", "-format", "-schema", "-message"];
        flags.retain(|flag| name != "consume" || !decoding.iter().any(|it| flag.ends_with(it)));
        flags.retain(|flag| *flag != "schema-registry");
        // It sends the requests of the other resets; `tests/console/routes.rs` runs it.
        flags.retain(|flag| *flag != "from-file");
        for flag in flags {
            let flag = format!("--{flag}");
            let has_flag = |row: &&str| row.split([' ', '"']).any(|word| word == flag);
            assert!(rows.iter().any(has_flag), "{path} {flag}");
        }
    }
}

fn is_about_security(command: &str) -> bool {
    command.starts_with("user ") || command.starts_with("acl ")
}

#[test]
fn every_flag_of_user_and_acl_is_tested_against_a_secured_broker() {
    let tested = include_str!("../../../tests/commands/access.rs");
    for (path, command) in leaves() {
        let name = path.trim_start_matches("thalweg ");
        if is_about_security(name) {
            let flags = command.get_arguments().filter_map(Arg::get_long);
            let flags = flags.filter(|it| !["bootstrap-server", "command-config"].contains(it));
            for text in flags.map(|it| format!("--{it}")).chain([name.to_owned()]) {
                assert!(tested.contains(&text), "{path}: {text}");
            }
        }
    }
}

#[test]
fn every_command_that_connects_to_a_broker_takes_client_properties() {
    for (path, command) in leaves() {
        let has = |name| (command.get_arguments()).any(|flag| flag.get_long() == Some(name));
        let connects =
            has("bootstrap-server") || has("allow-plaintext-login") || path == "thalweg doctor";

        assert_eq!(has("command-config"), connects, "{path}");
    }
}

/// Returns the names in the first column of the documentation table below `heading`.
fn named_in_readme(heading: &str) -> BTreeSet<String> {
    let readme = include_str!("../../docs/reference.md");
    let (_, rest) = readme.split_once(heading).expect("the heading");
    let rows = rest.lines().skip_while(|line| !line.starts_with('|'));
    let rows = rows.take_while(|line| line.starts_with('|')).skip(2);
    let cells = rows.filter_map(|row| row.split('|').nth(1));
    let names = cells.flat_map(|cell| cell.split('`').skip(1).step_by(2));
    names.map(str::to_owned).collect()
}

#[test]
fn the_documented_serve_flags_match_the_actual_flags() {
    let serve = leaves()
        .into_iter()
        .find(|(path, _)| path == "thalweg serve");
    let (_, serve) = serve.expect("there is `serve`");
    let flags = serve.get_arguments().filter(|flag| !flag.is_hide_set());
    let flags = flags.filter_map(|flag| flag.get_long().map(str::to_owned));

    let documented = named_in_readme("\n## Flags of `serve`\n").into_iter();
    let documented =
        documented.map(|name| name.split(' ').next().unwrap_or_default().replace("--", ""));

    let documented: BTreeSet<String> = documented.collect();
    assert_eq!(documented, flags.filter(|flag| flag != "help").collect());
}

#[test]
fn the_documented_commands_match_the_actual_commands() {
    let mut all = BTreeSet::new();
    for (path, _) in leaves() {
        all.extend(path.split(' ').skip(1).map(str::to_owned));
    }

    let documented = named_in_readme("\n## Commands\n").into_iter();
    let words = documented.flat_map(|name| {
        let words = name.split(' ').map(str::to_owned);
        words.collect::<Vec<_>>()
    });
    let words = words.filter(|word| word.chars().any(char::is_lowercase));

    assert_eq!(words.collect::<BTreeSet<_>>(), all);
}

#[test]
fn a_header_without_a_key_is_refused() {
    assert!(parse_pair("=5").is_err());
    assert!(parse_pair("retention.ms").is_err());
    assert_eq!(parse_pair("a=b=c"), Ok(("a".to_owned(), "b=c".to_owned())));
}

#[test]
fn offset_syntax_of_other_tools_is_rejected_with_the_equivalent_flag() {
    assert_eq!(parse_offset("7"), Ok(7));
    for other in ["earliest", "beginning", "latest", "-2"] {
        let refusal = parse_offset(other).expect_err(other);
        assert!(refusal.contains("--from-beginning"), "{refusal}");
    }
}

#[test]
fn the_key_separator_may_be_a_tab_but_not_a_line_ending() {
    assert_eq!(parse_separator("\\t"), Ok("\t".to_owned()));
    assert_eq!(parse_separator("::"), Ok("::".to_owned()));
    for wrong in ["", "\\n", "\n"] {
        assert!(parse_separator(wrong).is_err(), "{wrong:?}");
    }
}
