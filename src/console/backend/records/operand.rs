//! One value of a search expression, and its order relative to a value in a record.

use std::cmp::Ordering;
use std::fmt;

use jiff::Timestamp;
use memchr::memmem;
use serde_json::Value;

use super::expression::trim;
use super::number::Number;
use super::text::{Case, unescape};
use super::{field, temporal};

const NEEDS_NUMBER: &str = "a number is compared with a number, without quotes or a unit";
const NEEDS_TIME: &str = "a time is compared with a time, like 2026-11-22T12:00:00Z or -5m";
const NEEDS_UNIT: &str = "a duration is compared with a number and its unit, like 2s or 500ms";
const NEEDS_QUOTES: &str = "text is ordered only by text in quotes";
const NEEDS_BOOLEAN: &str = "a boolean can only equal true or false";
const NEEDS_FIELD: &str = "an object cannot be compared; add one of its fields to the path";
/// Avro counts dates in days. A larger number is a time.
const DAYS_MAX: i128 = 100_000;

/// The order of a record's value relative to the operand; `None` if they differ and have no order.
/// The error says why values of these two kinds cannot be compared.
pub type Order = Result<Option<Ordering>, &'static str>;

#[derive(Debug)]
pub struct Operand {
    /// The value with its quotes and spaces, which a key or a header may really have.
    typed: String,
    /// The value without them.
    text: String,
    folded: Vec<u8>,
    /// A quoted value equals no number, `true`, `false` or `null`.
    is_quoted: bool,
    /// Whether the operator is `=` or `!=`.
    is_equality: bool,
    number: Option<Number>,
    kind: Kind,
    case: Case,
}

/// What else the text is. Times and durations are in nanoseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Plain,
    /// Each `*` stands for any text.
    Pattern,
    Time(i128),
    /// A date without a time. All times of that day equal it.
    Day(i128),
    TimeOfDay(i128),
    /// A negative one is also a time, counted from the start of the request.
    Duration {
        nanos: i128,
        now: i128,
    },
}

impl Operand {
    /// `quoted` is the content of the quotes, if `typed` has any.
    pub fn new(typed: &str, quoted: Option<String>, is_equality: bool, case: Case) -> Self {
        let mut operand = Self {
            is_equality,
            ..Self::literal(typed, quoted, case)
        };
        if operand.number.is_none() {
            operand.kind = operand.kind_of(without_comma(&operand.text).as_bytes());
        }
        operand
    }

    /// Creates an operand of `=` that is neither a pattern nor a time.
    pub fn literal(typed: &str, quoted: Option<String>, case: Case) -> Self {
        let is_quoted = quoted.is_some();
        let text = quoted.unwrap_or_else(|| trim(typed).to_owned());
        let with_hyphen = without_comma(&text).replace('\u{2212}', "-");
        Self {
            typed: typed.to_owned(),
            folded: case.fold(text.as_bytes()).into_owned(),
            number: Number::parse(with_hyphen.as_bytes()),
            text,
            is_quoted,
            is_equality: true,
            kind: Kind::Plain,
            case,
        }
    }

    fn kind_of(&self, text: &[u8]) -> Kind {
        let is_loose = self.is_equality && !self.is_quoted;
        if let Some(nanos) = temporal::time(text) {
            let is_day = is_loose && text.len() == "2026-11-22".len();
            return if is_day {
                Kind::Day(nanos)
            } else {
                Kind::Time(nanos)
            };
        }
        if let Some(nanos) = temporal::time_of_day(text) {
            return Kind::TimeOfDay(nanos);
        }
        match temporal::duration(text) {
            Some(nanos) => Kind::Duration {
                nanos,
                now: Timestamp::now().as_nanosecond(),
            },
            None if is_loose && text.contains(&b'*') => Kind::Pattern,
            None => Kind::Plain,
        }
    }

