//! Normalizes text for a search. Bytes that are not UTF-8 stay as they are.

use std::borrow::Cow;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Case {
    #[default]
    Exact,
    Ignored,
}

impl Case {
    pub fn fold(self, text: &[u8]) -> Cow<'_, [u8]> {
        if self == Self::Exact {
            return text.into();
        }
        if text.is_ascii() {
            return text.to_ascii_lowercase().into();
        }
        let mut folded = Vec::with_capacity(text.len());
        for chunk in text.utf8_chunks() {
            // Upper case first, which unites the two forms of sigma, and the sharp s with "ss".
            let upper = chunk.valid().chars().flat_map(char::to_uppercase);
            for character in upper.flat_map(char::to_lowercase) {
                push(&mut folded, character);
            }
            folded.extend(chunk.invalid());
        }
        folded.into()
    }
}

/// Replaces JSON's escapes by their characters. Any other backslash stays.
pub fn unescape(text: &[u8]) -> Cow<'_, [u8]> {
    let (mut plain, mut rest) = (Vec::new(), text);
    while let Some(at) = memchr::memchr(b'\\', rest) {
        let (character, length) = escape(&rest[at..]).unwrap_or(('\\', 1));
        plain.extend(&rest[..at]);
        push(&mut plain, character);
        rest = &rest[at + length..];
    }
    if plain.is_empty() {
        return text.into();
    }
    plain.extend(rest);
    plain.into()
}

/// Returns the character and the length of the escape with which `text` begins.
fn escape(text: &[u8]) -> Option<(char, usize)> {
    if let Some(index) = memchr::memchr(*text.get(1)?, b"\"'\\/bfnrt") {
        return Some((b"\"'\\/\x08\x0c\n\r\t"[index].into(), 2));
    }
    let units = text.as_chunks::<6>().0.iter().map_while(|escape| {
        let digits = std::str::from_utf8(escape.strip_prefix(b"\\u")?).ok()?;
        u16::from_str_radix(digits, 16).ok()
    });
    let character = char::decode_utf16(units).next()?.ok()?;
    Some((character, 6 * character.len_utf16()))
}

fn push(text: &mut Vec<u8>, character: char) {
    text.extend(character.encode_utf8(&mut [0; 4]).as_bytes());
}
