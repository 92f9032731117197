//! Parses human-readable durations: `500ms`, `90s`, `1h30m`, `7d`.

use std::time::Duration;

const SECOND: u64 = 1_000;
const MINUTE: u64 = 60 * SECOND;
const HOUR: u64 = 60 * MINUTE;
const DAY: u64 = 24 * HOUR;

/// Parses and sums integers, each followed by one of the units ms, s, m (or min), h, d and w.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    let duration = milliseconds(text).map(Duration::from_millis);
    duration.ok_or_else(|| "write a duration like 500ms, 90s, 5m, 1h30m or 7d".to_owned())
}

fn milliseconds(text: &str) -> Option<u64> {
    let (mut rest, mut sum) = (text.trim(), 0_u64);
    loop {
        let (digits, after) = rest.split_at(rest.find(|it: char| !it.is_ascii_digit())?);
        let unit_end = after.find(|it: char| it.is_ascii_digit());
        let (unit, after) = after.split_at(unit_end.unwrap_or(after.len()));
        // Lowercase only: 1M could mean a month or a million.
        let unit = match unit.trim() {
            "ms" => 1,
            "s" => SECOND,
            "m" | "min" => MINUTE,
            "h" => HOUR,
            "d" => DAY,
            "w" => 7 * DAY,
            _ => return None,
        };
        sum = sum.checked_add(digits.parse::<u64>().ok()?.checked_mul(unit)?)?;
        if after.is_empty() {
            return Some(sum);
        }
        rest = after;
    }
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
            "1.5h",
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
