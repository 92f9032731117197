//! Enabling, disabling and deleting tiered topics, their limits, and a store that does not work.

use super::world::{EARLIEST, EARLIEST_LOCAL, FIRST, LATEST, TIERED, TOPIC, World};
use simulator::broker::configs::{self, SET, describe_of, edit_of};
use thalweg_base::Span;
use thalweg_runtime::sim::Bucket;
use thalweg_wire::ErrorCode;

const DISABLED: [(&str, &str); 2] = [
    ("remote.storage.enable", "false"),
    ("remote.log.delete.on.disable", "true"),
];

#[track_caller]
fn assert_refused((code, message): (i16, String), part: &str) {
    assert_eq!(code, ErrorCode::InvalidConfig.code(), "{message}");
    assert!(message.contains(part), "{message}");
}

fn reports_store(world: &mut World, node: usize) -> bool {
    world.node_reports(node, "remote_store")
}

#[test]
fn configs_that_would_lose_records_are_refused() {
    let mut world = World::start(1, 3);
    let compacted = [TIERED[0], ("cleanup.policy", "compact")];
    assert_refused(world.try_create("c", 1, &compacted), "compact");
    let longer = [
        TIERED[0],
        ("retention.ms", "5"),
        ("local.retention.ms", "6"),
    ];
    assert_refused(world.try_create("l", 1, &longer), "local.retention.ms");
    let chosen = [TIERED[0], ("remote.storage.id", "a")];
    assert_refused(world.try_create("i", 1, &chosen), "remote.storage.id");

    world.create(TOPIC, 1, &TIERED);

    assert_refused(world.try_alter(TOPIC, &compacted[1..]), "compact");
    assert_refused(world.try_alter(TOPIC, &DISABLED[..1]), DISABLED[1].0);
    let described = world
        .cluster
        .call(0, &describe_of(configs::TOPIC, TOPIC, None), 4);
    let mut configs = described.results[0].configs.iter();
    assert!(configs.all(|it| &*it.name != "remote.storage.id"));
}

#[test]
fn a_broker_without_a_bucket_refuses_tiered_topics() {
    let mut world = World::down(2, &[1]);
    world.cluster.broker_configs.clear();
    world.settle();

    let refusal = world.try_create(TOPIC, 1, &TIERED);

    assert_refused(refusal, "remote.log.storage.url");
}

#[test]
fn a_topic_without_a_local_limit_keeps_one_hour_locally() {
    let mut world = World::down(3, &[1]);
    world.cluster.broker_configs.truncate(3);
    world.settle();
    world.create(TOPIC, 1, &TIERED[..1]);
    world.write(FIRST, 10);

    world.cluster.advance(Span::seconds(3_500));
    assert_eq!(world.offset(FIRST, EARLIEST_LOCAL), 0);
    world.cluster.advance(Span::seconds(800));

    assert_eq!(world.offset(FIRST, EARLIEST_LOCAL), 10);
    assert_eq!(world.read(FIRST, 0).len(), 10);
}

#[test]
fn a_changed_default_does_not_compact_a_tiered_topic() {
    let mut world = World::with_remote_records(4, 1, 5);
    let edit = [("log.cleanup.policy", SET, Some("compact"))];
    let response = world
        .cluster
        .call(0, &edit_of(configs::BROKER, "", &edit), 1);
    assert_eq!(response.responses[0].error_code, 0, "{response:?}");

    // A compacted topic would refuse these records, which have no key.
    world.write(FIRST, 5);

    world.until_moved(FIRST);
    assert_eq!(world.read(FIRST, 0).len(), 10);
}

#[test]
fn with_copying_disabled_remote_records_stay_readable_and_no_others_move() {
    let mut world = World::with_remote_records(5, 3, 50);
    let frozen = [
        ("remote.log.copy.disable", "true"),
        ("local.retention.ms", "-2"),
    ];
    world.alter(TOPIC, &frozen);

    world.write(FIRST, 50);
    world.cluster.advance(Span::seconds(30));

    assert_eq!(world.offset(FIRST, EARLIEST_LOCAL), 50);
    assert_eq!(world.read(FIRST, 0).len(), 100);
}

#[test]
fn disabling_works_without_the_store_and_deletes_the_objects_later() {
    let mut world = World::with_remote_records(6, 3, 50);
    world.set_all_store_faults(|it| it.refused = 1);
    world.write(FIRST, 5);

    world.alter(TOPIC, &DISABLED);

    world.until("the log starts locally", |it| {
        it.offset(FIRST, EARLIEST) == 50
    });
    assert_eq!(world.read(FIRST, 50).len(), 5);
    assert!(world.bucket.objects().len() > 2);
    world.set_all_store_faults(|_| {});
    world.until("only the identity remains", |it| {
        it.bucket.objects().len() == 1
    });
    // A new prefix does not bring the deleted records back.
    world.alter(TOPIC, &TIERED);
    world.until_moved(FIRST);
    world.restart();
    assert_eq!(world.offset(FIRST, EARLIEST), 50);
    assert_eq!(world.read(FIRST, 50).len(), 5);
}

