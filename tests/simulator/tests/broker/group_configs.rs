//! Tests that group configs apply to running groups immediately and survive a restart.

use super::configs::{APPEND, DELETE, SET};
use super::shares::{
    ACCEPT, Member, RELEASE, fetched_partition, heartbeat_of, one, produce, start,
};
use super::transactions::Producer;
use super::*;
use thalweg_wire::ErrorCode;
use thalweg_wire::messages::list_config_resources_request::ListConfigResourcesRequest;
use thalweg_wire::shares::ShareFetchRequest;

const GROUP: i8 = 32;
/// The `DescribeConfigsResponse.ConfigSource` of a dynamic group config.
const DYNAMIC_GROUP: i8 = 8;

fn set(broker: &mut Broker, group: &str, key: &str, value: &str) {
    let edited = broker.edit(GROUP, group, &[(key, SET, Some(value))]);
    assert_eq!(edited, (0, String::new()), "{key}={value}");
}

fn listed(broker: &mut Broker) -> Vec<String> {
    let socket = broker.connect();
    let request = ListConfigResourcesRequest::default().with_resource_types(vec![GROUP]);
    let resources = broker.call(socket, &request, 1).config_resources;
    let names = resources.iter().map(|one| one.resource_name.to_string());
    names.collect()
}

#[test]
fn a_running_share_group_follows_its_settings_and_keeps_them() {
    for shards in [1, 3] {
        let (mut broker, mut a) = start(shards);
        let mut b = Member::join(&mut broker, "b");
        set(&mut broker, "g", "share.record.lock.duration.ms", "15000");
        set(&mut broker, "g", "share.delivery.count.limit", "2");
        set(&mut broker, "g", "share.heartbeat.interval.ms", "7000");
        produce(&mut broker, &["x"]);

        let request = a.reader.fetch(0, &[]);
        let acquired = broker.call(a.socket, &request, 1);
        assert_eq!(acquired.acquisition_lock_timeout_ms, 15_000);
        assert!(fetched_partition(acquired).is_some());
        broker.advance(Span::seconds(16));
        assert_eq!(b.values(&mut broker, &[]), [one("x", 2)]);
        assert_eq!(b.acknowledge(&mut broker, &[(0, 0, RELEASE)]), 0);
        assert_eq!(a.values(&mut broker, &[]), [], "it was delivered twice");

        broker.world.crash(true);
        broker.boot(usize::from(shards));
        let socket = broker.connect();
        Member::join(&mut broker, "a");
        let response = broker.call(socket, &heartbeat_of("a"), 1);
        assert_eq!(response.heartbeat_interval_ms, 7_000);
        let overrides = broker.described(GROUP, "g").into_iter();
        let overrides = overrides.filter(|one| one.config_source == DYNAMIC_GROUP);
        let overrides: Vec<String> = overrides.map(|one| one.name.to_string()).collect();
        let keys = [
            "share.delivery.count.limit",
            "share.heartbeat.interval.ms",
            "share.record.lock.duration.ms",
        ];
        assert_eq!(overrides, keys);
        assert_eq!(listed(&mut broker), ["g"]);
        for key in keys {
            assert_eq!(broker.edit(GROUP, "g", &[(key, DELETE, None)]).0, 0);
        }
        assert!(listed(&mut broker).is_empty());
        let response = broker.call(socket, &heartbeat_of("a"), 1);
        assert_eq!(response.heartbeat_interval_ms, 5_000);
    }
}

#[test]
fn a_running_consumer_group_follows_its_settings() {
    let mut broker = Broker::start(2);
    groups::find_coordinator(&mut broker);
    broker.create_topic("t", 1);
    let socket = broker.connect();
    let joining = consumer_groups::join_request("a");
    let first = consumer_groups::heartbeat(&mut broker, socket, &joining);
    assert_eq!(first.heartbeat_interval_ms, 5_000);

    set(&mut broker, "g", "consumer.heartbeat.interval.ms", "9000");
    set(&mut broker, "g", "consumer.session.timeout.ms", "60000");

    let again = joining.with_member_epoch(first.member_epoch);
    let response = broker.call(socket, &again, 1);
    assert_eq!(
        (response.error_code, response.heartbeat_interval_ms),
        (0, 9_000)
    );
    broker.advance(Span::seconds(55));
    assert_eq!(broker.call(socket, &again, 1).error_code, 0);
    broker.advance(Span::seconds(61));
    let late = broker.call(socket, &again, 1).error_code;
    assert_eq!(late, ErrorCode::UnknownMemberId.code());
}

