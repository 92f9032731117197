//! Parses human-readable points in time.

use jiff::Timestamp;
use jiff::civil::{DateTime, Time};
use jiff::fmt::temporal::Pieces;
use jiff::tz::Offset;

use super::duration::parse_duration;

const FORMS: &str = "write it like 2026-11-22T18:30:00Z or 2026-11-22 (UTC, if no zone is given), \
                     as milliseconds since 1970, or like -5m for five minutes ago";
/// Space-separated zone suffixes that some tools print, and their ISO 8601 forms.
const ZONES: [(&str, &str); 4] = [(" UTC", "Z"), (" GMT", "Z"), (" +", "+"), (" -", "-")];

/// Parses a time into milliseconds since the Unix epoch. Accepts that number itself, an ISO 8601
/// date with optional time and zone, or a duration before now: `-5m`, `5m` or `5m ago`.
///
/// A number must be 0 or have 13 digits, as millisecond timestamps have since 2001. Seconds,
/// microseconds or a date without hyphens would otherwise reset a group to a time far before or
/// after any record.
pub fn parse_time(text: &str) -> Result<i64, String> {
    parse_time_at(text, Timestamp::now().as_millisecond())
}

fn parse_time_at(text: &str, now_ms: i64) -> Result<i64, String> {
    let text = text.trim();
    let ago = text.strip_prefix('-').or(text.strip_suffix(" ago"));
    if let Ok(ago) = parse_duration(ago.unwrap_or(text)) {
        let ago_ms = i64::try_from(ago.as_millis()).unwrap_or(i64::MAX);
        return Ok(now_ms.saturating_sub(ago_ms).max(0));
    }
    let is_number = text.starts_with(|first: char| first.is_ascii_digit() || first == '-')
        && text[1..].bytes().all(|digit| digit.is_ascii_digit());
    let milliseconds = if is_number {
        read_number(text)?
    } else {
        read_date(text)?.as_millisecond()
    };
    match milliseconds {
        // Negative timestamps are sentinels in ListOffsets, such as -1 for the latest offset.
        ..0 => Err("no record is from before 1970".to_owned()),
        _ => Ok(milliseconds),
    }
}

fn read_number(text: &str) -> Result<i64, String> {
    let number: i64 = text.parse().map_err(|_| FORMS.to_owned())?;
    if number < 0 || text == "0" || text.len() == 13 {
        return Ok(number);
    }
    let hint = match text.len() {
        4 => Some(format!("a year needs a month and a day: {text}-01-01")),
        8 => date_hint(text, "%Y%m%d"),
        12 => date_hint(text, "%Y%m%d%H%M"),
        14 => date_hint(text, "%Y%m%d%H%M%S"),
        10 => milliseconds_hint("seconds", number * 1_000),
        16 => milliseconds_hint("microseconds", number / 1_000),
        19 => milliseconds_hint("nanoseconds", number / 1_000_000),
        _ => None,
    };
    Err(hint.unwrap_or_else(|| format!("milliseconds since 1970 have 13 digits; {FORMS}")))
}

fn milliseconds_hint(unit: &str, milliseconds: i64) -> Option<String> {
    let time = Timestamp::from_millisecond(milliseconds).ok()?;
    Some(format!(
        "these look like {unit} since 1970; in milliseconds they are {milliseconds}, that is {time}"
    ))
}

/// Returns a hint if `text` parses as a date in the strptime format `form`.
fn date_hint(text: &str, form: &str) -> Option<String> {
    let date = DateTime::strptime(form, text).ok()?;
    Some(format!("this looks like a date: write it as {date}"))
}

