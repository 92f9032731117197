use super::*;
use thalweg_wire::ApiKey;

const BROKERS: MetadataScope = MetadataScope::Brokers;
const ALL: MetadataScope = MetadataScope::AllTopics;
/// A request for named topics without auto-creation; `WANTED` allows it.
const NAMED: MetadataScope = MetadataScope::Topics { may_create: false };
const WANTED: MetadataScope = MetadataScope::Topics { may_create: true };

fn view(layout: Layout, software: (&str, &str), client_id: &str) -> View {
    let mut view = View::new(layout);
    let (name, version) = software;
    view.identify(Library::of_software(name, version), client_id);
    view
}

/// Returns whether the connection sees shards after each of these Metadata requests.
fn seen(view: &mut View, subjects: &[MetadataScope]) -> Vec<bool> {
    let decide = |subject: &MetadataScope| view.decide(*subject, ClientHints::default());
    subjects.iter().map(decide).collect()
}

const JAVA: (&str, &str) = ("apache-kafka-java", "4.1.1");
const RDKAFKA: (&str, &str) = ("librdkafka", "2.12.1");
const PYTHON: (&str, &str) = ("kafka-python", "3.0.13");
const FRANZ: (&str, &str) = ("kgo", "v1.22.4");

#[test]
fn java_producers_and_consumers_see_the_shards_and_its_administrators_the_node() {
    let mut producer = view(Layout::Auto, JAVA, "mine");
    let mut streams = view(Layout::Auto, JAVA, "app-StreamThread-1-consumer");
    let mut admin = view(Layout::Auto, JAVA, "mine");

    assert_eq!(seen(&mut producer, &[BROKERS, WANTED]), [false, true]);
    assert_eq!(seen(&mut streams, &[NAMED, ALL]), [true, true]);
    assert_eq!(seen(&mut admin, &[BROKERS, ALL, NAMED]), [false; 3]);
}

#[test]
fn librdkafka_sees_the_shards_only_if_it_reads_or_writes_a_topic() {
    let mut producer = view(Layout::Auto, RDKAFKA, "rdkafka");
    let mut member = view(Layout::Auto, RDKAFKA, "rdkafka");
    let mut admin = view(Layout::Auto, RDKAFKA, "rdkafka");

    assert_eq!(seen(&mut producer, &[WANTED]), [true]);
    producer.note(Activity::of(ApiKey::Produce));
    assert_eq!(seen(&mut producer, &[ALL, BROKERS]), [true, true]);

    assert_eq!(seen(&mut member, &[BROKERS]), [false]);
    member.note(Activity::of(ApiKey::FindCoordinator));
    member.note(Activity::of(ApiKey::ListOffsets));
    assert_eq!(seen(&mut member, &[NAMED, ALL]), [false, false]);
    member.note(Activity::of(ApiKey::JoinGroup));
    assert_eq!(seen(&mut member, &[NAMED, ALL]), [true, true]);

    assert_eq!(seen(&mut admin, &[NAMED, BROKERS, ALL]), [false; 3]);
    admin.note(Activity::of(ApiKey::FindCoordinator));
    admin.note(Activity::of(ApiKey::OffsetFetch));
    assert_eq!(seen(&mut admin, &[NAMED, ALL]), [false; 2]);
}

#[test]
fn librdkafka_keeps_the_shards_that_it_was_shown() {
    let mut view = view(Layout::Auto, RDKAFKA, "");

    assert_eq!(seen(&mut view, &[WANTED, BROKERS, NAMED]), [true; 3]);
}

#[test]
fn a_further_connection_of_librdkafkas_consumer_sees_the_shards_before_it_fetches() {
    let mut view = view(Layout::Auto, RDKAFKA, "");

    view.note(Activity::of(ApiKey::ListOffsets));

    assert_eq!(seen(&mut view, &[ALL, NAMED, BROKERS]), [true; 3]);
}

#[test]
fn a_client_that_queries_all_brokers_sees_one_from_then_on() {
    for api in [
        ApiKey::ListGroups,
        ApiKey::DescribeLogDirs,
        ApiKey::DescribeCluster,
        ApiKey::ListTransactions,
    ] {
        for software in [JAVA, RDKAFKA, PYTHON, FRANZ] {
            let mut view = view(Layout::Auto, software, "");
            assert_eq!(seen(&mut view, &[WANTED]), [true], "{software:?}");

            view.note(Activity::of(api));
            view.note(Activity::of(ApiKey::Produce));

            assert!(!view.sees_shards(), "{software:?} {api:?}");
            assert_eq!(seen(&mut view, &[WANTED]), [false], "{software:?} {api:?}");
        }
    }
}

#[test]
fn franz_go_is_classified_across_all_its_connections() {
    let mut view = view(Layout::Auto, FRANZ, "kgo");
    let worker = ClientHints {
        knows_shards: true,
        queries_every_broker: false,
    };
    let admin = ClientHints {
        queries_every_broker: true,
        ..worker
    };

    assert_eq!(
        seen(&mut view, &[BROKERS, ALL, NAMED]),
        [false, false, true]
    );
    assert!(view.decide(ALL, worker), "its producer goes on undisturbed");
    assert!(!view.decide(BROKERS, worker), "it asks each of them next");
    assert!(!view.decide(NAMED, admin));
}

#[test]
fn an_operator_may_show_shards_to_all_but_administrators_or_to_nobody() {
    let unknown = ("somebody", "1.0");
    for (layout, unclear, worker) in [
        (Layout::Auto, false, true),
        (Layout::Core, true, true),
        (Layout::Ports, true, true),
        (Layout::Node, false, false),
    ] {
        let mut other = view(layout, unknown, "");
        assert_eq!(other.sees_shards(), unclear, "{layout:?}");
        assert_eq!(seen(&mut other, &[ALL, BROKERS, NAMED]), [unclear; 3]);
        let mut java = view(layout, JAVA, "");
        assert_eq!(seen(&mut java, &[BROKERS, WANTED]), [false, worker]);
    }
}
