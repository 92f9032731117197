//! Searches the items of an OTLP record: its data points, log records or spans.
//!
//! One record has the items of several hosts. So all conditions must hold for one item, which has
//! the fields and attributes of its metric, scope and resource as well as its own. A field hides an
//! attribute of the same name, and the inner of two fields or attributes hides the outer. But
//! `=` holds if either the field or the attribute is equal.

use super::decode::Decoding;
use super::field::{self, ANY_ELEMENT, Found, PathSet, Search};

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

/// The last part of the path of each enum, the prefix of its names in OTLP, and its values.
const ENUMS: [(&str, &str, &str); 3] = [
    ("code", "STATUS_CODE", "UNSET OK ERROR"),
    (
        "kind",
        "SPAN_KIND",
        "UNSPECIFIED INTERNAL SERVER CLIENT PRODUCER CONSUMER",
    ),
    (
        "aggregation_temporality",
        "AGGREGATION_TEMPORALITY",
        "UNSPECIFIED DELTA CUMULATIVE",
    ),
];

/// Tests for the texts of a search. Of the items that match, one that passes all is shown.
pub type Preference<'a> = &'a [&'a dyn Fn(&[u8]) -> bool];

pub struct Item<'a> {
    /// The JSON from each object on that encloses the item, from the record to the item itself.
    objects: Vec<&'a [u8]>,
    lists: &'static [&'static str],
}

/// A path without the names of the lists with which it begins.
struct Route {
    /// The depth of the objects in the last of these lists, if there is one.
    depth: Option<usize>,
    /// The depth and the index of each list for which the path names an element.
    positions: Vec<(usize, usize)>,
    rest: Vec<String>,
    /// The path as that of an attribute of a span's event.
    in_events: Vec<String>,
}

/// What an object and those around it have.
#[derive(Clone, Copy, Default)]
struct Scope {
    fields: Found,
    attributes: Found,
    /// The paths whose indexes name another element.
    excluded: PathSet,
    /// One bit for each test of the preference that is passed.
    texts: u8,
}

struct Walk<'a, 's> {
    /// The search with the paths as they were typed.
    search: Search<'s>,
    routes: &'s [Route],
    /// The `rest` and the `in_events` of each route.
    paths: [Vec<&'s [String]>; 2],
    lists: &'static [&'static str],
    wanted: PathSet,
    equal: PathSet,
    preference: Preference<'s>,
    existing: PathSet,
    objects: Vec<&'a [u8]>,
    /// The objects that lead to the best item so far.
    best: Option<Vec<&'a [u8]>>,
}

/// Searches `value` if it is OTLP, and returns an item that satisfies all of `wanted`. `equal` has
/// the paths whose operator is `=`.
pub fn search<'a>(
    value: &'a Decoding,
    search: Search<'_>,
    wanted: PathSet,
    equal: PathSet,
    preference: Preference<'_>,
) -> Option<(Found, Option<Item<'a>>)> {
    let &(_, lists) = LISTS.iter().find(|it| Some(it.0) == value.format)?;
    let json = value.json.as_deref()?.as_bytes();
    let routes = &Vec::from_iter(search.paths.iter().map(|it| Route::of(it, lists)));
    let paths = [
        routes.iter().map(|it| &it.rest[..]).collect(),
        routes.iter().map(|it| &it.in_events[..]).collect(),
    ];
    let mut walk = Walk {
        search,
        routes,
        paths,
        lists,
        wanted,
        equal,
        preference,
        existing: 0,
        objects: Vec::new(),
        best: None,
    };
    walk.visit(json, 0, Scope::default());
    let found = Found {
        existing: walk.existing,
        satisfied: if walk.best.is_some() { wanted } else { 0 },
    };
    Some((found, walk.best.map(|objects| Item { objects, lists })))
}

/// Returns the name, the number and OTLP's long name, if `value` is that of an enum at `path`.
pub fn spellings(path: &[String], value: &[u8]) -> Option<[String; 3]> {
    let last = path.last()?;
    let (_, prefix, names) = ENUMS.iter().find(|it| it.0 == last)?;
    let content = value.strip_prefix(b"\"")?.strip_suffix(b"\"")?;
    let (number, name) = names
        .split(' ')
        .enumerate()
        .find(|it| it.1.as_bytes() == content)?;
    Some([
        name.to_owned(),
        number.to_string(),
        format!("{prefix}_{name}"),
    ])
}

impl Route {
    fn of(mut path: &[String], lists: &[&str]) -> Self {
        let (mut depth, mut positions) = (None, Vec::new());
        for (list, list_depth) in lists.iter().zip(1..) {
            let (position, rest) = match path {
                [name, ..] if name != list => continue,
                [_, any, rest @ ..] if any == ANY_ELEMENT => (None, rest),
                [_, index, rest @ ..] if index.parse::<usize>().is_ok() => {
                    (index.parse::<usize>().ok(), rest)
                }
                [_, rest @ ..] if !rest.is_empty() => (None, rest),
                _ => break,
            };
            positions.extend(position.map(|it| (list_depth, it)));
            (depth, path) = (Some(list_depth), rest);
        }
        // The JSON has a resource's attributes directly in `resource`.
        let mut rest = path.to_vec();
        if matches!(path, [first, second, ..] if first == "resource" && second == "attributes") {
            rest.remove(1);
        }
        let attribute = rest.iter().skip_while(|it| *it == "events").cloned();
        let in_events = ["events", "attributes"]
            .map(str::to_owned)
            .into_iter()
            .chain(attribute);
        Self {
            depth,
            positions,
            in_events: in_events.collect(),
            rest,
        }
    }
}

