//! Decodes a file: UTF-8, UTF-16 with a byte-order mark, and Latin-1.

use std::borrow::Cow;

use encoding_rs::mem::decode_latin1;
use encoding_rs::{Encoding, UTF_8};

use super::{ConfigFileError, position_in};

/// The decoded contents of a file.
#[derive(Debug, PartialEq, Eq)]
pub struct Text<'a> {
    pub content: Cow<'a, str>,
    /// Whether the file was not UTF-8 and was decoded as Latin-1, as Java does.
    pub is_latin_1: bool,
}

/// Decodes UTF-8, or the encoding that a byte-order mark names.
pub fn unicode(bytes: &[u8]) -> Result<Cow<'_, str>, ConfigFileError> {
    let (text, encoding, is_malformed) = UTF_8.decode(bytes);
    reject_zero(&text)?;
    match text.find(char::REPLACEMENT_CHARACTER) {
        Some(at) if is_malformed => {
            let message = format!("this is not {}: save it as UTF-8", encoding.name());
            Err(position_in(&text, at).error(message))
        }
        _ => Ok(text),
    }
}

/// Decodes like `unicode`, or else as Latin-1, which is the encoding of Java's properties.
pub fn unicode_or_latin_1(bytes: &[u8]) -> Result<Text<'_>, ConfigFileError> {
    let (mut content, _, is_latin_1) = UTF_8.decode(bytes);
    if is_latin_1 {
        let mark_bytes = Encoding::for_bom(bytes).map_or(0, |(_, length)| length);
        content = decode_latin1(&bytes[mark_bytes..]);
    }
    reject_zero(&content)?;
    Ok(Text {
        content,
        is_latin_1,
    })
}

/// Decodes like `unicode`, but replaces what is invalid. This is for PEM, of which only the ASCII
/// sections count.
pub fn lossy(bytes: &[u8]) -> Cow<'_, str> {
    let (text, ..) = UTF_8.decode(bytes);
    text
}

fn reject_zero(text: &str) -> Result<(), ConfigFileError> {
    let message = "this is not text, or it is UTF-16 without a byte-order mark: save it as UTF-8";
    let zero = text.find('\0');
    zero.map_or(Ok(()), |at| Err(position_in(text, at).error(message)))
}

#[cfg(test)]
mod tests {
    use super::super::Position;
    use super::*;

    #[test]
    fn a_byte_order_mark_names_the_encoding_and_is_no_part_of_the_text() {
        let marked = "\u{feff}# Grüße";
        let utf_16 = |bytes_of: fn(u16) -> [u8; 2]| marked.encode_utf16().flat_map(bytes_of);

        for bytes in [
            Vec::from(marked),
            utf_16(u16::to_le_bytes).collect(),
            utf_16(u16::to_be_bytes).collect(),
        ] {
            assert_eq!(unicode(&bytes), Ok("# Grüße".into()));
            let text = unicode_or_latin_1(&bytes).expect("Unicode");
            assert_eq!((&*text.content, text.is_latin_1), ("# Grüße", false));
        }
    }

    #[test]
    fn only_one_of_the_readers_takes_latin_1() {
        let refusal = unicode(b"a = 1\n# Gr\xfc\xdfe").expect_err("no UTF-8");

        assert_eq!(refusal.at, Position { line: 2, column: 5 });
        assert!(refusal.message.contains("as UTF-8"), "{refusal:?}");
        for bytes in [&b"# Gr\xfc\xdfe"[..], b"\xef\xbb\xbf# Gr\xfc\xdfe"] {
            let text = unicode_or_latin_1(bytes).expect("Latin-1");
            assert_eq!((&*text.content, text.is_latin_1), ("# Grüße", true));
        }
    }

    #[test]
    fn binary_data_and_unmarked_or_truncated_utf_16_are_rejected() {
        let check = |bytes: &[u8], expected: &str, line| {
            for refusal in [
                unicode(bytes),
                unicode_or_latin_1(bytes).map(|text| text.content),
            ] {
                let refusal = refusal.expect_err(expected);
                assert!(refusal.message.contains(expected), "{refusal:?}");
                assert_eq!(refusal.at.line, line);
            }
        };

        check(b"\xff\xfea\0=\x001", "UTF-16", 1);
        check(b"a\0=\x001\0", "UTF-16", 1);
        check(b"\0a\0=\x001", "UTF-16", 1);
        check(b"a=1\nb\0\n", "not text", 2);
        check(&[0; 64], "not text", 1);
    }
}
