//! Tests what a search concludes from the reports of its runs.

use super::finding::Limit;
use super::*;
use crate::base::statistics::Percentiles;
use crate::report::SideReport;

/// Searches for a p99 of 10 ms, on a broker that has 1 ms up to `good_rate`. Above that, `change`
/// applies to its reports.
fn search(good_rate: u64, max_rate: u64, change: impl Fn(&mut Report)) -> Finding {
    let search = Search {
        rates: RateSearch::new(1_000, Some(max_rate)),
        p99_max_us: 10e3,
        producer_cores: 2,
    };
    search
        .run(
            |_| (),
            |rate| {
                let mut report = Report {
                    rate_wanted: Some(rate as f64),
                    rate_kept: Some(1.0),
                    own_cpu_seconds_per_gb: Some(10.0),
                    produced: side(1e3),
                    ..Report::default()
                };
                report.ledger.holds = true;
                if rate > good_rate {
                    change(&mut report);
                }
                Ok(report)
            },
        )
        .unwrap()
}

fn side(p99: f64) -> Option<SideReport> {
    Some(SideReport {
        megabytes_per_second: Some(100.0),
        latency_us: Some(Percentiles {
            p99,
            ..Percentiles::default()
        }),
        ..SideReport::default()
    })
}

#[track_caller]
fn check(finding: &Finding, rate: Option<u64>, limit: Limit, words: &str) {
    let text = format!("{} {}", finding.headline(), finding.explanation());
    assert_eq!(finding.rate, rate);
    assert_eq!(finding.limited_by, limit);
    assert!(text.contains(words), "{text}");
}

#[test]
fn the_result_is_the_last_rate_within_the_p99() {
    let finding = search(5_000, 99_000, |it| it.produced = side(11e3));

    check(&finding, Some(5_000), Limit::Latency, "is 5,000 records/s");
}

#[test]
fn an_overloaded_run_does_not_pass_with_a_low_p99() {
    let finding = search(5_000, 99_000, |it| it.rate_kept = Some(0.6));

    check(&finding, Some(5_000), Limit::Overload, "was overloaded");
    assert_eq!(finding.steps[3].description, "overloaded, kept 60 %");
    assert_eq!(finding.steps[3].p99_us, None);
}

#[test]
fn a_run_that_loses_records_or_has_no_latency_ends_the_search_without_a_rate() {
    let lossy = search(5_000, 99_000, |it| it.ledger.holds = false);
    let empty = search(5_000, 99_000, |it| it.produced = side(0.0));

    check(&lossy, None, Limit::InvalidRun, "does not hold");
    check(&empty, None, Limit::InvalidRun, "no latency");
    assert_eq!(lossy.steps.len(), 4);
}

#[test]
fn a_busy_generator_and_the_maximum_rate_give_only_a_lower_bound() {
    let capped = search(5_000, 3_000, |_| {});
    let busy = search(5_000, 99_000, |it| {
        it.rate_kept = Some(0.6);
        it.own_cpu_seconds_per_gb = Some(19.0);
    });

    check(&capped, Some(3_000), Limit::MaxRate, "at least 3,000");
    check(&busy, Some(5_000), Limit::Generator, "at least 5,000");
}

#[test]
fn a_broker_that_is_always_too_slow_has_no_rate() {
    let capped = search(0, 99_000, |it| it.produced = side(11e3));
    let endless = search(0, u64::MAX, |it| it.produced = side(11e3));

    check(&capped, None, Limit::Latency, "No rate that was tried");
    check(&endless, None, Limit::Steps, "limit of 60 runs");
}

#[test]
fn failed_runs_below_the_result_are_counted() {
    let finding = search(0, 2_000, |it| {
        if it.rate_wanted == Some(1e3) {
            it.produced = side(11e3);
        }
    });

    check(&finding, Some(2_000), Limit::MaxRate, "2 did not pass");
}
