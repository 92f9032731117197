use super::*;
use crate::analysis::figures::*;
use crate::base::statistics::Percentiles;
use crate::limits::{Floor, FloorKind, MachineLimits};
use crate::report::SideReport;
use crate::run::saturation::Saturation;

/// Builds a broker's runs from rates, where `None` is a run that could not be executed.
fn broker(name: &str, rates: &[Option<f64>]) -> BrokerRuns {
    let report = |rate: f64| {
        let mut report = Report {
            produced: Some(SideReport {
                records_per_second: Some(rate),
                ..SideReport::default()
            }),
            ..Report::default()
        };
        report.ledger.holds = true;
        report
    };
    BrokerRuns {
        name: name.to_string(),
        rounds: rates.iter().map(|it| it.map(report)).collect(),
    }
}

fn rates(rates: [f64; 3]) -> Vec<Option<f64>> {
    rates.map(Some).to_vec()
}

fn compared(brokers: Vec<BrokerRuns>) -> Comparison {
    Comparison::new(brokers, Baseline::default())
}

fn spread(min: f64, median: f64, max: f64) -> Option<Spread> {
    Some(Spread { min, median, max })
}

#[test]
fn ratios_are_taken_within_a_round() {
    // A machine that slows down by half in every round: the ratio stays.
    let comparison = compared(vec![
        broker("a", &rates([400.0, 200.0, 100.0])),
        broker("b", &rates([100.0, 50.0, 25.0])),
    ]);

    assert_eq!(comparison.ratio(["a", "b"], RECORDS), spread(4.0, 4.0, 4.0));
    assert_eq!(comparison.values("b", RECORDS), spread(25.0, 50.0, 100.0));
    assert!(comparison.summary().contains("4.00 x [4.00 .. 4.00]"));
    assert_eq!(comparison.ratio(["a", "b"], OF_FLUSHED), None);
}

#[test]
fn a_missing_round_does_not_shift_the_others() {
    let comparison = compared(vec![
        broker("a", &[None, Some(200.0), Some(100.0)]),
        broker("b", &rates([100.0, 50.0, 50.0])),
    ]);

    assert_eq!(comparison.ratio(["a", "b"], RECORDS), spread(2.0, 3.0, 4.0));
    assert_eq!(comparison.values("a", RECORDS), spread(100.0, 150.0, 200.0));
}

#[test]
fn one_failed_verification_removes_a_brokers_figures_and_ratios() {
    for failing in ["a", "b"] {
        let mut brokers = vec![
            broker("a", &rates([400.0, 200.0, 100.0])),
            broker("b", &rates([100.0, 50.0, 25.0])),
        ];
        let runs = brokers.iter_mut().find(|it| it.name == failing).unwrap();
        runs.rounds[1].as_mut().unwrap().ledger.holds = false;
        let comparison = compared(brokers);

        let summary = comparison.summary();

        let expected =
            format!("{failing}: 1 of 3 runs do not hold: no figures of it, and no ratio");
        assert!(summary.contains(&expected), "{summary}");
        assert!(!summary.contains(" x ["), "{summary}");
        assert!(!summary.contains(&format!("\n  {failing} ")), "{summary}");
        assert_eq!(comparison.values(failing, RECORDS), None);
        let other = if failing == "a" { "b" } else { "a" };
        assert!(comparison.values(other, RECORDS).is_some());
    }
}

#[test]
fn a_remote_broker_has_no_cpu_or_memory_figures() {
    let mut brokers = vec![
        broker("near", &rates([4.0, 4.0, 4.0])),
        broker("far", &rates([1.0, 1.0, 1.0])),
    ];
    for report in brokers[0].rounds.iter_mut().flatten() {
        report.broker.cpu_seconds_per_gb = Some(0.5);
        report.broker.resident_mib = Some(600.0);
    }

    let summary = compared(brokers).summary();

    let (_, of_broker) = summary.split_once("broker CPU s/GB\n").unwrap();
    assert!(
        of_broker.contains("near") && of_broker.contains("600"),
        "{summary}"
    );
    assert!(!of_broker.contains("far"), "{summary}");
}

#[test]
fn machine_limits_are_reported_if_measured() {
    let marks = MachineLimits {
        flushed_mb_s: 2_180.0,
        ..MachineLimits::default()
    };

    let summary = Comparison::new(Vec::new(), marks.into()).summary();

    assert!(
        summary.contains("the machine: flushed 2180 MB/s"),
        "{summary}"
    );
    let unknown = compared(Vec::new()).summary();
    assert!(!unknown.contains("the machine"), "{unknown}");
}

#[test]
fn a_summary_names_each_brokers_replicas_and_warns_if_they_differ() {
    let broker = |(name, replicas): (&str, u16)| BrokerRuns {
        name: name.to_string(),
        rounds: vec![Some(Report {
            guarantees: Some(thalweg_load::Guarantees {
                replicas,
                ..Default::default()
            }),
            ..Report::default()
        })],
    };
    for other in [1, 3] {
        let brokers = [("a", 3), ("b", other)].map(broker);

        let summary = Comparison::new(brokers.into(), Baseline::default()).summary();

        assert!(summary.contains("a: 3 replicas"), "{summary}");
        assert_eq!(summary.contains("factors differ"), other == 1, "{summary}");
    }
}

