//! Decodes a configuration file: byte-order marks, UTF-8 and Latin-1.

use std::borrow::Cow;

use super::{ConfigFileError, Position, position_in};

const UTF_8_BOM: &[u8] = b"\xef\xbb\xbf";

/// The decoded contents of a file.
#[derive(Debug, PartialEq, Eq)]
pub struct Text<'a> {
    pub content: Cow<'a, str>,
    /// Whether the file was not UTF-8 and was decoded as Latin-1, as Java does.
    pub is_latin_1: bool,
}

/// Reads UTF-8, with or without a byte-order mark.
pub fn utf_8(bytes: &[u8]) -> Result<&str, ConfigFileError> {
    let bytes = strip_bom(bytes)?;
    std::str::from_utf8(bytes).map_err(|error| {
        position_after(&bytes[..error.valid_up_to()]).error("this is not UTF-8: save it as UTF-8")
    })
}

/// Decodes UTF-8, falling back to Latin-1. Non-ASCII bytes are usually only in comments.
pub fn utf_8_or_latin_1(bytes: &[u8]) -> Result<Text<'_>, ConfigFileError> {
    let bytes = strip_bom(bytes)?;
    let utf_8 = std::str::from_utf8(bytes).ok();
    Ok(Text {
        is_latin_1: utf_8.is_none(),
        content: match utf_8 {
            Some(text) => text.into(),
            None => bytes.iter().copied().map(char::from).collect(),
        },
    })
}

/// Strips a UTF-8 byte-order mark.
///
/// # Errors
/// The bytes are UTF-16 or binary data.
fn strip_bom(bytes: &[u8]) -> Result<&[u8], ConfigFileError> {
    let has_mark_of_utf_16 = bytes.starts_with(b"\xff\xfe") || bytes.starts_with(b"\xfe\xff");
    let zero = bytes.iter().position(|byte| *byte == 0);
    let message = match zero {
        _ if has_mark_of_utf_16 => "this is UTF-16: save it as UTF-8",
        None => return Ok(bytes.strip_prefix(UTF_8_BOM).unwrap_or(bytes)),
        // In UTF-16, an ASCII character has a zero byte before or after it.
        Some(at) if at < 2 && bytes.get(1 - at).is_some_and(|byte| *byte != 0) => {
            "this is UTF-16: save it as UTF-8"
        }
        Some(_) => "this is not text: it has a zero byte",
    };
    let end = zero.filter(|_| !has_mark_of_utf_16).unwrap_or(0);
    Err(position_after(&bytes[..end]).error(message))
}

fn position_after(bytes: &[u8]) -> Position {
    let text = String::from_utf8_lossy(bytes);
    position_in(&text, text.len())
}

#[cfg(test)]
mod tests {
    use super::super::Position;
    use super::*;

    #[test]
    fn a_byte_order_mark_is_no_part_of_the_text() {
        let marked = b"\xef\xbb\xbf# Gr\xc3\xbc\xc3\x9fe";

        assert_eq!(utf_8(marked), Ok("# Grüße"));
        let text = utf_8_or_latin_1(marked).expect("UTF-8");
        assert_eq!((&*text.content, text.is_latin_1), ("# Grüße", false));
    }

    #[test]
    fn only_one_of_the_readers_takes_latin_1() {
        let text = utf_8_or_latin_1(b"# Gr\xfc\xdfe").expect("Latin-1");
        let refusal = utf_8(b"a = 1\n# Gr\xfc\xdfe").expect_err("no UTF-8");

        assert_eq!((&*text.content, text.is_latin_1), ("# Grüße", true));
        assert_eq!(refusal.at, Position { line: 2, column: 5 });
        assert!(refusal.message.contains("as UTF-8"), "{refusal:?}");
    }

    #[test]
    fn utf_16_and_binary_data_are_rejected_with_distinct_errors() {
        let check = |bytes: &[u8], expected: &str, line| {
            for refusal in [
                utf_8(bytes).map(str::to_owned),
                utf_8_or_latin_1(bytes).map(|text| text.content.into_owned()),
            ] {
                let refusal = refusal.expect_err(expected);
                assert!(refusal.message.contains(expected), "{refusal:?}");
                assert_eq!(refusal.at.line, line);
            }
        };

        check(b"\xff\xfea\0=\x001\0", "UTF-16", 1);
        check(b"\xfe\xff\0a\0=\x001", "UTF-16", 1);
        check(b"a\0=\x001\0", "UTF-16", 1);
        check(b"\0a\0=\x001", "UTF-16", 1);
        check(b"a=1\nb\0\n", "not text", 2);
        check(&[0; 64], "not text", 1);
    }
}
