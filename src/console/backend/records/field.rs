//! Finds a field in JSON text without parsing it, so that numbers keep all their digits, and
//! neither memory nor stack grows with the text. Text after the field is not validated.

use super::decode::Decoded;

const EXCERPT_BYTES_MAX: usize = 200;

/// Looks in the value, and else in a decoded key, where a commit has its group and topic.
pub fn of_record<'a>(decoded: &'a Decoded<'_>, path: &[String]) -> Option<&'a [u8]> {
    let [key, value] =
        [&decoded.key, &decoded.value].map(|it| it.json.as_deref().map(str::as_bytes));
    let value = value.or(decoded.record.value.as_deref());
    value
        .into_iter()
        .chain(key)
        .find_map(|json| find(json, path))
}

/// Returns the start of a value, for display.
pub fn excerpt(value: &[u8]) -> String {
    let kept = &value[..value.len().min(EXCERPT_BYTES_MAX)];
    let ellipsis = if kept.len() < value.len() { "..." } else { "" };
    String::from_utf8_lossy(kept).into_owned() + ellipsis
}

/// Returns the text of the value at `path`, whose parts are keys or array indexes.
fn find<'a>(json: &'a [u8], path: &[String]) -> Option<&'a [u8]> {
    let mut rest = json.strip_prefix("\u{feff}".as_bytes()).unwrap_or(json);
    for part in path {
        rest = match rest.trim_ascii_start().split_first()? {
            (b'{', members) => member(members, part)?,
            (b'[', elements) => element(elements, part.parse().ok()?)?,
            _ => return None,
        };
    }
    Some(split_value(rest)?.0)
}

fn is_string_of(value: &[u8], expected: &str) -> bool {
    let [b'"', content @ .., b'"'] = value else {
        return false;
    };
    if !content.contains(&b'\\') {
        return content == expected.as_bytes();
    }
    // The longest escape has six bytes for one, so a longer string is not worth a copy.
    content.len() <= 6 * expected.len()
        && serde_json::from_slice::<String>(value).is_ok_and(|text| text == expected)
}

/// Returns the text from the value of the first member `name` on.
fn member<'a>(mut members: &'a [u8], name: &str) -> Option<&'a [u8]> {
    loop {
        let (key, rest) = split_value(members)?;
        let value = rest.trim_ascii_start().strip_prefix(b":")?;
        if is_string_of(key, name) {
            return Some(value);
        }
        members = after_comma(value)?;
    }
}

fn element(elements: &[u8], index: usize) -> Option<&[u8]> {
    (0..index).try_fold(elements, |rest, _| after_comma(rest))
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

    fn found<'a>(json: &'a str, path: &str) -> Option<&'a str> {
        let value = find(json.as_bytes(), &split_path(path).unwrap().0)?;
        Some(std::str::from_utf8(value).unwrap())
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
            ("items.price", None),
            ("id.x", None),
            ("price", None),
        ] {
            assert_eq!(found(JSON, path), expected, "{path}");
        }
    }

    #[test]
    fn cut_and_deeply_nested_text_has_no_field() {
        for length in 0..JSON.len() - " }".len() {
            assert_eq!(found(&JSON[..length], "none"), None);
        }
        let deep = format!(r#"{{"a": {}"#, "[".repeat(1 << 20));
        assert_eq!(found(&deep, "a"), None);
    }
}
