//! Reads files from a jar, which is a ZIP archive.

use std::io::Read;

use flate2::read::DeflateDecoder;

const END_OF_DIRECTORY: &[u8] = b"PK\x05\x06";
const STORED: usize = 0;

/// Returns the text of the files for whose name `is_wanted` holds, or `None` if `jar` is damaged.
pub fn texts(jar: &[u8], is_wanted: impl Fn(&str) -> bool) -> Option<Vec<String>> {
    let number = |at: usize, bytes: usize| {
        let digits = jar.get(at..at + bytes)?.iter().rev();
        Some(digits.fold(0, |sum, byte| sum << 8 | usize::from(*byte)))
    };
    let end = jar.windows(4).rposition(|it| it == END_OF_DIRECTORY)?;
    let (mut entry, mut texts) = (number(end + 16, 4)?, Vec::new());
    for _ in 0..number(end + 10, 2)? {
        let name_end = entry + 46 + number(entry + 28, 2)?;
        if is_wanted(&String::from_utf8_lossy(jar.get(entry + 46..name_end)?)) {
            let header = number(entry + 42, 4)?;
            let start = header + 30 + number(header + 26, 2)? + number(header + 28, 2)?;
            let mut content = jar.get(start..start + number(entry + 20, 4)?)?;
            let mut text = String::new();
            match number(entry + 10, 2)? {
                STORED => content.read_to_string(&mut text).ok()?,
                _ => DeflateDecoder::new(content)
                    .read_to_string(&mut text)
                    .ok()?,
            };
            texts.push(text);
        }
        entry = name_end + number(entry + 30, 2)? + number(entry + 32, 2)?;
    }
    Some(texts)
}
