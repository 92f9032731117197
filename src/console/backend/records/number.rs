//! Compares decimal numbers exactly. As floats, neighbouring 64-bit ids would be equal.

use std::cmp::Ordering;

/// The number `sign * 0.DIGITS * 10^exponent`.
#[derive(Debug, Default)]
pub struct Number {
    sign: i8,
    exponent: i64,
    /// Without zeros at either end.
    digits: String,
}

impl Number {
    /// Parses a number of JSON, and also `+1`, `01`, `1.` and `.1`.
    pub fn parse(text: &[u8]) -> Option<Self> {
        let text = std::str::from_utf8(text).ok()?;
        let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
        let (mantissa, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
        let exponent: i32 = exponent.parse().ok()?;
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let digits = [whole, fraction].concat();
        if digits.is_empty() || !digits.bytes().all(|it| it.is_ascii_digit()) {
            return None;
        }
        Some(match digits.trim_start_matches('0') {
            "" => Self::default(),
            digits => Self {
                sign: if text.starts_with('-') { -1 } else { 1 },
                exponent: i64::from(exponent) + digits.len() as i64 - fraction.len() as i64,
                digits: digits.trim_end_matches('0').to_owned(),
            },
        })
    }

    pub fn compare(&self, other: &Self) -> Ordering {
        let magnitude = (self.exponent, &self.digits).cmp(&(other.exponent, &other.digits));
        match self.sign.cmp(&other.sign) {
            Ordering::Equal if self.sign < 0 => magnitude.reverse(),
            by_sign => by_sign.then(magnitude),
        }
    }
}
