//! Checks that the product's planted bugs and the tests that plant them agree.
//!
//! A hook that no test plants is dead code. A name without a hook plants nothing, silently.

use std::collections::BTreeSet;

use super::check;
use super::source::{Source, all_rust_files};

/// Returns the text after each quote, with the name of the function whose call begins there.
fn literals(text: &str) -> impl Iterator<Item = (&str, &str)> {
    text.split('"')
        .zip(text.split('"').skip(1))
        .map(|(before, literal)| {
            let call = before.trim_end().strip_suffix('(').unwrap_or_default();
            let name = call
                .rsplit(|c: char| !c.is_alphanumeric() && c != '_')
                .next();
            (name.unwrap_or_default(), literal)
        })
}

/// Splits a literal such as "one + other" into its bugs. It may be continued over several lines.
fn bugs(literal: &str) -> impl Iterator<Item = String> {
    let words = literal.split('+').map(str::split_whitespace);
    words.map(|words| Vec::from_iter(words.filter(|it| *it != "\\")).join(" "))
}

fn mismatches(sources: &[Source]) -> Vec<String> {
    let all = || sources.iter().flat_map(|it| literals(&it.text));
    let hooks = all().filter(|(call, _)| *call == "is_planted");
    let hooks: BTreeSet<String> = hooks.flat_map(|(_, it)| bugs(it)).collect();
    let mut planted = BTreeSet::new();
    for source in sources {
        let tests = match source.product_code() {
            "" => &source.text,
            _ => source.text.split_once("mod tests {").unwrap_or_default().1,
        };
        for (call, literal) in literals(tests).filter(|(call, _)| *call != "is_planted") {
            // Many tests take their bugs from a table or pass them to a function. So any literal
            // that names a hook counts, with all its bugs except a placeholder of `format!`.
            if call == "plant" || bugs(literal).any(|bug| hooks.contains(&bug)) {
                planted.extend(bugs(literal).filter(|bug| !bug.starts_with('{')));
            }
        }
    }
    let unused = hooks
        .difference(&planted)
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
        mod tests { plant("d"); for bug in ["a", "b + e"] { plant(bug); } }"#;

    let found = mismatches(&[Source::new("src/log/lib.rs".into(), text.into())]);

    assert_eq!(
        found,
        ["no test plants 'c'", "no hook for 'd'", "no hook for 'e'"]
    );
}
