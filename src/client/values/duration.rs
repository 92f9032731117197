//! Parses human-readable durations: `500ms`, `90s`, `1h30m`, `7d`, `1 week`.

use std::time::Duration;

use jiff::SpanRelativeTo;
use jiff::fmt::friendly::SpanParser;

const SECOND: u64 = 1_000;
const MINUTE: u64 = 60 * SECOND;
const HOUR: u64 = 60 * MINUTE;

/// Parses a duration that is a whole number of milliseconds. See `exact_duration` for the form.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    let duration = milliseconds(text).map(Duration::from_millis);
    duration.ok_or_else(|| "write a duration like 500ms, 90s, 5m, 1h30m or 7d".to_owned())
}

/// Parses numbers with units from weeks down to nanoseconds. The last may have a fraction, if its
/// unit is hours or less. Months and years have no fixed length, and are rejected.
pub fn exact_duration(text: &str) -> Option<Duration> {
    // jiff would read `1,500s` as 1.5 s, and the time of day `12:30:00` as 12.5 h.
    if text.contains([',', ':']) {
        return None;
    }
    let span = SpanParser::new().parse_span(text.trim()).ok()?;
    let duration = span.to_duration(SpanRelativeTo::days_are_24_hours());
    duration.ok()?.try_into().ok()
}

fn milliseconds(text: &str) -> Option<u64> {
    let duration = exact_duration(text).filter(|it| it.subsec_nanos() % 1_000_000 == 0)?;
    duration.as_millis().try_into().ok()
}

/// Converts a duration to the unit in the config key's suffix. Returns `None` if the key has no
/// time unit, or the value is not a duration or not a whole multiple of that unit.
pub fn in_unit_of(key: &str, value: &str) -> Option<u64> {
    let (unit, total) = (unit_of(key)?, milliseconds(value)?);
    total.is_multiple_of(unit).then_some(total / unit)
}

/// Returns the milliseconds of the unit in which `key` counts, if it is a time.
pub(super) fn unit_of(key: &str) -> Option<u64> {
    match key.rsplit(['.', '-']).next()? {
        "ms" => Some(1),
        "seconds" => Some(SECOND),
        "minutes" => Some(MINUTE),
        "hours" => Some(HOUR),
        _ => None,
    }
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
            "1,500s",
            "12:30:00",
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
