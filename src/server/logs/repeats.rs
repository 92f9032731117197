//! Limits how often the log has the same line, and counts the lines that it leaves out.
//!
//! Lines are the same if only their time and their field `peer` differ, so a flood of connections
//! with one fault hides no other message.

use std::collections::HashMap;
use std::fmt::{self, Write};
use std::hash::BuildHasher;
use std::time::{Duration, Instant};

use tracing::field::{Field, Visit};
use tracing::{Event, Level};

/// A line is logged at most `REPEATS_MAX` times in a window, which starts with its first time.
const WINDOW: Duration = Duration::from_mins(1);
const REPEATS_MAX: u64 = 100;
/// The number of distinct lines with a window. Further lines are logged without being counted.
const WINDOWS_MAX: usize = 1_024;
/// How much of a line its summary quotes.
const QUOTED_CHARS_MAX: usize = 500;

/// What identifies a log line.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Line {
    pub level: Level,
    pub target: &'static str,
    pub text: String,
}

/// The repeats of a line that were left out of the log.
#[derive(Debug, PartialEq, Eq)]
pub struct Summary {
    pub line: Line,
    pub count: u64,
    pub during: Duration,
}

/// The open windows, by the hash of their line.
#[derive(Default)]
pub struct Repeats(HashMap<u64, Window>);

struct Window {
    start: Instant,
    count: u64,
    /// The line, from the first time that it is left out.
    line: Option<Line>,
}

impl Line {
    pub fn of(event: &Event<'_>) -> Self {
        let mut line = Self {
            level: *event.metadata().level(),
            target: event.metadata().target(),
            text: String::new(),
        };
        event.record(&mut line);
        line
    }
}

impl Visit for Line {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        // A write to a string cannot fail.
        let _ = match field.name() {
            "peer" => Ok(()),
            "message" => write!(self.text, "{value:?}"),
            name => write!(self.text, " {name}={value:?}"),
        };
    }
}

impl Repeats {
    /// Counts a line, and returns whether to log it.
    pub fn admit(&mut self, mut line: Line, now: Instant) -> bool {
        let key = self.0.hasher().hash_one(&line);
        if self.0.len() >= WINDOWS_MAX && !self.0.contains_key(&key) {
            return true;
        }
        let window = self.0.entry(key).or_insert(Window {
            start: now,
            count: 0,
            line: None,
        });
        window.count += 1;
        if window.count == REPEATS_MAX + 1 {
            line.text = line.text.chars().take(QUOTED_CHARS_MAX).collect();
            window.line = Some(line);
        }
        window.count <= REPEATS_MAX
    }

    /// Ends the windows that are over, and returns what they have left out.
    pub fn end_expired(&mut self, now: Instant) -> Vec<Summary> {
        self.end_older_than(WINDOW, now)
    }

    /// Ends all windows, and returns what they have left out.
    pub fn end_all(&mut self, now: Instant) -> Vec<Summary> {
        self.end_older_than(Duration::ZERO, now)
    }

    fn end_older_than(&mut self, age: Duration, now: Instant) -> Vec<Summary> {
        let ended = self.0.extract_if(|_, window| now - window.start >= age);
        let summaries = ended.filter_map(|(_, window)| {
            Some(Summary {
                line: window.line?,
                count: window.count - REPEATS_MAX,
                during: now - window.start,
            })
        });
        summaries.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(text: &str) -> Line {
        Line {
            level: Level::WARN,
            target: "thalweg",
            text: text.to_owned(),
        }
    }

    #[test]
    fn a_flood_of_one_line_is_summarised_and_hides_no_other_line() {
        let (mut repeats, start) = (Repeats::default(), Instant::now());

        let logged = (0..3_405).filter(|_| repeats.admit(line("timeout"), start));

        assert_eq!(logged.count(), 100);
        assert!(repeats.admit(line("another"), start));
        assert_eq!(repeats.end_expired(start + WINDOW / 2), []);
        let summary = Summary {
            line: line("timeout"),
            count: 3_305,
            during: WINDOW,
        };
        assert_eq!(repeats.end_expired(start + WINDOW), [summary]);
        assert!(repeats.admit(line("timeout"), start + WINDOW));
    }

    #[test]
    fn distinct_lines_are_all_logged_and_take_bounded_memory() {
        let (mut repeats, now) = (Repeats::default(), Instant::now());

        assert!((0..5_000).all(|it| repeats.admit(line(&it.to_string()), now)));

        assert_eq!(repeats.0.len(), WINDOWS_MAX);
        assert_eq!(repeats.end_all(now), []);
    }
}