#[test]
fn a_deleted_topics_prefix_is_emptied_twice_and_no_other_is_touched() {
    let mut world = World::with_remote_records(7, 1, 50);
    let (key, _) = world.objects(FIRST).remove(0);
    let late = world.bucket.objects()[&key].clone();
    let foreign = format!("{}/0/of-another-cluster", "A".repeat(22));
    world.bucket.objects().insert(foreign.clone(), late.clone());

    world.delete_topic(TOPIC);
    world.create(TOPIC, 1, &TIERED);
    world.write(FIRST, 3);

    world.until_moved(FIRST);
    let count = world.objects(FIRST).len();
    world.until("the prefix is empty", |it| {
        it.bucket.objects().len() == count + 2
    });
    world.cluster.advance(Span::seconds(10));
    world.bucket.objects().insert(key.clone(), late);
    world.cluster.advance(Span::seconds(3_700));
    assert!(!world.bucket.objects().contains_key(&key));
    assert!(world.bucket.objects().contains_key(&foreign));
    assert!(
        world
            .cluster
            .metadata(0)
            .unwrap()
            .tiers()
            .tombstones
            .is_empty()
    );
    assert_eq!(world.read(FIRST, 0).len(), 3);
}

#[test]
fn retention_deletes_whole_objects_by_time_and_by_size() {
    let mut world = World::with_remote_records(8, 3, 200);

    world.alter(TOPIC, &[("retention.bytes", "100000")]);

    world.until("old objects expire", |it| it.offset(FIRST, EARLIEST) > 0);
    world.cluster.advance(Span::seconds(2));
    let objects = world.data_objects(FIRST);
    let kept: u32 = objects.iter().map(|it| it.1.bytes).sum();
    assert!(
        (100_000..100_000 + objects[0].1.bytes).contains(&kept),
        "{kept}"
    );
    assert_eq!(world.offset(FIRST, EARLIEST), objects[0].1.first.0);
    world.alter(TOPIC, &[("retention.ms", "1000")]);
    world.until("only a marker remains", |it| {
        it.offset(FIRST, EARLIEST) == 200 && it.objects(FIRST).len() == 1
    });
}

#[test]
fn producers_go_on_while_the_store_hangs_and_every_node_reports_it() {
    let mut world = World::with_remote_records(9, 3, 10);
    assert!((0..3).all(|node| !reports_store(&mut world, node)));
    let timed_writes = |world: &mut World| {
        let start = world.cluster.net.now();
        world.write(FIRST, 500);
        world.cluster.net.now().since(start).0
    };
    let before = timed_writes(&mut world);
    world.until_moved(FIRST);

    world.set_all_store_faults(|it| it.hung = 1);

    assert!(timed_writes(&mut world) < before * 21 / 20);
    assert_eq!(world.read(FIRST, 510).len(), 500);
    world.until("all report the store", |it| {
        (0..3).all(|node| reports_store(it, node))
    });
    assert_eq!(world.offset(FIRST, EARLIEST_LOCAL), 510);
    assert!(world.metric("thalweg_remote_due_bytes") > 500_000);
    world.set_all_store_faults(|_| {});
    world.until_moved(FIRST);
    world.until("none reports it", |it| {
        (0..3).all(|node| !reports_store(it, node))
    });
    assert_eq!(world.read(FIRST, 0).len(), 1_010);
}

/// In another bucket the partition would seem to be new, and its remote records deleted.
pub fn a_leader_with_the_wrong_bucket() {
    let mut world = World::with_remote_records(10, 1, 50);
    let other = Bucket::default();
    world.connect_store(0, Some(other.clone()));
    world.restart();

    world.write(FIRST, 50);
    world.cluster.advance(Span::seconds(30));

    assert!(other.objects().is_empty(), "the wrong bucket is used");
    assert!(reports_store(&mut world, 0));
    assert_eq!(world.metric("thalweg_remote_unloaded_partitions"), 1);
    assert_eq!(world.offset(FIRST, LATEST), 100);
    assert_eq!(world.fetch(FIRST, 50).log_start_offset, -1);
    world.connect_store(0, Some(world.bucket.clone()));
    world.restart();
    assert_eq!(world.read(FIRST, 0).len(), 100);
}

#[test]
fn the_wrong_bucket_is_an_outage() {
    a_leader_with_the_wrong_bucket();
}

#[test]
fn uploads_and_reads_keep_their_rates() {
    let mut world = World::down(11, &[1]);
    world.cluster.broker_configs.extend([
        (
            "remote.log.manager.copy.max.bytes.per.second",
            "50000".into(),
        ),
        (
            "remote.log.manager.fetch.max.bytes.per.second",
            "100000".into(),
        ),
    ]);
    world.settle();
    world.create(TOPIC, 1, &TIERED[1..]);
    world.write(FIRST, 1_000);

    world.alter(TOPIC, &TIERED);
    world.until("moves begin", |it| it.offset(FIRST, EARLIEST_LOCAL) > 0);
    let start = world.now_ms();
    world.until_moved(FIRST);
    let moved = world.now_ms();
    assert_eq!(world.read(FIRST, 0).len(), 1_000);

    // The batches have 1.07 MB.
    let (copy_ms, fetch_ms) = (moved - start, world.now_ms() - moved);
    assert!((19_000..26_000).contains(&copy_ms), "{copy_ms}");
    assert!((9_000..18_000).contains(&fetch_ms), "{fetch_ms}");
}
