//! Splits standard input into lines and normalizes common text encodings.
//!
//! - A line ends with `\n`. A preceding `\r` (Windows) is removed.
//! - A leading byte-order mark is removed. After a UTF-16 mark, the input is converted to UTF-8.
//! - Conversions are counted so that they can be reported. `--raw` disables them.
//! - A line that cannot be read in this way, or that no batch could hold, is an error.

use std::io::{self, BufRead, BufReader, Cursor, ErrorKind, Read};

use encoding_rs::{Encoding, UTF_8, UTF_16LE};

use thalweg_base::limits::BATCH_BYTES_MAX;

/// The length of the longest byte-order mark, that of UTF-8.
const MARK_BYTES_MAX: u64 = 3;
const SEND_RAW: &str = "or send every byte with --raw";

/// The conversions applied to the input.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Conversions {
    pub utf_16: bool,
    pub mark: bool,
    /// The number of lines that ended with `\r\n`.
    pub windows: u64,
}

/// A reader that yields the lines of an input.
pub struct Lines<'a> {
    input: Box<dyn BufRead + 'a>,
    raw: bool,
    /// The byte order, if the input is UTF-16.
    utf_16: Option<&'static Encoding>,
    /// Lines read so far.
    pub count: u64,
    pub conversions: Conversions,
}

impl<'a> Lines<'a> {
    /// Waits for the first bytes, which may be a byte-order mark.
    pub fn new(input: impl Read + 'a, raw: bool) -> io::Result<Self> {
        let (mut input, mut first) = (BufReader::new(input), Vec::new());
        // A typed line may be shorter than a mark, and must not wait for the next.
        (input.by_ref().take(MARK_BYTES_MAX)).read_until(b'\n', &mut first)?;
        let marked = Encoding::for_bom(&first).filter(|_| !raw);
        let (encoding, mark_bytes) = marked.unwrap_or((UTF_8, 0));
        Ok(Self {
            input: Box::new(Cursor::new(first.split_off(mark_bytes)).chain(input)),
            raw,
            utf_16: (encoding != UTF_8).then_some(encoding),
            count: 0,
            conversions: Conversions {
                utf_16: encoding != UTF_8,
                mark: marked.is_some() && encoding == UTF_8,
                windows: 0,
            },
        })
    }

    /// Reads the next line into `line`, without its line ending. Returns false at the end of input.
    ///
    /// # Errors
    /// Reading fails, or the line is refused: see `refusal`.
    pub fn next_into(&mut self, line: &mut Vec<u8>) -> io::Result<bool> {
        line.clear();
        let mut input = self.input.by_ref().take(BATCH_BYTES_MAX.0);
        match self.utf_16 {
            Some(encoding) => read_utf_16_line(&mut input, encoding, line)?,
            None => _ = input.read_until(b'\n', line)?,
        }
        if line.is_empty() {
            return Ok(false);
        }
        self.count += 1;
        if input.limit() == 0 {
            return Err(self.refusal(&format!(
                "does not fit the largest batch, of {BATCH_BYTES_MAX}; each line is one record"
            )));
        }
        if let Some(encoding) = self.utf_16 {
            let text = encoding.decode_without_bom_handling_and_without_replacement(line);
            // UTF-32 begins with the same mark, and then decodes to text with zeros.
            let text = text.filter(|it| !it.contains('\0'));
            let why = || format!("is not valid UTF-16; save the input as UTF-8, {SEND_RAW}");
            *line = text
                .ok_or_else(|| self.refusal(&why()))?
                .as_bytes()
                .to_vec();
        }
        let is_ended = line.pop_if(|last| *last == b'\n').is_some();
        if self.raw {
            return Ok(true);
        }
        if is_ended && line.pop_if(|last| *last == b'\r').is_some() {
            self.conversions.windows += 1;
        }
        // These may be the line endings of the classic Mac, or binary data.
        if self.count == 1 && !is_ended && line.contains(&b'\r') {
            return Err(self.refusal(&format!(
                "has \\r and no \\n; make lines of it with tr '\\r' '\\n', {SEND_RAW}"
            )));
        }
        Ok(true)
    }

    /// Returns the error, of the kind `InvalidData`, for the line that was read last.
    pub fn refusal(&self, why: &str) -> io::Error {
        io::Error::new(ErrorKind::InvalidData, format!("line {} {why}", self.count))
    }
}

/// Reads up to and including a newline. The byte 0x0A alone is none: it is also half of U+010A.
fn read_utf_16_line(
    input: impl BufRead,
    encoding: &Encoding,
    line: &mut Vec<u8>,
) -> io::Result<()> {
    let newline = if encoding == UTF_16LE {
        b"\n\0"
    } else {
        b"\0\n"
    };
    for byte in input.bytes() {
        line.push(byte?);
        if line.len().is_multiple_of(2) && line.ends_with(newline) {
            break;
        }
    }
    Ok(())
}

impl Conversions {
    /// Returns a warning that describes the conversions, or `None` if there were none.
    pub fn warning(self) -> Option<String> {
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
        let text = "\u{feff}a\u{10a}\u{a0a}\u{1f600}\r\n\n\u{fffd}";
        for bytes_of in [u16::to_le_bytes, u16::to_be_bytes] {
            let (lines, conversions) = read(&utf_16(text, bytes_of), false);

            let expected = ["a\u{10a}\u{a0a}\u{1f600}", "", "\u{fffd}"].map(str::as_bytes);
            assert_eq!(lines, expected);
            assert!(conversions.utf_16);
            assert!(conversions.warning().is_some());
        }
    }

    /// Returns the number of lines that are read before one is refused, and the reason.
    fn refusal(input: impl Read) -> (usize, String) {
        let (mut lines, mut line) = (Lines::new(input, false).expect("it begins"), Vec::new());
        let mut count = 0;
        loop {
            match lines.next_into(&mut line) {
                Ok(is_read) => assert!(is_read, "no line was refused"),
                Err(error) => return (count, error.to_string()),
            }
            count += 1;
        }
    }

    #[test]
    fn reading_stops_before_a_line_that_is_not_valid_utf_16() {
        let first = utf_16("\u{feff}a\n", u16::to_le_bytes);
        // Half a character, a lone surrogate, and UTF-32.
        for second in [&b"b\0c"[..], b"\0\xd8\n\0", b"b\0\0\0"] {
            let (count, why) = refusal(first.chain(second));

            assert_eq!(count, 1);
            assert!(why.starts_with("line 2 is not valid UTF-16"), "{why}");
        }
    }

    #[test]
    fn an_endless_line_is_refused_at_the_size_of_the_largest_batch() {
        for (before, lines) in [(&b""[..], 0), (b"a\n", 1)] {
            let (count, why) = refusal(before.chain(io::repeat(b'x')));

            assert_eq!(count, lines);
            assert!(why.contains("largest batch, of 64 MiB"), "{why}");
        }
    }

    #[test]
    fn an_input_with_only_carriage_returns_needs_raw() {
        let input = b"1;open\r2;closed\r";

        let (count, why) = refusal(&input[..]);

        assert!(count == 0 && why.contains("--raw"), "{why}");
        assert_eq!(read(input, true).0, [input]);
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

        for input in [&b"\xef\xbb\xbf1\r\n2"[..], b"\xff\xfe1\x00\r\n2"] {
            let (lines, conversions) = read(input, true);
            assert_eq!(lines.join(&b'\n'), input);
            assert_eq!(conversions.warning(), None);
        }
    }
}
