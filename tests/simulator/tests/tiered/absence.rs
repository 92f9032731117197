//! Scripts in which the store lacks objects, is another one, or has records that the log lacks.

use super::world::{EARLIEST, EARLIEST_LOCAL, FIRST, TIERED, TOPIC, World, delete_records_of};
use bytes::Bytes;
use simulator::broker::{create_topic_request, name};
use simulator::cluster::TIMEOUT;
use thalweg_base::{NodeId, Span};
use thalweg_runtime::sim::Bucket;
use thalweg_tier::Object;
use thalweg_wire::ErrorCode;
use thalweg_wire::abandon::{Abandon, Abandoned};
use thalweg_wire::codes::DISK_USE;
use thalweg_wire::disk_use::DiskReport;
use thalweg_wire::messages::elect_leaders_request::TopicPartitions;
use thalweg_wire::messages::{DescribeLogDirsRequest, ElectLeadersRequest};

const CORRUPT: i16 = ErrorCode::CorruptMessage.code();

/// Reveals the hidden objects, and waits until a consumer gets all `count` records.
fn until_returned(world: &mut World, count: usize) {
    world.reveal();
    world.until("the records return", |it| {
        it.fetch(FIRST, 0).error_code == 0 && !it.reports("remote_missing")
    });
    assert_eq!(world.read(FIRST, 0).len(), count);
}

pub fn a_bucket_that_lacks_a_partition() {
    let mut world = World::with_remote_records(40, 1, 100);
    world.hide(|_| true);

    world.restart();

    assert_eq!(world.offset(FIRST, EARLIEST), 0, "records are hidden");
    assert_eq!(world.fetch(FIRST, 0).error_code, CORRUPT);
    world.until("it is reported", |it| it.reports("remote_missing"));
    world.write(FIRST, 50);
    world.until_moved(FIRST);
    until_returned(&mut world, 150);
    world.restart();
    assert_eq!(world.read(FIRST, 0).len(), 150);
}

#[test]
fn absent_objects_are_reported_and_return_without_a_restart() {
    a_bucket_that_lacks_a_partition();
}

/// Returns the messages of the faults that the nodes report to `thalweg cluster status`.
fn faults(world: &mut World) -> Vec<String> {
    let request =
        DescribeLogDirsRequest::default().with_unknown_tagged_field(DISK_USE, Bytes::new());
    let of_node = |node| {
        let response = world.cluster.call(node, &request, 4);
        let report = serde_json::from_slice(&response.unknown_tagged_fields[&DISK_USE]);
        let report: DiskReport = report.expect("a report");
        report.faults.into_iter().map(|it| it.message)
    };
    Vec::from_iter((0..3).flat_map(of_node))
}

#[test]
fn a_restarted_cluster_is_not_healthy_before_its_listings_have_shown_the_objects() {
    let mut world = World::with_remote_records(53, 3, 20);
    world.hide(|_| true);
    world.set_all_store_faults(|it| it.latency = (Span::millis(300), Span::millis(300)));

    world.restart();

    let mut seen = Vec::new();
    world.until("the missing objects are reported", |world| {
        let faults = faults(world);
        assert!(!faults.is_empty(), "healthy after {seen:?}");
        seen.extend(faults);
        seen.iter().any(|it| it.contains("lacks records"))
    });
    assert!(seen.iter().any(|it| it.contains("has not listed")));
}

#[test]
fn a_rolling_restart_does_not_wait_for_the_periodic_listing() {
    let mut world = World::with_remote_records(54, 3, 20);
    for node in 0..3 {
        world.cluster.stop(node);
        world.settle();
        let began = world.cluster.net.now();

        world.until("it is healthy", |it| faults(it).is_empty());

        let waited = world.cluster.net.now().since(began);
        assert!(waited < Span::seconds(1), "{waited:?}");
    }
}

/// Returns a world whose topic was tiered after its creation, and after the deletion of `deleted`
/// of its 100 records.
fn tiered_later(seed: u64, nodes: usize, deleted: i64) -> World {
    let mut world = World::start(seed, nodes);
    world.create(TOPIC, 1, &TIERED[1..]);
    world.write(FIRST, 100);
    world.delete_records(FIRST, deleted);
    world.alter(TOPIC, &TIERED);
    world.until_moved(FIRST);
    world
}

