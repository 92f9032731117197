//! Compares a JSON value, a header or a key with the value of a search expression.

use std::cmp::Ordering;
use std::fmt;

use serde_json::Value;

use super::expression::trim;
use super::number::Number;
use super::text::{Case, unescape};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operator {
    Equal,
    NotEqual,
    Greater,
    AtLeast,
    Less,
    AtMost,
}

#[derive(Debug)]
pub struct Comparison {
    operator: Operator,
    /// The value with its quotes and spaces, which a key or a header may really have.
    typed: String,
    /// The value without them.
    text: String,
    folded: Vec<u8>,
    /// A quoted value equals no number, `true`, `false` or `null`.
    is_quoted: bool,
    number: Option<Number>,
    case: Case,
}

impl Comparison {
    /// `quoted` is the content of the quotes, if `typed` has any.
    pub fn new(operator: Operator, typed: &str, quoted: Option<String>, case: Case) -> Self {
        let is_quoted = quoted.is_some();
        let text = quoted.unwrap_or_else(|| trim(typed).to_owned());
        let with_hyphen = without_comma(&text).replace('\u{2212}', "-");
        Self {
            operator,
            typed: typed.to_owned(),
            folded: case.fold(text.as_bytes()).into_owned(),
            number: Number::parse(with_hyphen.as_bytes()),
            text,
            is_quoted,
            case,
        }
    }

    /// Refuses to order by a value like `1,000` or `80 ms`, which would be compared as text.
    pub fn check_order(&self) -> Result<(), &'static str> {
        let is_date = matches!(self.text.as_bytes(), [b'0'..=b'9', _, _, _, b'-', ..]);
        if self.is_equality() || self.number.is_some() || self.is_quoted || is_date {
            return Ok(());
        }
        Err("< and > take a number like 1234.5, a date like 2026-11-22, or text in quotes")
    }

    pub fn matches_json(&self, value: &[u8]) -> bool {
        if let [b'"', content @ .., b'"'] = value {
            return self.matches_text(&unescape(content));
        }
        if !self.is_equality() {
            return self.accepts(self.numeric_order(value));
        }
        let is_equal = match value {
            b"true" | b"false" | b"null" => {
                value.eq_ignore_ascii_case(without_comma(&self.text).as_bytes())
            }
            _ => {
                value == self.text.as_bytes() || self.numeric_order(value) == Some(Ordering::Equal)
            }
        };
        self.accepts((is_equal && !self.is_quoted).then_some(Ordering::Equal))
    }

    pub fn matches_text(&self, text: &[u8]) -> bool {
        self.accepts(match self.is_equality() {
            true if text == self.typed.as_bytes() => Some(Ordering::Equal),
            // Large numbers and decimals often travel as strings.
            false if self.number.is_some() => {
                let as_text = || self.is_quoted.then(|| self.text_order(text));
                self.numeric_order(text).or_else(as_text)
            }
            _ => Some(self.text_order(text)),
        })
    }

    fn text_order(&self, text: &[u8]) -> Ordering {
        let folded = self.case.fold(text);
        match (split_time(&folded), split_time(&self.folded)) {
            (Some(found), Some(wanted)) => found.cmp(&wanted),
            _ => folded[..].cmp(&self.folded),
        }
    }

    fn is_equality(&self) -> bool {
        matches!(self.operator, Operator::Equal | Operator::NotEqual)
    }

    fn numeric_order(&self, text: &[u8]) -> Option<Ordering> {
        let wanted = self.number.as_ref()?;
        Some(Number::parse(text)?.compare(wanted))
    }

    /// `order` is `None` for values that differ and have no order.
    fn accepts(&self, order: Option<Ordering>) -> bool {
        match self.operator {
            Operator::Equal => order.is_some_and(Ordering::is_eq),
            Operator::NotEqual => order.is_none_or(Ordering::is_ne),
            Operator::Greater => order.is_some_and(Ordering::is_gt),
            Operator::AtLeast => order.is_some_and(Ordering::is_ge),
            Operator::Less => order.is_some_and(Ordering::is_lt),
            Operator::AtMost => order.is_some_and(Ordering::is_le),
        }
    }
}

/// Says how the comparison was understood.
impl fmt::Display for Comparison {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verb = match self.operator {
            Operator::Equal => "is",
            Operator::NotEqual => "is not",
            Operator::Greater => "is greater than",
            Operator::AtLeast => "is at least",
            Operator::Less => "is less than",
            Operator::AtMost => "is at most",
        };
        let word = without_comma(&self.text).to_ascii_lowercase();
        let is_scalar = self.number.is_some() || matches!(&*word, "true" | "false" | "null");
        if is_scalar && !(self.is_quoted && self.is_equality()) {
            write!(out, "{verb} {word}")
        } else {
            write!(out, "{verb} the text {}", Value::from(&*self.text))
        }
    }
}

/// Splits a date from its time of day, which may follow a `T` or a space.
fn split_time(text: &[u8]) -> Option<(&[u8], &[u8])> {
    let (date, rest) = text.split_at_checked("2026-11-22".len())?;
    let (separator, time) = rest.split_first()?;
    let is_date = matches!(date, [b'0'..=b'9', _, _, _, b'-', _, _, b'-', _, _]);
    (is_date && b"Tt ".contains(separator)).then_some((date, time))
}

/// Removes the punctuation that ends a copied line.
fn without_comma(text: &str) -> &str {
    text.strip_suffix([',', ';']).unwrap_or(text)
}
