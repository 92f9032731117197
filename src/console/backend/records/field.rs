//! Finds a field in JSON text without parsing it, so that numbers keep all their digits, and
//! neither memory nor stack grows with the text. Text after the field is not validated.

use std::collections::BTreeMap;

use super::text::unescape;

/// The part of a path that `[*]` stands for.
pub const ANY_ELEMENT: &str = "*";
pub const EXCERPT_BYTES_MAX: usize = 200;
/// The nesting of the objects and arrays that a search enters.
const DEPTH_MAX: usize = 64;

/// A set of paths, with one bit for each index.
pub type PathSet = u8;

/// How many parts of each path lead to the current value.
type Progress = [usize; PathSet::BITS as usize];

/// Looks for several paths at once.
///
/// A path through an array means any element, and all paths through one array must be satisfied by
/// the same element. A key with dots stands for several parts of a path.
#[derive(Clone, Copy)]
pub struct Search<'a> {
    pub paths: &'a [&'a [String]],
    /// Returns whether a value satisfies the condition of the path with this index.
    pub test: &'a dyn Fn(usize, &[u8]) -> bool,
    /// The paths with `!=`. Alone in an array, such a path must be satisfied by all elements.
    pub negated: PathSet,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct Found {
    pub existing: PathSet,
    pub satisfied: PathSet,
}

impl Found {
    pub fn add(&mut self, more: Self) {
        self.existing |= more.existing;
        self.satisfied |= more.satisfied;
    }

    /// Adds the results of `other` for the paths that do not exist here.
    pub fn or(self, other: Self) -> Self {
        Self {
            existing: self.existing | other.existing,
            satisfied: self.satisfied | (other.satisfied & !self.existing),
        }
    }
}

impl Search<'_> {
    pub fn run(&self, json: &[u8], wanted: PathSet) -> Found {
        let json = json.strip_prefix("\u{feff}".as_bytes()).unwrap_or(json);
        self.visit(json, wanted, Progress::default(), 0)
    }

    fn indexes(&self, set: PathSet) -> impl Iterator<Item = usize> {
        (0..self.paths.len()).filter(move |index| set >> index & 1 == 1)
    }

    /// Searches the value with which `json` begins.
    fn visit(&self, json: &[u8], wanted: PathSet, progress: Progress, depth: usize) -> Found {
        let (mut found, mut deeper) = (Found::default(), 0);
        for index in self.indexes(wanted) {
            if progress[index] < self.paths[index].len() {
                deeper |= 1 << index;
            } else if let Some(value) = value(json) {
                found.existing |= 1 << index;
                found.satisfied |= PathSet::from((self.test)(index, value)) << index;
            }
        }
        match json.trim_ascii_start().first() {
            _ if deeper == 0 || depth == DEPTH_MAX => {}
            Some(b'{') => found.add(self.visit_object(json, deeper, progress, depth + 1)),
            Some(b'[') => found.add(self.visit_array(json, deeper, progress, depth + 1)),
            _ => {}
        }
        found
    }

    fn visit_object(
        &self,
        json: &[u8],
        wanted: PathSet,
        progress: Progress,
        depth: usize,
    ) -> Found {
        let mut found = Found::default();
        for (key, value) in members(json) {
            let (key, mut entering, mut inner) = (unescape(key), 0, progress);
            for index in self.indexes(wanted & !found.existing) {
                if let Some(parts) = parts_in(&key, &self.paths[index][progress[index]..]) {
                    entering |= 1 << index;
                    inner[index] += parts;
                }
            }
            if entering != 0 {
                found.add(self.visit(value, entering, inner, depth));
            }
            if found.existing == wanted {
                break;
            }
        }
        found
    }

    fn visit_array(&self, json: &[u8], wanted: PathSet, progress: Progress, depth: usize) -> Found {
        let (mut found, mut inner) = (Found::default(), progress);
        let mut of_any: PathSet = 0;
        let mut by_position = BTreeMap::<usize, PathSet>::new();
        for index in self.indexes(wanted) {
            let part = &self.paths[index][progress[index]];
            let position = part.parse::<usize>().ok();
            inner[index] += usize::from(position.is_some() || part == ANY_ELEMENT);
            match position {
                Some(position) => *by_position.entry(position).or_default() |= 1 << index,
                None => of_any |= 1 << index,
            }
        }
        for (position, paths) in by_position {
            if let Some(element) = elements(json).nth(position) {
                found.add(self.visit(element, paths, inner, depth));
            }
        }
        if of_any.is_power_of_two() && of_any & self.negated != 0 {
            let results = elements(json).map(|it| self.visit(it, of_any, inner, depth));
            let mut results = results.filter(|it| it.existing != 0).peekable();
            if results.peek().is_some() {
                found.existing |= of_any;
                found.satisfied |= results.find(|it| it.satisfied == 0).map_or(of_any, |_| 0);
            }
            return found;
        }
        for element in elements(json).take_while(|_| of_any != 0) {
            let here = self.visit(element, of_any, inner, depth);
            found.existing |= here.existing;
            if here.satisfied == of_any {
                found.satisfied |= of_any;
                break;
            }
        }
        found
    }
}

/// Returns how many of the first parts of `path` make up `key`, with dots between them.
fn parts_in(mut key: &[u8], path: &[String]) -> Option<usize> {
    for (index, part) in path.iter().enumerate() {
        key = key.strip_prefix(part.as_bytes())?;
        if key.is_empty() {
            return Some(index + 1);
        }
        key = key.strip_prefix(b".")?;
    }
    None
}

