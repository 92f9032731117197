//! Public items that nothing uses. The compiler reports only the unused items that a crate does not
//! export.

use std::collections::HashMap;

use super::check;
use super::source::{Source, all_rust_files};

const KINDS: [&str; 7] = ["fn", "const", "static", "struct", "enum", "trait", "type"];
/// The build script of a dependency calls this crate.
const EXEMPT: &str = "src/protobuf-build/";

fn words(text: &str) -> impl Iterator<Item = &str> {
    let all = text.split(|it: char| !it.is_alphanumeric() && it != '_');
    all.filter(|it| !it.is_empty())
}

/// Returns the name of the public item that a line begins.
fn defined_in(line: &str) -> Option<&str> {
    let mut words = words(line.trim_start().strip_prefix("pub ")?).peekable();
    let mut is_item = false;
    while let Some(word) =
        words.next_if(|it| KINDS.contains(it) || ["async", "unsafe"].contains(it))
    {
        is_item |= KINDS.contains(&word);
    }
    words.next().filter(|_| is_item)
}

/// Returns the names in a file's code, format strings and attributes. A re-export is no use.
fn names_in(source: &Source) -> impl Iterator<Item = &str> {
    let mut parts = source.code.split("pub use ");
    let first = parts.next();
    let code = first
        .into_iter()
        .chain(parts.filter_map(|it| Some(it.split_once(';')?.1)));
    let arguments = source.text.split('{').skip(1).filter_map(|it| {
        let name = it.split(['}', ':']).next()?;
        (name.len() < it.len() && name.chars().all(|it| it.is_ascii_uppercase() || it == '_'))
            .then_some(name)
    });
    let attributes = source.text.lines().filter(|it| it.contains("#[serde("));
    code.chain(attributes).flat_map(words).chain(arguments)
}

fn unused(sources: &[Source]) -> Vec<String> {
    let mut counts: HashMap<&str, usize> = HashMap::new();
    for name in sources.iter().flat_map(names_in) {
        *counts.entry(name).or_default() += 1;
    }
    let mut found = Vec::new();
    for source in sources.iter().filter(|it| !it.path.starts_with(EXEMPT)) {
        for (number, line) in (1..).zip(source.code.lines()) {
            let name = defined_in(line).filter(|it| counts.get(it) == Some(&1));
            found.extend(name.map(|it| format!("{}:{number}: {it}", source.path)));
        }
    }
    found
}

#[test]
fn every_public_item_has_a_user() {
    check("a public item that nothing uses", unused(&all_rust_files()));
}

#[test]
fn neither_a_comment_nor_a_re_export_is_a_user() {
    let text = "pub use a::{idle, B};
        /// Unlike `idle`.
        pub fn called() {}
        pub const fn idle() {}
        pub const SHOWN: u8 = 1;
        pub struct B;
        fn main() { called(); print!(\"{SHOWN}\") }";

    let found = unused(&[Source::new("a.rs".into(), text.into())]);

    assert_eq!(found, ["a.rs:4: idle", "a.rs:6: B"]);
}