#[test]
fn an_empty_listing_hides_nothing_of_a_topic_that_was_tiered_after_its_creation() {
    for (nodes, deleted) in [(1, 0), (1, 30), (3, 0), (3, 30)] {
        let mut world = tiered_later(50, nodes, deleted);
        world.hide(|_| true);

        world.restart();

        assert!(
            world.offset(FIRST, EARLIEST) <= deleted,
            "records are hidden"
        );
        assert_eq!(world.fetch(FIRST, 50).error_code, CORRUPT);
        world.until("it is reported", |it| it.reports("remote_missing"));
        world.reveal();
        world.until("it is not reported", |it| !it.reports("remote_missing"));
        assert_eq!(world.offset(FIRST, EARLIEST), deleted);
        assert_eq!(world.read(FIRST, deleted).len() as i64, 100 - deleted);
    }
}

/// Release 0.5.0 has stored a marker at the local start after any empty listing.
pub fn a_start_that_is_inferred_wrongly() {
    let mut world = tiered_later(41, 1, 0);
    let first_marker = |(key, object)| match object {
        Object::Marker(marker) => Some((key, marker)),
        _ => None,
    };
    let first = world.objects(FIRST).into_iter().find_map(first_marker);
    let (key, mut marker): (String, _) = first.expect("the first load stores a marker");
    let body = world.bucket.objects()[&key].clone();
    world.hide(|_| true);
    marker.end.0 = 100;
    let key = Object::Marker(marker).key(key.rsplit_once('/').expect("it has a prefix").0);
    world.bucket.objects().insert(key, body);
    world.restart();
    assert_eq!(world.offset(FIRST, EARLIEST), 100);

    world.delete_records(FIRST, 10);
    world.reveal();

    world.until("the records return", |it| it.offset(FIRST, EARLIEST) < 100);
    world.restart();
    world.cluster.advance(Span::seconds(15));
    assert_eq!(world.offset(FIRST, EARLIEST), 10);
    assert_eq!(world.read(FIRST, 10).len(), 90);
}

#[test]
fn an_inferred_start_deletes_and_outranks_nothing() {
    a_start_that_is_inferred_wrongly();
}

#[test]
fn listings_that_are_always_empty_count_as_an_outage() {
    let mut world = World::start(42, 1);
    world.create(TOPIC, 1, &TIERED[1..]);
    world.write(FIRST, 50);
    world.delete_records(FIRST, 10);
    world.set_all_store_faults(|it| it.page_objects = 0);

    world.alter(TOPIC, &TIERED);

    world.until("it is reported", |it| it.reports("remote_store"));
    assert_eq!(world.fetch(FIRST, 50).log_start_offset, -1);
    world.set_all_store_faults(|_| {});
    world.until_moved(FIRST);
    assert_eq!(world.offset(FIRST, EARLIEST), 10);
    assert_eq!(world.read(FIRST, 10).len(), 40);
}

#[test]
fn an_object_that_returns_is_noticed_without_a_reader() {
    let mut world = World::with_remote_records(43, 1, 100);
    let (key, _) = world.data_objects(FIRST).remove(0);
    world.hide(|it| it == key);
    assert_eq!(world.fetch(FIRST, 0).error_code, CORRUPT);
    world.until("it is reported", |it| it.reports("remote_missing"));

    world.reveal();

    world.until("it is not reported", |it| !it.reports("remote_missing"));
    assert_eq!(world.read(FIRST, 0).len(), 100);
}

#[test]
fn missing_records_do_not_expire_with_older_timestamps_after_them() {
    let mut world = World::with_remote_records(44, 1, 30);
    world.hide(|_| true);
    world.restart();
    world.write_at(FIRST, 30, |_| 1);
    world.until_moved(FIRST);

    world.alter(TOPIC, &[("retention.ms", "600000")]);
    world.cluster.advance(Span::seconds(60));

    until_returned(&mut world, 60);
}

#[test]
fn missing_records_expire_once_they_were_missing_for_their_retention() {
    let mut world = World::with_remote_records(45, 1, 30);
    world.hide(|_| true);
    world.restart();
    world.write(FIRST, 30);
    world.until_moved(FIRST);

    world.alter(TOPIC, &[("retention.ms", "60000")]);

    world.until("all expire", |it| it.offset(FIRST, EARLIEST) == 60);
}

#[test]
fn an_operator_gives_up_a_lost_bucket() {
    let mut world = World::with_remote_records(12, 1, 50);
    world.hide(|_| true);
    (world.bucket.objects().values_mut()).for_each(|it| *it = "any text".into());
    world.restart();
    world.write(FIRST, 5);
    world.until_moved(FIRST);
    assert_eq!(world.plan_abandon(FIRST, Abandoned::Missing), 50);
    assert_eq!(world.offset(FIRST, EARLIEST), 0);

    assert_eq!(world.abandon(FIRST, Abandoned::Missing), 50);

    world.restart();
    assert_eq!(world.offset(FIRST, EARLIEST), 50);
    assert_eq!(world.read(FIRST, 50).len(), 5);
    assert_eq!(world.plan_abandon(FIRST, Abandoned::Missing), 0);
}

