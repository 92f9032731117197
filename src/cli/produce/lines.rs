//! Splits standard input into lines and normalizes common text encodings.
//!
//! - A line ends with `\n`. A preceding `\r` (Windows) is removed.
//! - A leading byte-order mark is removed. After a UTF-16 mark, the input is converted to UTF-8.
//! - Conversions are counted so that they can be reported. `--raw` disables them.

use std::io::{BufRead, BufReader, Chain, Cursor, Error, ErrorKind, Read};

const UTF_8_MARK: &[u8] = b"\xef\xbb\xbf";
const LITTLE_ENDIAN_MARK: [u8; 2] = [0xff, 0xfe];
const BIG_ENDIAN_MARK: [u8; 2] = [0xfe, 0xff];

/// The conversions applied to the input.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Conversions {
    pub utf_16: bool,
    pub mark: bool,
    /// The number of lines that ended with `\r\n`.
    pub windows: u64,
    /// Whether the input is a single line containing `\r`, the classic Mac line ending. It is
    /// reported but not converted, since it may be binary data.
    pub old_mac: bool,
}

/// The encoding of the input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Encoding {
    Raw,
    Text,
    Utf16 { big_endian: bool },
}

/// A reader that yields the lines of an input.
pub struct Lines<R> {
    /// The input, preceded by the bytes consumed to detect its encoding.
    input: Chain<Cursor<Vec<u8>>, BufReader<R>>,
    form: Encoding,
    /// Lines read so far.
    pub count: u64,
    pub conversions: Conversions,
}

impl<R: Read> Lines<R> {
    /// Detects the encoding. Reads a second byte only if the first may start a byte-order mark,
    /// because an interactive line may have only one byte.
    pub fn new(input: R, raw: bool) -> std::io::Result<Self> {
        let mut input = BufReader::new(input);
        let mut start = Vec::new();
        let mut form = if raw { Encoding::Raw } else { Encoding::Text };
        while !raw && start.len() < 2 && !matches!(start.first(), Some(..0xfe)) {
            if input.by_ref().take(1).read_to_end(&mut start)? == 0 {
                break;
            }
        }
        if start == LITTLE_ENDIAN_MARK || start == BIG_ENDIAN_MARK {
            form = Encoding::Utf16 {
                big_endian: start == BIG_ENDIAN_MARK,
            };
            start.clear();
        }
        Ok(Self {
            input: Cursor::new(start).chain(input),
            form,
            count: 0,
            conversions: Conversions {
                utf_16: matches!(form, Encoding::Utf16 { .. }),
                ..Conversions::default()
            },
        })
    }

    /// Reads the next line into `line`, without its line ending. Returns false at the end of input.
    pub fn next_into(&mut self, line: &mut Vec<u8>) -> std::io::Result<bool> {
        line.clear();
        match self.form {
            Encoding::Raw | Encoding::Text => _ = self.input.read_until(b'\n', line)?,
            Encoding::Utf16 { big_endian } => self.read_utf_16(big_endian, line)?,
        }
        if line.is_empty() {
            return Ok(false);
        }
        self.count += 1;
        let is_ended = line.pop_if(|last| *last == b'\n').is_some();
        if self.form == Encoding::Raw {
            return Ok(true);
        }
        if is_ended && line.pop_if(|last| *last == b'\r').is_some() {
            self.conversions.windows += 1;
        }
        if self.count == 1 {
            self.conversions.old_mac = !is_ended && line.contains(&b'\r');
            self.conversions.mark = line.starts_with(UTF_8_MARK);
            if self.conversions.mark {
                line.drain(..UTF_8_MARK.len());
            }
        }
        Ok(true)
    }

    /// Reads one UTF-16 line, including its `\n`, and appends it to `line` as UTF-8.
    fn read_utf_16(&mut self, big_endian: bool, line: &mut Vec<u8>) -> std::io::Result<()> {
        let not_utf_16 = |number: u64| {
            let message = "it starts with a UTF-16 byte-order mark, but line";
            let message = format!("{message} {number} is not valid UTF-16; --raw sends every byte");
            Error::new(ErrorKind::InvalidData, message)
        };
        let unit_of = if big_endian {
            u16::from_be_bytes
        } else {
            u16::from_le_bytes
        };
        let number = self.count + 1;
        let mut units = Vec::new();
        let mut bytes = self.input.by_ref().bytes();
        while let Some(first) = bytes.next().transpose()? {
            let second = bytes.next().transpose()?;
            let second = second.ok_or_else(|| not_utf_16(number))?;
            let unit = unit_of([first, second]);
            units.push(unit);
            if unit == u16::from(b'\n') {
                break;
            }
        }
        let text = String::from_utf16(&units).map_err(|_| not_utf_16(number))?;
        line.extend_from_slice(text.as_bytes());
        Ok(())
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
        let marked = [UTF_8_MARK, b"1;open\r\n2;closed\r\n"].concat();

        let (lines, conversions) = read(&marked, false);

        assert_eq!(lines, [&b"1;open"[..], b"2;closed"]);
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
        let text = "\u{feff}a\u{10a}\u{a0a}\u{1f600}\n\nlast";
        for bytes_of in [u16::to_le_bytes, u16::to_be_bytes] {
            let (lines, conversions) = read(&utf_16(text, bytes_of), false);

            let expected = ["a\u{10a}\u{a0a}\u{1f600}", "", "last"].map(str::as_bytes);
            assert_eq!(lines, expected);
            assert!(conversions.utf_16 && conversions.warning().is_some());
        }
    }

    #[test]
    fn invalid_utf_16_is_rejected_with_its_line_number() {
        let odd = [&utf_16("\u{feff}a\nb", u16::to_le_bytes)[..], b"c"].concat();
        let mut lines = Lines::new(&odd[..], false).expect("it can be read");
        let mut line = Vec::new();

        assert!(lines.next_into(&mut line).expect("a line"));
        let refusal = lines.next_into(&mut line).expect_err("half a letter");

        assert!(refusal.to_string().contains("line 2"), "{refusal}");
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