#[test]
fn a_share_group_starts_at_its_auto_offset_reset() {
    for (strategy, expected) in [
        ("earliest", &["old", "young"][..]),
        ("by_duration:PT1M", &["young"]),
        ("by_duration:PT1S", &[]),
        ("latest", &[]),
    ] {
        let mut broker = Broker::start(2);
        broker.create_topic_with("t", 1, &[("message.timestamp.type", "LogAppendTime")]);
        produce(&mut broker, &["old"]);
        broker.advance(Span::seconds(90));
        produce(&mut broker, &["young"]);
        broker.advance(Span::seconds(5));
        set(&mut broker, "g", "share.auto.offset.reset", strategy);

        let mut a = Member::join(&mut broker, "a");
        let expected: Vec<_> = expected.iter().map(|value| one(value, 1)).collect();

        assert_eq!(a.values(&mut broker, &[]), expected, "{strategy}");
        produce(&mut broker, &["new"]);
        assert_eq!(a.values(&mut broker, &[]), [one("new", 1)], "{strategy}");
    }
}

#[test]
fn a_group_that_reads_committed_records_gets_no_others() {
    let mut broker = super::transactions::start(2);
    let mut a = Member::join(&mut broker, "a");
    assert_eq!(a.values(&mut broker, &[]), []);
    set(&mut broker, "g", "share.isolation.level", "read_committed");
    let mut producer = Producer::init(&mut broker);

    for (value, commits) in [("gone", false), ("stays", true)] {
        assert_eq!(producer.add(&mut broker, &[0]), [0]);
        assert_eq!(producer.send(&mut broker, 0, value.as_bytes()), 0);
        producer.next += 1;
        let request = a.reader.fetch(20_000, &[]);
        broker.send(a.socket, &request, 1);
        assert!(broker.frame_within(a.socket, Span::seconds(2)).is_none());
        assert_eq!(producer.end(&mut broker, commits), 0);
        let (_, reply) = broker.reply::<ShareFetchRequest>(a.socket, 1);
        let values = super::shares::values_of(fetched_partition(reply));
        if commits {
            assert_eq!(values, [one(value, 1)])
        } else {
            assert_eq!(values, [])
        }
    }
    assert_eq!(a.acknowledge(&mut broker, &[(2, 2, ACCEPT)]), 0);

    set(
        &mut broker,
        "g",
        "share.isolation.level",
        "read_uncommitted",
    );
    assert_eq!(producer.add(&mut broker, &[0]), [0]);
    assert_eq!(producer.send(&mut broker, 0, b"open"), 0);
    assert_eq!(a.values(&mut broker, &[]), [one("open", 1)]);
}

#[test]
fn invalid_group_configs_are_rejected_and_change_nothing() {
    let mut broker = Broker::start(1);
    let invalid = ErrorCode::InvalidConfig.code();
    let key = "consumer.session.timeout.ms";

    let low = broker.edit(GROUP, "g", &[(key, SET, Some("1000"))]);
    let unknown = broker.edit(GROUP, "g", &[("nonsense", SET, Some("1"))]);
    let no_list = broker.edit(GROUP, "g", &[(key, APPEND, Some("1"))]);
    let unnamed = broker.edit(GROUP, "", &[(key, SET, Some("50000"))]);

    let range = "consumer.session.timeout.ms must be in the range 45000 to 60000 inclusive.";
    assert_eq!(low, (invalid, range.to_owned()));
    let message = "Unknown group config name: 'nonsense'".to_owned();
    assert_eq!(unknown, (invalid, message));
    assert_eq!(no_list.0, invalid);
    let message = "Default group resources are not allowed.".to_owned();
    assert_eq!(unnamed, (ErrorCode::InvalidRequest.code(), message));
    assert!(listed(&mut broker).is_empty());
    let described = broker.described(GROUP, "g");
    assert!(
        described
            .iter()
            .all(|one| one.config_source != DYNAMIC_GROUP)
    );
}