    /// Refuses to order by a value like `1,000` or `2026-02-30`, which would be compared as text.
    pub fn check_order(&self) -> Result<(), &'static str> {
        let is_typed = self.number.is_some() || self.kind != Kind::Plain;
        if self.is_equality || self.is_quoted || is_typed || self.is_month() {
            return Ok(());
        }
        Err(
            "< and > take a number like 1234.5, a time like 2026-11-22T12:00:00Z, a duration like \
             2s, or text in quotes",
        )
    }

    fn is_month(&self) -> bool {
        matches!(self.text.as_bytes(), [b'0'..=b'9', _, _, _, b'-', _, _])
    }

    pub fn order_of_json(&self, value: &[u8]) -> Order {
        if let [b'"', content @ .., b'"'] = value {
            return self.order_of_text(&unescape(content));
        }
        let word = without_comma(&self.text).as_bytes();
        let is_bare = self.is_equality && !self.is_quoted;
        let is_word = |it: &str| is_bare && word.eq_ignore_ascii_case(it.as_bytes());
        match value {
            b"null" => Ok(equal_if(is_word("null"))),
            _ if self.is_written_as(value) => Ok(Some(Ordering::Equal)),
            _ if is_word("null") => Ok(None),
            b"true" | b"false" if is_word("true") || is_word("false") => {
                Ok(equal_if(value.eq_ignore_ascii_case(word)))
            }
            b"true" | b"false" => Err(NEEDS_BOOLEAN),
            [b'{' | b'[', ..] => {
                let order = date_of(value).and_then(|it| self.temporal_order(it.as_bytes()));
                order.map(Some).ok_or(NEEDS_FIELD)
            }
            _ if self.kind == Kind::Pattern => self.order_of_text(value),
            _ if self.is_equality && self.is_quoted => Err(NEEDS_NUMBER),
            _ => {
                let order = self
                    .numeric_order(value)
                    .or_else(|| self.temporal_order(value));
                order.map(Some).ok_or(NEEDS_NUMBER)
            }
        }
    }

    /// Returns whether the operand of `=` is exactly this JSON, which is no string.
    pub fn is_written_as(&self, json: &[u8]) -> bool {
        self.is_equality && !self.is_quoted && json == self.text.as_bytes()
    }

    pub fn order_of_text(&self, text: &[u8]) -> Order {
        if self.is_equality && text == self.typed.as_bytes() {
            return Ok(Some(Ordering::Equal));
        }
        if let Some(order) = self.temporal_order(text) {
            return Ok(Some(order));
        }
        let folded = self.case.fold(text);
        if self.kind == Kind::Pattern {
            return Ok(equal_if(fits(&self.folded, &folded)));
        }
        // Large numbers and decimals often travel as strings.
        if let Some(order) = self.numeric_order(text).filter(|_| !self.is_equality) {
            return Ok(Some(order));
        }
        let order = folded[..].cmp(&self.folded);
        let is_typed = self.number.is_some() || self.kind != Kind::Plain;
        match text {
            _ if self.is_quoted || !is_typed || order.is_eq() => Ok(Some(order)),
            b"NaN" => Ok(None),
            b"Infinity" if self.number.is_some() => Ok(Some(Ordering::Greater)),
            b"-Infinity" if self.number.is_some() => Ok(Some(Ordering::Less)),
            _ if temporal::time(text).is_some() => Err(NEEDS_TIME),
            _ if temporal::time_of_day(text).is_some() => Err(NEEDS_TIME),
            _ if temporal::duration(text).is_some() => Err(NEEDS_UNIT),
            _ if self.is_equality => Ok(None),
            _ => Err(NEEDS_QUOTES),
        }
    }

    fn numeric_order(&self, text: &[u8]) -> Option<Ordering> {
        let wanted = self.number.as_ref()?;
        Some(Number::parse(text)?.compare(wanted))
    }

    fn temporal_order(&self, text: &[u8]) -> Option<Ordering> {
        let time = || temporal::time(text).or_else(|| temporal::since_1970(text));
        let (found, wanted) = match self.kind {
            Kind::Time(wanted) => (time()?, wanted),
            Kind::Day(day) => (time()?.div_euclid(temporal::DAY) * temporal::DAY, day),
            Kind::TimeOfDay(wanted) => (temporal::time_of_day(text)?, wanted),
            Kind::Duration { nanos, now } => match temporal::duration(text) {
                Some(found) => (found, nanos),
                None if nanos < 0 => (time()?, now + nanos),
                None => return None,
            },
            // A time may be given as the number that Avro stores.
            Kind::Plain if self.number.is_some() && !self.is_quoted => {
                let found = temporal::time(text)?;
                let is_date = text.len() == "2026-11-22".len();
                let days = self.text.parse::<i128>().ok();
                let days = days.filter(|it| is_date && (-DAYS_MAX..DAYS_MAX).contains(it));
                let wanted = days.map(|it| it * temporal::DAY);
                (
                    found,
                    wanted.or_else(|| temporal::since_1970(self.text.as_bytes()))?,
                )
            }
            Kind::Plain | Kind::Pattern => return None,
        };
        Some(found.cmp(&wanted))
    }
}

/// Says how the value was understood.
impl fmt::Display for Operand {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = without_comma(&self.text);
        let word = text.to_ascii_lowercase();
        let is_scalar = self.number.is_some() || matches!(&*word, "true" | "false" | "null");
        match self.kind {
            Kind::Time(nanos) => match Timestamp::from_nanosecond(nanos) {
                Ok(time) => write!(out, "the time {time}"),
                Err(_) => write!(out, "the time {text}"),
            },
            Kind::Day(_) => write!(out, "the day {text} in UTC"),
            Kind::TimeOfDay(_) => write!(out, "the time of day {text}"),
            Kind::Duration { .. } => write!(out, "the duration {text}"),
            Kind::Pattern => write!(out, "text like {}", Value::from(&*self.text)),
            Kind::Plain if is_scalar && !(self.is_quoted && self.is_equality) => {
                out.write_str(&word)
            }
            Kind::Plain => write!(out, "the text {}", Value::from(&*self.text)),
        }
    }
}

fn equal_if(is_equal: bool) -> Option<Ordering> {
    is_equal.then_some(Ordering::Equal)
}

/// Matches a pattern with at least one `*`, in linear time.
fn fits(pattern: &[u8], text: &[u8]) -> bool {
    let mut pieces = pattern.split(|byte| *byte == b'*');
    let (first, last) = (pieces.next(), pieces.next_back());
    let middle = text.strip_prefix(first.unwrap_or_default());
    let middle = middle.and_then(|it| it.strip_suffix(last.unwrap_or_default()));
    let after = |rest, piece: &[u8]| memmem::find(rest, piece).map(|at| at + piece.len());
    let rest =
        middle.and_then(|it| pieces.try_fold(it, |rest, piece| Some(&rest[after(rest, piece)?..])));
    rest.is_some()
}

/// Returns the date in an object like `google.type.Date`.
fn date_of(object: &[u8]) -> Option<String> {
    let number = |name| {
        let value = field::value(field::member(object, name)?)?;
        std::str::from_utf8(value).ok()?.parse::<u16>().ok()
    };
    Some(format!(
        "{:04}-{:02}-{:02}",
        number("year")?,
        number("month")?,
        number("day")?
    ))
}

/// Removes the punctuation that ends a copied line.
fn without_comma(text: &str) -> &str {
    text.strip_suffix([',', ';']).unwrap_or(text)
}
