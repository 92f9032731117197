//! Selects the records of a search. Every criterion takes time linear in the size of a record.

use memchr::memmem::Finder;
use regex_automata::Input;
use regex_automata::dfa::{Automaton, StartKind, dense};
use regex_automata::nfa::thompson;
use regex_automata::util::syntax;

use super::decode::Decoded;
use super::field;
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
}

/// The compiled criteria.
pub struct Filter<'a> {
    contains: Option<Finder<'a>>,
    /// A DFA, because an NFA takes time for each of its states at each byte, and the budget is
    /// checked only between records.
    regex: Option<dense::DFA<Vec<u32>>>,
    header: Option<(&'a str, Option<&'a str>)>,
    field: Option<(Vec<String>, Option<&'a str>)>,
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
        })
    }

    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    pub fn compile(&self) -> Result<Filter<'_>, ApiError> {
        let field = self.field.as_deref().map(name_and_value);
        Ok(Filter {
            contains: self.contains.as_deref().map(Finder::new),
            regex: self.regex.as_deref().map(compile_regex).transpose()?,
            header: self.header.as_deref().map(name_and_value),
            field: field.map(|(path, value)| (field::split_path(path), value)),
        })
    }
}

impl Filter<'_> {
    pub fn matches(&self, decoded: &Decoded<'_>) -> bool {
        let record = decoded.record;
        let json = decoded.value.json.as_deref().map(str::as_bytes);
        let texts = || record.key.iter().chain(&record.value);
        let has_header = |(name, wanted): (&str, Option<&str>)| {
            let mut named = record.headers.iter().filter(|(key, _)| key == name);
            named.any(|(_, value)| wanted.is_none_or(|it| value.as_deref() == Some(it.as_bytes())))
        };
        let contains = |finder: &Finder<'_>| texts().any(|text| finder.find(text).is_some());
        let has_field = |(path, wanted): &(Vec<String>, Option<&str>)| {
            let found = json
                .or(record.value.as_deref())
                .and_then(|it| field::find(it, path));
            found.is_some_and(|value| wanted.is_none_or(|it| field::equals(value, it)))
        };
        let has_match = |regex: &dense::DFA<Vec<u32>>| {
            let search = |text: &[u8]| regex.try_search_fwd(&Input::new(text).earliest(true));
            texts().any(|text| matches!(search(text), Ok(Some(_))))
        };
        self.header.is_none_or(has_header)
            && self.contains.as_ref().is_none_or(contains)
            && self.field.as_ref().is_none_or(has_field)
            && self.regex.as_ref().is_none_or(has_match)
    }
}

/// Splits `NAME=VALUE` or `NAME`.
fn name_and_value(text: &str) -> (&str, Option<&str>) {
    let split = text.split_once('=');
    split.map_or((text, None), |(name, value)| (name, Some(value)))
}

/// Compiles a pattern. An ASCII pattern gets ASCII classes, which need a hundredth of the states.
fn compile_regex(pattern: &str) -> Result<dense::DFA<Vec<u32>>, ApiError> {
    let limit = Some(REGEX_BYTES_MAX);
    let is_unicode = !pattern.is_ascii() || pattern.contains(r"\p") || pattern.contains(r"\P");
    let syntax = syntax::Config::new().utf8(false).unicode(is_unicode);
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
mod tests {
    use super::super::decode::Decoder;
    use super::*;
    use thalweg_wire::batch::Record;

    fn matches(pattern: &str, value: &'static [u8]) -> Result<bool, String> {
        let criteria = Criteria {
            regex: Some(pattern.to_owned()),
            ..Criteria::default()
        };
        let record = Record {
            offset: 0,
            timestamp: 0,
            key: None,
            value: Some(value.into()),
            headers: Vec::new(),
        };
        let filter = criteria.compile().map_err(|error| error.message)?;
        Ok(filter.matches(&Decoder::new("t").decode(&record)))
    }

    #[test]
    fn a_regular_expression_matches_text_and_binary_values() {
        for (pattern, value, expected) in [
            (r"\b\w+@\w+\.com\b", &b"to: ann@example.com."[..], true),
            (r"^\d{3}$", b"1234", false),
            ("(?i)m\u{fc}ller", "M\u{dc}LLER".as_bytes(), true),
            (r"\xff.\x00", b"a\xff\x80\x00", true),
            ("error.{0,20}timeout", b"an error, then a timeout", true),
            ("(a*)*b", &[b'a'; 10_000], false),
        ] {
            assert_eq!(matches(pattern, value), Ok(expected), "{pattern}");
        }
    }

    #[test]
    fn an_invalid_or_explosive_regular_expression_is_refused() {
        for (pattern, expected) in [
            ("(", "unclosed group"),
            ("\\b\u{fc}", "(?-u:"),
            ("((a{1000}){1000}){1000}", "too complex"),
            ("a[ab]{40}c", "too complex"),
        ] {
            let message = matches(pattern, b"").unwrap_err();
            assert!(message.contains(expected), "{message}");
        }
    }
}
