//! Scripts in which the store refuses some objects, or a rate limit holds requests back. Other
//! objects must not wait for those.

use super::world::{EARLIEST_LOCAL, FIRST, TIERED, TOPIC, World};
use simulator::broker::configs::{self, DELETE, SET, edit_of};
use simulator::broker::fetch_of;
use thalweg_base::Span;
use thalweg_runtime::sim::SimStore;

const OTHER: (&str, i32) = ("other", 0);

/// Starts a node with two topics whose records have moved. Returns the prefix of the first too.
fn with_two_topics(seed: u64) -> (World, String) {
    let mut world = World::with_remote_records(seed, 1, 100);
    world.create(OTHER.0, 1, &TIERED);
    world.write(OTHER, 100);
    world.until_moved(OTHER);
    let (key, _) = world.objects(FIRST).remove(0);
    let prefix = key.rsplit_once('/').unwrap().0.to_owned();
    (world, prefix + "/")
}

fn store(world: &mut World) -> &mut SimStore {
    world.cluster.net.world(0).store.as_mut().unwrap()
}

pub fn an_object_whose_reads_are_refused() {
    let (mut world, _) = with_two_topics(60);
    let (key, _) = world.data_objects(FIRST).remove(0);
    store(&mut world).refused_keys.push(key);
    let wait_for_it = |world: &mut World| {
        world
            .cluster
            .call(0, &fetch_of(&[(TOPIC, 0, 0)], 500, 1), 11);
    };
    (0..40).for_each(|_| wait_for_it(&mut world));

    let start = world.now_ms();
    assert_eq!(world.read(OTHER, 0).len(), 100);

    assert!(world.now_ms() - start < 1_000, "another reader is stalled");
    assert!(world.reports("remote_store"));
    store(&mut world).refused_keys.clear();
    assert_eq!(world.read(FIRST, 0).len(), 100);
}

#[test]
fn a_refused_object_stalls_no_other_reader() {
    an_object_whose_reads_are_refused();
}

#[test]
fn a_partition_whose_uploads_are_refused_stops_no_other() {
    let (mut world, prefix) = with_two_topics(61);
    store(&mut world).refused_keys.push(prefix);
    world.write(FIRST, 500);
    world.until("it is reported", |it| it.reports("remote_store"));

    for _ in 0..3 {
        world.write(OTHER, 300);
        world.until_moved(OTHER);
    }

    assert_eq!(world.offset(FIRST, EARLIEST_LOCAL), 100);
    store(&mut world).refused_keys.clear();
    world.until_moved(FIRST);
    assert_eq!(world.read(FIRST, 0).len(), 600);
}

#[test]
fn objects_that_stay_keep_no_other_of_a_deleted_topic() {
    for seed in 62..66 {
        let (mut world, prefix) = with_two_topics(seed);
        let (held, _) = world.data_objects(FIRST).remove(0);
        store(&mut world).refused_keys.push(held.clone());
        world.bucket.objects().insert(prefix.clone(), "".into());
        let before = store(&mut world).listings;

        world.delete_topic(TOPIC);
        world.delete_topic(OTHER.0);
        world.cluster.advance(Span::seconds(60));

        let keys = Vec::from_iter(world.bucket.objects().keys().cloned());
        assert_eq!((&keys[..2], keys.len()), (&[prefix, held.clone()][..], 3));
        assert!(store(&mut world).listings - before < 15);
        assert!(world.reports("remote_deletes_refused") && !world.reports("remote_store"));
        store(&mut world).refused_keys.clear();
        world.until("it goes", |it| !it.bucket.objects().contains_key(&held));
    }
}

#[test]
fn a_lifted_rate_limit_delays_nothing() {
    let mut world = World::with_remote_records(66, 1, 100);
    let edit = |world: &mut World, op, value| {
        let keys =
            ["copy", "fetch"].map(|it| format!("remote.log.manager.{it}.max.bytes.per.second"));
        let edits = keys.each_ref().map(|key| (key.as_str(), op, value));
        let response = world
            .cluster
            .call(0, &edit_of(configs::BROKER, "", &edits), 1);
        assert_eq!(response.responses[0].error_code, 0, "{response:?}");
        world.cluster.advance(Span::seconds(6));
    };
    edit(&mut world, SET, Some("1"));
    world.write(FIRST, 100);
    world.fetch(FIRST, 0);
    world.cluster.advance(Span::seconds(20));
    assert!(world.offset(FIRST, EARLIEST_LOCAL) < 200);

    edit(&mut world, DELETE, None);

    world.until_moved(FIRST);
    assert_eq!(world.read(FIRST, 0).len(), 200);
}
