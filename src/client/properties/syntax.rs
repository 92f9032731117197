//! Java's properties format, as `java.util.Properties` reads it.

use super::{ConfigFileError, Entry, Position};

/// Parses a properties file. Lines end with `\n`, `\r\n` or `\r`. Comments start with `#` or `!`; a
/// key ends at `=`, `:` or whitespace; a trailing backslash continues the line; `\t`, `\n`, `\u`
/// with four hex digits and the like are escapes. Errors quote no value whose key `may_be_secret`.
pub fn parse(text: &str, may_be_secret: fn(&str) -> bool) -> Result<Vec<Entry>, ConfigFileError> {
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    let mut entries = Vec::new();
    let mut lines = text.lines().enumerate();
    while let Some((index, first)) = lines.next() {
        let line = first.trim_start_matches(is_blank);
        if line.is_empty() || line.starts_with(['#', '!']) {
            continue;
        }
        let at = Position {
            line: index + 1,
            column: first.chars().count() - line.chars().count() + 1,
        };
        let mut whole = line.to_owned();
        while is_continued(&whole) {
            whole.pop();
            let Some((_, next)) = lines.next() else { break };
            whole.push_str(next.trim_start_matches(is_blank));
        }
        // The line was only a backslash, with no continuation.
        if whole.is_empty() {
            continue;
        }
        let (key, value) = split(&whole);
        let resolve = |part| {
            unescaped(part).map_err(|(escape, what)| match may_be_secret(key) {
                true => at.error(format!("an escape {what}")),
                false => at.error(format!("'\\{escape}' {what}")),
            })
        };
        entries.push(Entry {
            key: resolve(key)?,
            value: resolve(value)?,
            at,
        });
    }
    Ok(entries)
}

fn is_blank(ch: char) -> bool {
    matches!(ch, ' ' | '\t' | '\x0c')
}

/// Returns true if `line` ends with an odd number of backslashes.
fn is_continued(line: &str) -> bool {
    let slashes = line.bytes().rev().take_while(|byte| *byte == b'\\');
    slashes.count() % 2 == 1
}

/// Splits a line into key and value, dropping the separator.
fn split(line: &str) -> (&str, &str) {
    let mut escaped = false;
    let ends = |(_, ch): &(usize, char)| {
        let end = !escaped && (is_blank(*ch) || matches!(ch, '=' | ':'));
        escaped = *ch == '\\' && !escaped;
        end
    };
    let Some((end, _)) = line.char_indices().find(ends) else {
        return (line, "");
    };
    let (key, rest) = line.split_at(end);
    let rest = rest.trim_start_matches(is_blank);
    let rest = rest.strip_prefix(['=', ':']).unwrap_or(rest);
    (key, rest.trim_start_matches(is_blank))
}

/// An invalid escape sequence without its backslash, and what is wrong with it.
type InvalidEscape = (String, &'static str);

fn unescaped(text: &str) -> Result<String, InvalidEscape> {
    let mut plain = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(at) = rest.find('\\') {
        plain.push_str(&rest[..at]);
        rest = &rest[at + 1..];
        if rest.starts_with('u') {
            plain.push(unicode_escape(&mut rest)?);
            continue;
        }
        let mut chars = rest.chars();
        match chars.next() {
            Some('t') => plain.push('\t'),
            Some('n') => plain.push('\n'),
            Some('r') => plain.push('\r'),
            Some('f') => plain.push('\x0c'),
            other => plain.extend(other),
        }
        rest = chars.as_str();
    }
    plain.push_str(rest);
    Ok(plain)
}

/// Consumes a Unicode escape such as `u00e9` from `rest`, or two if they form a surrogate pair.
fn unicode_escape(rest: &mut &str) -> Result<char, InvalidEscape> {
    let start = *rest;
    let wrong = |what| (start.chars().take(5).collect(), what);
    let first = code_unit(rest).ok_or_else(|| wrong("is not \\u and four hexadecimal digits"))?;
    let second = match first {
        0xd800..0xdc00 => rest.strip_prefix('\\').and_then(|mut next| {
            let second = code_unit(&mut next)?;
            *rest = next;
            Some(second)
        }),
        _ => None,
    };
    let mut chars = char::decode_utf16([first].into_iter().chain(second));
    match (chars.next(), chars.next()) {
        (Some(Ok(ch)), None) => Ok(ch),
        _ => Err(wrong(
            "is half of a surrogate pair, and the other half is missing",
        )),
    }
}

fn code_unit(rest: &mut &str) -> Option<u16> {
    let digits = rest.strip_prefix('u')?.get(..4)?;
    // `from_str_radix` would also accept a sign.
    let is_number = digits.bytes().all(|digit| digit.is_ascii_hexdigit());
    let code = u16::from_str_radix(digits, 16).ok().filter(|_| is_number)?;
    *rest = &rest[5..];
    Some(code)
}
