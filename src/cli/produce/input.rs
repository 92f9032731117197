//! Reads input lines ahead on a separate thread while requests are in flight.

use std::collections::VecDeque;
use std::io::{ErrorKind, Read};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::Duration;

use super::lines::{Conversions, Lines};
use crate::Failure;
use thalweg_base::Quoted;
use thalweg_client::lock;

/// Memory limit of the line buffer. A longer line is buffered on its own.
const BUFFER_BYTES_MAX: usize = 4 << 20;

/// An input line, split into key and value.
#[derive(Debug, PartialEq, Eq)]
pub struct Line {
    /// The line number, counting from 1.
    pub number: u64,
    pub key: Option<Vec<u8>>,
    pub value: Vec<u8>,
}

impl Line {
    /// Splits `line` at the first `separator`. Without one, the whole line is the value.
    pub fn split(number: u64, line: &[u8], separator: Option<&[u8]>) -> Self {
        let separator = separator.filter(|separator| !separator.is_empty());
        let at = separator.and_then(|separator| {
            let mut windows = line.windows(separator.len());
            let at = windows.position(|window| window == separator)?;
            Some((at, at + separator.len()))
        });
        let (key, value) = match at {
            Some((end, start)) => (Some(line[..end].to_vec()), &line[start..]),
            None => (None, line),
        };
        Self {
            number,
            key,
            value: value.to_vec(),
        }
    }

    /// Returns the combined size of key and value.
    pub fn bytes(&self) -> usize {
        self.value.len() + self.key.as_ref().map_or(0, Vec::len)
    }

    fn memory(&self) -> usize {
        size_of::<Self>() + self.bytes()
    }
}

/// How the input is read.
#[derive(Clone, Debug, Default)]
pub struct LineFormat {
    pub key_separator: Option<String>,
    /// Whether a line without the separator is a record without a key, instead of an error.
    pub allows_missing_key: bool,
    /// Whether text conversions are disabled (see `Lines`).
    pub raw: bool,
}

#[derive(Default)]
struct LineBuffer {
    lines: VecDeque<Line>,
    /// The memory used by `lines`.
    bytes: usize,
    /// The conversions of all lines read so far.
    conversions: Conversions,
    /// The result of reading, once the input has ended.
    end: Option<std::io::Result<()>>,
}

/// The bounded line buffer shared by the reading and the sending thread.
#[derive(Default)]
pub struct Input {
    buffer: Mutex<LineBuffer>,
    /// Signalled when the buffer becomes non-empty or gains free space.
    changed: Condvar,
}

impl Input {
    /// Starts the reading thread. It stops before the first line that does not have `format`.
    pub fn read(format: LineFormat, input: impl Read + Send + 'static) -> Arc<Self> {
        let shared = Arc::new(Self::default());
        let reader = Arc::clone(&shared);
        std::thread::spawn(move || {
            let lines = Lines::new(input, format.raw);
            let end = lines.and_then(|lines| reader.read_to_end(&format, lines));
            lock(&reader.buffer).end = Some(end);
            reader.changed.notify_one();
        });
        shared
    }

    /// Waits up to `limit` for a line or the end of input. Returns true on timeout.
    pub fn is_idle_for(&self, limit: Duration) -> bool {
        let is_empty = |buffer: &mut LineBuffer| buffer.lines.is_empty() && buffer.end.is_none();
        let waited = self
            .changed
            .wait_timeout_while(lock(&self.buffer), limit, is_empty);
        waited.unwrap_or_else(PoisonError::into_inner).1.timed_out()
    }

    /// Waits for input, then takes buffered lines up to `bytes_max` as measured by `bytes_of`, but
    /// at least one. Returns `None` at the end of input.
    pub fn take(
        &self,
        bytes_max: usize,
        bytes_of: impl Fn(&Line) -> usize,
    ) -> Result<Option<Vec<Line>>, Failure> {
        let is_empty = |buffer: &mut LineBuffer| buffer.lines.is_empty() && buffer.end.is_none();
        let buffer = self.changed.wait_while(lock(&self.buffer), is_empty);
        let mut buffer = buffer.unwrap_or_else(PoisonError::into_inner);
        if let (true, Some(end)) = (buffer.lines.is_empty(), &buffer.end) {
            let unread = |error: &std::io::Error| {
                let next = match error.kind() {
                    ErrorKind::InvalidData => "",
                    _ => "; give it a file or a pipe that can be read",
                };
                Failure::failed(format!("cannot read standard input: {error}{next}"))
            };
            return end.as_ref().map(|()| None).map_err(unread);
        }
        let taken = take_front(&mut buffer.lines, bytes_max, bytes_of);
        buffer.bytes -= taken.iter().map(Line::memory).sum::<usize>();
        self.changed.notify_one();
        Ok(Some(taken))
    }

    pub fn conversions(&self) -> Conversions {
        lock(&self.buffer).conversions
    }

