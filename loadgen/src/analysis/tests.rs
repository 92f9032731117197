//! Builds the reports that the tests of this module analyse.

use crate::base::statistics::Percentiles;
use crate::report::{Report, SideReport};
use crate::workload::settings::Settings;

/// Returns one valid run at 1,000 records/s for each p99, in microseconds.
pub fn rounds(broker: &str, p99s: &[f64]) -> Vec<Report> {
    let report = |(at, &p99): (usize, &f64)| {
        let mut report = Report {
            broker_name: broker.to_owned(),
            round: at + 1,
            seconds: 10.0,
            produced: Some(SideReport {
                records: 10_000,
                records_per_second: Some(1e3),
                megabytes_per_second: Some(0.1),
                latency_us: Some(Percentiles {
                    p50: 500.0,
                    p99,
                    ..Percentiles::default()
                }),
                ..SideReport::default()
            }),
            ..Report::default()
        };
        report.ledger.holds = true;
        report.set_settings(&Settings::default());
        report
    };
    p99s.iter().enumerate().map(report).collect()
}

/// Returns the text of a JSON file with these reports.
pub fn file_of(reports: &[Report]) -> String {
    let document = serde_json::json!({
        "machine": thalweg_load::process::Machine::here(),
        "date": "2027-01-08 12:00 UTC",
        "command": ["run"],
        "version": "0.6.0",
        "settings": {},
        "reports": reports,
    });
    document.to_string()
}
