use std::time::Duration;

use serde_json::Value;
use thalweg_load::Outcome;

use super::{Report, warnings_of};
use crate::run::observer::Samples;
use thalweg_load::process::DiskSample;

/// Returns the outcome of a ten-second run that lost `lost` records.
fn outcome(lost: u64) -> Outcome {
    let mut outcome = Outcome {
        elapsed: Duration::from_secs(10),
        rate_wanted: Some(1_000),
        ..Outcome::default()
    };
    outcome.verdict.lost = lost;
    for second in 1..=10 {
        let since = Duration::from_secs(second);
        outcome.samples.push((since, 1_000 * second, 0));
        outcome.pace.push((since, Duration::from_micros(second)));
    }
    let side = &mut outcome.produced;
    (side.records, side.requests, side.bytes) = (10_000, 1_000, 1_000_000);
    side.silence_ns_max = 7_000_000;
    for histogram in [&mut side.latencies, &mut side.slips, &mut side.before] {
        histogram.saturating_record(1_000_000);
    }
    outcome
}

fn sampled() -> (Samples, Samples) {
    let sample = || Samples {
        broker: thalweg_load::process::ProcessSample::of_self(),
        client: thalweg_load::process::ProcessSample::of_self(),
        ..Samples::default()
    };
    (sample(), sample())
}

const TABLE_TERMS: [&str; 5] = ["records/s", "MB/s", "p50", "longest stall", "s/GB"];

/// The JSON fields that only a valid run has.
const JSON_FIELDS: [(&str, &str); 10] = [
    ("/produced", "records_per_second"),
    ("/produced", "megabytes_per_second"),
    ("/produced", "latency_us"),
    ("/produced", "slip_us"),
    ("/produced", "silence_ms_max"),
    ("/produced", "before_us"),
    ("", "own_cpu_seconds_per_gb"),
    ("", "step"),
    ("/broker", "cpu_seconds_per_gb"),
    ("/broker", "cpu_cores"),
];

fn check(lost: u64, is_reported: bool) {
    let report = Report::new("a run", "a broker", &outcome(lost), sampled());

    let table = report.table();
    for term in TABLE_TERMS {
        assert_eq!(table.contains(term), is_reported, "{term}: {table}");
    }
    let json = serde_json::to_value(&report).unwrap();
    for (pointer, name) in JSON_FIELDS {
        let value = &json.pointer(pointer).unwrap()[name];
        assert_eq!(
            *value != Value::Null,
            is_reported,
            "{pointer}/{name}: {value}"
        );
    }
    assert_eq!(!report.samples.is_empty(), is_reported);
    assert_eq!(
        !table.contains("No speed is reported"),
        is_reported,
        "{table}"
    );
}

#[test]
fn a_run_whose_ledger_fails_leaves_no_rate_and_no_latency_in_table_and_json() {
    check(0, true);
    check(1, false);
}

#[test]
fn a_remote_brokers_resource_usage_is_omitted_and_not_zero() {
    let (mut before, mut after) = sampled();
    (before.broker, after.broker) = (None, None);

    let report = Report::new("a run", "far", &outcome(0), (before, after));

    let table = report.table();
    assert!(table.contains("records/s"), "{table}");
    for word in ["  broker ", "resident", "its disk"] {
        assert!(!table.contains(word), "{word}: {table}");
    }
    assert_eq!(report.broker.cpu_seconds_per_gb, None);
    assert_eq!(report.broker.resident_mib, None);
}

#[test]
fn a_run_that_only_reads_has_no_bytes_per_byte_and_no_flushes_per_acknowledgement() {
    let (mut before, mut after) = sampled();
    before.disk = Some(DiskSample::default());
    after.disk = Some(DiskSample {
        written_bytes: 0,
        flushes: 50,
        ..DiskSample::default()
    });
    let mut reads = outcome(0);
    reads.consumed = std::mem::take(&mut reads.produced);

    let table = Report::new("a run", "a broker", &reads, (before, after)).table();

    assert!(
        table.contains("  its disk       5 flushes/s (by all programs"),
        "{table}"
    );
}

#[test]
fn disk_usage_is_reported_per_byte_per_second_and_per_acknowledgement() {
    let (mut before, mut after) = sampled();
    let disk = |written_bytes, flushes| DiskSample {
        written_bytes,
        flushes,
        ..DiskSample::default()
    };
    before.disk = Some(disk(500, 40));
    after.disk = Some(disk(1_500_500, 2_040));

    let report = Report::new("a run", "a broker", &outcome(0), (before, after));

    assert_eq!(report.broker.disk_bytes_per_byte, Some(1.5));
    assert_eq!(report.broker.flushes_per_second, Some(200.0));
    assert_eq!(report.broker.flushes_per_acknowledgement, Some(2.0));
}

