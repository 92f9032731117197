use super::*;
use crate::BrokerKey;

/// Checks the entries of `text`, and that their text parses to the same topics.
#[track_caller]
fn check(text: &str, expected: &[&str]) {
    let topics = parse(text).expect("valid entries");

    let entries = Vec::from_iter(topics.iter().map(ToString::to_string));
    assert_eq!(entries, expected);
    assert_eq!(parse(&entries.join(",")), Ok(topics));
}

#[test]
fn an_entry_has_counts_a_cleanup_policy_and_further_configs() {
    check("orders:6:3", &["orders:6:3"]);
    check("a:-1:-1", &["a:-1:-1"]);
    check("a:1:3:compact", &["a:1:3:cleanup.policy=compact"]);
    check("a:1:3:retention.ms=5", &["a:1:3:retention.ms=5"]);
    check("a:1:3::retention.ms=5:", &["a:1:3:retention.ms=5"]);
    check(
        "a:1:1:delete:segment.ms=7:retention.ms=5",
        &["a:1:1:cleanup.policy=delete:retention.ms=5:segment.ms=7"],
    );
}

#[test]
fn entries_are_separated_by_commas_or_lines_and_may_be_repeated() {
    check(" ,\n", &[]);
    check("b:2:1, a : 1 : 1,", &["a:1:1", "b:2:1"]);
    check("a:1:1\r\n  b:2:1,\n\na:1:1\n", &["a:1:1", "b:2:1"]);
}

#[test]
fn the_comma_between_two_cleanup_policies_separates_no_entries() {
    let both = "a:1:1:cleanup.policy=compact,delete";

    check("a:1:1:compact,delete,b:1:1", &[both, "b:1:1"]);
    check(
        "a:1:1:compact, delete:retention.ms=5",
        &[&format!("{both}:retention.ms=5")],
    );
    check(
        "a:1:1:compact,delete:2:1",
        &["a:1:1:cleanup.policy=compact", "delete:2:1"],
    );
}

#[test]
fn a_bad_entry_is_quoted_with_the_reason() {
    for (entry, reason) in [
        ("a", "NAME:PARTITIONS:REPLICAS"),
        ("a:1", "NAME:PARTITIONS:REPLICAS"),
        (":1:1", "is empty"),
        ("a b:1:1", "characters other than"),
        ("__consumer_offsets:1:1", "internal"),
        ("__cluster_metadata:1:1", "internal"),
        ("a:0:1", "partitions is '0'"),
        ("a:200001:1", "from 1 to 200000"),
        ("a::1", "partitions is ''"),
        ("a:1:-2", "replicas is '-2'"),
        ("a:1:65537", "from 1 to 32767"),
        ("a:1:1 b:1:1", "replicas is '1 b'"),
        ("a:1:1:compacted", "cleanup.policy"),
        ("a:1:1:compact:delete", "KEY=VALUE"),
        ("a:1:1:retention=5", "Unknown topic config name"),
        ("a:1:1:retention.ms=soon", "Invalid value 'soon'"),
        ("a:1:1:compact:cleanup.policy=delete", "set twice"),
        ("my.topic:2:1", "declared as 'my.topic:1:1' too"),
        ("my_topic:1:1", "collides with my.topic"),
    ] {
        let error = parse(&format!("my.topic:1:1,{entry}")).expect_err(entry);

        assert!(error.starts_with(&format!("entry '{entry}': ")), "{error}");
        assert!(error.contains(reason), "{error}");
    }
}

#[test]
fn no_more_topics_are_declared_than_one_request_may_create() {
    let entries = |count| String::from_iter((0..count).map(|it| format!("t{it}:1:1,")));

    assert!(parse(&entries(CREATED_TOPICS_MAX)).is_ok());
    assert!(parse(&entries(CREATED_TOPICS_MAX + 1)).is_err());
}

#[test]
fn a_broker_config_takes_only_valid_entries() {
    let key = BrokerKey::find(CREATE_TOPICS).expect("it is a key");
    let mut broker = BrokerConfig::default();

    let results = ["a:2:1", "b:2"].map(|value| broker.set(key, value).is_ok());

    assert_eq!(results, [true, false]);
    assert_eq!(Ok(declared_topics(&broker)), parse("a:2:1"));
}
