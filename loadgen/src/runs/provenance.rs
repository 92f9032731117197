//! Where a result comes from: the machine, the date, the commit and the command.

use std::process::Command;
use std::sync::OnceLock;
use std::time::{SystemTime, UNIX_EPOCH};

use thalweg_base::ByteCount;

use crate::process::Machine;

/// Describes the machine and the date, for a chart's footer.
pub fn machine_and_date() -> String {
    format!("{}, {}", machine(), date())
}

pub fn machine() -> String {
    let machine = Machine::here();
    format!(
        "{} x {}, {}, Linux {}",
        machine.cores,
        machine.cpu,
        ByteCount(machine.memory_bytes),
        machine.kernel
    )
}

/// Formats a result's provenance: machine, date, commit and command.
pub fn origin() -> String {
    let command: Vec<String> = std::env::args().skip(1).collect();
    format!(
        "{}\n{}, commit {}\nloadgen {}\n",
        machine(),
        date(),
        commit().as_deref().unwrap_or("unknown"),
        command.join(" ")
    )
}

/// Returns `git describe`, cached so that later output does not mark the tree as dirty.
pub fn commit() -> Option<String> {
    static COMMIT: OnceLock<Option<String>> = OnceLock::new();
    let describe = || {
        let output = Command::new("git")
            .args(["describe", "--always", "--dirty"])
            .output()
            .ok()?;
        let stdout = String::from_utf8(output.stdout).ok()?;
        (output.status.success()).then(|| stdout.trim().to_string())
    };
    COMMIT.get_or_init(describe).clone()
}

/// Formats the current UTC time as year-month-day hour:minute.
pub fn date() -> String {
    let now = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .map_or(0, |it| it.as_secs());
    let (year, month, day) = civil(now / 86_400);
    let (hour, minute) = (now / 3_600 % 24, now / 60 % 60);
    format!("{year}-{month:02}-{day:02} {hour:02}:{minute:02} UTC")
}

/// Converts days since 1970 to a Gregorian (year, month, day).
fn civil(days: u64) -> (u64, u64, u64) {
    let is_leap =
        |year: u64| year.is_multiple_of(4) && !year.is_multiple_of(100) || year.is_multiple_of(400);
    let mut left = days;
    let mut year = 1970;
    loop {
        let length = if is_leap(year) { 366 } else { 365 };
        if left < length {
            break;
        }
        left -= length;
        year += 1;
    }
    let february = if is_leap(year) { 29 } else { 28 };
    let lengths = [31, february, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31];
    let mut month = 1;
    for length in lengths {
        if left < length {
            break;
        }
        left -= length;
        month += 1;
    }
    (year, month, left + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn days_become_dates_across_leap_years() {
        assert_eq!(civil(0), (1970, 1, 1));
        assert_eq!(civil(11_016), (2000, 2, 29));
        assert_eq!(civil(19_723), (2024, 1, 1));
        assert_eq!(civil(20_088), (2024, 12, 31));
    }
}
