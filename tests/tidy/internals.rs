//! Checks that `internals.md` names only functions that the broker calls.
//!
//! The check reads text and knows no types. A call counts if it has the function's name and its
//! number of arguments, which distinguishes `Partitions::append` from `Vec::append`.

use super::check;
use super::manual::{code_spans, read};
use super::source::{Source, has_word, rust_files};

/// Parts of the paths of code that a running broker does not call.
const NOT_THE_BROKER: &[&str] = &["/compat.rs", "src/runtime/sim/", "src/client/", "src/load/"];

/// Returns the text before and after each `name` that is followed by a list in parentheses.
fn occurrences<'a>(code: &'a str, name: &'a str) -> impl Iterator<Item = (&'a str, &'a str)> {
    code.match_indices(name).filter_map(move |(at, _)| {
        let (before, after) = (&code[..at], &code[at + name.len()..]);
        let is_whole = !before.ends_with(|c: char| c.is_alphanumeric() || c == '_');
        let list = match after.strip_prefix('<') {
            Some(generics) => generics.split_once(">(")?.1,
            None => after.strip_prefix('(')?,
        };
        is_whole.then_some((before, list))
    })
}

/// Counts the items of a list up to its closing parenthesis.
fn count_items(list: &str, has_types: bool) -> usize {
    let (mut depth, mut count, mut is_in_item) = (0, 0, false);
    for (at, letter) in list.char_indices().filter(|it| !it.1.is_whitespace()) {
        match letter {
            ')' if depth == 0 => break,
            '(' | '[' | '{' => depth += 1,
            ')' | ']' | '}' => depth -= 1,
            '<' if has_types => depth += 1,
            '>' if has_types && !list[..at].ends_with('-') => depth -= 1,
            _ => {}
        }
        count += usize::from(!is_in_item);
        is_in_item = letter != ',' || depth > 0;
    }
    count
}

/// Returns whether `before` ends within an `impl` or the trait of `owner`.
fn is_within(before: &str, owner: &str) -> bool {
    let starts_item = |it: &&str| it.starts_with(char::is_alphabetic) && *it != "where";
    let header = before.lines().rfind(starts_item);
    header.is_some_and(|it| has_word(it, owner))
}

/// Returns what is wrong with a citation of `Type::function` or `function`.
fn problem(cited: &str, sources: &[Source]) -> Option<&'static str> {
    let (owner, name) = cited.rsplit_once("::").unwrap_or(("", cited));
    let is_broker = |it: &&Source| !NOT_THE_BROKER.iter().any(|part| it.path.contains(part));
    let code = sources.iter().filter(is_broker).map(Source::product_code);
    let (mut defined, mut called) = (Vec::new(), Vec::new());
    for (before, list) in code.flat_map(|it| occurrences(it, name)) {
        if !before.ends_with("fn ") {
            let receiver = usize::from(before.ends_with('.'));
            called.push(receiver + count_items(list, false));
        } else if owner.is_empty() || is_within(before, owner) {
            defined.push(count_items(list, true));
        }
    }
    if defined.is_empty() {
        return Some("does not exist");
    }
    (!called.iter().any(|it| defined.contains(it))).then_some("is not called")
}

#[test]
fn internals_names_only_functions_that_the_broker_calls() {
    let sources = rust_files("src");
    let spans = code_spans(&read("src/docs/internals.md"));
    let cited = Vec::from_iter(spans.iter().filter_map(|it| it.strip_suffix("()")));

    let describe = |it: &&str| Some(format!("{it}() {}", problem(it, &sources)?));
    let problems = cited.iter().filter_map(describe).collect();

    assert!(!cited.is_empty());
    check("a function in internals.md", problems);
}

#[test]
fn a_function_of_another_type_or_without_a_caller_in_the_product_is_reported() {
    let product = "impl Log {\n    fn append(&self, a: A, b: B) {}\n    \
                   fn stage(&self, map: Map<A, B>,) {}\n}\n\
                   fn run() { log.stage(new(1, 2)); list.append(other); }\n\
                   mod tests { log.append(a, b); }";
    let files = [
        ("src/log/lib.rs", product),
        ("src/log/compat.rs", "log.append(a, b)"),
    ];

    let sources = files.map(|(path, text)| Source::new(path.into(), text.into()));

    assert_eq!(problem("Log::stage", &sources), None);
    assert_eq!(problem("Journal::stage", &sources), Some("does not exist"));
    assert_eq!(problem("Log::append", &sources), Some("is not called"));
}