#[test]
fn a_run_that_missed_its_rate_has_latencies_only_in_its_json() {
    for (kept, is_overloaded) in [(0.99, false), (0.989, true)] {
        let mut outcome = outcome(0);
        outcome.rate_kept = Some(kept);

        let report = Report::new("a run", "a broker", &outcome, sampled());

        let table = report.table();
        assert_eq!(table.contains("overloaded, kept 98 %"), is_overloaded);
        assert_eq!(table.contains("p99"), !is_overloaded, "{table}");
        assert_eq!(report.latency().is_none(), is_overloaded);
        let json = serde_json::to_value(&report).unwrap();
        assert!(json["produced"]["latency_us"]["p99"].is_number());
    }
}

#[test]
fn the_share_of_the_rate_is_that_of_the_printed_rate_and_the_schedule_has_its_own_line() {
    for (records, kept, share, schedule) in [
        (10_000, 1.0, "100.0", None),
        (10_050, 1.0, "100.5", None),
        (9_560, 1.0, "95.6", Some("100.0 % kept: a short wait")),
        (10_000, 0.2, "100.0", Some("20.0 % kept: the backlog")),
    ] {
        let mut outcome = outcome(0);
        (outcome.produced.records, outcome.rate_kept) = (records, Some(kept));

        let table = Report::new("a run", "a broker", &outcome, sampled()).table();

        let line = format!("of the rate    {share} % of 1,000 records/s");
        assert!(table.contains(&line), "{table}");
        assert_eq!(table.contains("  schedule "), schedule.is_some(), "{table}");
        assert!(schedule.is_none_or(|it| table.contains(it)), "{table}");
    }
}

#[test]
fn counts_agree_with_their_nouns_and_an_overdue_record_is_not_called_lost() {
    for (count, records, batches) in [(1, "1 record", "1 batch"), (2, "2 records", "2 batches")] {
        let mut outcome = outcome(0);
        (outcome.produced.overdue, outcome.produced.repeated) = (count, count);
        (outcome.verdict.acknowledged, outcome.verdict.expired) = (count, count);
        outcome.batch_records = count as u32;

        let table = Report::new("a run", "a broker", &outcome, sampled()).table();

        for text in [
            format!("batches of {records}, "),
            format!("{records} still waiting when the run ended"),
            format!("sent again   {batches}, "),
            format!("{records} acknowledged"),
            format!("{records} deleted"),
        ] {
            assert!(table.contains(&text), "{text}: {table}");
        }
    }
}

#[test]
fn a_long_run_must_keep_nearly_all_of_its_rate() {
    let overloads = [(4.0, 0.97), (30.0, 0.97), (30.0, 0.995)].map(|(seconds, kept)| {
        let report = Report {
            seconds,
            rate_kept: Some(kept),
            ..Report::default()
        };
        report.overload().is_some()
    });

    assert_eq!(overloads, [false, true, false]);
}

#[test]
fn steal_time_marks_its_round_and_small_segments_are_named_once() {
    let reports = [(1, 0.01), (2, 0.07)].map(|(round, steal)| {
        let mut report = Report::new("bulk", "kafka", &outcome(0), sampled());
        report.round = round;
        report.conditions.steal_share = Some(steal);
        report.conditions.reduced_segment_bytes = Some(8 << 20);
        report
    });

    let expected = [
        "bulk on kafka: segments had 8 MiB, because the disk is too small for Kafka's default",
        "bulk on kafka, round 2: 7 % of CPU time was steal time",
    ];
    assert_eq!(warnings_of(&reports), expected);
    assert!(reports[1].table().contains("steal time"));
}

#[test]
fn a_throttled_node_is_in_the_table_the_captions_and_the_json() {
    let (before, mut after) = sampled();
    after.throttled = crate::brokers::throttle::DutyCycle::parse("90/110").ok();

    let report = Report::new("load", "broker", &outcome(0), (before, after));

    let note = "one node was stopped for 90 ms in every 110";
    assert!(report.table().contains(note), "{}", report.table());
    assert!(super::with_cluster_note("load", [&report]).contains(note));
    let json = serde_json::to_value(&report).unwrap();
    assert_eq!(json["conditions"]["throttled_node"]["period_ms"], 110);
}

#[test]
fn bytes_written_include_what_the_page_cache_has_gained() {
    let sample = |written_bytes, unflushed_bytes| Samples {
        disk: Some(DiskSample {
            written_bytes,
            unflushed_bytes,
            ..DiskSample::default()
        }),
        ..Samples::default()
    };
    let samples = (sample(0, 300_000), sample(400_000, 900_000));

    let report = Report::new("a run", "kafka", &outcome(0), samples);

    assert_eq!(report.broker.disk_bytes_per_byte, Some(1.0));
}
