//! Rules for the console's pages, which show text that any client of the broker can choose.

use std::fs;

use super::source::{files, has_word, root};
use super::{FILE_LINES_MAX, LINE_CHARS_MAX, check};

const WEB: &str = "src/console/web";

/// The ways to turn a string into markup or code.
const PARSERS: &str = "innerHTML outerHTML insertAdjacentHTML setHTML setHTMLUnsafe parseHTML \
    parseHTMLUnsafe DOMParser createContextualFragment srcdoc execCommand document.write \
    document.writeln eval Function";

/// The only URL that an asset may contain. It is a name, which no browser requests.
const SVG_NAMESPACE: &str = "http://www.w3.org/2000/svg";

/// Returns the path and the text of each file below a directory.
fn texts(below: &str) -> Vec<(String, String)> {
    let read = |path: String| {
        let text = fs::read_to_string(root().join(&path)).expect("it is text");
        (path, text)
    };
    files(below).into_iter().map(read).collect()
}

fn assets() -> Vec<(String, String)> {
    let mut assets = texts(WEB);
    assets.retain(|(path, _)| !path.ends_with(".rs") && !path.ends_with(".d.ts"));
    assert!(!assets.is_empty(), "{WEB} has no assets");
    assets
}

fn lines_where(texts: &[(String, String)], is_wrong: impl Fn(&str) -> bool) -> Vec<String> {
    let mut found = Vec::new();
    for (path, text) in texts {
        let wrong = text.lines().enumerate().filter(|(_, line)| is_wrong(line));
        found.extend(wrong.map(|(index, line)| format!("{path}:{}: {line}", index + 1)));
    }
    found
}

fn parses_text(line: &str) -> bool {
    PARSERS.split(' ').any(|word| has_word(line, word))
}

#[test]
fn pages_never_turn_text_into_markup_or_code() {
    assert!(parses_text("cell.innerHTML = value;"));
    assert!(parses_text("document.write(value);"));
    assert!(!parses_text("cell.textContent = evaluate(value);"));

    let found = lines_where(&assets(), parses_text);

    check("use `h` of dom.js, which writes only text", found);
}

#[test]
fn pages_name_no_other_origin() {
    let has_url = |line: &str| line.replace(SVG_NAMESPACE, "").contains("://");

    check("a URL", lines_where(&assets(), has_url));
}

#[test]
fn every_asset_is_embedded() {
    let list = fs::read_to_string(root().join(WEB).join("mod.rs")).expect("it is there");
    let is_listed = |path: &String| list.contains(&format!("\"{}\"", &path[WEB.len() + 1..]));

    let paths = assets().into_iter().map(|(path, _)| path);

    let missing = paths.filter(|path| !is_listed(path)).collect();
    check("an asset that ASSETS of mod.rs lacks", missing);
}

#[test]
fn the_files_and_lines_of_pages_and_their_tests_stay_short() {
    let texts = [texts(WEB), texts("tests/browser")].concat();

    let mut found = lines_where(&texts, |line| line.chars().count() > LINE_CHARS_MAX);

    for (path, text) in texts {
        if text.lines().count() > FILE_LINES_MAX {
            found.push(format!("{path}: more than {FILE_LINES_MAX} lines"));
        }
    }
    check("a file or line is too long", found);
}
