//! Reads the times in the well-known messages of Google and OpenTelemetry.

use jiff::SignedDuration;
use jiff::civil::DateTime;

use super::wire::{Entry, Splitter, WireType, bytes_of, varint_of};
use crate::error::DataError;

/// The limit on a nested `Duration` or `TimeZone`, whose fields the record's limit does not count.
const NESTED_BYTES_MAX: usize = 256;

/// Reads the seconds and nanoseconds of a `Timestamp` or `Duration`.
pub fn time_span(entries: &[Entry<'_>]) -> Result<SignedDuration, DataError> {
    let seconds = SignedDuration::from_secs(varint_of(entries, 1)?.unwrap_or(0) as i64);
    let nanos = varint_of(entries, 2)?.unwrap_or(0) as i32;
    Ok(seconds.saturating_add(SignedDuration::from_nanos(nanos.into())))
}

/// Formats a `google.type.DateTime`, unless it is invalid or lacks its year.
pub fn date_time(entries: &[Entry<'_>]) -> Option<String> {
    let number = |field| Some(varint_of(entries, field).ok()?.unwrap_or(0));
    let small = |field| i8::try_from(number(field)?).ok();
    let year = i16::try_from(number(1)?).ok().filter(|it| *it > 0)?;
    let nanos = i32::try_from(number(7)?).ok()?;
    let time = DateTime::new(
        year,
        small(2)?,
        small(3)?,
        small(4)?,
        small(5)?,
        small(6)?,
        nanos,
    );
    let time = time.ok()?;
    let Some(zone) = entries.iter().rfind(|it| matches!(it.number, 8 | 9)) else {
        return Some(time.to_string());
    };
    let bytes = zone.bytes_as(WireType::Delimited).ok();
    let mut fields = Vec::new();
    let bytes = bytes.filter(|it| it.len() <= NESTED_BYTES_MAX)?;
    Splitter::default().split(bytes, &mut fields).ok()?;
    if zone.number == 9 {
        let name = str::from_utf8(bytes_of(&fields, 1).ok()?).ok()?;
        return Some(format!("{time}[{name}]"));
    }
    let minutes = time_span(&fields).ok()?.as_mins();
    let sign = if minutes < 0 { '-' } else { '+' };
    let minutes = minutes.unsigned_abs();
    Some(format!(
        "{time}{sign}{:02}:{:02}",
        minutes / 60,
        minutes % 60
    ))
}

/// Returns the nanoseconds from the start of an OTLP span to its end, if it has both.
pub fn span_nanos(entries: &[Entry<'_>]) -> Option<i128> {
    let time = |number| {
        let bytes = entries.iter().rfind(|it| it.number == number)?.bytes;
        Some(i128::from(u64::from_le_bytes(bytes.try_into().ok()?)))
    };
    Some(time(8)? - time(7)?)
}