fn read_date(text: &str) -> Result<Timestamp, String> {
    let joined = |text: String, (apart, whole): &(&str, &str)| text.replace(apart, whole);
    let text = ZONES.iter().fold(text.to_owned(), joined);
    let unknown = |_| format!("there is no such day or time; {FORMS}");
    let pieces = Pieces::parse(&text).map_err(unknown)?;
    let offset = match (pieces.to_numeric_offset(), pieces.time_zone_annotation()) {
        (Some(offset), _) => offset,
        (None, None) => Offset::UTC,
        (None, Some(_)) => return Err("write the zone as a number, such as +01:00".to_owned()),
    };
    let time = pieces.time().unwrap_or(Time::midnight());
    let time = DateTime::from_parts(pieces.date(), time);
    offset.to_timestamp(time).map_err(unknown)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_is_taken_in_each_usual_iso_form_and_is_utc_without_a_zone() {
        let noon = 1_797_940_260_000;
        for (text, milliseconds) in [
            ("2026-12-22T11:51:00Z", noon),
            ("2026-12-22T11:51Z", noon),
            ("2026-12-22 11:51", noon),
            ("2026-12-22t11:51:00z", noon),
            ("20261222T115100", noon),
            ("2026-12-22T11:51+0000", noon),
            ("2026-12-22 12:51:00 +0100", noon),
            ("2026-12-22 11:51:00 UTC", noon),
            ("2026-12-22T12:51:00+01:00[Europe/Paris]", noon),
            // Kafka's own form.
            ("2026-12-22T11:51:00.000", noon),
            ("2026-12-22T13:51:00.25+02:00", noon + 250),
            ("1797940260000", noon),
            ("2026-12-22", 1_797_897_600_000),
            ("2000-02-29T12:00:00Z", 951_825_600_000),
            ("1970-01-01T00:00:00Z", 0),
            ("0", 0),
        ] {
            assert_eq!(parse_time(text), Ok(milliseconds), "{text}");
        }
    }

    #[test]
    fn an_ambiguous_number_is_rejected_with_a_hint() {
        for (text, hint) in [
            ("1797940281", "in milliseconds they are 1797940281000"),
            (
                "1797940281109000",
                "in milliseconds they are 1797940281109,",
            ),
            (
                "1797940281109000000",
                "in milliseconds they are 1797940281109,",
            ),
            ("2026", "2026-01-01"),
            ("20261222", "2026-12-22"),
            ("202612221151", "2026-12-22T11:51:00"),
            ("20261222115121", "2026-12-22T11:51:21"),
            ("20261322", "have 13 digits"),
            ("0000", "0000-01-01"),
            ("5", "have 13 digits"),
            ("99999999999999999999", "2026-11-22T18:30:00Z"),
        ] {
            let refusal = parse_time(text).expect_err(text);
            assert!(refusal.contains(hint), "{text}: {refusal}");
        }
    }

    #[test]
    fn an_invalid_time_is_rejected_with_an_example() {
        for text in [
            "yesterday",
            "2026-02-30",
            "2026-02-30T00:00:00Z",
            "2026-13-01T00:00:00Z",
            "2026-11-22T25:00",
            "22.12.2026",
            "12/22/2026",
            "2026-12-22T11:00 CET",
            "-",
            "\u{e9}",
            "",
        ] {
            let refusal = parse_time(text).expect_err(text);
            assert!(refusal.contains("2026-11-22T18:30:00Z"), "{refusal}");
        }
        let named = parse_time("2026-12-22T11:00[Europe/Paris]").expect_err("no list of zones");
        assert!(named.contains("+01:00"), "{named}");
    }

    #[test]
    fn a_time_before_1970_is_rejected() {
        for text in ["-1", "-3", "-5000", "1969-12-31T23:59:59.999Z"] {
            let refusal = parse_time(text).expect_err(text);
            assert!(refusal.contains("1970"), "{refusal}");
        }
    }

    #[test]
    fn a_duration_is_a_time_before_now() {
        for text in ["-5m", "5m", "5m ago", "-300s"] {
            assert_eq!(parse_time_at(text, 1_000_000), Ok(700_000), "{text}");
        }
        assert_eq!(parse_time_at("-9000w", 1_000_000), Ok(0));
    }
}
