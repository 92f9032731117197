//! Tests of the series for topics and groups: their values, bounds and overflow.

use std::collections::BTreeMap;

use super::*;
use thalweg_base::activity::{GroupActivity, GroupStatus, TopicActivity, TopicCounts, TopicLag};
use thalweg_base::random::Random;

const NOW: WallMs = WallMs(1_000_000);

fn topic(name: &str, in_records: u64, stored_bytes: u64) -> Activity {
    let counts = TopicCounts {
        in_records,
        ..TopicCounts::default()
    };
    Activity::Topic(TopicActivity {
        name: name.into(),
        counts,
        stored_bytes,
        ..TopicActivity::default()
    })
}

/// Builds the report of a stalled group. Each lag is a topic, its records and their age in ms.
fn group(name: &str, lags: &[(&str, u64, Option<i64>)]) -> Activity {
    let lag = |&(topic, records, age_ms): &(&str, u64, Option<i64>)| TopicLag {
        topic: topic.into(),
        records,
        oldest: age_ms.map(|age| WallMs(NOW.0 - age)),
        measured_at: None,
    };
    Activity::Group(GroupActivity {
        name: name.into(),
        kind: "classic",
        notes: Vec::new(),
        members: 2,
        rebalances: 3,
        status: GroupStatus::Stalled,
        lags: lags.iter().map(lag).collect(),
        partial_lags: Vec::new(),
        slow_members: Vec::new(),
    })
}

/// Returns the samples of a metric by their labels.
fn samples(collector: &Collector, now: WallMs, metric: &str) -> BTreeMap<String, f64> {
    let mut text = String::new();
    collector.render(now, &mut text);
    let prefix = format!("thalweg_{metric}{{");
    let sample = |line: &str| {
        let (labels, value) = line.strip_prefix(&prefix)?.rsplit_once("} ")?;
        Some((labels.to_owned(), value.parse().expect("a number")))
    };
    text.lines().filter_map(sample).collect()
}

#[test]
fn a_topics_counter_is_the_sum_over_shards_and_never_falls() {
    let mut collector = Collector::default();
    let series = |it: &Collector, metric| samples(it, NOW, metric).get("topic=\"t\"").copied();
    collector.update(ShardId(0), topic("t", 5, 100), NOW);
    collector.update(ShardId(1), topic("t", 2, 10), NOW);
    collector.update(ShardId(0), topic("t", 6, 50), NOW);
    assert_eq!(series(&collector, "topic_in_records_total"), Some(8.0));
    assert_eq!(series(&collector, "topic_stored_bytes"), Some(60.0));

    collector.update(ShardId(0), Activity::TopicRemoved("t".into()), NOW);
    assert_eq!(series(&collector, "topic_in_records_total"), Some(8.0));
    collector.update(ShardId(1), Activity::TopicRemoved("t".into()), NOW);
    assert_eq!(series(&collector, "topic_in_records_total"), None);
}

#[test]
fn beyond_a_thousand_topics_the_series_are_bounded_and_their_sums_stay_true() {
    let mut random = Random::with_seed(51);
    let mut collector = Collector::default();
    let mut totals = BTreeMap::new();

    for _ in 0..20_000 {
        let (shard, number) = (random.below(3) as u16, random.below(3_000));
        let total = totals.entry((shard, number)).or_insert(0);
        *total += random.below(3);
        let report = topic(&format!("t{number}"), *total, *total * 10);
        collector.update(ShardId(shard), report, NOW);
    }

    let expected = totals.values().sum::<u64>() as f64;
    let records = samples(&collector, NOW, "topic_in_records_total");
    let stored = samples(&collector, NOW, "topic_stored_bytes");
    assert_eq!((records.len(), stored.len()), (1_001, 1_001));
    assert!(records["overflow=\"true\""] > 0.0);
    assert_eq!(records.values().sum::<f64>(), expected);
    assert_eq!(stored.values().sum::<f64>(), expected * 10.0);
}

