//! Parses the schema files that a user gives, in any order, and says why others cannot be used.

use thalweg_base::Quoted;

use crate::limits::{Budget, REFERENCES_MAX, SCHEMA_BYTES_MAX, SCHEMA_WITH_REFERENCES_BYTES_MAX};
use crate::schema::Schema;
use crate::{avro, protobuf};

const MORE_FILES: &str = "choose all files together, or repeat the flag for each";
const IDL_STARTS: [&str; 5] = ["@", "protocol ", "namespace ", "schema ", "record "];
/// How many imports an error lists.
const LISTED_MAX: usize = 8;

pub fn parse(files: &[String]) -> Result<Schema, String> {
    check_sizes(files)?;
    if files.iter().any(|it| it.contains('\0')) {
        return Err("a file is binary or UTF-16; save it as UTF-8 text".to_owned());
    }
    // The HTTP API gets the files as strings, which a script may have read with their marks.
    let without_mark = |it: &String| it.trim_start_matches('\u{feff}').to_owned();
    let files = Vec::from_iter(files.iter().map(without_mark));
    let plain = Vec::from_iter(files.iter().map(|it| without_comments(it)));
    let is_json = |text: &&String| text.trim_start().starts_with(['{', '[', '"']);
    let budget = &mut Budget::default();
    let parsed = match plain.iter().filter(is_json).count() {
        0 => protobuf::parse(&files, budget).map(Schema::Protobuf),
        count if count == files.len() => avro::parse_unordered(&plain, budget).map(Schema::Avro),
        _ => Err("its files are a mix of Avro and Protobuf".to_owned()),
    };
    parsed.map_err(|why| explain(why, &plain))
}

fn check_sizes(files: &[String]) -> Result<(), String> {
    let sizes = || files.iter().map(String::len);
    let largest = sizes().max().unwrap_or(0);
    for (count, limit, unit) in [
        (largest, SCHEMA_BYTES_MAX, "bytes in a file"),
        (sizes().sum(), SCHEMA_WITH_REFERENCES_BYTES_MAX, "bytes"),
        (files.len(), REFERENCES_MAX, "files"),
    ] {
        if count > limit {
            return Err(format!("it has more than {limit} {unit}"));
        }
    }
    Ok(())
}

/// Names the likely cause of a parser's error. `files` have no comments.
fn explain(why: String, files: &[String]) -> String {
    let mut texts = files.iter().map(|it| it.trim_start());
    let is_idl = |text: &str| IDL_STARTS.iter().any(|it| text.starts_with(it));
    if texts.clone().any(is_idl) {
        return "it is Avro IDL; convert it to .avsc with avro-tools idl2schemata".to_owned();
    }
    let marks = ["\"$schema\"", "\"properties\""];
    let has_mark = |text: &str| marks.iter().any(|it| text.contains(it));
    if texts.any(|it| it.starts_with('{') && has_mark(it) && !it.contains("\"fields\"")) {
        return "it is a JSON Schema; JSON needs no file, so choose auto".to_owned();
    }
    if !why.ends_with("is not defined") {
        return why;
    }
    let statements = files.iter().flat_map(|it| it.split([';', '}']));
    let imports = statements.filter(|it| it.trim_start().starts_with("import"));
    let names = imports.filter_map(|it| it.split(['"', '\'']).nth(1));
    let names = names.filter(|it| !it.starts_with("google/protobuf/"));
    let names = Vec::from_iter(names.take(LISTED_MAX).map(|it| Quoted(it).to_string()));
    match names.is_empty() {
        true => format!("{why}; {MORE_FILES}"),
        false => format!("{why}; it imports {}: {MORE_FILES}", names.join(", ")),
    }
}

/// Blanks out comments, which Avro's Java parser allows in JSON. Line numbers stay the same.
fn without_comments(mut text: &str) -> String {
    let (mut plain, mut is_in_string, mut is_escaped) = (String::new(), false, false);
    while let Some(next) = text.chars().next() {
        let comment_end = match text.get(..2) {
            Some("//") if !is_in_string => Some(text.find('\n')),
            Some("/*") if !is_in_string => Some(text[2..].find("*/").map(|at| at + 4)),
            _ => None,
        };
        if let Some(end) = comment_end {
            let (comment, rest) = text.split_at(end.unwrap_or(text.len()));
            plain.extend(comment.chars().map(|it| if it == '\n' { it } else { ' ' }));
            text = rest;
            continue;
        }
        is_in_string ^= next == '"' && !is_escaped;
        is_escaped = next == '\\' && !is_escaped;
        plain.push(next);
        text = &text[next.len_utf8()..];
    }
    plain
}