/// Asserts that giving up records up to `planned` is refused, and changes no object.
fn assert_plan_is_outdated(world: &mut World, what: Abandoned, planned: i64) {
    let (objects, end_max) = (world.bucket.objects().clone(), Some(planned));

    let (code, _) = world.try_abandon(FIRST, Abandon { what, end_max });
    world.cluster.advance(Span::seconds(15));

    assert_eq!(code, ErrorCode::OffsetOutOfRange.code());
    assert!(*world.bucket.objects() == objects);
}

#[test]
fn records_that_went_missing_after_the_dry_run_are_not_given_up() {
    let mut world = World::with_remote_records(55, 1, 100);
    let (key, first) = world.data_objects(FIRST).remove(0);
    world.hide(|it| it == key);
    world.restart();
    assert_eq!(world.plan_abandon(FIRST, Abandoned::Missing), first.end.0);
    world.hide(|_| true);
    world.restart();

    assert_plan_is_outdated(&mut world, Abandoned::Missing, first.end.0);

    until_returned(&mut world, 100);
}

#[test]
fn conflicting_objects_that_appear_after_the_dry_run_are_not_given_up() {
    let mut world = World::with_remote_records(56, 1, 10);
    let backup = world.copy_disks();
    world.write(FIRST, 80);
    world.until_moved(FIRST);
    let (key, last) = world.data_objects(FIRST).pop().expect("all have moved");
    world.hide(|it| it == key);
    world.exchange_disks(backup);
    world.settle();
    assert_eq!(
        world.plan_abandon(FIRST, Abandoned::Conflicting),
        last.first.0
    );
    world.reveal();

    assert_plan_is_outdated(&mut world, Abandoned::Conflicting, last.first.0);

    assert_eq!(world.abandon(FIRST, Abandoned::Conflicting), 90);
}

/// The leader sees only the first generation, so the hidden objects outrank its marker.
pub fn a_deletion_while_the_newest_objects_are_hidden() {
    for nodes in [1, 3] {
        let mut world = World::with_remote_records(51, nodes, 20);
        let first = world.bucket.objects().clone();
        for _ in 0..2 {
            world.restart();
            world.write(FIRST, 20);
            world.until_moved(FIRST);
        }
        world.hide(|key| !first.contains_key(key));
        world.restart();
        assert_eq!(world.delete_records(FIRST, 60), 60);

        world.reveal();
        world.restart();

        assert_eq!(world.offset(FIRST, EARLIEST), 60, "the deletion is undone");
        world.until("the objects are deleted", |it| {
            it.data_objects(FIRST).is_empty()
        });
        world.hide(|_| true);
        world.restart();
        assert_eq!(world.offset(FIRST, EARLIEST), 60, "it needs its marker");
    }
}

#[test]
fn deleted_records_do_not_return_with_their_objects() {
    a_deletion_while_the_newest_objects_are_hidden();
}

/// An unclean election makes the log end below the noted start, so new records get deleted offsets.
pub fn offsets_below_the_noted_start_are_used_again() {
    let mut world = World::start(52, 3);
    let alone = [("min.insync.replicas", "1")];
    let mut request = create_topic_request(TOPIC, 1, &[&TIERED[..], &alone].concat());
    request.topics[0].replication_factor = 2;
    assert_eq!(world.cluster.call(0, &request, 7).topics[0].error_code, 0);
    world.write(FIRST, 10);
    world.until_moved(FIRST);
    let leader = world.leader(FIRST).expect("all nodes run");
    let metadata = world.cluster.metadata(leader).expect("it runs");
    let location = metadata
        .topic(TOPIC)
        .and_then(|it| it.partition(0))
        .expect("it exists");
    let is_follower =
        |node: &usize| *node != leader && metadata.holds(NodeId(*node as u16), location);
    let outdated = (0..3).find(is_follower).expect("there are two replicas");
    world.cluster.kill(outdated);
    world.write(FIRST, 40);
    assert_eq!(world.delete_records(FIRST, 50), 50);
    world.cluster.kill(leader);
    world.boot(outdated);
    let partitions = TopicPartitions::default()
        .with_topic(name(TOPIC))
        .with_partitions(vec![0]);
    let unclean = ElectLeadersRequest::default()
        .with_election_type(1)
        .with_topic_partitions(Some(vec![partitions]));
    world.until("the outdated replica leads", |it| {
        it.cluster.call_within(TIMEOUT, outdated, &unclean, 2);
        it.leader(FIRST) == Some(outdated)
    });
    assert_eq!(world.abandon(FIRST, Abandoned::Conflicting), 50);

    world.write(FIRST, 20);
    world.until_moved(FIRST);
    world.restart();

    assert_eq!(world.offset(FIRST, EARLIEST), 10, "records are lost");
    assert_eq!(world.read(FIRST, 10).len(), 20);
}