#[test]
fn lag_in_seconds_grows_without_a_report_and_is_absent_if_unknown() {
    let mut collector = Collector::default();
    let lags = [
        ("ahead", 1, Some(-60_000)),
        ("behind", 7, Some(1_500)),
        ("done", 0, None),
        ("unknown", 4, None),
    ];
    collector.update(ShardId(0), group("g", &lags), NOW);

    let seconds = samples(&collector, WallMs(NOW.0 + 2_000), "group_lag_seconds");

    let of = |topic| {
        seconds
            .get(&format!("group=\"g\",topic=\"{topic}\""))
            .copied()
    };
    assert_eq!(
        lags.map(|it| of(it.0)),
        [Some(0.0), Some(3.5), Some(0.0), None]
    );
    assert_eq!(samples(&collector, NOW, "group_lag_records").len(), 4);
}

#[test]
fn the_overflow_of_groups_keeps_the_sums_and_the_largest_lag() {
    let mut collector = Collector::default();

    for number in 0..10_000 {
        let age = if number == 9_000 { 77_000 } else { 1_000 };
        let report = group(&format!("g{number}"), &[("t", 2, Some(age))]);
        collector.update(ShardId(0), report, NOW);
    }

    let all = |metric| samples(&collector, NOW, metric);
    let count_and_sum = |metric| (all(metric).len(), all(metric).values().sum::<f64>());
    assert_eq!(count_and_sum("group_lag_records"), (5_001, 20_000.0));
    assert_eq!(count_and_sum("group_members"), (1_001, 20_000.0));
    assert_eq!(count_and_sum("group_rebalances_total"), (1_001, 30_000.0));
    assert_eq!(all("group_lag_seconds")["overflow=\"true\""], 77.0);
    assert_eq!(
        all("group_status")["overflow=\"true\",status=\"stalled\""],
        9_000.0
    );
}

#[test]
fn removed_groups_and_topics_free_their_series() {
    let mut collector = Collector::default();

    for number in 0..6_000 {
        let name = format!("g{number}");
        collector.update(
            ShardId(0),
            group(&name, &[("a", 1, None), ("b", 1, None)]),
            NOW,
        );
        collector.update(ShardId(0), group(&name, &[("b", 1, None)]), NOW);
        collector.update(ShardId(0), Activity::GroupRemoved(name.into()), NOW);
    }
    collector.update(ShardId(0), group("a\"\\\n} 1", &[("t", 9, None)]), NOW);

    let labels = r#"group="a\"\\\n} 1""#;
    let lag = (format!("{labels},topic=\"t\""), 9.0);
    assert_eq!(samples(&collector, NOW, "group_lag_records"), [lag].into());
    assert_eq!(
        samples(&collector, NOW, "group_members"),
        [(labels.to_owned(), 2.0)].into()
    );
}

#[test]
fn a_group_with_a_very_long_id_is_only_counted_in_the_overflow() {
    let mut collector = Collector::default();

    collector.update(ShardId(0), group(&"g".repeat(256), &[("t", 9, None)]), NOW);

    let overflow = |value| [("overflow=\"true\"".to_owned(), value)].into();
    assert_eq!(samples(&collector, NOW, "group_lag_records"), overflow(9.0));
    assert_eq!(samples(&collector, NOW, "group_members"), overflow(2.0));
}

#[test]
fn a_group_is_shown_while_any_shard_reports_it() {
    let mut random = Random::with_seed(51);
    let mut collector = Collector::default();
    let mut reported = BTreeMap::new();

    for records in 0..500 {
        let shard = ShardId(random.below(2) as u16);
        if random.one_in(2) {
            reported.insert(shard, records as f64);
            collector.update(shard, group("g", &[("t", records, None)]), NOW);
        } else {
            reported.remove(&shard);
            collector.update(shard, Activity::GroupRemoved("g".into()), NOW);
        }

        let shown = samples(&collector, NOW, "group_lag_records");
        assert_eq!(shown.len(), reported.len().min(1), "step {records}");
        let is_reported = |lag| reported.values().any(|it| it == lag);
        assert!(shown.values().all(is_reported), "step {records}");
    }
}
