//! Parses a search expression as people type it: `NAME`, or `NAME OPERATOR VALUE`.
//!
//! Syntax of other query languages is refused where it can be told from a name or a value, because
//! taking it literally would report that nothing matches.

use super::comparison::{Comparison, Operator};
use super::number::Number;
use super::text::{Case, unescape};

/// Longer spellings come before their prefixes.
const OPERATORS: [(&str, Operator); 14] = [
    ("===", Operator::Equal),
    ("==", Operator::Equal),
    ("=", Operator::Equal),
    (":", Operator::Equal),
    ("!==", Operator::NotEqual),
    ("!=", Operator::NotEqual),
    ("<>", Operator::NotEqual),
    ("\u{2260}", Operator::NotEqual),
    (">=", Operator::AtLeast),
    ("\u{2265}", Operator::AtLeast),
    (">", Operator::Greater),
    ("<=", Operator::AtMost),
    ("\u{2264}", Operator::AtMost),
    ("<", Operator::Less),
];
/// Opening and closing quotes, with those that word processors and phones substitute.
const QUOTES: [(char, char); 6] = [
    ('"', '"'),
    ('\'', '\''),
    ('`', '`'),
    ('\u{201c}', '\u{201d}'),
    ('\u{2018}', '\u{2019}'),
    ('\u{201e}', '\u{201c}'),
];
const UNKNOWN_OPERATOR: &str = "the operators are =, !=, >, >=, < and <=; \
    put a name or value that has such signs in quotes";
const ONE_CONDITION: &str = "a search takes one condition; \
    if all of this is one value, put it in quotes";

#[derive(Debug)]
pub struct Expression {
    /// The keys and indexes that lead to a field, or the one name of a header.
    pub path: Vec<String>,
    /// `None` if the field or header need only exist.
    pub comparison: Option<Comparison>,
}

impl Expression {
    pub fn of_field(text: &str, case: Case) -> Result<Self, String> {
        let (path, rest) = split_path(trim(text))?;
        let comparison = comparison(rest, case)?;
        Ok(Self { path, comparison })
    }

    pub fn of_header(text: &str, case: Case) -> Result<Self, String> {
        let (name, rest) = split_name(trim(text), &[])?;
        let (path, comparison) = (vec![name], comparison(rest, case)?);
        Ok(Self { path, comparison })
    }
}

/// Returns the comparison with a whole key. Any text can be a key, so none is refused.
pub fn of_key(text: &str, case: Case) -> Comparison {
    let quoted = split_quoted(trim(text)).ok().flatten();
    let content = quoted.filter(|it| it.1.is_empty()).map(|it| it.0);
    Comparison::new(Operator::Equal, text, content, case)
}

/// Removes white space, and the invisible characters that come with pasted text.
pub fn trim(text: &str) -> &str {
    text.trim_matches(|it: char| it.is_whitespace() || matches!(it, '\u{200b}' | '\u{feff}'))
}

/// Splits `text` after a path like `a.0.b`, `$.a[0].b` or `.a[0]["b"]`. `$` is the whole value.
pub fn split_path(text: &str) -> Result<(Vec<String>, &str), String> {
    let is_root = |rest: &&str| rest.starts_with(['.', '[']) || ends_name(trim(rest));
    let (mut path, mut rest) = match text.strip_prefix('$').filter(is_root) {
        Some(rest) => (Vec::new(), rest),
        None if text.starts_with(['.', '[']) => (Vec::new(), text),
        None => split_name(text, &['.', '[']).map(|(name, rest)| (vec![name], rest))?,
    };
    loop {
        let name;
        if let Some(inner) = rest.strip_prefix('[').or(rest.strip_prefix(".[")) {
            (name, rest) = split_index(trim(inner))
                .ok_or("brackets take an index or a quoted key, like items[0] or a[\"b.c\"]")?;
        } else if let Some(after) = rest.strip_prefix('.') {
            (name, rest) = split_name(after, &['.', '['])?;
        } else {
            return Ok((path, rest));
        }
        path.push(name);
    }
}

fn split_index(text: &str) -> Option<(String, &str)> {
    if let Some((key, rest)) = split_quoted(text).ok()? {
        return Some((key, trim(rest).strip_prefix(']')?));
    }
    let (index, rest) = text.split_once(']')?;
    Some((trim(index).parse::<usize>().ok()?.to_string(), rest))
}

