//! The sentences that say what holds a group, and what retention does to its records.
//!
//! They name no topic and no transactional id, which a reader of the group may not be allowed to
//! see. Times are rounded, so that a warning rarely causes a report.

use thalweg_base::{Now, Span, Ticks, WallMs};

/// How long a transaction may hold a group before that is noted. Most end within a second.
pub const HELD_WAIT: Span = Span::seconds(10);

/// Retention is noted once half of `retention.ms` has passed, but at most this long in advance.
const RETENTION_NOTICE_MS_MAX: i64 = 24 * 60 * MINUTE_MS;
const MINUTE_MS: i64 = 60_000;

/// What a round has found in any of a group's partitions.
#[derive(Clone, Copy, Debug, Default)]
pub struct Warnings {
    /// The producer of a transaction that has held the group for `HELD_WAIT`.
    pub held_by: Option<i64>,
    /// The offsets between the committed ones and the log start offsets.
    pub lost: u64,
    /// The shortest time after which retention may delete a record that the group has not read.
    expires_in_ms: Option<i64>,
}

impl Warnings {
    /// Adds a partition whose first unread batch has the timestamp `oldest`. Returns when
    /// its warning may change.
    pub fn add_expiry(&mut self, oldest: WallMs, retention_ms: i64, now: Now) -> Option<Ticks> {
        // Retention ignores batches without a timestamp.
        let expiry = (oldest.0 >= 0).then(|| oldest.0.saturating_add(retention_ms))?;
        let left = expiry.saturating_sub(now.wall.0);
        let notice = (retention_ms / 2).min(RETENTION_NOTICE_MS_MAX);
        let wait_ms = if left > notice {
            // The wall clock can jump, so even a distant expiry is checked hourly.
            (left - notice).min(60 * MINUTE_MS)
        } else {
            self.expires_in_ms = Some(self.expires_in_ms.map_or(left, |it| it.min(left)));
            left.min(MINUTE_MS / 2)
        };
        (wait_ms > 0).then(|| now.ticks + Span::millis(wait_ms.unsigned_abs()))
    }

    pub fn sentences(self) -> Vec<String> {
        let held = self.held_by.map(|producer| {
            format!("Held by the open transaction of producer {producer}, if it is read_committed.")
        });
        let lost = (self.lost > 0).then(|| {
            let records = counted(self.lost, "record");
            format!("Retention or a deletion has removed {records} that it had not committed.")
        });
        let expiry = self.expires_in_ms.map(|left| match left / MINUTE_MS {
            ..=0 => "Retention is about to overtake it.".to_owned(),
            minutes => format!("Retention overtakes it in {}.", rounded(minutes as u64)),
        });
        [held, lost, expiry].into_iter().flatten().collect()
    }
}

/// Formats minutes, rounded down.
pub fn rounded(minutes: u64) -> String {
    match minutes {
        ..15 => counted(minutes, "minute"),
        15..120 => counted(minutes / 5 * 5, "minute"),
        120.. => counted(minutes / 60, "hour"),
    }
}

pub fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn warnings_at(age_minutes: i64, retention_minutes: i64) -> Vec<String> {
        let (ticks, wall) = (Ticks(0), WallMs(age_minutes * MINUTE_MS));
        let mut warnings = Warnings::default();
        let retention_ms = retention_minutes.saturating_mul(MINUTE_MS);
        warnings.add_expiry(WallMs(0), retention_ms, Now { ticks, wall });
        warnings.sentences()
    }

    #[test]
    fn retention_is_noted_in_its_second_half_and_last_day_only() {
        let week = 7 * 24 * 60;
        for (age, retention) in [(29, 60), (week - 25 * 60, week), (5, i64::MAX), (-9, 10)] {
            assert_eq!(warnings_at(age, retention), [""; 0], "{age} of {retention}");
        }
        for (age, retention, left) in [
            (week - 200, week, "3 hours"),
            (31, 60, "25 minutes"),
            (46, 60, "14 minutes"),
            (59, 60, "1 minute"),
        ] {
            let warning = format!("Retention overtakes it in {left}.");
            assert_eq!(warnings_at(age, retention), [warning]);
        }
        assert_eq!(warnings_at(99, 60), ["Retention is about to overtake it."]);
    }
}
