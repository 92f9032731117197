//! The conditions of a search on fields or on headers, and what the records had there.

use std::cell::{Cell, OnceCell};

use serde_json::{Value, json};

use super::comparison::{Operator, Outcome};
use super::decode::{Decoded, TYPE_FIELD, integer};
use super::expression::{CONDITIONS_MAX, Expression};
use super::field::{self, Found, PathSet, Search};
use super::otlp::{self, Item};
use super::text::Case;

const _: () = assert!(CONDITIONS_MAX <= PathSet::BITS as usize);

pub struct Condition {
    /// `field` or `header`.
    parameter: &'static str,
    expression: Expression,
    /// The first value that a record had there. Without one, the name is probably misspelt.
    sample: OnceCell<String>,
    /// The number of values, other than null, that could be compared.
    compared: Cell<u64>,
    /// Why the first of the others could not.
    refusal: OnceCell<String>,
}

/// The conditions on fields.
pub struct Fields {
    pub conditions: Vec<Condition>,
    /// The conditions that must hold for the same elements of arrays.
    groups: Vec<PathSet>,
}

impl Condition {
    pub fn new(parameter: &'static str, expression: Expression) -> Self {
        Self {
            parameter,
            expression,
            sample: OnceCell::new(),
            compared: Cell::new(0),
            refusal: OnceCell::new(),
        }
    }

    pub fn matches_header(&self, decoded: &Decoded<'_>, case: Case) -> bool {
        let Expression { path, comparison } = &self.expression;
        let name = case.fold(path[0].as_bytes());
        let mut headers = decoded
            .record
            .headers
            .iter()
            .filter(|it| case.fold(&it.0) == name);
        headers.any(|(_, value)| match value {
            None => self.matches_json(b"null"),
            Some(bytes) => match integer(bytes).and_then(|it| it.json) {
                Some(number) => self.matches_json(number.as_bytes()),
                None => self.note(
                    bytes,
                    comparison.as_ref().map(|it| it.test_text([&bytes[..]])),
                ),
            },
        })
    }

    fn matches_json(&self, value: &[u8]) -> bool {
        let Expression { path, comparison } = &self.expression;
        let outcome = comparison.as_ref().map(|comparison| match value {
            // A type is also known by its name without the package.
            [b'"', name @ .., b'"'] if path.last().is_some_and(|it| it == TYPE_FIELD) => {
                let after = |signs: &'static [u8]| name.rsplit(|it| signs.contains(it)).next();
                comparison.test_text(
                    [Some(name), after(b"/"), after(b"/.")]
                        .into_iter()
                        .flatten(),
                )
            }
            _ => comparison.test_json(value),
        });
        self.note(value, outcome)
    }

    /// Records a value, and returns whether it matches. Without an outcome, it need only exist.
    fn note(&self, value: &[u8], outcome: Option<Outcome>) -> bool {
        self.sample.get_or_init(|| field::excerpt(value));
        match outcome.and_then(|it| it.refusal) {
            Some(why) => {
                self.refusal.get_or_init(|| {
                    let (name, meaning) = (self.expression.path.join("."), self.meaning());
                    let name = if name.is_empty() { "$" } else { &name };
                    let value = field::excerpt(value);
                    format!("cannot tell whether {name} {meaning}, because it is {value}: {why}")
                });
            }
            None => self
                .compared
                .set(self.compared.get() + u64::from(value != b"null")),
        }
        outcome.is_none_or(|it| it.is_match)
    }

    fn meaning(&self) -> String {
        let comparison = self.expression.comparison.as_ref();
        comparison.map_or("exists".to_owned(), ToString::to_string)
    }

    /// Says why the condition is refused, if the records had values and none could be compared.
    pub fn refusal(&self) -> Option<String> {
        let why = self.refusal.get().filter(|_| self.compared.get() == 0)?;
        Some(format!("parameter {}: {why}", self.parameter))
    }

    pub fn json(&self) -> Value {
        json!({
            "parameter": self.parameter,
            "path": self.expression.path,
            "meaning": self.meaning(),
            "sample": self.sample.get(),
            "compared_values": self.compared.get(),
            "refusal": self.refusal.get(),
        })
    }
}

impl Fields {
    /// No element has two values at one path, so `a.b = 1 and a.b = 2` means two elements. Such a
    /// condition begins a new group.
    pub fn new(expressions: Vec<Expression>) -> Self {
        let (mut groups, mut equated) = (vec![0], Vec::new());
        for (index, Expression { path, comparison }) in expressions.iter().enumerate() {
            if comparison
                .as_ref()
                .is_some_and(|it| it.operator == Operator::Equal)
            {
                if equated.contains(&path) {
                    groups.push(0);
                    equated.clear();
                }
                equated.push(path);
            }
            let last = groups.len() - 1;
            groups[last] |= 1 << index;
        }
        let conditions = expressions
            .into_iter()
            .map(|it| Condition::new("field", it));
        Self {
            conditions: conditions.collect(),
            groups,
        }
    }

    /// Returns whether all conditions hold, and the first item of an OTLP record for which they do.
    pub fn matches<'a>(&self, decoded: &'a Decoded<'_>) -> (bool, Option<Item<'a>>) {
        let paths = Vec::from_iter(self.conditions.iter().map(|it| &it.expression.path[..]));
        let test = |index: usize, value: &[u8]| self.conditions[index].matches_json(value);
        let search = Search {
            paths: &paths,
            test: &test,
        };
        let (mut is_match, mut first) = (true, None);
        for group in &self.groups {
            let (found, item) = search_record(decoded, &search, *group);
            is_match &= found.satisfied == *group;
            first = first.or(item);
        }
        (is_match, first)
    }
}

/// Decides each path by the first document that has it.
fn search_record<'a>(
    decoded: &'a Decoded<'_>,
    search: &Search<'_>,
    wanted: PathSet,
) -> (Found, Option<Item<'a>>) {
    // A path that a document lacks would keep the others from matching an element there.
    let is_partial = |found: Found, of: PathSet| found.existing != of && found.existing != 0;
    let (mut found, item) = match otlp::search(&decoded.value, search, wanted) {
        Some((found, _)) if is_partial(found, wanted) => {
            otlp::search(&decoded.value, search, found.existing).unwrap_or_default()
        }
        result => result.unwrap_or_default(),
    };
    let mut documents = decoded.documents();
    while found.existing != wanted
        && let Some(json) = documents.next()
    {
        let missing = wanted & !found.existing;
        let mut here = search.run(&json, missing);
        if is_partial(here, missing) {
            here = search.run(&json, here.existing);
        }
        found = found.or(here);
    }
    (found, item)
}