    fn read_to_end(&self, format: &LineFormat, mut lines: Lines<'_>) -> std::io::Result<()> {
        let (separator, mut text) = (format.key_separator.as_deref(), Vec::new());
        let required = separator.filter(|_| !format.allows_missing_key);
        while lines.next_into(&mut text)? {
            let line = Line::split(lines.count, &text, separator.map(str::as_bytes));
            if let Some(separator) = required.filter(|_| line.key.is_none()) {
                return Err(lines.refusal(&format!(
                    "has no {}; correct it, or send such lines without a key with \
                     --allow-missing-key",
                    Quoted(separator)
                )));
            }
            self.push(line, lines.conversions);
        }
        Ok(())
    }

    /// Appends a line, blocking while the buffer is full.
    fn push(&self, line: Line, conversions: Conversions) {
        let bytes = line.memory();
        let is_full = |buffer: &mut LineBuffer| {
            !buffer.lines.is_empty() && buffer.bytes + bytes > BUFFER_BYTES_MAX
        };
        let buffer = self.changed.wait_while(lock(&self.buffer), is_full);
        let mut buffer = buffer.unwrap_or_else(PoisonError::into_inner);
        buffer.conversions = conversions;
        buffer.bytes += bytes;
        buffer.lines.push_back(line);
        if buffer.lines.len() == 1 {
            self.changed.notify_one();
        }
    }
}

fn take_front(
    lines: &mut VecDeque<Line>,
    bytes_max: usize,
    bytes_of: impl Fn(&Line) -> usize,
) -> Vec<Line> {
    let mut bytes = 0;
    let fitting = lines.iter().take_while(|line| {
        bytes += bytes_of(line);
        bytes <= bytes_max
    });
    let count = fitting.count().max(1).min(lines.len());
    lines.drain(..count).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_split_at_the_first_separator_only() {
        let line = Line::split(1, b"key::value::rest", Some(b"::"));

        assert_eq!(line.key.as_deref(), Some(&b"key"[..]));
        assert_eq!(line.value, b"value::rest");
        assert_eq!(Line::split(1, b"no separator", Some(b"::")).key, None);
    }

    #[test]
    fn a_batch_is_closed_before_the_line_that_would_pass_the_limit() {
        let lengths = [4, 3, 3, 9, 25, 1];
        let lines = lengths.map(|length| Line::split(1, &vec![b'x'; length], None));
        let mut lines = VecDeque::from(lines);

        let mut batches = Vec::new();
        while !lines.is_empty() {
            let batch = take_front(&mut lines, 10, Line::bytes);
            batches.push(batch.iter().map(Line::bytes).collect::<Vec<_>>());
        }

        assert_eq!(batches, [vec![4, 3, 3], vec![9], vec![25], vec![1]]);
    }

    #[test]
    fn input_larger_than_the_buffer_arrives_complete_and_in_order() {
        let long = vec![b'x'; BUFFER_BYTES_MAX / 3];
        let text = [&long[..], b"", &long, &long, &long, b"last"].join(&b'\n');

        let input = Input::read(LineFormat::default(), std::io::Cursor::new(text));

        let mut numbers = Vec::new();
        while let Some(lines) = input.take(1, Line::bytes).expect("readable") {
            assert!(lock(&input.buffer).bytes <= BUFFER_BYTES_MAX);
            numbers.extend(lines.iter().map(|line| (line.number, line.bytes())));
        }
        let long = long.len();
        let lengths = [long, 0, long, long, long, 4];
        assert_eq!(numbers, (1..).zip(lengths).collect::<Vec<_>>());
    }

    #[test]
    fn reading_stops_before_a_line_without_the_separator_unless_that_is_allowed() {
        let read = |allows_missing_key| {
            let format = LineFormat {
                key_separator: Some(";".to_owned()),
                allows_missing_key,
                raw: false,
            };
            let input = Input::read(format, b"1;open\n2,closed\n\n3;open".as_slice());
            let mut keys = Vec::new();
            loop {
                match input.take(100, Line::bytes) {
                    Ok(Some(lines)) => keys.extend(lines.into_iter().map(|line| line.key)),
                    end => return (keys, end.err().map(|it| it.message)),
                }
            }
        };
        let key = |text: &str| Some(Vec::from(text));

        let (keys, refusal) = read(false);

        assert_eq!(keys, [key("1")]);
        assert!(refusal.is_some_and(|it| it.contains("line 2 has no ';'")));
        assert_eq!(read(true), (vec![key("1"), None, None, key("3")], None));
    }

    #[test]
    fn lines_read_before_an_error_are_returned_first() {
        struct Broken;
        impl Read for Broken {
            fn read(&mut self, _: &mut [u8]) -> std::io::Result<usize> {
                Err(std::io::Error::other("it is broken"))
            }
        }

        let input = Input::read(LineFormat::default(), b"whole\n".chain(Broken));

        let first = input.take(100, Line::bytes).expect("a line");
        assert_eq!(first, Some(vec![Line::split(1, b"whole", None)]));
        let failure = input.take(100, Line::bytes).expect_err("it is broken");
        assert!(failure.message.contains("it is broken"), "{failure:?}");
    }
}
