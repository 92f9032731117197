//! The shape of functions: which may be long, and what their parameters may be.

use super::check;
use super::source::{is_test_file, rust_files};

/// A `match` is flat if none of its arms has more lines than this.
const ARM_LINES_MAX: usize = 15;

/// The released functions of `shard` that have a tuple parameter.
const RELEASED: &[&str] = &["src/shard/connection/share_sessions.rs: advance"];

/// Returns whether a formatted function is one `match` with short arms, after any imports. It reads
/// as a table, and its parts would need default arms if it were split.
pub fn is_flat_match<'a>(function: impl Iterator<Item = &'a str>) -> bool {
    let indent = |line: &str| line.len() - line.trim_start().len();
    let body = function.skip_while(|line| !line.ends_with('{')).skip(1);
    let body = body.filter(|line| !line.trim().is_empty());
    let body = Vec::from_iter(body.skip_while(|line| line.trim().starts_with("use ")));
    let [head, arms @ .., _match_end, _function_end] = &body[..] else {
        return false;
    };
    let continues_arm =
        |line: &str| indent(line) > indent(head) + 4 || line.trim().starts_with(['}', ')', ']']);
    let mut by_arm = arms.chunk_by(|_, line| continues_arm(line));
    head.trim().starts_with("match ")
        && arms.iter().all(|line| indent(line) > indent(head))
        && by_arm.all(|arm| arm.len() <= ARM_LINES_MAX)
}

/// Returns the functions with a parameter whose pattern or type is written as a tuple.
fn with_tuple_parameter(code: &str) -> Vec<&str> {
    let signatures = code.split("fn ").skip(1);
    let signatures = signatures.filter_map(|rest| rest.split(" {").next()?.split(";\n").next());
    let has_tuple = |it: &&str| {
        ["): ", ": (", ": &(", ": &mut ("]
            .iter()
            .any(|mark| it.contains(mark))
    };
    let found = signatures.filter(has_tuple);
    found.filter_map(|it| it.split(['(', '<']).next()).collect()
}

#[test]
fn no_function_of_shard_has_a_tuple_parameter() {
    let mut violations = Vec::new();
    for source in rust_files("src/shard") {
        if !is_test_file(&source.path) {
            let names = with_tuple_parameter(&source.code).into_iter();
            violations.extend(names.map(|name| format!("{}: {name}", source.path)));
        }
    }
    violations.retain(|it| !RELEASED.contains(&it.as_str()));
    check("a tuple parameter", violations);
}

#[test]
fn tuples_count_as_parameters_but_not_as_results_or_variables() {
    let code = "fn a((x, y): Pair) {} fn b<T>(x: &(T, T)) {} \
                fn c(x: Vec<(u8, u8)>) -> (u8, u8) { let (y, z): (u8, u8) = x[0]; }";

    assert_eq!(with_tuple_parameter(code), ["a", "b"]);
}

#[test]
fn only_a_single_match_with_short_arms_is_flat() {
    let is_flat = |before: &str, statements: usize, after: &str| {
        let statements = "            run();\n".repeat(statements);
        let arms = format!("        A => {{\n{statements}        }}\n").repeat(30);
        let text = format!("fn f() {{\n{before}    match x {{\n{arms}    }}\n{after}}}");
        is_flat_match(text.lines())
    };

    assert!(is_flat("", ARM_LINES_MAX - 2, ""));
    assert!(is_flat("    use Kind::*;\n", 1, ""));
    assert!(!is_flat("", ARM_LINES_MAX - 1, ""));
    assert!(!is_flat("    let x = 1;\n", 1, ""));
    assert!(!is_flat("", 1, "    run();\n"));
}
