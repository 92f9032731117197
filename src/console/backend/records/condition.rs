//! The conditions of a search on fields or on headers, and what the records had there.

use std::borrow::Cow;
use std::cell::{Cell, OnceCell};

use serde_json::{Value, json};

use super::comparison::{Operator, Outcome};
use super::decode::{Decoded, TYPE_FIELD, integer};
use super::expression::{CONDITIONS_MAX, Expression};
use super::field::{self, Found, PathSet, Search};
use super::otlp::{self, Item, Preference};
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
    conditions: Vec<Condition>,
    /// The conditions that must hold for the same elements of arrays.
    groups: Vec<PathSet>,
}

/// One way to read the expression on fields or on headers.
pub struct Reading<T> {
    conditions: T,
    has_matched: Cell<bool>,
}

impl<T: AsRef<[Condition]>> Reading<T> {
    pub fn new(conditions: T) -> Self {
        Self {
            conditions,
            has_matched: Cell::new(false),
        }
    }

    /// Tests a record with all readings, and returns the first match.
    pub fn any<R>(readings: &[Self], test: impl Fn(&T) -> Option<R>) -> Option<R> {
        readings.iter().fold(None, |first, reading| {
            let result = test(&reading.conditions);
            reading.has_matched.update(|it| it || result.is_some());
            first.or(result)
        })
    }

    /// Returns the reading that has matched, or else the longest whose names the records had.
    pub fn likeliest(readings: &[Self]) -> &[Condition] {
        let likeliest = readings.iter().rev().max_by_key(|reading| {
            let conditions = reading.conditions.as_ref();
            let has_names = conditions.iter().all(|it| it.sample.get().is_some());
            (
                reading.has_matched.get(),
                has_names.then_some(conditions.len()),
            )
        });
        likeliest.map_or(&[], |it| it.conditions.as_ref())
    }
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

    /// Like `matches_json`, but the name of an enum's value also has OTLP's other spellings.
    fn matches_otlp(&self, value: &[u8]) -> bool {
        let Expression { path, comparison } = &self.expression;
        match (comparison, otlp::spellings(path, value)) {
            (Some(comparison), Some(all)) => self.note(
                value,
                Some(comparison.test_text(all.iter().map(String::as_bytes))),
            ),
            _ => self.matches_json(value),
        }
    }

    fn has_operator(&self, operator: Operator) -> bool {
        let comparison = self.expression.comparison.as_ref();
        comparison.is_some_and(|it| it.operator == operator)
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

impl AsRef<[Condition]> for Fields {
    fn as_ref(&self) -> &[Condition] {
        &self.conditions
    }
}

impl Fields {
    pub fn new(expressions: Vec<Expression>) -> Self {
        let conditions = expressions
            .into_iter()
            .map(|it| Condition::new("field", it));
        let conditions = Vec::from_iter(conditions);
        Self {
            groups: groups_of(&conditions),
            conditions,
        }
    }

    /// Returns `Some` if all conditions hold, with the item of an OTLP record for which they do.
    pub fn matches<'a>(
        &self,
        decoded: &'a Decoded<'_>,
        preference: Preference<'_>,
    ) -> Option<Option<Item<'a>>> {
        let (mut is_match, mut first) = (true, None);
        for group in &self.groups {
            let (found, item) = self.search_record(decoded, *group, preference);
            is_match &= found.satisfied == *group;
            first = first.or(item);
        }
        is_match.then_some(first)
    }

    /// Decides each path by the first document that has it, but `=` may hold in any.
    fn search_record<'a>(
        &self,
        decoded: &'a Decoded<'_>,
        wanted: PathSet,
        preference: Preference<'_>,
    ) -> (Found, Option<Item<'a>>) {
        let conditions = &self.conditions;
        let with = |operator| set_of(conditions, |_, it| it.has_operator(operator));
        let (equal, negated) = (with(Operator::Equal), with(Operator::NotEqual));
        let paths = &Vec::from_iter(conditions.iter().map(|it| &it.expression.path[..]));
        let test = &|index: usize, value: &[u8]| conditions[index].matches_json(value);
        let search = Search {
            paths,
            test,
            negated,
        };
        let test = &|index: usize, value: &[u8]| conditions[index].matches_otlp(value);
        let in_otlp = |wanted| {
            otlp::search(
                &decoded.value,
                Search { test, ..search },
                wanted,
                equal,
                preference,
            )
        };
        // A path that a document lacks would keep the others from matching an element there.
        let is_partial = |found: Found, of: PathSet| found.existing != of && found.existing != 0;
        let of_otlp = match in_otlp(wanted) {
            Some((found, _)) if is_partial(found, wanted) => in_otlp(found.existing),
            result => result,
        };
        let mut documents = decoded.documents().skip(usize::from(of_otlp.is_some()));
        let (mut found, item) = of_otlp.unwrap_or_default();
        while let open @ 1.. = wanted & (!found.existing | (equal & !found.satisfied))
            && let Some(json) = documents.next()
        {
            let mut here = search.run(&json, open);
            if is_partial(here, open) {
                here = search.run(&json, here.existing);
            }
            let only_here = here.satisfied & found.existing & !found.satisfied;
            found.add(here);
            let value_lacks = |value: Cow<'_, [u8]>| search.run(&value, only_here).satisfied == 0;
            if only_here != 0
                && found.satisfied != wanted
                && decoded.documents().next().is_some_and(value_lacks)
            {
                // These conditions may have kept the others from matching an element of the value.
                let (mut others, item) =
                    self.search_record(decoded, wanted & !only_here, preference);
                others.add(Found {
                    existing: only_here,
                    satisfied: only_here,
                });
                return (others, item);
            }
        }
        (found, item)
    }
}

fn set_of(conditions: &[Condition], is_member: impl Fn(usize, &Condition) -> bool) -> PathSet {
    let members = conditions.iter().enumerate();
    members.fold(0, |set, (index, it)| {
        set | PathSet::from(is_member(index, it)) << index
    })
}

/// No element has two values at one path, so `a.b = 1 and a.b = 2` means two elements. Such a
/// condition begins a new group. That shares the conditions before the first of the two, except on
/// paths for which it has its own.
fn groups_of(conditions: &[Condition]) -> Vec<PathSet> {
    let equal = set_of(conditions, |_, it| it.has_operator(Operator::Equal));
    let on_path_of = |one: &Condition| {
        set_of(conditions, |_, it| {
            it.expression.path == one.expression.path
        })
    };
    let (mut groups, mut own, mut shared): (_, PathSet, PathSet) = (Vec::new(), 0, 0);
    for (index, condition) in conditions.iter().enumerate() {
        let earlier = own & equal & on_path_of(condition);
        if earlier != 0 && condition.has_operator(Operator::Equal) {
            groups.push(own | shared);
            shared |= own & ((1 << earlier.trailing_zeros()) - 1);
            own = 0;
        }
        own |= 1 << index;
        shared &= !on_path_of(condition);
    }
    groups.push(own | shared);
    groups
}
