//! Parses human-readable byte counts: `4096`, `64KiB`, `512 MiB`, `2G`, `1.5 GB`.

use super::duration;

/// Parses a byte count. KiB, MiB, GiB and TiB, and K, M, G and T, are powers of 1024, and kB, MB,
/// GB and TB powers of 1000. A fraction of a byte is dropped.
pub fn parse_bytes(text: &str) -> Result<u64, String> {
    if !text.starts_with(|first: char| first.is_ascii_digit()) {
        return Err(format!("'{text}' does not begin with a number"));
    }
    let malformed =
        || format!("'{text}' must be a number with an optional unit: 1073741824, 1024MiB, 1.5GB");
    let (number, unit) = split_number(text).ok_or_else(malformed)?;
    let unit = unit.trim();
    // As in `Mb`, a small b after a capital means bits.
    let is_bits = unit.ends_with('b') && unit.starts_with(char::is_uppercase);
    let factor: u64 = match unit.to_ascii_lowercase().as_str() {
        "" if number.contains('.') => return Err(malformed()),
        "" => 1,
        "b" if unit == "B" => 1,
        "k" | "ki" | "kib" => 1 << 10,
        "m" | "mi" | "mib" => 1 << 20,
        "g" | "gi" | "gib" => 1 << 30,
        "t" | "ti" | "tib" => 1 << 40,
        "kb" if !is_bits => 1_000,
        "mb" if !is_bits => 1_000_000,
        "gb" if !is_bits => 1_000_000_000,
        "tb" if !is_bits => 1_000_000_000_000,
        other if other.contains(|letter: char| letter.is_ascii_digit()) => return Err(malformed()),
        _ => {
            let units = "KiB, MiB, GiB or TiB, or kB, MB, GB or TB";
            return Err(format!("unknown unit '{unit}'; use {units}"));
        }
    };
    scaled(number, factor).ok_or_else(|| format!("'{text}' is too large"))
}

/// Splits `text` after a number like `12` or `1.5`.
fn split_number(text: &str) -> Option<(&str, &str)> {
    let end = text.find(|it: char| !it.is_ascii_digit() && it != '.');
    let (number, rest) = text.split_at(end.unwrap_or(text.len()));
    let is_valid = number.split('.').count() <= 2 && !number.split('.').any(str::is_empty);
    is_valid.then_some((number, rest))
}

/// Multiplies a number of `split_number`. Returns the whole part.
fn scaled(number: &str, factor: u64) -> Option<u64> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let digits: u128 = [whole, fraction].concat().parse().ok()?;
    let divisor = 10_u128.checked_pow(fraction.len().try_into().ok()?)?;
    let product = digits.checked_mul(factor.into())?;
    (product / divisor).try_into().ok()
}

/// Parses bytes per second: a byte count, optionally followed by `/s`.
pub fn parse_byte_rate(text: &str) -> Result<u64, String> {
    parse_bytes(text.strip_suffix("/s").unwrap_or(text))
}

/// Converts the value of a size, rate or time config to the plain number that brokers expect.
///
/// # Errors
/// The key is a size, a rate or a time, and the value has units that cannot be read.
pub fn without_unit(key: &str, value: &str) -> Result<String, String> {
    if let Some(count) = duration::in_unit_of(key, value) {
        return Ok(count.to_string());
    }
    let key = key.replace('-', ".");
    let ends_with = |ends: [&str; 2]| ends.iter().any(|end| key.ends_with(end));
    let is_rate = ends_with([".throttled.rate", ".bytes.per.second"]);
    let counts_bytes = is_rate || ends_with([".bytes", ".buffer.size"]) || key.contains(".bytes.");
    let begins = value.starts_with(|letter: char| letter.is_ascii_digit());
    let has_time_unit = begins && value.ends_with(['s', 'm', 'h', 'd', 'w']);
    if has_time_unit && duration::unit_of(&key).is_some() {
        duration::parse_duration(value)?;
    }
    // Some sizes are fractional. Other invalid numbers are reported by the key's range check.
    if !counts_bytes || !begins || value.parse::<f64>().is_ok() {
        return Ok(value.to_owned());
    }
    let parse = if is_rate {
        parse_byte_rate
    } else {
        parse_bytes
    };
    parse(value).map(|count| count.to_string())
}

/// Parses a `KEY=VALUE` config as in a file: trims both parts and converts size and time units.
pub fn parse_setting(text: &str) -> Result<(String, String), String> {
    let (key, value) = match text.split_once('=') {
        Some((key, value)) if !key.trim().is_empty() => (key.trim(), value.trim()),
        _ => return Err(format!("'{text}' is not of the form KEY=VALUE")),
    };
    Ok((key.to_owned(), without_unit(key, value)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn byte_counts_are_read_with_and_without_units() {
        for (text, count) in [
            ("4096", 4096),
            ("4096B", 4096),
            ("64k", 64 << 10),
            ("512MiB", 512 << 20),
            ("512 MiB", 512 << 20),
            ("2Gi", 2 << 30),
            ("1T", 1 << 40),
            ("1.5GiB", 3 << 29),
            ("1.5 GB", 1_500_000_000),
            ("10kb", 10_000),
            ("1MB", 1_000_000),
            ("0.1KiB", 102),
        ] {
            assert_eq!(parse_bytes(text), Ok(count), "{text}");
        }
        assert_eq!(parse_byte_rate("10MB/s"), Ok(10_000_000));
    }

    #[test]
    fn an_invalid_byte_count_is_rejected_with_the_expected_format() {
        for (text, expected) in [
            ("1Gb", "unknown unit 'Gb'; use KiB, MiB, GiB"),
            ("12 parsecs", "use KiB, MiB, GiB"),
            ("1,073,741,824", "must be a number"),
            ("1.5", "must be a number"),
            ("1.000.000 kB", "must be a number"),
            ("99999999999GiB", "too large"),
            ("99999999999999999999999", "too large"),
            ("GiB", "does not begin with a number"),
            ("", "does not begin with a number"),
        ] {
            let refusal = parse_bytes(text).expect_err(text);
            assert!(refusal.contains(expected), "{refusal}");
        }
    }

    #[test]
    fn a_setting_is_read_as_in_a_file() {
        let check = |text: &str, key: &str, value: &str| {
            let expected = (key.to_owned(), value.to_owned());
            assert_eq!(parse_setting(text), Ok(expected), "{text}");
        };

        check("retention.ms = 1", "retention.ms", "1");
        check("retention.bytes=1GiB", "retention.bytes", "1073741824");
        check("retention.ms=1d", "retention.ms", "86400000");
        check("cache-bytes=64 MiB", "cache-bytes", "67108864");
        check("retention.bytes=-1", "retention.bytes", "-1");
        check("log.dirs=9k", "log.dirs", "9k");
        check("a=b=c", "a", "b=c");
        check("empty=", "empty", "");
        let rate = "log.cleaner.io.max.bytes.per.second";
        check(&format!("{rate}=1.5e6"), rate, "1.5e6");
        for wrong in ["retention.ms=1.5d", "retention.ms=30m1h"] {
            assert!(
                parse_setting(wrong).is_err_and(|it| it.contains("1h30m")),
                "{wrong}"
            );
        }
        for wrong in ["=5", " =5", "retention.ms", "retention.bytes=1Gb"] {
            assert!(parse_setting(wrong).is_err(), "{wrong}");
        }
    }
}
