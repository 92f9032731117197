use serde_json::{Value, json};
use thalweg_load::Verdict;

use super::*;
use crate::brokers::local::LocalBroker;
use crate::report::Report;

const MS: u64 = 1_000_000;

fn plan() -> Plan {
    Plan {
        rate: Some(100),
        request_batches: 1,
        consumers: 1,
        ..Plan::new(([127, 0, 0, 1], 1).into(), "t")
    }
}

/// Returns a sample in which `records` were sent in requests of ten, and all had one latency.
fn sample(records: u64, ns: u64) -> Value {
    let pairs = vec![(ns, 1); records as usize];
    json!({ "sent": pairs, "published": pairs, "received": pairs, "requests": records / 10,
            "fetches": records / 25 })
}

/// Returns the results of two good seconds, followed by the second `last` and by `rest`.
fn results(last: &Value, rest: &Value, lost: u64) -> (Report, Outcome) {
    let verdict = Verdict {
        lost,
        ..Verdict::default()
    };
    let lines = json!([
        { "begin": null },
        { "second": sample(100, MS) },
        { "second": sample(100, MS) },
        { "second": last },
        { "end": null },
        { "rest": rest },
        { "verdict": verdict },
    ]);
    let mut observer = RunObserver::new(LocalBroker::default(), None);
    observer.plan(&plan());
    let mut output = Output::default();
    for event in serde_json::from_value::<Vec<protocol::Event>>(lines).unwrap() {
        output.apply(event, std::process::id(), &mut observer);
    }
    let outcome = output.outcome(&plan()).unwrap();
    let observation = observer.finish(&outcome);
    (
        Report::observed("java", "a", &outcome, observation),
        outcome,
    )
}

#[test]
fn a_stall_at_the_end_lowers_the_rate_and_counts_as_latency() {
    let (report, outcome) = results(&sample(0, 0), &sample(100, 5_000 * MS), 0);

    assert_eq!(report.rate_kept, Some(2.0 / 3.0));
    assert_eq!(report.timeline.p99_us.len(), 2);
    assert!(outcome.produced.latencies.value_at_quantile(0.99) >= 5_000 * MS);
    assert_eq!(outcome.produced.requests, 20);
}

#[test]
fn the_report_has_the_clients_requests_per_second() {
    let (report, _) = results(&sample(100, MS), &sample(50, MS), 0);

    let table = report.table();

    assert!(table.contains("10 Produce and 4 Fetch a second"), "{table}");
}

#[test]
fn records_that_were_never_sent_count_until_the_end() {
    let (report, outcome) = results(&sample(0, 0), &sample(0, 0), 0);

    assert_eq!(report.rate_kept, Some(2.0 / 3.0));
    assert_eq!(outcome.produced.overdue, 100);
    assert_eq!(outcome.latencies().len(), 300);
    assert_eq!(outcome.latencies().max() / (100 * MS), 10);
}

#[test]
fn a_consumer_that_falls_behind_lowers_the_rate_kept() {
    let mut last = sample(100, MS);
    last["received"] = json!([]);

    let (report, _) = results(&last, &sample(0, 0), 0);

    assert_eq!(report.rate_kept, Some(2.0 / 3.0));
}

#[test]
fn a_run_that_lost_a_record_has_no_latencies() {
    let (report, _) = results(&sample(100, MS), &sample(0, 0), 1);

    assert!(!report.is_valid());
    assert!(report.latency().is_none() && report.timeline.is_empty());
}

#[test]
fn a_load_without_a_rate_or_with_too_many_records_is_refused() {
    for (rate, why) in [(None, "needs --rate"), (Some(1 << 30), "at most 2^31")] {
        let error = protocol::arguments(&Plan { rate, ..plan() }, None).unwrap_err();

        assert!(error.contains(why), "{error}");
    }
}

#[test]
fn a_setting_that_the_client_does_not_follow_is_named() {
    let skewed = Plan {
        keys: Keys::Zipf(9, 1.0),
        ..plan()
    };

    assert_eq!(deviations(&skewed), ["draws keys uniformly"]);
    assert!(deviations(&plan()).is_empty());
}
