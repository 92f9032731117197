//! Parsers for counts, durations, percentages and `acks`.

use std::time::Duration;

use serde::de::Error;
use serde::{Deserialize, Deserializer};
use thalweg_client::values::duration::exact_duration;

/// Unit suffixes and their factors.
type Units = [(&'static str, f64)];

const COUNT_UNITS: &Units = &[("k", 1e3), ("m", 1e6), ("g", 1e9)];
/// The maximum duration. Times are summed in 64-bit nanoseconds, which hold 584 years.
const TIME_MAX: Duration = Duration::from_secs(10 * 365 * 86_400);

/// Parses a count: `5000`, `5_000` or `5k`. The suffixes k, m and g are decimal.
pub fn parse_count(text: &str) -> Result<u64, String> {
    if let Ok(exact) = text.parse() {
        return Ok(exact);
    }
    // The product of a decimal fraction and a unit may be a rounding error away from an integer.
    let is_whole = |it: &f64| (it - it.round()).abs() < 1e-6 && *it < u64::MAX as f64;
    let count = with_unit(text, COUNT_UNITS).filter(is_whole);
    let count = count.ok_or("expected a whole number such as 5000, 5k or 1.5m")?;
    Ok(count.round() as u64)
}

/// Parses records per second: a count, with or without `/s`.
pub fn parse_rate(text: &str) -> Result<u64, String> {
    parse_count(text.strip_suffix("/s").unwrap_or(text))
}

/// Parses a duration into seconds: `10`, `0.5`, `500ms`, `10s`, `5m`, `2h` or `1d`.
pub fn parse_seconds(text: &str) -> Result<f64, String> {
    let seconds = time_in(text, Duration::from_secs(1));
    seconds.ok_or_else(|| "expected seconds, or a duration such as 500ms, 30s, 5m or 2h".into())
}

/// Parses milliseconds: `5`, `0.5` or `5ms`.
pub fn parse_milliseconds(text: &str) -> Result<f64, String> {
    let ms = time_in(text, Duration::from_millis(1));
    ms.ok_or_else(|| "expected milliseconds, such as 5 or 0.5".into())
}

/// Parses a positive latency into microseconds. The unit is required, because other flags read a
/// bare number as seconds, and a latency is mostly meant in milliseconds.
pub fn parse_latency_us(text: &str) -> Result<f64, String> {
    let us = exact_duration(text).filter(|it| !it.is_zero());
    let us = us.map(|it| it.div_duration_f64(Duration::from_micros(1)));
    us.ok_or_else(|| "expected a latency with a unit, such as 500us, 20ms or 1s".into())
}

/// Parses a percentage from 0 to 100, with or without `%`.
pub fn parse_percent(text: &str) -> Result<f64, String> {
    let percent = with_unit(text, &[("%", 1.0)]).filter(|it| *it <= 100.0);
    percent.ok_or_else(|| "expected a percentage from 0 to 100".into())
}

/// Parses Kafka's `acks`, where `all` is -1. The plan rejects unsupported values later.
pub fn parse_acks(text: &str) -> Result<i16, String> {
    if text.eq_ignore_ascii_case("all") {
        Ok(-1)
    } else {
        text.parse().map_err(|_| "expected all, -1 or 1".into())
    }
}

pub fn count_in_toml<'de, D: Deserializer<'de>>(from: D) -> Result<Option<u64>, D::Error> {
    in_toml(from, parse_count)
}

pub fn rate_in_toml<'de, D: Deserializer<'de>>(from: D) -> Result<Option<u64>, D::Error> {
    in_toml(from, parse_rate)
}

pub fn seconds_in_toml<'de, D: Deserializer<'de>>(from: D) -> Result<Option<f64>, D::Error> {
    in_toml(from, parse_seconds)
}

pub fn acks_in_toml<'de, D: Deserializer<'de>>(from: D) -> Result<Option<i16>, D::Error> {
    in_toml(from, parse_acks)
}

/// A value in a workload file.
#[derive(Deserialize)]
#[serde(untagged)]
enum Scalar {
    Integer(i64),
    Float(f64),
    Text(String),
}

/// Reads a number or a string as the flag of the same name would.
fn in_toml<'de, D: Deserializer<'de>, T>(
    from: D,
    parse: fn(&str) -> Result<T, String>,
) -> Result<Option<T>, D::Error> {
    let text = match Option::<Scalar>::deserialize(from)? {
        None => return Ok(None),
        Some(Scalar::Integer(number)) => number.to_string(),
        Some(Scalar::Float(number)) => number.to_string(),
        Some(Scalar::Text(text)) => text,
    };
    parse(&text).map(Some).map_err(D::Error::custom)
}

/// Parses a duration into multiples of `unit`, which is also the unit of a bare number.
fn time_in(text: &str, unit: Duration) -> Option<f64> {
    let time = exact_duration(text).map(|it| it.div_duration_f64(unit));
    let time = time.or_else(|| with_unit(text, &[]));
    time.filter(|it| *it <= TIME_MAX.div_duration_f64(unit))
}

/// Parses a finite, non-negative number and multiplies it by its optional unit.
fn with_unit(text: &str, units: &Units) -> Option<f64> {
    let text = text.trim().to_ascii_lowercase().replace('_', "");
    let split = |(suffix, factor): &(&str, f64)| Some((text.strip_suffix(suffix)?, *factor));
    let (digits, factor) = units.iter().find_map(split).unwrap_or((&text, 1.0));
    let number = digits.trim().parse::<f64>().ok()? * factor;
    (number.is_finite() && number >= 0.0).then_some(number)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_have_decimal_suffixes() {
        for (text, rate) in [
            ("1k", 1_000),
            ("4.1M", 4_100_000),
            ("50_000", 50_000),
            ("2k/s", 2_000),
        ] {
            assert_eq!(parse_rate(text), Ok(rate), "{text}");
        }
        for wrong in ["", "k", "-1", "0.5", "1kb", "inf", "nan", "1e30"] {
            assert!(parse_rate(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn durations_are_seconds_unless_they_have_a_unit() {
        for (text, seconds) in [("0.5", 0.5), ("250ms", 0.25), ("3s", 3.0), ("2m", 120.0)] {
            assert_eq!(parse_seconds(text), Ok(seconds), "{text}");
        }
        for wrong in ["", "-1", "nan", "1e300", "soon"] {
            assert!(parse_seconds(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_latency_needs_a_unit() {
        for (text, us) in [("500us", 500.0), ("2.5ms", 2_500.0), ("1s", 1e6)] {
            assert_eq!(parse_latency_us(text), Ok(us), "{text}");
        }
        for wrong in ["20", "0ms", "-1ms", "ms", "5 parsecs"] {
            assert!(parse_latency_us(wrong).is_err(), "{wrong}");
        }
    }
}
