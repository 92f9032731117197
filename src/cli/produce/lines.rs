//! Splits standard input into lines and normalizes common text encodings.
//!
//! - A line ends with `\n`. A preceding `\r` (Windows) is removed.
//! - A leading byte-order mark is removed. After a UTF-16 mark, the input is converted to UTF-8.
//! - Conversions are counted so that they can be reported. `--raw` disables them.

use std::io::{BufRead, BufReader, Cursor, Read};

use encoding_rs::{Encoding, UTF_8};
use encoding_rs_io::DecodeReaderBytesBuilder;

/// The conversions applied to the input.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Conversions {
    pub utf_16: bool,
    /// Whether UTF-16 input has resulted in U+FFFD, which replaces what is invalid.
    pub replaced: bool,
    pub mark: bool,
    /// The number of lines that ended with `\r\n`.
    pub windows: u64,
    /// Whether the input is a single line containing `\r`, the classic Mac line ending. It is
    /// reported but not converted, since it may be binary data.
    pub old_mac: bool,
}

/// A reader that yields the lines of an input.
pub struct Lines<'a> {
    input: Box<dyn BufRead + 'a>,
    raw: bool,
    /// Lines read so far.
    pub count: u64,
    pub conversions: Conversions,
}

impl<'a> Lines<'a> {
    /// Waits for the first line, and decodes the input if that starts with a byte-order mark.
    pub fn new(input: impl Read + 'a, raw: bool) -> std::io::Result<Self> {
        let (mut input, mut first) = (BufReader::new(input), Vec::new());
        input.read_until(b'\n', &mut first)?;
        let marked = Encoding::for_bom(&first).filter(|_| !raw);
        let input = Cursor::new(first).chain(input);
        let mut decoder = DecodeReaderBytesBuilder::new();
        decoder.utf8_passthru(true).strip_bom(true);
        Ok(Self {
            input: match marked {
                Some(_) => Box::new(BufReader::new(decoder.build(input))),
                // The decoder waits for three bytes, so it would hold back a typed line of one.
                None => Box::new(input),
            },
            raw,
            count: 0,
            conversions: Conversions {
                utf_16: marked.is_some_and(|(encoding, _)| encoding != UTF_8),
                mark: marked.is_some_and(|(encoding, _)| encoding == UTF_8),
                ..Conversions::default()
            },
        })
    }

    /// Reads the next line into `line`, without its line ending. Returns false at the end of input.
    pub fn next_into(&mut self, line: &mut Vec<u8>) -> std::io::Result<bool> {
        line.clear();
        if self.input.read_until(b'\n', line)? == 0 {
            return Ok(false);
        }
        self.count += 1;
        let is_ended = line.pop_if(|last| *last == b'\n').is_some();
        if self.raw {
            return Ok(true);
        }
        let conversions = &mut self.conversions;
        if is_ended && line.pop_if(|last| *last == b'\r').is_some() {
            conversions.windows += 1;
        }
        conversions.old_mac = self.count == 1 && !is_ended && line.contains(&b'\r');
        conversions.replaced |= conversions.utf_16
            && String::from_utf8_lossy(line).contains(char::REPLACEMENT_CHARACTER);
        Ok(true)
    }
}

