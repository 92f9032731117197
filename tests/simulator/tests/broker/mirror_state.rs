//! The topic config `mirror.state`, and local producers beside copied batches.

use super::configs::{DELETE, SET, TOPIC, describe_of};
use super::transactions::{self, Producer};
use super::*;
use simulator::clients::copied::*;
use thalweg_groups::OFFSETS_TOPIC;
use thalweg_wire::messages::alter_configs_request::{AlterConfigsResource, AlterableConfig};
use thalweg_wire::mirror::{MIRROR_STATE, MirrorAppend};

const NOT_ENOUGH_REPLICAS: i16 = 19;
const INVALID_CONFIG: i16 = 40;
const POLICY_VIOLATION: i16 = 44;

fn set_state(broker: &mut Broker, state: &str) {
    let (code, message) = broker.edit(TOPIC, "t", &[(MIRROR_STATE, SET, Some(state))]);
    assert_eq!(code, 0, "{message}");
}

/// Starts a broker with coordinators, and puts "t" into `state`.
fn start(state: &str) -> Broker {
    let mut broker = transactions::start(2);
    set_state(&mut broker, state);
    broker
}

/// Returns the state among all described configs.
fn listed_state(broker: &mut Broker) -> Option<String> {
    let all = broker.described(TOPIC, "t");
    let state = all.iter().find(|it| it.name.as_str() == MIRROR_STATE)?;
    assert!(state.read_only);
    Some(state.value.as_ref()?.to_string())
}

fn replace(broker: &mut Broker, key: &str, value: &str) -> i16 {
    let config = AlterableConfig::default()
        .with_name(text(key))
        .with_value(Some(text(value)));
    let resource = AlterConfigsResource::default()
        .with_resource_type(TOPIC)
        .with_resource_name(text("t"))
        .with_configs(vec![config]);
    let request = AlterConfigsRequest::default().with_resources(vec![resource]);
    let socket = broker.connect();
    broker.call(socket, &request, 2).responses[0].error_code
}

/// Produces one record of producer 0 with this sequence.
fn send(broker: &mut Broker, sequence: i32) -> (i16, i64) {
    let batch = BatchBuilder::new().producer(0, 0, sequence);
    let request = produce_of("t", 0, -1, batch.value(TIME, b"local").build());
    let socket = broker.connect();
    outcome(&broker.call(socket, &request, 9))
}

/// Ends the producer's transaction, and waits until all its markers are acknowledged.
fn end(broker: &mut Broker, producer: &Producer, commits: bool) {
    assert_eq!(producer.end(broker, commits), 0);
    broker.advance(Span::seconds(1));
    assert_eq!(producer.add(broker, &[0]), [0], "the next one can begin");
}

#[test]
fn only_an_explicit_set_changes_the_state() {
    let mut broker = start("mirroring");

    let codes = [
        replace(&mut broker, "retention.ms", "5000"),
        replace(&mut broker, MIRROR_STATE, "mirroring"),
        broker.edit(TOPIC, "t", &[("segment.ms", SET, Some("9"))]).0,
        replace(&mut broker, MIRROR_STATE, "none"),
        broker.edit(TOPIC, "t", &[(MIRROR_STATE, DELETE, None)]).0,
        broker
            .edit(TOPIC, "t", &[(MIRROR_STATE, SET, Some("on"))])
            .0,
    ];
    broker.lose_power();

    assert_eq!(codes[..3], [0; 3]);
    assert_eq!(codes[3..], [INVALID_CONFIG; 3]);
    assert_eq!(listed_state(&mut broker).as_deref(), Some("mirroring"));
}

#[test]
fn the_state_none_is_described_only_by_name_and_stored_only_after_another_one() {
    let mut broker = start("none");
    let is_stored = |broker: &mut Broker| {
        let shard = broker.world.machine(ShardId::ZERO).expect("it is up");
        let topic = shard.known_metadata().and_then(|it| it.topic("t"));
        topic.is_some_and(|it| it.overrides.contains_key(MIRROR_STATE))
    };
    assert!(!is_stored(&mut broker), "an older release can still start");

    set_state(&mut broker, "mirroring");
    set_state(&mut broker, "none");
    assert_eq!(replace(&mut broker, "retention.ms", "5000"), 0);
    assert_eq!(
        broker.edit(TOPIC, "t", &[(MIRROR_STATE, DELETE, None)]).0,
        0
    );

    assert!(is_stored(&mut broker));
    assert_eq!(listed_state(&mut broker), None);
    let socket = broker.connect();
    let named = broker.call(socket, &describe_of(TOPIC, "t", Some(&[MIRROR_STATE])), 4);
    assert_eq!(named.results[0].configs[0].value.as_deref(), Some("none"));
}

#[test]
fn an_internal_topic_has_no_state() {
    let mut broker = start("none");

    let edits = [(MIRROR_STATE, SET, Some("read-only"))];
    let (code, message) = broker.edit(TOPIC, OFFSETS_TOPIC, &edits);

    assert_eq!(code, INVALID_CONFIG);
    assert_eq!(message, "mirror.state cannot be set on an internal topic");
}

