//! Selects the records of a search. Every criterion takes time linear in the size of a record.

use std::sync::LazyLock;

use memchr::memmem::Finder;
use regex_automata::Input;
use regex_automata::dfa::{Automaton, StartKind, dense};
use regex_automata::nfa::thompson;
use regex_automata::util::syntax;
use serde_json::Value;

use super::comparison::Comparison;
use super::condition::{Condition, Fields, Reading};
use super::decode::{Decoded, Decoding, big_endian, is_binary};
use super::expression::{self, Expression};
use super::otlp::Item;
use super::text::{Case, unescape};
use crate::api::{ApiError, ApiRequest};
use thalweg_schema::RecordLimits;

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
    headers: Vec<Reading<Vec<Condition>>>,
    fields: Vec<Reading<Fields>>,
    key: Option<Comparison>,
    case: Case,
}

/// A record that a filter has selected.
pub struct Selected<'a> {
    /// The data point, log record or span that matches, if the value is OTLP.
    pub item: Option<Item<'a>>,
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
        let parse = |name, text: &Option<String>, parse: fn(&str, Case) -> Result<_, String>| {
            let parsed = text
                .as_deref()
                .map_or(Ok(vec![Vec::new()]), |it| parse(it, case));
            parsed.map_err(|why| ApiError::bad_request(format!("parameter {name}: {why}")))
        };
        let headers = parse("header", &self.header, expression::of_headers)?.into_iter();
        let of_headers = |all: Vec<Expression>| {
            all.into_iter()
                .map(|it| Condition::new("header", it))
                .collect()
        };
        let fields = parse("field", &self.field, expression::of_fields)?.into_iter();
        Ok(Filter {
            contains: self.contains.as_deref().map(finder),
            regex: self.regex.as_deref().map(regex).transpose()?,
            headers: headers.map(of_headers).map(Reading::new).collect(),
            fields: fields.map(Fields::new).map(Reading::new).collect(),
            key: self.key.as_deref().map(|it| expression::of_key(it, case)),
            case,
        })
    }
}

impl Filter {
    pub fn select<'a>(&self, decoded: &'a Decoded<'_>) -> Option<Selected<'a>> {
        let Decoded { record, key, .. } = decoded;
        let has_key = |wanted: &Comparison| {
            // An integer is not decoded as one if its bytes happen to be text, or name a schema.
            let integer = record.key.as_deref().and_then(big_endian);
            let mut as_json = key
                .json
                .iter()
                .cloned()
                .chain(integer.map(|it| it.1.to_string()));
            wanted.test_text(record.key.as_deref()).is_match
                || as_json.any(|it| wanted.test_json(it.as_bytes()).is_match)
        };
        let contains = |text: &[u8]| {
            let is_in = |it: &Finder<'_>| it.find(&self.case.fold(text)).is_some();
            self.contains.as_ref().is_some_and(is_in)
        };
        let has_match = |text: &[u8]| {
            let input = Input::new(text).earliest(true);
            let found = self.regex.as_ref().map(|it| it.try_search_fwd(&input));
            matches!(found, Some(Ok(Some(_))))
        };
        let contains: &dyn Fn(&[u8]) -> bool = &|text| in_any_form(text, contains);
        let has_match: &dyn Fn(&[u8]) -> bool = &|text| in_any_form(text, has_match);
        let tests = [
            self.contains.as_ref().map(|_| contains),
            self.regex.as_ref().map(|_| has_match),
        ];
        let tests = Vec::from_iter(tests.into_iter().flatten());
        let is_candidate = self.key.as_ref().is_none_or(has_key)
            && tests
                .iter()
                .all(|test| texts(decoded).into_iter().flatten().any(test));
        // All conditions see every record, so that a missing sample means what it says.
        let headers = Reading::any(&self.headers, |all| {
            let matching = all
                .iter()
                .filter(|it| it.matches_header(decoded, self.case));
            (matching.count() == all.len()).then_some(())
        });
        let preference = if is_candidate { &tests[..] } else { &[] };
        let item = Reading::any(&self.fields, |it| it.matches(decoded, preference))?;
        (is_candidate && headers.is_some()).then_some(Selected { item })
    }

    /// Says why a record may match although it is not selected: it is not decoded, or not whole.
    pub fn why_undecoded<'a>(&self, decoded: &'a Decoded<'_>) -> Option<&'a str> {
        let Decoded { record, key, value } = decoded;
        let searches_value = self.contains.is_some()
            || self.regex.is_some()
            || !Reading::likeliest(&self.fields).is_empty();
        // Many topics have hashes as keys, which matter only to a search for a key.
        reason(value, record.value.as_deref().filter(|_| searches_value)).or_else(|| {
            self.key
                .as_ref()
                .and_then(|_| reason(key, record.key.as_deref()))
        })
    }

    /// Says how the expressions were understood, and whether any record had their names.
    pub fn conditions(&self) -> Value {
        self.all_conditions().map(Condition::json).collect()
    }

    /// Returns the reason if a condition could not be compared with any of the values there.
    pub fn refusal(&self) -> Option<String> {
        self.all_conditions().find_map(Condition::refusal)
    }

    fn all_conditions(&self) -> impl Iterator<Item = &Condition> {
        Reading::likeliest(&self.fields)
            .iter()
            .chain(Reading::likeliest(&self.headers))
    }
}

/// Says why a key or value is not decoded. `searched` has its bytes, if the search looks at them.
fn reason<'a>(decoding: &'a Decoding, searched: Option<&[u8]>) -> Option<&'a str> {
    static CUT: LazyLock<String> = LazyLock::new(|| RecordLimits::default().exceeded());
    match (&decoding.error, &decoding.json) {
        (Some(why), _) => Some(why),
        _ if decoding.is_cut => Some(CUT.as_str()),
        (None, None) if searched.is_some_and(is_binary) => Some("it is binary; choose its format"),
        _ => None,
    }
}

/// Returns the key and the value, their decoded forms, and the name of the value's type.
fn texts<'a>(decoded: &'a Decoded<'_>) -> [Option<&'a [u8]>; 5] {
    [
        decoded.record.key.as_deref(),
        decoded.record.value.as_deref(),
        decoded.key.json.as_deref().map(str::as_bytes),
        decoded.value.json.as_deref().map(str::as_bytes),
        decoded.value.type_name.as_deref().map(str::as_bytes),
    ]
}

/// Tests text as it is, and without JSON's escapes, in which Python writes all but ASCII.
fn in_any_form(text: &[u8], test: impl Fn(&[u8]) -> bool) -> bool {
    test(text) || {
        let plain = unescape(text);
        plain.len() < text.len() && test(&plain)
    }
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
