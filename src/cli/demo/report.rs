//! The results of the demo's load, as a table or JSON.

use serde_json::{Value, json};

use crate::table::Table;
use thalweg_load::{Outcome, Verdict};
use thalweg_runtime::probe::share_reached;
use thalweg_wire::ErrorCode;

use super::monitor::Monitor;

/// Explains why a load run has no valid results.
pub fn failure_reason(outcome: &Outcome) -> String {
    if let Some(failure) = &outcome.failure {
        return format!("the load was aborted: {failure}; see the broker's output above");
    }
    if let Some((code, count)) = outcome.errors().first_key_value() {
        let name = ErrorCode::from_i16(*code).map_or("an unknown error", ErrorCode::name);
        return format!(
            "the broker refused {count} batches: {name} ({code}); see its output above"
        );
    }
    let verdict = &outcome.verdict;
    format!(
        "verification failed, so no throughput is reported; records lost: {}, duplicated: {}, \
         out of order: {}, corrupt: {}, misplaced: {}",
        verdict.lost, verdict.duplicated, verdict.reordered, verdict.corrupt, verdict.misplaced
    )
}

/// The measurements, in both output formats.
#[derive(Default)]
pub struct Report {
    /// The label and text of each, in display order.
    rows: Vec<(&'static str, String)>,
    /// An object with the value of each.
    pub json: Value,
}

impl Report {
    /// Builds the report of a verified run. `device` is the disk's flushed write rate in bytes per
    /// second, measured just before.
    pub fn new(outcome: &Outcome, monitor: &Monitor, device: f64) -> Self {
        let seconds = outcome.elapsed.as_secs_f64().max(1e-9);
        let produced = &outcome.produced;
        let records = produced.records as f64 / seconds;
        let bytes = produced.bytes as f64 / seconds;
        let ms = |quantile: f64| produced.latencies.value_at_quantile(quantile) as f64 / 1e6;
        let mut report = Self::default();
        report.add(
            "records/s, acknowledged on disk",
            0,
            "records_per_s",
            records,
        );
        report.add("MB/s", 1, "mb_per_s", bytes / 1e6);
        report.share(bytes, device);
        report.ms("acknowledgement p50", "acknowledged_p50_ms", ms(0.5));
        report.ms("acknowledgement p99", "acknowledged_p99_ms", ms(0.99));
        report.costs(monitor, produced.bytes as f64 / 1e9);
        if let (Some(before), Some(after)) = (monitor.disk_before, monitor.disk_after) {
            let flushes = (after.flushes - before.flushes) as f64 / seconds;
            report.add("flushes/s of the disk", 0, "flushes_per_s", flushes);
        }
        report.faults(&outcome.verdict);
        report
    }

    /// Adds the counts of lost, duplicated and reordered records.
    pub fn faults(&mut self, verdict: &Verdict) {
        let counts = [verdict.lost, verdict.duplicated, verdict.reordered];
        let text = counts.map(|count| count.to_string()).join(", ");
        self.rows
            .push(("records lost, doubled, out of order", text));
        self.json["lost_doubled_reordered"] = json!(counts);
    }

    fn costs(&mut self, monitor: &Monitor, gigabytes: f64) {
        let (Some(before), Some(after)) = (monitor.broker_before, monitor.broker_after) else {
            return;
        };
        let cpu = (after.cpu_seconds - before.cpu_seconds) / gigabytes.max(1e-9);
        self.add("broker CPU s/GB", 2, "broker_cpu_s_per_gb", cpu);
        let text = format!("{} MiB", after.resident_bytes >> 20);
        self.rows.push(("broker resident", text));
        self.json["broker_resident_bytes"] = json!(after.resident_bytes);
    }

    pub fn add(&mut self, name: &'static str, digits: usize, key: &'static str, value: f64) {
        self.rows.push((name, format!("{value:.digits$}")));
        self.json[key] = json!(value);
    }

    /// Adds the throughput as a share of the disk's rate. It exceeds 100 % if the short disk probe
    /// underestimated that rate.
    fn share(&mut self, bytes: f64, device: f64) {
        let share = share_reached(bytes, device);
        let text = format!("{:.0} %", 100.0 * share);
        self.rows.push(("share of the disk's flushed rate", text));
        self.json["share_of_flushed_rate"] = json!(share);
    }

    pub fn ms(&mut self, name: &'static str, key: &'static str, ms: f64) {
        self.rows.push((name, format!("{ms:.2} ms")));
        self.json[key] = json!(ms);
    }

    pub fn to_table(&self) -> Table {
        let mut table = Table::new(&["measured", ""]);
        for (name, text) in &self.rows {
            table.row(vec![(*name).to_owned(), text.clone()]);
        }
        table
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_load_is_reported_with_its_reason() {
        let mut lost = Outcome::default();
        lost.verdict.lost = 3;
        let mut refused = Outcome::default();
        let code = ErrorCode::KafkaStorageError as i16;
        refused.produced.errors.insert(code, 2);

        assert!(failure_reason(&lost).contains("records lost: 3"));
        let expected = "refused 2 batches: KAFKA_STORAGE_ERROR (56)";
        assert!(
            failure_reason(&refused).contains(expected),
            "{}",
            failure_reason(&refused)
        );
    }

    #[test]
    fn the_share_of_the_disk_rate_can_exceed_100_percent() {
        let mut report = Report::default();
        for (bytes, device) in [(150.0, 100.0), (50.0, 100.0)] {
            report.share(bytes, device);
        }

        let texts = report.rows.iter().map(|(_, text)| text.as_str());
        assert_eq!(texts.collect::<Vec<_>>(), ["150 %", "50 %"]);
    }
}
