use super::*;
use crate::analysis::tests::{file_of, rounds};

const MS: u64 = 1_000_000;

/// Returns three parts of 10,000 records each. Only the last has slow ones, which are 2 % of all.
fn parts() -> Vec<Report> {
    let part = |index: u32| {
        let slow = if index == 3 { 600 } else { 0 };
        let mut report = rounds("a", &[1e3]).remove(0);
        report.ledger.verdict.acknowledged = 10_000;
        report.part = Some(PartReport {
            index,
            count: 3,
            // The clocks are minutes apart.
            measured_from: Some(60.0 * f64::from(index)),
            offsets_measured: Some(1_000 + u64::from(index)..31_000),
            produced_ns: vec![(MS, 10_000 - slow), (50 * MS, slow)],
            ..PartReport::default()
        });
        report
    };
    (1..=3).map(part).collect()
}

fn merged(change: impl FnOnce(&mut Vec<Report>)) -> Result<Report, (u8, String)> {
    let mut parts = parts();
    change(&mut parts);
    let read = |(at, part): (usize, &Report)| {
        Document::parse(
            &format!("{}.json", at + 1),
            &file_of(std::slice::from_ref(part)),
        )
        .unwrap()
    };
    let documents = Vec::from_iter(parts.iter().enumerate().map(read));
    let merged = merge(&documents).map_err(|it| (it.exit_code, it.message));
    merged.map(|it| it.0)
}

fn last(parts: &mut [Report]) -> &mut PartReport {
    parts[2].part.as_mut().unwrap()
}

#[test]
fn histograms_rates_and_ledgers_are_added_whatever_the_clocks_say() {
    let report = merged(|parts| {
        parts[1].conditions.steal_share = Some(0.08);
        parts.reverse();
    })
    .unwrap();

    let latency = report.latency().unwrap();
    assert_eq!(
        [latency.p90, latency.p99].map(|us| (us / 1e3).round()),
        [1.0, 50.0]
    );
    assert_eq!(report.produced_rate(), Ok(3_000.0));
    assert_eq!(report.ledger.verdict.acknowledged, 30_000);
    assert_eq!(
        report.warnings(),
        ["part 2: 8 % of CPU time was steal time"]
    );
    let overlap = "3, whose measurements overlap by 100.0 % according to the broker's offsets";
    assert!(report.table().contains(overlap), "{}", report.table());
}

#[test]
fn parts_that_overlap_little_have_no_common_rate() {
    let report = merged(|parts| last(parts).offsets_measured = Some(16_000..46_000)).unwrap();

    assert!(report.produced_rate().is_err());
    let table = report.table();
    assert!(table.contains("overlap by 33.3 %"), "{table}");
    assert!(table.contains("too little for a common rate"), "{table}");
}

#[test]
fn a_missing_failed_or_unlike_part_is_refused() {
    type Change = fn(&mut Vec<Report>);
    let lose: Change = |it| (it[1].ledger.holds, it[1].ledger.verdict.lost) = (false, 7);
    let cases: [(Change, u8, &str); 8] = [
        (|it| drop(it.remove(1)), 2, "part 2/3 is missing"),
        (
            |it| last(it).index = 1,
            2,
            "1.json and 3.json are both part 1",
        ),
        (|it| it[0].part = None, 2, "1.json is not of a --part"),
        (|it| last(it).topic.push('x'), 2, "topic is \"\" and \"x\""),
        (
            |it| it[1].settings["acks"] = (-1).into(),
            2,
            "acks is 1 and -1",
        ),
        (|it| last(it).offsets_measured = None, 2, "at the same time"),
        (
            |it| it[1].is_interrupted = true,
            1,
            "2.json: a run was interr",
        ),
        (lose, 1, "lost 7"),
    ];

    for (change, exit_code, cause) in cases {
        let (found, message) = merged(change).unwrap_err();

        assert_eq!(found, exit_code, "{message}");
        assert!(message.contains(cause), "{message}");
    }
}
