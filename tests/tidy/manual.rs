//! Checks the Markdown pages: their links, their words, and the files and functions that they cite.

use std::fs;
use std::path::Path;

use super::source::{files, root};
use super::{check, vocabulary};

pub fn read(path: impl AsRef<Path>) -> String {
    fs::read_to_string(root().join(path)).unwrap_or_default()
}

/// Fails with the problems that `find` returns for the path and text of any page.
fn check_pages(what: &str, find: impl Fn(&str, &str) -> Vec<String>) {
    let mut found = Vec::new();
    for page in files("").iter().filter(|path| path.ends_with(".md")) {
        let problems = find(page, &read(page));
        found.extend(problems.iter().map(|it| format!("{page}: {it}")));
    }
    check(what, found);
}

/// Returns the text outside fenced code blocks.
fn prose(text: &str) -> String {
    text.split("```").step_by(2).collect()
}

/// Returns the code spans outside fenced code blocks.
pub fn code_spans(text: &str) -> Vec<String> {
    let text = prose(text);
    let spans = text.split('`').skip(1).step_by(2);
    spans.map(str::to_owned).collect()
}

/// Returns the anchor that GitHub gives to a line, if it is a heading.
fn anchor(line: &str) -> Option<String> {
    let (_, title) = line.strip_prefix('#')?.split_once(' ')?;
    let mut anchor = title.to_lowercase().replace(' ', "-");
    anchor.retain(|c| c.is_alphanumeric() || "-_".contains(c));
    Some(anchor)
}

fn broken_links(page: &str, text: &str) -> Vec<String> {
    let resolves = |link: &str| {
        let (file, fragment) = link.split_once('#').unwrap_or((link, ""));
        let mut target = root().join(page);
        if !file.is_empty() {
            target.set_file_name(file);
        }
        let text = prose(&read(&target));
        let mut anchors = text.lines().filter_map(anchor);
        target.exists() && (fragment.is_empty() || anchors.any(|it| it == fragment))
    };
    let text = prose(text);
    let links = text.split("](").skip(1).flat_map(|it| it.split(')').next());
    let broken = links.filter(|link| !link.contains("://") && !resolves(link));
    broken.map(str::to_owned).collect()
}

#[test]
fn relative_links_and_anchors_resolve() {
    check_pages("a broken link", broken_links);
}

#[test]
fn a_missing_file_or_anchor_is_a_broken_link() {
    let text = "[a](#quick-start) [b](#none) [c](LICENSE) [d](none.md)";

    assert_eq!(broken_links("README.md", text), ["#none", "none.md"]);
}

#[test]
fn no_page_has_a_retired_word() {
    check_pages("a retired word", |_, text| vocabulary::violations(text, ""));
}

/// Names of earlier releases, and phrases that introduce a remark on one.
const EARLIER_RELEASES: &[&str] = &[
    "0.1.0",
    "0.2.0",
    "255ef76",
    "6786e40",
    "32f8b9c",
    "earlier release",
    "earlier version",
    "older release",
    "older version",
    "previous release",
    "releases before",
    "below metadata version",
    "upgraded",
    "after an upgrade",
];

fn remarks_on_releases(text: &str) -> Vec<String> {
    let text = Vec::from_iter(text.split_whitespace())
        .join(" ")
        .to_lowercase();
    // An address such as 192.0.2.0 is no version.
    let starts_word = |(at, _)| !text[..at].ends_with(|c: char| c == '.' || c.is_alphanumeric());
    let is_found = |it: &&&str| text.match_indices(**it).any(starts_word);
    EARLIER_RELEASES
        .iter()
        .filter(is_found)
        .map(|it| it.to_string())
        .collect()
}

#[test]
fn only_the_page_on_upgrading_describes_earlier_releases() {
    check_pages(
        "a remark that belongs in upgrading.md",
        |page, text| match page {
            "src/docs/upgrading.md" | "tests/fixtures/README.md" => Vec::new(),
            _ => remarks_on_releases(text),
        },
    );
}

#[test]
fn a_remark_on_a_release_is_found_across_lines_and_not_in_an_address() {
    let text = "Earlier\n  releases, such as 0.1.0, listen on 192.0.2.0.";

    assert_eq!(remarks_on_releases(text), ["0.1.0", "earlier release"]);
}

/// Checks code spans that are a path in this tree, or a function or test written as `name()`.
#[test]
fn cited_files_and_functions_exist() {
    let sources = ["src", "tests/simulator"].into_iter().flat_map(files);
    let sources = sources.filter(|it| it.ends_with(".rs"));
    let code: String = sources.map(read).collect();
    let is_stale = |span: &String| {
        if let Some(path) = span.strip_suffix("()") {
            let name = path.rsplit("::").next().unwrap_or(path);
            return !["(", "<"]
                .iter()
                .any(|next| code.contains(&format!("fn {name}{next}")));
        }
        let tops = ["src/", "tests/", "tuning/", "benches/", "loadgen/"];
        let path = span.split_whitespace().next().unwrap_or_default();
        tops.iter().any(|top| path.starts_with(top)) && !root().join(path).exists()
    };

    check_pages("no such file or function", |_, text| {
        code_spans(text).into_iter().filter(is_stale).collect()
    });
}