/// Returns the start of a value, for display.
pub fn excerpt(value: &[u8]) -> String {
    let kept = &value[..value.len().min(EXCERPT_BYTES_MAX)];
    let ellipsis = if kept.len() < value.len() { "..." } else { "" };
    String::from_utf8_lossy(kept).into_owned() + ellipsis
}

/// Returns the value with which `json` begins.
pub fn value(json: &[u8]) -> Option<&[u8]> {
    Some(split_value(json)?.0)
}

/// Returns the text from the value of the first member `name` on. The name needs no escapes.
pub fn member<'a>(object: &'a [u8], name: &str) -> Option<&'a [u8]> {
    members(object)
        .find(|it| it.0 == name.as_bytes())
        .map(|it| it.1)
}

/// Returns the content of each key, with the text from its value on.
fn members(object: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
    fn split(text: &[u8]) -> Option<(&[u8], &[u8])> {
        let ([b'"', key @ .., b'"'], rest) = split_value(text)? else {
            return None;
        };
        Some((key, rest.trim_ascii_start().strip_prefix(b":")?))
    }
    let (mut first, mut last) = (object.trim_ascii_start().strip_prefix(b"{"), None);
    // A value is skipped only once the next one is needed.
    std::iter::from_fn(move || {
        let member = split(first.take().or_else(|| after_comma(last?))?)?;
        last = Some(member.1);
        Some(member)
    })
}

/// Returns the text from each element of an array on.
pub fn elements(array: &[u8]) -> impl Iterator<Item = &[u8]> {
    let first = array.trim_ascii_start().strip_prefix(b"[");
    let (mut first, mut last) = (
        first.filter(|it| !it.trim_ascii_start().starts_with(b"]")),
        None,
    );
    std::iter::from_fn(move || {
        last = first.take().or_else(|| after_comma(last?));
        last
    })
}

/// Skips a value and the comma after it.
fn after_comma(text: &[u8]) -> Option<&[u8]> {
    split_value(text)?.1.trim_ascii_start().strip_prefix(b",")
}

/// Splits `text` after its first value.
fn split_value(text: &[u8]) -> Option<(&[u8], &[u8])> {
    let text = text.trim_ascii_start();
    let length = match text.first()? {
        b'"' => string_end(text, 0)?,
        b'{' | b'[' => container_end(text)?,
        _ => {
            let is_scalar = |byte: &&u8| byte.is_ascii_alphanumeric() || b"+-.".contains(byte);
            text.iter().take_while(is_scalar).count()
        }
    };
    (length > 0).then(|| text.split_at(length))
}

/// Returns the index after the string whose opening quote is at `start`.
fn string_end(text: &[u8], start: usize) -> Option<usize> {
    let mut at = start + 1;
    loop {
        at += memchr::memchr2(b'"', b'\\', text.get(at..)?)?;
        if text[at] == b'"' {
            return Some(at + 1);
        }
        at += 2;
    }
}

fn container_end(text: &[u8]) -> Option<usize> {
    let (mut at, mut depth) = (0, 0_usize);
    loop {
        match text.get(at)? {
            b'"' => at = string_end(text, at)? - 1,
            b'{' | b'[' => depth += 1,
            b'}' | b']' => depth -= 1,
            _ => {}
        }
        at += 1;
        if depth == 0 {
            return Some(at);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::expression::split_path;
    use super::*;

    const JSON: &str = r#" { "note": "} \"id\": 1, \\", "skip": [{"id": 2}, "]"],
        "id" : 9007199254740993, "a.b": null, "gr\u00fcn": "\u00fc\n",
        "items": [ {"price": 1.10}, {"price": -2e400} ], "none": [] }"#;

    /// Returns the first value at `path`.
    fn found(json: &str, path: &str) -> Option<String> {
        let first = std::cell::OnceCell::new();
        let test = |_, value: &[u8]| first.set(excerpt(value)).is_ok();
        let paths = &[&split_path(path).unwrap().0[..]];
        Search {
            paths,
            test: &test,
            negated: 0,
        }
        .run(json.as_bytes(), 1);
        first.into_inner()
    }

    #[test]
    fn a_value_is_found_as_it_is_written() {
        for (path, expected) in [
            ("id", Some("9007199254740993")),
            ("$.skip.0.id", Some("2")),
            ("items.0.price", Some("1.10")),
            ("items.1.price", Some("-2e400")),
            (r"a\.b", Some("null")),
            ("gr\u{fc}n", Some(r#""\u00fc\n""#)),
            ("none", Some("[]")),
            ("none.0", None),
            ("items.2", None),
            ("items.price", Some("1.10")),
            ("items[*].price", Some("1.10")),
            ("a.b", Some("null")),
            ("none[*]", None),
            ("id.x", None),
            ("price", None),
        ] {
            assert_eq!(found(JSON, path).as_deref(), expected, "{path}");
        }
    }

    #[test]
    fn cut_and_deeply_nested_text_has_no_field() {
        for length in 0..JSON.len() - " }".len() {
            assert_eq!(found(&JSON[..length], "none"), None);
        }
        let deep = format!(r#"{{"a": {}"#, "[".repeat(1 << 20));
        assert_eq!(found(&deep, "a"), None);
        assert_eq!(found(&deep, "a.b"), None);
    }
}
