//! Reads the times and durations in records and in search expressions, as nanoseconds.

use jiff::civil::{DateTime, Time};
use jiff::fmt::temporal::Pieces;
use jiff::{Span, SpanRelativeTo};

pub const DAY: i128 = 86_400 * SECOND;
const SECOND: i128 = 1_000_000_000;
const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);
/// The calendar repeats after 400 years.
const CYCLE_YEARS: i128 = 400;
const CYCLE: i128 = 146_097 * DAY;
const TEXT_BYTES_MAX: usize = 80;
/// Zones that some tools print after a space, and their ISO 8601 forms.
const ZONES: [(&str, &str); 4] = [(" UTC", "Z"), (" GMT", "Z"), (" +", "+"), (" -", "-")];

pub fn begins_with_date(text: &[u8]) -> bool {
    matches!(text, [b'0'..=b'9', _, _, _, b'-', _, _, b'-', _, _, ..])
}

/// Reads an ISO 8601 date with an optional time, which is in UTC unless it has an offset.
pub fn time(text: &[u8]) -> Option<i128> {
    if !begins_with_date(text) {
        return time_with_signed_year(short(text)?);
    }
    let text = short(text)?;
    let join = |text: String, (apart, joined): &(&str, &str)| text.replace(apart, joined);
    let text = ZONES.iter().fold(text.to_owned(), join);
    let pieces = Pieces::parse(&text).ok()?;
    let offset = match (pieces.to_numeric_offset(), pieces.time_zone_annotation()) {
        (Some(offset), _) => offset.seconds(),
        (None, None) => 0,
        // The program has no list of zones.
        (None, Some(_)) => return None,
    };
    let time = DateTime::from_parts(pieces.date(), pieces.time().unwrap_or(Time::midnight()));
    Some(time.duration_since(EPOCH).as_nanos() - i128::from(offset) * SECOND)
}

/// Reads a time like `+010000-01-01T00:00:00Z`. jiff ends with the year 9999.
fn time_with_signed_year(text: &str) -> Option<i128> {
    let (digits, rest) = text.strip_prefix(['+', '-'])?.split_once('-')?;
    let year = (6..=12)
        .contains(&digits.len())
        .then(|| &text[..=digits.len()])?;
    let since_2000 = year.parse::<i128>().ok()? - 2000;
    let within = format!("{}-{rest}", 2000 + since_2000.rem_euclid(CYCLE_YEARS));
    Some(time(within.as_bytes())? + since_2000.div_euclid(CYCLE_YEARS) * CYCLE)
}

/// Reads seconds, milliseconds, microseconds or nanoseconds since 1970. From 2001 to 2286, the
/// number of digits tells the unit.
pub fn since_1970(number: &[u8]) -> Option<i128> {
    let text = short(number)?;
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let is_digits = whole
        .bytes()
        .chain(fraction.bytes())
        .all(|it| it.is_ascii_digit());
    (is_digits && matches!(whole.len(), 10 | 13 | 16 | 19)).then_some(())?;
    let digits = format!("{whole}{fraction:0<9}");
    digits[..19].parse().ok()
}

pub fn time_of_day(text: &[u8]) -> Option<i128> {
    let text = short(text).filter(|_| matches!(text, [b'0'..=b'2', _, b':', ..]))?;
    let time: Time = text.parse().ok()?;
    Some(time.duration_since(Time::midnight()).as_nanos())
}

/// Reads a duration like `1.5s`, `1h 30m` or `P2DT3S`. Months and years have no fixed length.
pub fn duration(text: &[u8]) -> Option<i128> {
    let text = short(text).filter(|_| matches!(text, [b'0'..=b'9' | b'-' | b'P', ..]))?;
    let span: Span = text.parse().ok()?;
    let duration = span.to_duration(SpanRelativeTo::days_are_24_hours());
    Some(duration.ok()?.as_nanos())
}

fn short(text: &[u8]) -> Option<&str> {
    (text.len() <= TEXT_BYTES_MAX).then(|| std::str::from_utf8(text).ok())?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_is_read_in_any_year() {
        let latest = i128::from(i64::MAX) * 1_000_000;
        for (text, expected) in [
            ("9999-12-31", Some(2_932_896 * DAY)),
            ("+010000-01-01", Some(2_932_897 * DAY)),
            ("-000001-12-31", Some(-719_529 * DAY)),
            ("+292278994-08-17T07:12:55.807Z", Some(latest)),
            ("+010100-02-29", None),
            ("-5-12-31", None),
        ] {
            assert_eq!(time(text.as_bytes()), expected, "{text}");
        }
    }
}