impl<'a> Walk<'a, '_> {
    /// Returns true once it has the best item. `object` is element `position` of its list.
    fn visit(&mut self, object: &'a [u8], position: usize, outer: Scope) -> bool {
        let name = self.lists.get(self.objects.len());
        let list = name.and_then(|it| field::member(object, it));
        let mut scope = self.enter(object, position, outer);
        scope.texts |= self.texts_in(object, list);
        let mut found = scope.fields.or(scope.attributes);
        found.satisfied |= scope.attributes.satisfied & self.equal;
        self.existing |= found.existing;
        self.objects.push(object);
        let mut is_done = false;
        if name.is_some() {
            let mut elements = field::elements(list.unwrap_or_default()).enumerate();
            is_done = elements.any(|(position, it)| self.visit(it, position, scope));
        } else if found.satisfied == self.wanted {
            is_done = scope.texts.count_ones() as usize == self.preference.len();
            if is_done || self.best.is_none() {
                self.best = Some(self.objects.clone());
            }
        }
        self.objects.pop();
        is_done
    }

    fn enter(&self, object: &[u8], position: usize, mut scope: Scope) -> Scope {
        let depth = self.objects.len();
        let is_other = |it: &(usize, usize)| it.0 == depth && it.1 != position;
        scope.excluded |= self.paths_with(|it| it.positions.iter().any(is_other));
        let here = self.paths_with(|it| it.depth.is_none_or(|it| it == depth)) & !scope.excluded;
        let [rests, in_events] = self.paths.each_ref().map(|paths| Search {
            paths,
            ..self.search
        });
        scope.fields = rests.run(object, here).or(scope.fields);
        let others = here & (!scope.fields.existing | self.equal);
        // The key of an attribute may begin with the name of a list, as `metrics.source` does.
        let elsewhere = self.paths_with(|it| it.depth.is_some()) & !scope.fields.existing;
        for name in ATTRIBUTES.iter().filter(|_| others | elsewhere != 0) {
            if let Some(attributes) = field::member(object, name) {
                let whole = self.search.run(attributes, elsewhere);
                scope.attributes = rests.run(attributes, others).or(whole).or(scope.attributes);
            }
        }
        if self.lists[..depth].last() == Some(&"spans") {
            let missing = others & !scope.fields.or(scope.attributes).existing;
            let mut of_events = in_events.run(object, missing);
            if of_events.existing != missing {
                of_events = in_events.run(object, of_events.existing);
            }
            scope.attributes = scope.attributes.or(of_events);
        }
        scope
    }

    fn paths_with(&self, test: impl Fn(&Route) -> bool) -> PathSet {
        let routes = self.routes.iter().enumerate();
        self.wanted & routes.fold(0, |set, (index, it)| set | PathSet::from(test(it)) << index)
    }

    /// Returns the tests of the preference that `object` passes without its inner `list`.
    fn texts_in(&self, object: &[u8], list: Option<&[u8]>) -> u8 {
        if self.preference.is_empty() {
            return 0;
        }
        let whole = field::value(object).unwrap_or(object);
        let object = object.trim_ascii_start();
        let start = list.map_or(whole.len(), |it| object.len() - it.len());
        let end = list
            .and_then(field::value)
            .map_or(whole.len(), |it| start + it.len());
        let parts = [whole.get(..start), whole.get(end..)];
        let tests = self.preference.iter().enumerate();
        tests.fold(0, |set, (index, test)| {
            set | u8::from(parts.into_iter().flatten().any(test)) << index
        })
    }
}

impl Item<'_> {
    /// Returns the first result of `look_up` in the objects that may have `path`, which come before
    /// those that they hide. A path with the index of a list is not relative to the item.
    pub fn find<T>(
        &self,
        path: &[String],
        look_up: fn(&[u8], &[String]) -> Option<T>,
    ) -> Option<T> {
        let route = Some(Route::of(path, self.lists)).filter(|it| it.positions.is_empty())?;
        let objects = |depth: Option<usize>| {
            let all = self.objects.iter().copied().enumerate().rev();
            all.filter(move |it| depth.is_none_or(|depth| depth == it.0))
                .map(|it| it.1)
        };
        let attributes = |depth| {
            objects(depth).flat_map(|object| {
                ATTRIBUTES
                    .iter()
                    .filter_map(move |it| field::member(object, it))
            })
        };
        let mut documents = objects(route.depth).chain(attributes(route.depth));
        documents
            .find_map(|it| look_up(it, &route.rest))
            .or_else(|| attributes(None).find_map(|it| look_up(it, path)))
            .or_else(|| look_up(self.objects.last()?, &route.in_events))
    }

    /// Returns the main fields as a JSON object, which may be cut.
    pub fn summary(&self) -> String {
        let members = SUMMARY.split(' ').filter_map(|name| {
            let found = self
                .objects
                .iter()
                .rev()
                .find_map(|it| field::member(it, name));
            let value = field::value(found?)?;
            let value = String::from_utf8_lossy(&value[..value.len().min(SUMMARY_BYTES_MAX)]);
            Some(format!("\"{name}\":{value}"))
        });
        let mut text = format!("{{{}}}", Vec::from_iter(members).join(","));
        text.truncate(text.floor_char_boundary(SUMMARY_BYTES_MAX));
        text
    }
}
