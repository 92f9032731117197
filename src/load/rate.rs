//! Determines whether an open loop kept its rate.
//!
//! Records per second would mislead, because a run ends with records in flight: many if the broker
//! is far away, or happens to pause just then. A broker is overloaded if the queue of due records
//! keeps growing, before the producers or the consumers, or if the run ends in a long stall.

use std::time::Duration;

use super::burst::Bursts;
use super::producer::ProducerResult;
use super::{Length, Outcome, Plan, Side, Workload};

/// The wait, beyond the linger, that is ordinary for a record.
const ORDINARY_WAIT: Duration = Duration::from_millis(100);
/// The longest pause at the end of a run that counts only as latency.
const FINAL_PAUSE_MAX: Duration = Duration::from_secs(1);
/// The progress samples that are needed to see a trend: those of two seconds.
const SAMPLES_MIN: usize = 20;

/// Returns the wait after which a record that is never acknowledged is reported as overdue.
pub fn overdue_after(plan: &Plan) -> Duration {
    plan.linger + ORDINARY_WAIT
}

/// Returns the wait after which a record that is unacknowledged at the end counts against the rate.
pub fn late_after(plan: &Plan) -> Duration {
    match plan.length {
        Length::Time(time) => plan.linger + (time / 4).clamp(ORDINARY_WAIT, FINAL_PAUSE_MAX),
        Length::Records(_) => overdue_after(plan),
    }
}

/// Returns the number of groups that read all records as they arrive.
pub fn tailing_groups(plan: &Plan) -> u32 {
    if plan.workload == Workload::Both && plan.backlog.0 == 0 {
        plan.groups - u32::from(plan.last_group_share < 1.0)
    } else {
        0
    }
}

/// Returns the fraction of the plan's rate that both producers and consumers kept. `aborted` has
/// the number of aborted records, which no consumer gets, at each of the outcome's samples.
pub fn rate_kept(
    plan: &Plan,
    produced: &ProducerResult,
    outcome: &Outcome,
    aborted: &[u64],
) -> Option<f64> {
    let rate = plan.rate? as f64;
    let started = Duration::from_nanos(produced.totals.started_ns);
    let records = produced.side.records as f64;
    let missed = match plan.length {
        Length::Time(_) => produced.totals.late as f64,
        Length::Records(_) => {
            let last = Duration::from_nanos(produced.side.last_ns);
            rate * last
                .saturating_sub(started + late_after(plan))
                .as_secs_f64()
                - records
        }
    };
    let groups = u64::from(tailing_groups(plan));
    let measured = outcome
        .samples
        .iter()
        .zip(aborted)
        .filter(|it| it.0.0 >= started);
    let progress = measured.map(|((at, acknowledged, consumed), aborted)| {
        let delivered = consumed
            .checked_div(groups)
            .map_or(u64::MAX, |it| it + aborted);
        (at.as_secs_f64(), delivered.min(*acknowledged) as f64 / rate)
    });
    // The lag rises and falls by a period of bursts, and by the length of a transaction.
    let period =
        plan.burst.map(|it| it.every).unwrap_or_default() + plan.transaction.unwrap_or_default();
    let tolerance = (overdue_after(plan) + period).as_secs_f64() + 1.0 / rate;
    let by_trend = share_by_trend(&Vec::from_iter(progress), tolerance);
    if let (Some(bursts), Length::Time(_)) = (Bursts::of(plan), plan.length) {
        return Some(by_trend.min(share_of_bursts(plan, bursts, &produced.side, outcome)));
    }
    Some(if missed > 0.0 {
        by_trend.min(records / (records + missed))
    } else {
        by_trend
    })
}

/// Returns the share that was delivered in time of the records that were due well before the end.
/// A run of few bursts has no trend. A period that an interruption cut short does not count.
fn share_of_bursts(plan: &Plan, bursts: Bursts, produced: &Side, outcome: &Outcome) -> f64 {
    let periods = bursts.at(outcome.elapsed.as_nanos() as u64);
    let allowed = late_after(plan) + plan.transaction.unwrap_or_default();
    let due = bursts.due_before(outcome.elapsed.saturating_sub(allowed).as_nanos() as u64);
    let due = due.min(bursts.first_record(periods));
    let consumed = outcome
        .consumed
        .records
        .checked_div(tailing_groups(plan).into());
    let delivered = consumed
        .map_or(u64::MAX, |it| it + produced.aborted)
        .min(produced.records);
    if delivered < due {
        delivered as f64 / due as f64
    } else {
        1.0
    }
}

