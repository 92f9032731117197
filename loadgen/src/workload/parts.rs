//! `--part` and `--start-at`: one generator's share of a load that several machines apply.

use std::time::SystemTime;

use jiff::{SignedDuration, Timestamp};
use thalweg_base::ByteCount;
use thalweg_load::{Length, Part, Plan};

/// A start that is longer ago is taken for a wrong time zone, and not for a late machine.
const LATE_MAX: SignedDuration = SignedDuration::from_mins(10);
const DAY: SignedDuration = SignedDuration::from_hours(24);

/// Parses `K/N`.
pub fn parse_part(text: &str) -> Result<Part, String> {
    let numbers = text.split_once('/');
    match numbers.map(|(index, count)| (index.trim().parse(), count.trim().parse())) {
        Some((Ok(index), Ok(count))) if (1..=count).contains(&index) => Ok(Part { index, count }),
        _ => Err("expected K/N with K from 1 to N, such as 1/3".to_owned()),
    }
}

/// Parses seconds since 1970, a date and time, or the nearest occurrence of a time of day.
pub fn parse_start(text: &str) -> Result<SystemTime, String> {
    SystemTime::try_from(start_after(text, Timestamp::now())?).map_err(|it| it.to_string())
}

fn start_after(text: &str, now: Timestamp) -> Result<Timestamp, String> {
    let earliest = now - LATE_MAX;
    let on = |day: Timestamp| format!("{}T{text}", day.strftime("%F")).parse().ok();
    let mut occurrences = [now - DAY, now, now + DAY].into_iter().filter_map(on);
    let start = (text.parse().ok())
        .and_then(|seconds| Timestamp::from_second(seconds).ok())
        .or_else(|| text.parse().ok())
        .or_else(|| occurrences.find(|it| *it >= now - DAY / 2))
        .ok_or(
            "expected a time with its offset, such as 12:00:00Z or 2027-01-08T13:00:00+01:00, or \
             seconds since 1970",
        )?;
    if start < earliest || start > now + DAY {
        return Err(format!("{start} is past, or more than a day ahead"));
    }
    Ok(start)
}

/// Reduces the plan of the whole load to that of `part`.
pub fn plan_of_part(whole: Plan, part: Part) -> Result<Plan, String> {
    let mut plan = Plan {
        part: Some(part),
        // No part knows when the others have read their records.
        keep_topic: true,
        ..whole
    };
    plan.check().map_err(|error| error.to_string())?;
    let share = plan.part_share();
    let reduced = |total: u64| ((total as f64 * share).round() as u64).max(total.min(1));
    plan.rate = plan.rate.map(reduced);
    plan.fill = ByteCount(reduced(plan.fill.0));
    plan.backlog = ByteCount(reduced(plan.backlog.0));
    if let Length::Records(records) = &mut plan.length {
        *records = reduced(*records);
    }
    Ok(plan)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_of_day_is_its_nearest_occurrence_and_may_just_have_passed() {
        let now = "2027-01-08T23:58:00Z".parse().unwrap();
        let start = |text| start_after(text, now).map(|it| it.to_string());

        for (text, expected) in [
            ("00:01:00Z", "2027-01-09T00:01:00Z"),
            ("23:57:00Z", "2027-01-08T23:57:00Z"),
            ("01:00+01:00", "2027-01-09T00:00:00Z"),
            ("2027-01-09T00:00:00Z", "2027-01-09T00:00:00Z"),
            ("1799452800", "2027-01-09T00:00:00Z"),
        ] {
            assert_eq!(start(text).as_deref(), Ok(expected), "{text}");
        }
        for wrong in [
            "12:00:00",
            "20:00:00Z",
            "60",
            "2028-01-01T00:00:00Z",
            "soon",
            "",
        ] {
            assert!(start(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn the_parts_rates_follow_their_partitions_and_add_up_to_the_whole() {
        let whole = Plan {
            partitions: 7,
            rate: Some(7_000),
            ..Plan::new(([127, 0, 0, 1], 1).into(), "t")
        };
        let rate = |part| plan_of_part(whole.clone(), parse_part(part)?).map(|it| it.rate);

        let rates = ["1/3", "2/3", "3/3"].map(|it| rate(it).unwrap().unwrap());

        assert_eq!(rates, [3_000, 2_000, 2_000]);
        for wrong in ["0/3", "4/3", "1", "1/8"] {
            assert!(rate(wrong).is_err(), "{wrong}");
        }
    }
}
