//! Selects the records of a search. Every criterion takes time linear in the size of a record.

use std::cell::{Cell, OnceCell};

use memchr::memmem::Finder;
use regex_automata::Input;
use regex_automata::dfa::{Automaton, StartKind, dense};
use regex_automata::nfa::thompson;
use regex_automata::util::syntax;
use serde_json::{Value, json};

use super::comparison::Comparison;
use super::decode::{Decoded, big_endian};
use super::expression::{self, Expression};
use super::field;
use super::text::{Case, unescape};
use crate::api::{ApiError, ApiRequest};

const CRITERION_BYTES_MAX: usize = 1_024;
/// The memory limit of each stage that compiles a regular expression. It bounds the time too.
const REGEX_BYTES_MAX: usize = 2 << 20;

/// A search as the request states it. A record must meet all its criteria.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Criteria {
    contains: Option<String>,
    regex: Option<String>,
    header: Option<String>,
    field: Option<String>,
    key: Option<String>,
    case: Case,
}

/// The compiled criteria.
pub struct Filter {
    contains: Option<Finder<'static>>,
    /// A DFA, because an NFA takes time for each of its states at each byte, and the budget is
    /// checked only between records.
    regex: Option<dense::DFA<Vec<u32>>>,
    header: Option<Condition>,
    field: Option<Condition>,
    key: Option<Comparison>,
    case: Case,
    undecoded_records: Cell<u64>,
}

struct Condition {
    expression: Expression,
    /// The first value that a record had there. Without one, the name is probably misspelt.
    sample: OnceCell<String>,
}

impl Criteria {
    pub fn parse(request: &ApiRequest) -> Result<Self, ApiError> {
        let text = |name: &str| match request.query.get(name) {
            Some(text) if text.len() > CRITERION_BYTES_MAX => Err(ApiError::bad_request(format!(
                "parameter {name} is longer than {CRITERION_BYTES_MAX} bytes"
            ))),
            text => Ok(text.cloned()),
        };
        Ok(Self {
            contains: text("contains")?,
            regex: text("regex")?,
            header: text("header")?,
            field: text("field")?,
            key: text("key")?,
            case: match request.parameter("ignore_case")? {
                Some(true) => Case::Ignored,
                _ => Case::Exact,
            },
        })
    }

    pub fn is_empty(&self) -> bool {
        let Self {
            contains,
            regex,
            header,
            field,
            key,
            case: _,
        } = self;
        [contains, regex, header, field, key]
            .iter()
            .all(|it| it.is_none())
    }

    pub fn compile(&self) -> Result<Filter, ApiError> {
        let case = self.case;
        let finder = |text: &str| Finder::new(&case.fold(text.as_bytes())).into_owned();
        let regex = |text| compile_regex(text, case);
        let header = |text| Condition::new("header", Expression::of_header(text, case));
        let field = |text| Condition::new("field", Expression::of_field(text, case));
        Ok(Filter {
            contains: self.contains.as_deref().map(finder),
            regex: self.regex.as_deref().map(regex).transpose()?,
            header: self.header.as_deref().map(header).transpose()?,
            field: self.field.as_deref().map(field).transpose()?,
            key: self.key.as_deref().map(|it| expression::of_key(it, case)),
            case,
            undecoded_records: Cell::new(0),
        })
    }
}

impl Filter {
    pub fn matches(&self, decoded: &Decoded<'_>) -> bool {
        let Decoded { record, key, value } = decoded;
        if [key, value]
            .iter()
            .any(|it| it.error.is_some() || it.is_cut)
        {
            self.undecoded_records.set(self.undecoded_records() + 1);
        }
        let has_key = |wanted: &Comparison| {
            // An integer is not decoded as one if its bytes happen to be text, or name a schema.
            let integer = record.key.as_deref().and_then(big_endian);
            record.key.iter().any(|it| wanted.matches_text(it))
                || integer.is_some_and(|it| wanted.matches_json(it.1.to_string().as_bytes()))
                || key.json.iter().any(|it| wanted.matches_json(it.as_bytes()))
        };
        let contains = |finder: &Finder<'_>| {
            any_text(decoded, |text| finder.find(&self.case.fold(text)).is_some())
        };
        let has_match = |regex: &dense::DFA<Vec<u32>>| {
            let search = |text: &[u8]| regex.try_search_fwd(&Input::new(text).earliest(true));
            any_text(decoded, |text| matches!(search(text), Ok(Some(_))))
        };
        // Both conditions see every record, so that a missing sample means what it says.
        let has_header = self
            .header
            .iter()
            .all(|it| it.matches_header(decoded, self.case));
        let has_field = self.field.iter().all(|it| it.matches_field(decoded));
        has_header
            && has_field
            && self.key.as_ref().is_none_or(has_key)
            && self.contains.as_ref().is_none_or(contains)
            && self.regex.as_ref().is_none_or(has_match)
    }

    /// Says how the expressions were understood, and whether any record had their names.
    pub fn conditions(&self) -> Value {
        let field = self.field.iter().map(|it| it.json("field"));
        field
            .chain(self.header.iter().map(|it| it.json("header")))
            .collect()
    }

    /// Returns how many records could be searched only as bytes, although they have a format.
    pub fn undecoded_records(&self) -> u64 {
        self.undecoded_records.get()
    }
}