/// Splits `text` after a quoted name, or before an operator or one of `separators`.
fn split_name<'a>(text: &'a str, separators: &[char]) -> Result<(String, &'a str), String> {
    if let Some(quoted) = split_quoted(text)? {
        return Ok(quoted);
    }
    let end = text.char_indices().find(|&(at, it)| {
        ends_name(&text[at..]) || (separators.contains(&it) && !text[..at].ends_with('\\'))
    });
    let (name, rest) = text.split_at(end.map_or(text.len(), |it| it.0));
    match trim(name) {
        "" => Err("a name is missing: write it like id = 42".to_owned()),
        "*" => Err("a name takes no wildcard: give a key or an index".to_owned()),
        name if name.ends_with(['~', '!', '^', '*']) => Err(UNKNOWN_OPERATOR.to_owned()),
        name => Ok((name.replace("\\.", "."), rest)),
    }
}

fn ends_name(rest: &str) -> bool {
    match rest.strip_prefix(':') {
        // A colon may be a part of a name, as in `dc:title`.
        Some(after) => after.starts_with(|it: char| it.is_whitespace() || it == '"'),
        None => OPERATORS.iter().any(|it| rest.starts_with(it.0)),
    }
}

/// Returns the content of the quotes with which `text` begins, if it does, and the text after them.
fn split_quoted(text: &str) -> Result<Option<(String, &str)>, String> {
    let opened = |(open, close): (char, char)| Some((text.strip_prefix(open)?, close));
    let Some((inner, close)) = QUOTES.into_iter().find_map(opened) else {
        return Ok(None);
    };
    let mut is_escaped = false;
    for (at, character) in inner.char_indices() {
        if character == close && !is_escaped {
            let content = String::from_utf8_lossy(&unescape(&inner.as_bytes()[..at])).into_owned();
            return Ok(Some((content, &inner[at + close.len_utf8()..])));
        }
        is_escaped = character == '\\' && !is_escaped;
    }
    Err(format!("the closing quote {close} is missing"))
}

fn comparison(text: &str, case: Case) -> Result<Option<Comparison>, String> {
    let text = trim(text);
    if text.is_empty() {
        return Ok(None);
    }
    let split = |(sign, operator): (&str, Operator)| Some((operator, text.strip_prefix(sign)?));
    let (operator, typed) = OPERATORS
        .into_iter()
        .find_map(split)
        .ok_or(UNKNOWN_OPERATOR)?;
    let content = match split_quoted(trim(typed))? {
        // A line that is copied from indented JSON ends in a comma.
        Some((content, "" | "," | ";")) => Some(content),
        Some(_) => return Err(ONE_CONDITION.to_owned()),
        None => check_unquoted(trim(typed)).map(|()| None)?,
    };
    let comparison = Comparison::new(operator, typed, content, case);
    comparison.check_order()?;
    Ok(Some(comparison))
}

/// Refuses the rest of an operator like `=>` or `=~`, and a second condition.
fn check_unquoted(value: &str) -> Result<(), &'static str> {
    let begins_value = |it: char| it.is_whitespace() || it.is_ascii_digit() || "\"'-^".contains(it);
    let after_sign = value.strip_prefix(['=', '<', '>', '~', '!']);
    if after_sign.is_some_and(|it| it.starts_with(begins_value)) {
        return Err(UNKNOWN_OPERATOR);
    }
    let value = value.to_ascii_lowercase();
    let connectives = [" and ", " or ", "&&", "||", " & ", ", ", "; ", "\n"];
    let mut splits = connectives.iter().filter_map(|it| value.split_once(it));
    if splits.any(|(_, second)| second.contains(['=', '<', '>'])) {
        return Err(ONE_CONDITION);
    }
    // Text may have these signs, as a URL does, but hardly after a number.
    if let Some((first, rest)) = value.split_once([' ', ',', ';', '&', '|'])
        && Number::parse(first.as_bytes()).is_some()
        && (rest.contains(['=', '<', '>']) || rest.starts_with("or "))
    {
        return Err(ONE_CONDITION);
    }
    Ok(())
}
