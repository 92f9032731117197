//! Parses a search expression as people type it: `NAME` or `NAME OPERATOR VALUE`, or several
//! of these with `and` between them.
//!
//! Syntax of other query languages is refused where it can be told from a name or a value, because
//! taking it literally would report that nothing matches. Where only the records can tell, as in
//! `title = war and peace` and `kind = CLIENT and parent_span_id`, there are several readings.

use super::comparison::{Comparison, Operator};
use super::field::ANY_ELEMENT;
use super::number::Number;
use super::operand::Operand;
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
const ONLY_AND: &str = "join conditions with and; or joins only the values of = and !=, as in \
    state = paid or open; if all of this is one value, put it in quotes";
const AND: [&str; 2] = [" and ", "&&"];
const OR: [&str; 1] = [" or "];
pub const CONDITIONS_MAX: usize = 8;
/// Each element of an array is compared with each value of a condition.
const VALUES_MAX: usize = 16;

/// The places that may or may not end a condition. Each doubles the readings.
const AMBIGUITIES_MAX: u32 = 3;

/// The conditions of each way to read an expression, beginning with the most literal one.
pub type Readings = Vec<Vec<Expression>>;

/// Decides the ambiguous places of one reading.
struct Splits {
    /// One bit for each place, which is set if a condition ends there.
    bits: u32,
    places: u32,
}

impl Splits {
    fn ends_here(&mut self) -> bool {
        self.places += 1;
        self.bits.unbounded_shr(self.places - 1) & 1 == 1
    }
}

/// Splits text after a path or a name.
type SplitName = fn(&str) -> Result<(Vec<String>, &str), String>;

#[derive(Debug)]
pub struct Expression {
    /// The keys and indexes that lead to a field, or the one name of a header.
    pub path: Vec<String>,
    /// `None` if the field or header need only exist.
    pub comparison: Option<Comparison>,
}

pub fn of_fields(text: &str, case: Case) -> Result<Readings, String> {
    readings(text, split_path, case)
}

pub fn of_headers(text: &str, case: Case) -> Result<Readings, String> {
    let split: SplitName = |it| split_name(it, &[]).map(|(name, rest)| (vec![name], rest));
    readings(text, split, case)
}

fn readings(text: &str, split: SplitName, case: Case) -> Result<Readings, String> {
    let mut all = Vec::new();
    for bits in 0..1 << AMBIGUITIES_MAX {
        let mut splits = Splits { bits, places: 0 };
        match conditions(text, split, case, &mut splits) {
            Err(why) if bits == 0 => return Err(why),
            _ if splits.places > AMBIGUITIES_MAX => return Err(ONLY_AND.to_owned()),
            Ok(reading) if bits >> splits.places == 0 => all.push(reading),
            _ => {}
        }
    }
    Ok(all)
}

fn conditions(
    mut text: &str,
    split: SplitName,
    case: Case,
    splits: &mut Splits,
) -> Result<Vec<Expression>, String> {
    let mut all = Vec::new();
    loop {
        if all.len() == CONDITIONS_MAX {
            return Err(format!("there can be at most {CONDITIONS_MAX} conditions"));
        }
        // The first name may contain the word, as in `terms and conditions = true`.
        let name_alone = split_at_word(text, &AND).next();
        let (path, comparison, next) = match name_alone.map(|it| (split(trim(it.0)), it.1)) {
            Some((Ok((path, "")), next)) if !all.is_empty() || splits.ends_here() => {
                (path, None, Some(next))
            }
            _ => {
                let (path, rest) = split(trim(text))?;
                let (comparison, next) = comparison(rest, case, splits)?;
                (path, comparison, next)
            }
        };
        all.push(Expression { path, comparison });
        match next {
            Some(next) => text = next,
            None => return Ok(all),
        }
    }
}

/// Returns the text before and after each occurrence of one of `words`, in any case.
fn split_at_word<'a>(text: &'a str, words: &[&str]) -> impl Iterator<Item = (&'a str, &'a str)> {
    text.char_indices()
        .filter_map(move |(at, _)| Some((&text[..at], after_word(&text[at..], words)?)))
}

/// Returns the text after one of `words`, if it begins with one. A space stands for any.
fn after_word<'a>(text: &'a str, words: &[&str]) -> Option<&'a str> {
    words.iter().find_map(|word| {
        let mut rest = text.chars();
        let is_next = |wanted: char| {
            let is_same = |it: char| it.eq_ignore_ascii_case(&wanted);
            rest.next()
                .is_some_and(|it| is_same(it) || (wanted == ' ' && it.is_whitespace()))
        };
        word.chars().all(is_next).then_some(rest.as_str())
    })
}