impl Condition {
    fn new(parameter: &str, parsed: Result<Expression, String>) -> Result<Self, ApiError> {
        let invalid = |why| ApiError::bad_request(format!("parameter {parameter}: {why}"));
        Ok(Self {
            expression: parsed.map_err(invalid)?,
            sample: OnceCell::new(),
        })
    }

    fn matches_header(&self, decoded: &Decoded<'_>, case: Case) -> bool {
        let Expression { path, comparison } = &self.expression;
        let name = case.fold(path[0].as_bytes());
        let headers = decoded.record.headers.iter();
        headers
            .filter(|it| case.fold(&it.0) == name)
            .any(|(_, value)| {
                self.keep_sample(value.as_deref().unwrap_or(b"null"));
                comparison.as_ref().is_none_or(|wanted| match value {
                    Some(text) => wanted.matches_text(text),
                    None => wanted.matches_json(b"null"),
                })
            })
    }

    fn matches_field(&self, decoded: &Decoded<'_>) -> bool {
        let Expression { path, comparison } = &self.expression;
        let Some(found) = field::of_record(decoded, path) else {
            return false;
        };
        self.keep_sample(found);
        comparison.as_ref().is_none_or(|it| it.matches_json(found))
    }

    fn keep_sample(&self, value: &[u8]) {
        self.sample.get_or_init(|| field::excerpt(value));
    }

    fn json(&self, parameter: &str) -> Value {
        let Expression { path, comparison } = &self.expression;
        json!({
            "parameter": parameter,
            "path": path,
            "meaning": comparison.as_ref().map_or("exists".to_owned(), Comparison::to_string),
            "sample": self.sample.get(),
        })
    }
}

/// Returns the key and the value, and then their decoded forms.
fn texts<'a>(decoded: &'a Decoded<'_>) -> [Option<&'a [u8]>; 4] {
    [
        decoded.record.key.as_deref(),
        decoded.record.value.as_deref(),
        decoded.key.json.as_deref().map(str::as_bytes),
        decoded.value.json.as_deref().map(str::as_bytes),
    ]
}

/// Tests each text as it is, and without JSON's escapes, in which Python writes all but ASCII.
fn any_text(decoded: &Decoded<'_>, test: impl Fn(&[u8]) -> bool) -> bool {
    let test_unescaped = |text| {
        let plain = unescape(text);
        plain.len() < text.len() && test(&plain)
    };
    texts(decoded)
        .into_iter()
        .flatten()
        .any(|text| test(text) || test_unescaped(text))
}

/// Compiles a pattern. An ASCII pattern gets ASCII classes, which need a hundredth of the states.
fn compile_regex(pattern: &str, case: Case) -> Result<dense::DFA<Vec<u32>>, ApiError> {
    let limit = Some(REGEX_BYTES_MAX);
    let is_unicode = !pattern.is_ascii() || pattern.contains(r"\p") || pattern.contains(r"\P");
    let syntax = syntax::Config::new().utf8(false).unicode(is_unicode);
    let syntax = syntax.case_insensitive(case == Case::Ignored);
    let invalid = |why: &str| ApiError::bad_request(format!("parameter regex: {why}"));
    let parsed = syntax::parse_with(pattern, &syntax).map_err(|it| invalid(&it.to_string()))?;
    if parsed.properties().look_set().contains_word_unicode() {
        return Err(invalid(r"in a pattern with Unicode, write \b as (?-u:\b)"));
    }
    let too_complex = || invalid("it is too complex: use smaller repetition counts");
    let nfa = thompson::Config::new().utf8(false).nfa_size_limit(limit);
    let nfa = nfa.which_captures(thompson::WhichCaptures::None);
    let nfa = thompson::Compiler::new()
        .configure(nfa)
        .build_from_hir(&parsed);
    let dfa = dense::Config::new().start_kind(StartKind::Unanchored);
    let dfa = dfa.dfa_size_limit(limit).determinize_size_limit(limit);
    let nfa = nfa.map_err(|_| too_complex())?;
    let dfa = dense::Builder::new().configure(dfa).build_from_nfa(&nfa);
    dfa.map_err(|_| too_complex())
}

#[cfg(test)]
mod tests;
