//! `topic create --durability`, and what `topic describe` shows of it.

use super::support::Scratch;
use super::{USAGE, done, json, nobody, run, start, start_with};

fn check(address: &str, name: &str, flags: &str, expected: &str) {
    let create = format!("topic create {name} --partitions 1 {flags}");
    done(address, create.trim_end(), "");

    let text = run(address, &format!("topic describe {name}"), "");
    let topics = done(address, &format!("topic describe {name} --output json"), "");

    assert_eq!(json(&topics)[0]["durability"], expected, "{flags}");
    assert_eq!(text.errors, format!("Durability: {expected}\n"), "{flags}");
    let fields = text.out.lines().map(|it| it.split_whitespace().count());
    assert_eq!(fields.collect::<Vec<_>>(), [6, 6, 5], "{text:?}");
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

    let configs = done(&address, "config describe --topic d", "");
    assert!(configs.contains(" 50 "), "{configs}");
    assert_eq!(run(&address, "topic describe", "").errors, "");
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
}

#[test]
fn a_config_that_conflicts_with_the_flag_is_refused_before_a_broker_is_asked() {
    for (flag, config) in [
        ("--durability flushed", "--config flush.messages=2"),
        ("--durability flushed", "--config flush.ms=10"),
        ("--durability relaxed", "--config flush.messages=1"),
    ] {
        let said = run(&nobody(), &format!("topic create t {flag} {config}"), "");

        assert_eq!(said.code, USAGE, "{said:?}");
        let expected = format!("'{flag}' conflicts with '{config}'");
        assert!(said.errors.contains(&expected), "{said:?}");
    }
}