/// Returns the comparison with a whole key. Any text can be a key, so none is refused.
pub fn of_key(text: &str, case: Case) -> Comparison {
    let quoted = split_quoted(trim(text)).ok().flatten();
    let content = quoted.filter(|it| it.1.is_empty()).map(|it| it.0);
    Comparison {
        operator: Operator::Equal,
        operands: vec![Operand::literal(text, content, case)],
    }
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
            (name, rest) = split_index(trim(inner)).ok_or(
                "brackets take an index, * or a quoted key, like items[0], items[*] or a[\"b.c\"]",
            )?;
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
    if matches!(trim(index), "" | ANY_ELEMENT) {
        return Some((ANY_ELEMENT.to_owned(), rest));
    }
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

/// Parses what follows a name. Returns the text of the next condition too, if there is one.
fn comparison<'a>(
    text: &'a str,
    case: Case,
    splits: &mut Splits,
) -> Result<(Option<Comparison>, Option<&'a str>), String> {
    if let Some(next) = after_spaces(text, &AND) {
        return Ok((None, Some(next)));
    }
    let text = trim(text);
    if text.is_empty() {
        return Ok((None, None));
    }
    let split = |(sign, operator): (&str, Operator)| Some((operator, text.strip_prefix(sign)?));
    let (operator, mut rest) = OPERATORS
        .into_iter()
        .find_map(split)
        .ok_or(UNKNOWN_OPERATOR)?;
    let (is_equality, mut operands) = (operator.is_equality(), Vec::new());
    let next = loop {
        let Some((content, after)) = split_quoted(trim(rest))? else {
            let places = splits.places;
            let (value, next) = split_unquoted(rest, is_equality && operands.is_empty(), splits);
            // Nearly all records differ from the longer text, so that reading would always match.
            if operator == Operator::NotEqual && splits.places > places {
                return Err("it is unclear where the value of != ends; put it in quotes".to_owned());
            }
            operands.extend(unquoted(value, is_equality, case)?);
            break next;
        };
        let typed = rest.strip_suffix(after).unwrap_or(rest);
        operands.push(Operand::new(typed, Some(content), is_equality, case));
        match (after_spaces(after, &AND), after_spaces(after, &OR)) {
            // A line that is copied from indented JSON ends in a comma.
            _ if matches!(after, "" | "," | ";") => break None,
            (Some(next), _) => break Some(next),
            (_, Some(alternative)) if is_equality && !has_operator(first_value(alternative)) => {
                rest = alternative;
            }
            _ => return Err(ONLY_AND.to_owned()),
        }
    };
    // The last operand may be all of the others as one text.
    if operands.len() > VALUES_MAX + 1 {
        return Err(format!("or can join at most {VALUES_MAX} values"));
    }
    operands.iter().try_for_each(Operand::check_order)?;
    Ok((Some(Comparison { operator, operands }), next))
}

/// Like `after_word`, after any white space.
fn after_spaces<'a>(text: &'a str, words: &[&str]) -> Option<&'a str> {
    let (before, after) = split_at_word(text, words).next()?;
    trim(before).is_empty().then_some(after)
}

fn has_operator(text: &str) -> bool {
    text.char_indices().any(|(at, _)| ends_name(&text[at..]))
}

/// Returns the text up to the next `and`, or nothing if it begins with a quote.
fn first_value(text: &str) -> &str {
    match split_quoted(trim(text)) {
        Ok(Some(_)) => "",
        _ => split_at_word(text, &AND).next().map_or(text, |it| it.0),
    }
}

/// Splits a value from the next condition. Text like `war and peace` may also be one value.
fn split_unquoted<'a>(
    text: &'a str,
    may_be_text: bool,
    splits: &mut Splits,
) -> (&'a str, Option<&'a str>) {
    let begins_condition = |(before, after): &(&str, &str)| {
        let name = split_at_word(after, &AND).next().map_or(*after, |it| it.0);
        let is_number = Number::parse(trim(before).as_bytes()).is_some();
        !may_be_text || is_number || has_operator(name) || splits.ends_here()
    };
    let split = split_at_word(text, &AND).find(begins_condition);
    let (value, next) = split.map_or((text, None), |(value, next)| (value, Some(next)));
    match condition_within(value).filter(|_| splits.ends_here()) {
        Some(at) => (&text[..at], Some(&text[at..])),
        None => (value, next),
    }
}

/// Finds a second condition without its `and`, as in `web-07 value > 0.8`.
fn condition_within(value: &str) -> Option<usize> {
    let mut operators = value.char_indices().filter(|it| ends_name(&value[it.0..]));
    operators.find_map(|(at, _)| {
        let (before, _) = value[..at].trim_end().rsplit_once(char::is_whitespace)?;
        (!trim(before).is_empty()).then_some(before.len())
    })
}

/// Returns the operands of a value without quotes. `this or that` may also be one text.
fn unquoted(typed: &str, is_equality: bool, case: Case) -> Result<Vec<Operand>, String> {
    let (mut rest, mut operands) = (trim(typed), Vec::new());
    check_unquoted(rest)?;
    let operand = |text: &str| {
        let quoted = split_quoted(trim(text))
            .ok()
            .flatten()
            .filter(|it| it.1.is_empty());
        Operand::new(text, quoted.map(|it| it.0), is_equality, case)
    };
    while let Some((alternative, after)) = split_at_word(rest, &OR).next() {
        if !is_equality {
            return Err(ONLY_AND.to_owned());
        }
        operands.push(operand(alternative));
        rest = after;
    }
    if !operands.is_empty() {
        operands.push(operand(rest));
    }
    operands.push(Operand::new(typed, None, is_equality, case));
    Ok(operands)
}

/// Refuses the rest of an operator like `=>` or `=~`, and a second condition without `and`.
fn check_unquoted(value: &str) -> Result<(), &'static str> {
    let begins_value = |it: char| it.is_whitespace() || it.is_ascii_digit() || "\"'-^".contains(it);
    let after_sign = value.strip_prefix(['=', '<', '>', '~', '!']);
    if after_sign.is_some_and(|it| it.starts_with(begins_value)) {
        return Err(UNKNOWN_OPERATOR);
    }
    let connectives = [" or ", "||", " & ", ", ", "; ", "\n"];
    if split_at_word(value, &connectives).any(|(_, second)| second.contains(['=', '<', '>'])) {
        return Err(ONLY_AND);
    }
    // Text may have these signs, as a URL does, but hardly after a number.
    if let Some((first, rest)) = value.split_once([' ', ',', ';', '&', '|'])
        && Number::parse(first.as_bytes()).is_some()
        && rest.contains(['=', '<', '>'])
    {
        return Err(ONLY_AND);
    }
    Ok(())
}
