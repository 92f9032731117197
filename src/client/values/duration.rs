//! Parses human-readable durations: `500ms`, `90s`, `1h30m`, `7d`, `1 week`.

use std::time::Duration;

const SECOND: u64 = 1_000;
const MINUTE: u64 = 60 * SECOND;
const HOUR: u64 = 60 * MINUTE;
const DAY: u64 = 24 * HOUR;

/// Parses and sums numbers, each followed by one of the units ms, s, m (or min), h, d and w, or by
/// its name. Each must be a whole number of milliseconds.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    let duration = milliseconds(text).map(Duration::from_millis);
    duration.ok_or_else(|| "write a duration like 500ms, 90s, 5m, 1h30m or 7d".to_owned())
}

fn milliseconds(text: &str) -> Option<u64> {
    let (mut rest, mut sum) = (text.trim(), 0_u64);
    loop {
        let (number, after) = split_number(rest)?;
        let unit_end = after.find(|it: char| it.is_ascii_digit());
        let (unit, after) = after.split_at(unit_end.unwrap_or(after.len()));
        // Lowercase only: 1M could mean a month or a million.
        let unit = match unit.trim() {
            "ms" | "millisecond" | "milliseconds" => 1,
            "s" | "sec" | "second" | "seconds" => SECOND,
            "m" | "min" | "minute" | "minutes" => MINUTE,
            "h" | "hour" | "hours" => HOUR,
            "d" | "day" | "days" => DAY,
            "w" | "week" | "weeks" => 7 * DAY,
            _ => return None,
        };
        let (part, _) = scaled(number, unit).filter(|(_, is_exact)| *is_exact)?;
        sum = sum.checked_add(part)?;
        if after.is_empty() {
            return Some(sum);
        }
        rest = after;
    }
}

/// Splits `text` after a number like `12` or `1.5`.
pub(super) fn split_number(text: &str) -> Option<(&str, &str)> {
    let end = text.find(|it: char| !it.is_ascii_digit() && it != '.');
    let (number, rest) = text.split_at(end.unwrap_or(text.len()));
    let is_valid = number.split('.').count() <= 2 && !number.split('.').any(str::is_empty);
    is_valid.then_some((number, rest))
}

/// Multiplies a number of `split_number`. Returns the whole part, and whether that is all.
pub(super) fn scaled(number: &str, factor: u64) -> Option<(u64, bool)> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let digits: u128 = [whole, fraction].concat().parse().ok()?;
    let divisor = 10_u128.checked_pow(fraction.len().try_into().ok()?)?;
    let product = digits.checked_mul(factor.into())?;
    let result = (product / divisor).try_into().ok()?;
    Some((result, product.is_multiple_of(divisor)))
}

/// Converts a duration to the unit in the config key's suffix. Returns `None` if the key has no
/// time unit, or the value is not a duration or not a whole multiple of that unit.
pub fn in_unit_of(key: &str, value: &str) -> Option<u64> {
    let unit = match key.rsplit(['.', '-']).next()? {
        "ms" => 1,
        "seconds" => SECOND,
        "minutes" => MINUTE,
        "hours" => HOUR,
        _ => return None,
    };
    let total = milliseconds(value)?;
    total.is_multiple_of(unit).then_some(total / unit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_is_the_sum_of_its_parts() {
        for (text, expected) in [
            ("0s", 0),
            ("500ms", 500),
            ("90 s", 90_000),
            ("5min", 300_000),
            ("1h30m", 5_400_000),
            ("1d", 86_400_000),
            ("2w 1ms", 1_209_600_001),
            ("1 week", 604_800_000),
            ("2 days 1 hour", 176_400_000),
            ("1.5h", 5_400_000),
        ] {
            assert_eq!(
                parse_duration(text),
                Ok(Duration::from_millis(expected)),
                "{text}"
            );
        }
    }

    #[test]
    fn ambiguous_or_overflowing_durations_are_rejected() {
        for text in [
            "",
            "5",
            "m",
            "1M",
            "1.5ms",
            "1 month",
            "1h30",
            "-5m",
            "1y",
            "99999999999999w",
            "1é",
        ] {
            assert!(parse_duration(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_duration_is_converted_to_the_config_unit_without_rounding() {
        assert_eq!(in_unit_of("retention.ms", "1d"), Some(86_400_000));
        assert_eq!(in_unit_of("log-retention-hours", "7d"), Some(168));
        assert_eq!(in_unit_of("offsets.retention.minutes", "2h"), Some(120));
        assert_eq!(in_unit_of("log.retention.hours", "90m"), None);
        assert_eq!(in_unit_of("retention.bytes", "1m"), None);
    }
}
