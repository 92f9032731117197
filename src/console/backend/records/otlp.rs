//! Searches the items of an OTLP record: its data points, log records or spans.
//!
//! One record has the items of several hosts. So all conditions must hold for one item, which has
//! the fields and attributes of its metric, scope and resource as well as its own. A field hides an
//! attribute of the same name, and the inner of two fields or attributes hides the outer.

use super::decode::Decoding;
use super::field::{self, Found, PathSet, Search};

/// The lists that lead to the items of each format.
const LISTS: [(&str, &[&str]); 3] = [
    (
        "otlp_metrics",
        &[
            "resource_metrics",
            "scope_metrics",
            "metrics",
            "data_points",
        ],
    ),
    ("otlp_logs", &["resource_logs", "scope_logs", "log_records"]),
    ("otlp_traces", &["resource_spans", "scope_spans", "spans"]),
];
const ATTRIBUTES: [&str; 2] = ["attributes", "resource"];
/// The fields that a row of the console shows, in this order.
const SUMMARY: &str = "name value count sum severity_text body duration resource attributes time";
const SUMMARY_BYTES_MAX: usize = 1 << 10;

/// The JSON from each object on that encloses an item, from the record to the item itself.
pub struct Item<'a>(Vec<&'a [u8]>);

/// What an object and those around it have.
#[derive(Clone, Copy, Default)]
struct Scope {
    fields: Found,
    attributes: Found,
}

struct Walk<'a, 's> {
    search: &'s Search<'s>,
    wanted: PathSet,
    existing: PathSet,
    objects: Vec<&'a [u8]>,
}

/// Searches `value` if it is OTLP, and returns the first item that satisfies all of `wanted`.
pub fn search<'a>(
    value: &'a Decoding,
    search: &Search<'_>,
    wanted: PathSet,
) -> Option<(Found, Option<Item<'a>>)> {
    let (_, lists) = LISTS.iter().find(|it| Some(it.0) == value.format)?;
    let json = value.json.as_deref()?.as_bytes();
    let mut walk = Walk {
        search,
        wanted,
        existing: 0,
        objects: Vec::new(),
    };
    let item = walk
        .visit(json, lists, Scope::default())
        .then_some(Item(walk.objects));
    let satisfied = match item {
        Some(_) => wanted,
        None => search.run(json, wanted).satisfied,
    };
    Some((
        Found {
            existing: walk.existing,
            satisfied,
        },
        item,
    ))
}

impl<'a> Walk<'a, '_> {
    /// Returns whether an item within `object` matches. `objects` then leads to it.
    fn visit(&mut self, object: &'a [u8], lists: &[&str], outer: Scope) -> bool {
        let scope = outer.enter(object, self.search, self.wanted);
        self.existing |= scope.found().existing;
        self.objects.push(object);
        let is_match = match lists.split_first() {
            None => scope.found().satisfied == self.wanted,
            Some((name, inner)) => {
                let list = field::member(object, name).unwrap_or_default();
                field::elements(list).any(|it| self.visit(it, inner, scope))
            }
        };
        if !is_match {
            self.objects.pop();
        }
        is_match
    }
}

impl Scope {
    fn enter(mut self, object: &[u8], search: &Search<'_>, wanted: PathSet) -> Self {
        self.fields = search.run(object, wanted).or(self.fields);
        let others = wanted & !self.fields.existing;
        for name in ATTRIBUTES.iter().filter(|_| others != 0) {
            if let Some(attributes) = field::member(object, name) {
                self.attributes = search.run(attributes, others).or(self.attributes);
            }
        }
        self
    }

    fn found(self) -> Found {
        self.fields.or(self.attributes)
    }
}

impl<'a> Item<'a> {
    /// Returns the objects in which a path is looked up, each before those that it hides.
    pub fn documents(&self) -> impl Iterator<Item = &'a [u8]> {
        let objects = || self.0.iter().rev().copied();
        let attributes = |object| {
            ATTRIBUTES
                .iter()
                .filter_map(move |it| field::member(object, it))
        };
        objects().chain(objects().flat_map(attributes))
    }

    /// Returns the main fields as a JSON object, which may be cut.
    pub fn summary(&self) -> String {
        let members = SUMMARY.split(' ').filter_map(|name| {
            let found = self.0.iter().rev().find_map(|it| field::member(it, name));
            let value = field::value(found?)?;
            let value = String::from_utf8_lossy(&value[..value.len().min(SUMMARY_BYTES_MAX)]);
            Some(format!("\"{name}\":{value}"))
        });
        let mut text = format!("{{{}}}", Vec::from_iter(members).join(","));
        text.truncate(text.floor_char_boundary(SUMMARY_BYTES_MAX));
        text
    }
}
