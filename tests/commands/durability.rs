//! `topic create --durability`, and what `topic describe` shows of it.

use super::{USAGE, json, run, run_ok, start, start_with, unused_address};
use crate::support::Scratch;

fn check(address: &str, name: &str, flags: &str, expected: &str) {
    let create = format!("topic create {name} --partitions 1 {flags}");
    run_ok(address, create.trim_end(), "");

    let text = run(address, &format!("topic describe {name}"), "");
    let topics = run_ok(address, &format!("topic describe {name} --output json"), "");

    assert_eq!(json(&topics)[0]["durability"], expected, "{flags}");
    assert_eq!(text.stderr, format!("Durability: {expected}\n"), "{flags}");
    let fields = text.stdout.lines().map(|it| it.split_whitespace().count());
    assert_eq!(fields.collect::<Vec<_>>(), [6, 9, 8], "{text:?}");
}

#[test]
fn topics_are_flushed_unless_the_flag_or_a_config_relaxes_them() {
    let scratch = Scratch::new("commands-durability");
    let (_broker, address) = start(&scratch);
    let bounded = "--durability relaxed --config flush.messages=50";

    check(&address, "a", "", "flushed");
    check(&address, "b", "--durability relaxed", "relaxed");
    check(&address, "c", "--config flush.ms=20", "relaxed");
    check(&address, "d", bounded, "relaxed");
    let both = "--config flush.ms=20 --config flush.messages=1";
    check(&address, "e", both, "flushed");

    let configs = run_ok(&address, "config describe --topic d", "");
    assert!(configs.contains(" 50 "), "{configs}");
    assert_eq!(run(&address, "topic describe", "").stderr, "");
}

#[test]
fn flushed_overrides_both_defaults_of_a_relaxed_broker() {
    let scratch = Scratch::new("commands-flushed");
    let defaults = [
        "--override=log.flush.interval.messages=1000",
        "--override=log.flush.interval.ms=100",
    ];
    let (_broker, address) = start_with(&scratch, &defaults);

    check(&address, "a", "", "relaxed");
    check(&address, "b", "--durability flushed", "flushed");
    check(&address, "c", "--config flush.messages=1", "flushed");
}

#[test]
fn a_config_that_conflicts_with_the_flag_is_rejected_before_connecting() {
    for (flag, config) in [
        ("--durability flushed", "--config flush.messages=2"),
        ("--durability flushed", "--config flush.ms=10"),
        ("--durability relaxed", "--config flush.messages=1"),
    ] {
        let output = run(
            &unused_address(),
            &format!("topic create t {flag} {config}"),
            "",
        );

        assert_eq!(output.code, USAGE, "{output:?}");
        let expected = format!("'{flag}' conflicts with '{config}'");
        assert!(output.stderr.contains(&expected), "{output:?}");
    }
}