#[test]
fn a_deletion_in_a_lost_history_deletes_no_new_records() {
    offsets_below_the_noted_start_are_used_again();
}

pub fn a_store_that_is_swapped_under_the_leader() {
    let mut world = World::with_remote_records(46, 1, 50);
    let (own, other) = (world.bucket.clone(), Bucket::default());
    world.swap_store(0, &other);

    world.write(FIRST, 200);
    let request = delete_records_of(FIRST, 10).with_timeout_ms(3_000);
    let deleted = world.cluster.call(0, &request, 2).topics.remove(0);
    world.until("it is reported", |it| it.reports("remote_store"));
    let strays = other.objects().len();
    world.cluster.advance(Span::seconds(60));

    assert_eq!(world.offset(FIRST, EARLIEST_LOCAL), 50, "records are lost");
    assert_ne!(deleted.partitions[0].error_code, 0);
    assert_eq!(other.objects().len(), strays);
    world.swap_store(0, &own);
    world.until_moved(FIRST);
    assert_eq!(world.read(FIRST, 0).len(), 250);
}

#[test]
fn nothing_is_trimmed_or_acknowledged_that_another_store_has_taken() {
    a_store_that_is_swapped_under_the_leader();
}

#[test]
fn a_declared_restore_leaves_the_bucket_to_its_original() {
    let mut world = World::with_remote_records(47, 3, 50);
    let backup = world.copy_disks();

    world.try_restore(backup);

    assert_eq!(world.read(FIRST, 0).len(), 50);
}

/// The log has passed the end of the abandoned objects before it first lists them, and its batches
/// have their boundaries, sizes and timestamps.
pub fn a_log_that_has_lost_records_of_the_bucket() {
    let mut world = World::with_remote_records(48, 1, 10);
    let (backup, time) = (world.copy_disks(), world.now_ms());
    world.write_at(FIRST, 80, |_| time);
    world.until_moved(FIRST);
    world.set_all_store_faults(|it| it.refused = 1);
    world.exchange_disks(backup);
    world.settle();
    world.write_at(FIRST, 100, |_| time);
    let expected = world.read(FIRST, 10);
    let objects = world.bucket.objects().clone();

    world.set_all_store_faults(|_| {});
    world.cluster.advance(Span::seconds(30));
    world.restart();
    world.cluster.advance(Span::seconds(30));

    assert!(*world.bucket.objects() == objects, "objects are outranked");
    assert!(world.reports("remote_conflict"));
    assert_eq!(world.plan_abandon(FIRST, Abandoned::Conflicting), 90);
    assert_eq!(world.abandon(FIRST, Abandoned::Conflicting), 90);
    let objects = world.data_objects(FIRST);
    assert!((objects.iter()).all(|it| it.1.end.0 <= 10 || it.1.rank.generation > 1));
    world.until_moved(FIRST);
    world.restart();
    let values = |records: Vec<simulator::clients::fetched::Record>| {
        Vec::from_iter(records.into_iter().map(|it| it.value))
    };
    assert_eq!(values(world.read(FIRST, 10)), values(expected));
    assert_eq!(world.read(FIRST, 0).len(), 110);
}

#[test]
fn objects_that_the_log_lacks_stay_until_an_operator_abandons_them() {
    a_log_that_has_lost_records_of_the_bucket();
}

#[test]
fn objects_that_were_stored_but_not_trimmed_are_no_conflict() {
    let mut world = World::start(49, 1);
    world.create(TOPIC, 1, &TIERED[..2]);
    world.write(FIRST, 100);
    world.until("the identity is known", |it| {
        it.cluster.metadata(0).unwrap().tiers().identity.is_some()
    });
    world.write(FIRST, 1);
    let untrimmed = world.copy_disks();
    world.alter(TOPIC, &TIERED);
    world.until_moved(FIRST);
    world.exchange_disks(untrimmed);
    world.settle();

    assert_eq!(world.plan_abandon(FIRST, Abandoned::Conflicting), 0);
    world.alter(TOPIC, &TIERED);

    world.until_moved(FIRST);
    assert_eq!(world.read(FIRST, 0).len(), 101);
}