#[test]
fn relaxed_topics_are_compared_with_kafkas_default_too() {
    let brokers = [("thalweg", 1.0), (RELAXED, 6.0), ("kafka", 2.0)];

    let summary = compared(brokers.map(|it| broker(it.0, &[Some(it.1)])).into()).summary();

    let line = summary.lines().find(|it| it.contains("relaxed / kafka"));
    assert!(line.unwrap().contains("3.00 x"), "{summary}");
}

fn latency_of(p99: f64) -> Percentiles {
    Percentiles {
        p99,
        ..Percentiles::default()
    }
}

/// Builds three rounds of a broker that keeps its rate with this p99.
fn timed(name: &str, p99: f64) -> BrokerRuns {
    let mut runs = broker(name, &rates([100.0; 3]));
    for report in runs.rounds.iter_mut().flatten() {
        report.broker_name = name.to_owned();
        report.rate_kept = Some(1.0);
        report.produced.as_mut().unwrap().latency_us = Some(latency_of(p99));
    }
    runs
}

#[test]
fn one_overloaded_round_replaces_a_brokers_latencies_and_removes_its_ratios() {
    let mut slow = timed("b", 777.0);
    slow.rounds[1].as_mut().unwrap().rate_kept = Some(0.29);
    let comparison = compared(vec![timed("a", 555.0), slow]);

    let summary = comparison.summary();

    let cell = "  b              overloaded, kept 29 % in 1 of 3 rounds\n";
    assert!(
        summary.contains(cell) && summary.contains("555"),
        "{summary}"
    );
    for absent in ["777", " x [", JAVA_GC.name] {
        assert!(!summary.contains(absent), "{absent}: {summary}");
    }
    assert_eq!(comparison.ratio(["b", "a"], RECORDS), None);
    assert!(comparison.values("b", RECORDS).is_some());
}

#[test]
fn different_numbers_of_producers_are_shown_and_leave_no_ratio_of_latencies() {
    let saturated_by = |name, count: u32| {
        let mut runs = timed(name, 500.0);
        let peak_at_count = |it: u32| Some(f64::from(it.min(count)) / f64::from(it.max(count)));
        for report in runs.rounds.iter_mut().flatten() {
            let found = Saturation::search(1, peak_at_count);
            report.conditions.saturation = Some(found);
        }
        runs
    };

    let comparison = compared(vec![saturated_by("a", 1), saturated_by("b", 4)]);

    assert_eq!(comparison.values("b", PRODUCERS), spread(4.0, 4.0, 4.0));
    assert_eq!(comparison.ratio(["a", "b"], P99), None);
    assert!(comparison.ratio(["a", "b"], RECORDS).is_some());
}

#[test]
fn a_floor_that_is_slower_than_a_broker_of_its_durability_is_left_out() {
    let floor = |kind, p99| Floor {
        kind,
        megabytes_per_second: 1.0,
        seconds: 1.0,
        latency_us: latency_of(p99),
    };
    let mut machine = Baseline::default();
    machine.floors = vec![
        floor(FloorKind::Overwritten, 611.0),
        floor(FloorKind::Overwritten, 922.0),
        floor(FloorKind::PageCache, 333.0),
    ];
    let brokers = vec![timed("thalweg", 700.0), timed("kafka", 200.0)];

    let summary = Comparison::new(brokers, machine).summary();

    let shown = ["611", "922", "333"].map(|it| summary.contains(it));
    assert_eq!(shown, [true, false, false], "{summary}");
    assert!(summary.contains("2 of the bare"), "{summary}");
}

#[test]
fn a_broker_that_is_idle_or_far_below_its_best_probe_gets_a_reason_and_no_ratio() {
    let check = |best_probe: f64, idle: f64, disk_busy: f64| {
        let mut other = broker("b", &rates([3.0e6, 3.1e6, 2.9e6]));
        for report in other.rounds.iter_mut().flatten() {
            let conditions = &mut report.conditions;
            conditions.saturation = Some(Saturation::search(1, |_| Some(best_probe)));
            conditions.seeks_highest_rate = true;
            (conditions.idle_share, conditions.disk_busy_share) = (Some(idle), Some(disk_busy));
        }
        let comparison = compared(vec![broker("a", &rates([3e7; 3])), other]);
        let summary = comparison.summary();
        let reason = summary
            .split_once("no ratio with b: ")
            .map(|it| it.1.to_owned());
        assert_eq!(summary.contains(" x ["), reason.is_none(), "{summary}");
        reason.unwrap_or_default()
    };

    assert!(check(8.2e6, 0.0, 1.0).contains("far below its best probe of 8,200,000"));
    assert!(check(3e6, 0.47, 0.1).contains("CPUs were idle for 47 % and its disk for 90 %"));
    assert_eq!(check(4e6, 0.47, 0.9), "");
    assert_eq!(check(4e6, 0.05, 0.1), "");
}