impl Conversions {
    /// Returns a warning that describes the conversions, or `None` if there were none.
    pub fn warning(self) -> Option<String> {
        if self.old_mac {
            let warning = "it has \\r and no \\n, so all of it is one record";
            return Some(format!(
                "standard input: {warning}; tr '\\r' '\\n' makes lines of it"
            ));
        }
        let mut parts = Vec::new();
        if self.utf_16 {
            parts.push("it was UTF-16, and the records are UTF-8".to_owned());
        }
        if self.replaced {
            parts.push("U+FFFD stands for what was not valid UTF-16".to_owned());
        }
        if self.mark {
            parts.push("the byte-order mark at its start was left out".to_owned());
        }
        match self.windows {
            0 => {}
            1 => parts.push("1 line ended with \\r\\n: the \\r was left out".to_owned()),
            count => parts.push(format!(
                "{count} lines ended with \\r\\n: the \\r was left out"
            )),
        }
        let message = parts.join("; ");
        (!message.is_empty()).then(|| format!("standard input: {message}; --raw sends every byte"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A reader that returns one byte at a time, as a slow pipe may.
    struct Slow<'a>(&'a [u8]);
    impl Read for Slow<'_> {
        fn read(&mut self, into: &mut [u8]) -> std::io::Result<usize> {
            let count = into.len().min(1);
            self.0.read(&mut into[..count])
        }
    }

    fn read(input: &[u8], raw: bool) -> (Vec<Vec<u8>>, Conversions) {
        let mut lines = Lines::new(Slow(input), raw).expect("it can be read");
        let (mut all, mut line) = (Vec::new(), Vec::new());
        while lines.next_into(&mut line).expect("it can be read") {
            all.push(line.clone());
        }
        (all, lines.conversions)
    }

    fn utf_16(text: &str, bytes_of: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(bytes_of).collect()
    }

    #[test]
    fn marks_and_windows_line_ends_are_left_out_and_counted() {
        let marked = b"\xef\xbb\xbf1;open\r\n2;closed\xe4\r\n";

        let (lines, conversions) = read(marked, false);

        assert_eq!(lines, [&b"1;open"[..], b"2;closed\xe4"]);
        let expected = Conversions {
            mark: true,
            windows: 2,
            ..Conversions::default()
        };
        assert_eq!(conversions, expected);
        let message = conversions.warning().expect("it was changed");
        assert!(
            message.contains("mark") && message.contains("2 lines"),
            "{message}"
        );
    }

    #[test]
    fn utf_16_of_either_order_is_read_as_text() {
        // U+010A and U+0A0A contain the byte 0x0A, a newline in UTF-8.
        let text = "\u{feff}a\u{10a}\u{a0a}\u{1f600}\r\n\nlast";
        for bytes_of in [u16::to_le_bytes, u16::to_be_bytes] {
            let (lines, conversions) = read(&utf_16(text, bytes_of), false);

            let expected = ["a\u{10a}\u{a0a}\u{1f600}", "", "last"].map(str::as_bytes);
            assert_eq!(lines, expected);
            assert!(conversions.utf_16 && !conversions.replaced);
            assert!(conversions.warning().is_some());
        }
    }

    #[test]
    fn invalid_utf_16_is_replaced_with_a_warning() {
        let odd = [&utf_16("\u{feff}a\nb", u16::to_le_bytes)[..], b"c"].concat();

        let (lines, conversions) = read(&odd, false);

        assert_eq!(lines, ["a", "b\u{fffd}"].map(str::as_bytes));
        let message = conversions.warning().expect("it was changed");
        assert!(message.contains("not valid UTF-16"), "{message}");
    }

    #[test]
    fn a_typed_line_of_one_byte_or_none_does_not_wait_for_the_next() {
        struct NotTypedYet;
        impl Read for NotTypedYet {
            fn read(&mut self, _: &mut [u8]) -> std::io::Result<usize> {
                panic!("this read would block");
            }
        }
        for typed in [&b"a\n"[..], b"\n", b"\xff\n"] {
            let mut lines = Lines::new(typed.chain(NotTypedYet), false).expect("it can be read");
            let mut line = Vec::new();

            assert!(lines.next_into(&mut line).expect("a line"));

            assert_eq!(line, typed.trim_ascii_end());
        }
    }

    #[test]
    fn other_bytes_are_kept_and_raw_input_is_only_split_at_newlines() {
        let odd = b"\x00 a\rb \xe4\n\n\xff\n\r".as_slice();
        let (lines, conversions) = read(odd, false);
        assert_eq!(lines, [&b"\x00 a\rb \xe4"[..], b"", b"\xff", b"\r"]);
        assert_eq!(conversions.warning(), None);
        assert_eq!(read(b"", false).0, Vec::<Vec<u8>>::new());
        let (lines, conversions) = read(b"1;open\r2;closed\r", false);
        assert_eq!(lines, [b"1;open\r2;closed\r"]);
        assert!(
            conversions
                .warning()
                .is_some_and(|message| message.contains("one record"))
        );

        for input in [&b"\xef\xbb\xbf1\r\n2"[..], b"\xff\xfe1\x00\r\n2"] {
            let (lines, conversions) = read(input, true);
            assert_eq!(lines.join(&b'\n'), input);
            assert_eq!(conversions.warning(), None);
        }
    }
}
