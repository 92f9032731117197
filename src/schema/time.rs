//! Formats times and durations as text that a search can compare.

use jiff::{SignedDuration, Timestamp};

use crate::output::fixed_point;

const DAY: SignedDuration = SignedDuration::from_hours(24);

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
    /// Returns the ISO 8601 form, unless the time is out of range.
    pub fn format(self, since: SignedDuration) -> Option<String> {
        let text = Timestamp::from_duration(since).ok()?.to_string();
        let local = text.trim_end_matches('Z');
        let (date, time) = local.split_once('T')?;
        let part = match self {
            Self::Timestamp => &text,
            Self::Local => local,
            Self::Date => date,
            Self::TimeOfDay if (SignedDuration::ZERO..DAY).contains(&since) => time,
            Self::TimeOfDay => return None,
        };
        Some(part.to_owned())
    }
}

/// Formats nanoseconds as seconds, without trailing zeros.
pub fn seconds(nanos: i128) -> String {
    let text = fixed_point(nanos, 9);
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}
