//! Checks that the product's planted bugs and the tests that plant them agree.
//!
//! A hook that no test plants is dead code. A name without a hook plants nothing, silently.

use std::collections::BTreeSet;

use super::check;
use super::source::{Source, all_rust_files};

/// Returns the string literals that are the first argument of `call`.
fn arguments<'a>(text: &'a str, call: &'a str) -> impl Iterator<Item = &'a str> {
    let calls = text
        .match_indices(call)
        .filter(|(at, _)| !text[..*at].ends_with('_'));
    let rests = calls.map(|(at, _)| &text[at + call.len()..]);
    rests.filter_map(|it| it.trim_start().strip_prefix('"')?.split('"').next())
}

/// Splits a literal such as "one + other" into its bugs. It may be continued over several lines.
fn bugs(literal: &str) -> impl Iterator<Item = String> {
    let words = literal.split('+').map(str::split_whitespace);
    words.map(|words| Vec::from_iter(words.filter(|it| *it != "\\")).join(" "))
}

fn mismatches(sources: &[Source]) -> Vec<String> {
    let [mut hooks, mut planted, mut named] = [const { BTreeSet::new() }; 3];
    for source in sources {
        let (product, tests) = match source.product_code() {
            "" => ("", source.text.as_str()),
            _ => source
                .text
                .split_once("mod tests {")
                .unwrap_or((&source.text, "")),
        };
        hooks.extend(arguments(product, "is_planted(").flat_map(bugs));
        planted.extend(arguments(tests, "plant(").flat_map(bugs));
        // Many tests take their bugs from a table or pass them to a function.
        named.extend(tests.split('"').flat_map(bugs));
    }
    let unused = hooks
        .difference(&named)
        .map(|it| format!("no test plants '{it}'"));
    let unknown = planted
        .difference(&hooks)
        .map(|it| format!("no hook for '{it}'"));
    unused.chain(unknown).collect()
}

#[test]
fn every_planted_bug_has_a_hook_and_a_test() {
    let mut sources = all_rust_files();
    sources.retain(|it| !["src/base/plant.rs", "tests/tidy/planted.rs"].contains(&&*it.path));

    check("a planted bug", mismatches(&sources));
}

#[test]
fn a_hook_without_a_test_and_a_bug_without_a_hook_are_reported() {
    let text = r#"is_planted("a"); is_planted("b"); is_planted("c");
        mod tests { plant("a + d"); for bug in ["b"] { plant(bug); } }"#;

    let found = mismatches(&[Source::new("src/log/lib.rs".into(), text.into())]);

    assert_eq!(found, ["no test plants 'c'", "no hook for 'd'"]);
}
