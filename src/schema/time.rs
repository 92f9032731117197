//! Formats times and durations as text that a search can compare.

use jiff::SignedDuration;
use jiff::civil::DateTime;

use crate::decimal::fixed_point;

const DAY: SignedDuration = SignedDuration::from_hours(24);
const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);
/// The calendar repeats after 400 years.
const CYCLE_YEARS: i128 = 400;
const CYCLE_NANOS: i128 = 146_097 * DAY.as_nanos();

/// What a count of units since 1970, or since midnight, stands for.
#[derive(Clone, Copy)]
pub enum TimeKind {
    Timestamp,
    /// A date and a time without a zone.
    Local,
    Date,
    TimeOfDay,
}

impl TimeKind {
    /// Returns the ISO 8601 form, unless the count is invalid for this kind. A year outside 0 to
    /// 9999 has a sign and at least six digits.
    pub fn format(self, since: SignedDuration) -> Option<String> {
        // jiff ends with the year 9999, so it gets only the position within a cycle.
        let nanos = since.as_nanos();
        let within = SignedDuration::from_nanos_i128(nanos.rem_euclid(CYCLE_NANOS));
        let time = EPOCH.checked_add(within).ok()?;
        let year = i128::from(time.year()) + CYCLE_YEARS * nanos.div_euclid(CYCLE_NANOS);
        let (month, day, time) = (time.month(), time.day(), time.time());
        let date = match year {
            0..=9999 => format!("{year:04}-{month:02}-{day:02}"),
            _ => format!("{year:+07}-{month:02}-{day:02}"),
        };
        match self {
            Self::Timestamp => Some(format!("{date}T{time}Z")),
            Self::Local => Some(format!("{date}T{time}")),
            Self::Date => i32::try_from(since.as_hours() / 24).ok().map(|_| date),
            Self::TimeOfDay => (SignedDuration::ZERO..DAY)
                .contains(&since)
                .then(|| time.to_string()),
        }
    }
}

/// Formats nanoseconds as seconds, without trailing zeros.
pub fn seconds(nanos: i128) -> String {
    let text = fixed_point(&nanos.to_string(), 9);
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}