#[test]
fn each_state_admits_only_its_own_kind_of_append() {
    for (state, expected) in [
        ("none", [POLICY_VIOLATION, POLICY_VIOLATION, 0]),
        ("mirroring", [0, POLICY_VIOLATION, NOT_ENOUGH_REPLICAS]),
        ("read-only", [POLICY_VIOLATION, 0, NOT_ENOUGH_REPLICAS]),
    ] {
        let mut broker = start(state);
        let socket = broker.connect();

        let copied = broker.copy(0, &[]).0;
        let closed = broker.mirror(MirrorAppend::close(0), &[]).0;
        let produced = broker.produce(socket, "t", 0, b"x");

        assert_eq!([copied, closed, produced.error_code], expected, "{state}");
        let is_explained = produced.error_message.is_some_and(|it| it.contains(state));
        assert_eq!(is_explained, state != "none");
    }
}

#[test]
fn a_batch_does_not_overtake_one_that_was_refused_before_the_promotion() {
    let mut broker = start("mirroring");
    broker.copy(0, &[plain(0, &["a"])]);
    broker.advance(Span::seconds(20));
    assert_eq!(send(&mut broker, 0).0, NOT_ENOUGH_REPLICAS);

    set_state(&mut broker, "none");

    let results = [1, 0, 1].map(|sequence| send(&mut broker, sequence));
    assert_eq!(results, [(NOT_ENOUGH_REPLICAS, -1), (0, 1), (0, 2)]);
}

#[test]
fn the_retry_of_a_stored_batch_is_confirmed_by_a_read_only_topic() {
    let mut broker = start("none");
    assert_eq!(send(&mut broker, 0), (0, 0));

    set_state(&mut broker, "read-only");

    let results = [0, 1].map(|sequence| send(&mut broker, sequence));
    assert_eq!(results, [(0, 0), (NOT_ENOUGH_REPLICAS, -1)]);
}

#[test]
fn local_producers_with_the_ids_of_copied_batches_work_after_the_promotion() {
    for restarts in [false, true] {
        let mut broker = start("mirroring");
        let mut producer = Producer::init_with_timeout(&mut broker, 600_000);
        let id = producer.id;
        let batches = [
            idempotent(0, 0, "a"),
            transactional(1, id, "b"),
            marker(2, id, false),
        ];
        broker.copy(0, &batches);
        set_state(&mut broker, "none");
        if restarts {
            broker.lose_power();
            producer.socket = broker.connect();
        }

        assert_eq!(producer.add(&mut broker, &[0]), [0]);
        assert_eq!(producer.send(&mut broker, 0, b"c"), 0);
        end(&mut broker, &producer, true);
        assert_eq!(send(&mut broker, i32::from(id == 0)), (0, 5));

        assert_eq!(broker.read_committed(0), ["0:a", "3:c", "5:local"]);
    }
}

#[test]
fn a_local_marker_takes_no_offset_and_never_ends_a_copied_transaction() {
    let mut broker = start("mirroring");
    let mut producer = Producer::init_with_timeout(&mut broker, 600_000);
    broker.copy(0, &[transactional(0, producer.id, "copied")]);
    assert_eq!(producer.add(&mut broker, &[0]), [0]);

    for state in ["mirroring", "read-only", "none"] {
        set_state(&mut broker, state);
        assert_eq!(producer.send(&mut broker, 0, b"x"), NOT_ENOUGH_REPLICAS);
        end(&mut broker, &producer, true);

        assert_eq!(broker.mirrored_offsets(), [0, 0, 1], "{state}");
    }
}

#[test]
fn an_open_local_transaction_stops_mirror_appends_until_its_own_marker() {
    let mut broker = start("none");
    let mut producer = Producer::init(&mut broker);
    producer.add(&mut broker, &[0]);
    assert_eq!(producer.send(&mut broker, 0, b"local"), 0);

    set_state(&mut broker, "mirroring");
    let copied = broker.copy(1, &[marker(1, producer.id, false)]);
    set_state(&mut broker, "read-only");
    let closed = broker.mirror(MirrorAppend::close(1), &[]);
    set_state(&mut broker, "mirroring");
    end(&mut broker, &producer, true);

    assert_eq!([copied, closed], [(POLICY_VIOLATION, -1), (0, 1)]);
    assert_eq!(broker.copy(2, &[plain(2, &["copied"])]), (0, 3));
    assert_eq!(broker.read_committed(0), ["0:local", "2:copied"]);
}

#[test]
fn closing_aborts_each_open_copied_transaction_once() {
    let mut broker = start("mirroring");
    let batches = [
        transactional(0, 0, "open"),
        transactional(1, 1, "committed"),
        transactional(2, 2, "open"),
        marker(3, 1, true),
        plain(4, &["plain"]),
    ];
    broker.copy(0, &batches);
    set_state(&mut broker, "read-only");

    let results = [5, 5, 7].map(|end| broker.mirror(MirrorAppend::close(end), &[]));
    broker.lose_power();

    assert_eq!(results, [(0, 7), (1, 7), (0, 7)]);
    assert_eq!(broker.mirrored_offsets(), [0, 7, 7]);
    assert_eq!(broker.read_committed(0), ["1:committed", "4:plain"]);
}