/// Returns the time that each measured burst took to reach the broker and all tailing groups.
/// `records` is the most that the producers were to send.
pub fn drains(plan: &Plan, records: u64, outcome: &Outcome) -> Vec<Duration> {
    let Some(bursts) = Bursts::of(plan) else {
        return Vec::new();
    };
    let elapsed_ns = outcome.elapsed.as_nanos() as u64;
    let whole = match outcome.is_interrupted || outcome.failure.is_some() {
        true => Some(bursts.at(elapsed_ns)),
        false => bursts.count(plan.length),
    };
    let records = whole.map_or(records, |it| records.min(bursts.first_record(it)));
    // It is unknown how many records of a burst were aborted.
    let copies = plan.abort_every.map_or(tailing_groups(plan), |_| 0);
    let acknowledged = bursts.drains(&outcome.produced.bursts, 1, records, elapsed_ns);
    let received = bursts.drains(&outcome.consumed.bursts, copies, records, elapsed_ns);
    acknowledged
        .into_iter()
        .zip(received)
        .map(|it| it.0.max(it.1))
        .collect()
}

/// Compares the least lag in the last quarter of a run with that in the second; in the first, the
/// pipeline fills. A sample is a time, and the seconds of the schedule that were delivered by then.
fn share_by_trend(samples: &[(f64, f64)], tolerance_seconds: f64) -> f64 {
    if samples.len() < SAMPLES_MIN {
        return 1.0;
    }
    let quarter = samples.len() / 4;
    let early = &samples[quarter..2 * quarter];
    let late = &samples[samples.len() - quarter..];
    let least_lag =
        |part: &[(f64, f64)]| part.iter().map(|it| it.0 - it.1).fold(f64::MAX, f64::min);
    let growth = least_lag(late) - least_lag(early);
    if growth <= tolerance_seconds {
        return 1.0;
    }
    (1.0 - growth / (late[0].0 - early[0].0)).max(0.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the percentage kept in 30 s at 1,000 records/s, from the seconds of the schedule
    /// that were acknowledged and consumed by each time.
    fn percent(acknowledged: fn(f64) -> f64, consumed: fn(f64) -> f64, late: u64) -> f64 {
        let plan = Plan {
            rate: Some(1_000),
            workload: Workload::Both,
            groups: 2,
            ..Plan::new(([127, 0, 0, 1], 1).into(), "t")
        };
        let mut outcome = Outcome::default();
        for at in (0..300).map(|it| Duration::from_millis(100 * it)) {
            let records = |of: fn(f64) -> f64| (1e3 * of(at.as_secs_f64())) as u64;
            (outcome.samples).push((at, records(acknowledged), 2 * records(consumed)));
        }
        let mut produced = ProducerResult::default();
        produced.side.records = 30_000 - late;
        produced.totals.late = late;
        (100.0 * rate_kept(&plan, &produced, &outcome, &[0; 300]).unwrap()).round()
    }

    #[test]
    fn a_distant_broker_or_one_that_pauses_and_recovers_keeps_the_rate() {
        let paused = |at| if (20.0..25.0).contains(&at) { 20.0 } else { at };

        assert_eq!(percent(|at| at - 0.5, |at| at - 0.9, 0), 100.0);
        assert_eq!(percent(paused, paused, 0), 100.0);
    }

    #[test]
    fn a_growing_queue_before_producers_or_consumers_is_a_missed_rate() {
        assert_eq!(percent(|at| 0.97 * at, |at| 0.97 * at, 0), 97.0);
        assert_eq!(percent(|at| at, |at| 0.2 * at, 0), 20.0);
    }

    #[test]
    fn a_long_stall_at_the_end_is_a_missed_rate() {
        assert_eq!(percent(|at| at.min(26.0), |at| at.min(26.0), 3_000), 90.0);
    }
}
