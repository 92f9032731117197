//! Tests what the report shows of users' names, and of runs without a result.

use thalweg_load::Outcome;

use super::*;
use crate::analysis::comparison::Comparison;
use crate::analysis::sweep::LatencyCurve;
use crate::analysis::variants::Variants;
use crate::base::statistics::Percentiles;
use crate::limits::Baseline;
use crate::report::SideReport;
use crate::workload::settings::Settings;

const NAME: &str = "<u>R&D</u>";
const ESCAPED: &str = "&lt;u&gt;R&amp;D&lt;/u&gt;";

fn report(broker: &str, rate_kept: f64, p99: f64) -> Report {
    let mut report = Report {
        name: NAME.to_owned(),
        broker_name: broker.to_owned(),
        broker_version: Some(format!("{NAME} 1.0")),
        nodes: Some(3),
        variant: Some(format!("keys={NAME}")),
        seconds: 2.0,
        rate_wanted: Some(1e3),
        rate_kept: Some(rate_kept),
        produced: Some(SideReport {
            records_per_second: Some(1e3 * rate_kept),
            latency_us: Some(Percentiles {
                p99,
                ..Percentiles::default()
            }),
            ..SideReport::default()
        }),
        ..Report::default()
    };
    report.ledger.holds = true;
    report.set_settings(&Settings {
        rate: Some(1_000),
        configs: Some(vec![format!("key={NAME}")]),
        ..Settings::default()
    });
    report.timeline.p99_us = vec![(1.0, p99), (2.0, p99)];
    report
}

/// Returns the pages of `versus`, `--vary`, `sweep` and `scale` for one run of each broker.
fn pages(reports: &[Report]) -> [String; 4] {
    let session = Session {
        reports,
        outcomes: &Vec::from_iter(reports.iter().map(|_| Outcome::default())),
        failures: &[format!("topic {NAME} is invalid")],
        ..Session::default()
    };
    let scaling = reports
        .iter()
        .map(|it| (it.broker_name.clone(), vec![(1, 1e3)]));
    [
        Subject::Rounds(&Comparison::of(reports, Baseline::default())),
        Subject::Variants(&Variants::of(reports)),
        Subject::Sweep {
            curves: &LatencyCurve::all(reports),
            caption: NAME,
        },
        Subject::Scale(&Vec::from_iter(scaling)),
    ]
    .map(|it| page(&session, it).unwrap())
}

#[test]
fn a_page_begins_with_the_load_the_broker_and_the_result() {
    let [page, ..] = pages(&[report("a", 1.0, 2e3)]);

    let (top, rest) = page.split_once("<h2>").unwrap();
    let load = "1,000 records/s, values of 100 bytes, 6 partitions, 1 replica, acks=1";
    for words in [
        load,
        " 1.0, 3 nodes",
        "p99 2.00 ms",
        "until the acknowledgement",
    ] {
        assert!(top.contains(words), "{words}: {top}");
    }
    assert!(rest.contains("Acknowledgement p99"), "{rest}");
}

#[test]
fn names_stay_text_in_the_page_and_in_its_charts() {
    for page in pages(&[report(NAME, 1.0, 2e3)]) {
        assert!(!page.contains("<u>") && !page.contains("R&D"), "{page}");
        assert!(page.contains(&format!("key={ESCAPED}")), "{page}");
        assert!(page.contains(&format!("topic {ESCAPED}")), "{page}");
        assert!(page.contains("<svg"), "{page}");
        for rest in page.split("<svg").skip(1) {
            let (chart, _) = rest.split_once("</svg>").unwrap();
            assert!(chart.contains(ESCAPED), "{chart}");
        }
    }
}

#[test]
fn an_overloaded_broker_has_no_latency_and_no_ratio() {
    let [kept, ..] = pages(&[report("a", 1.0, 2e3), report("b", 1.0, 8e3)]);
    let missed = pages(&[report("a", 1.0, 2e3), report("b", 0.6, 8e3)]);

    assert!(kept.contains("8.00 ms") && kept.contains("0.25×"), "{kept}");
    for page in missed {
        assert!(page.contains("<mark>overloaded, kept 60 %"), "{page}");
        assert!(!page.contains("8.00 ms") && !page.contains('×'), "{page}");
    }
}

#[test]
fn a_failed_run_has_a_warning_and_neither_a_headline_nor_a_chart() {
    let mut failed = report("a", 1.0, 2e3);
    failed.failure = Some("the broker hung up".to_owned());

    for page in pages(&[failed]) {
        assert!(
            page.contains("on a failed: the broker hung up</li>"),
            "{page}"
        );
        assert!(
            !page.contains("<strong>") && !page.contains("<svg"),
            "{page}"
        );
    }
}

#[test]
fn the_rate_of_two_groups_is_not_shown_as_the_rate_of_the_run() {
    let produced = report("a", 1.0, 2e3);
    let mut consumed = produced.clone();
    consumed.consumed = produced.produced.clone().map(|side| SideReport {
        records_per_second: Some(2e3),
        ..side
    });

    let [[produced, ..], [consumed, ..]] = [produced, consumed].map(|it| pages(&[it]));

    let row = |page: &str, label: &str| {
        let (_, rest) = page.split_once(label)?;
        Some(rest.split_once("</tr>")?.0.to_owned())
    };
    for (page, label, rate) in [
        (&produced, "Records per second", "1,000"),
        (&consumed, "Records produced per second", "1,000"),
        (&consumed, "Records consumed per second", "2,000"),
    ] {
        assert!(
            row(page, label).is_some_and(|it| it.contains(rate)),
            "{page}"
        );
    }
    assert_eq!(row(&consumed, "Records per second"), None);
    assert!(consumed.contains("sums over all groups"), "{consumed}");
}
