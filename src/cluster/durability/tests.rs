//! Tests of the moves from relaxed replica sets to flushed ones.

use super::*;
use crate::Replicas;
use crate::test_world::World;
use thalweg_base::NodeId;

const A: NodeId = NodeId(1);
const B: NodeId = NodeId(2);
const C: NodeId = NodeId(3);

fn configure(world: &mut World, flush_messages: &str) {
    world.apply(&Command::AlterConfig {
        ends_pause: None,
        id: world.id("t"),
        configs: Overrides::from([("flush.messages".to_owned(), flush_messages.to_owned())]),
        minimum: None,
    });
}

fn run_controller(world: &mut World) {
    for command in world.metadata.durability_changes() {
        let _ = world.metadata.apply(&command);
    }
}

/// Returns a cluster whose topic has two partitions in different relaxed sets.
fn with_relaxed_topic() -> World {
    let mut world = World::new(3, 1);
    let lists = vec![vec![A, B, C], vec![B, C, A]];
    world.create("t", 2, Replicas::Listed(lists), 2);
    configure(&mut world, "100");
    run_controller(&mut world);
    assert_eq!(relaxed(&world), [true, true]);
    world
}

fn relaxed(world: &World) -> [bool; 2] {
    [0, 1].map(|partition| world.set("t", partition).is_relaxed)
}

/// Returns the request of the first partition's leader.
fn request(world: &World) -> Command {
    let set = world.set("t", 0);
    Command::ApplyDurability {
        id: world.id("t"),
        flushed: Some((set.id, set.version)),
    }
}

#[test]
fn a_topic_leaves_only_the_relaxed_set_whose_leader_requests_it() {
    let mut world = with_relaxed_topic();
    configure(&mut world, "1");

    run_controller(&mut world);
    assert_eq!(relaxed(&world), [true, true]);
    world.apply(&request(&world));

    assert_eq!(relaxed(&world), [false, true]);
    assert_eq!(
        world.metadata.flushed_topics_in_relaxed_sets(),
        BTreeMap::from([(world.set("t", 1).id, world.id("t"))])
    );
}

#[test]
fn a_request_is_refused_for_a_relaxed_topic_and_for_an_older_version_of_the_set() {
    let mut world = with_relaxed_topic();
    let stale = request(&world);
    assert_eq!(
        world.metadata.decide(&stale).err(),
        Some(Refusal::Unchanged)
    );
    configure(&mut world, "1");

    world.fence(&[C]);
    assert_eq!(world.metadata.decide(&stale).err(), Some(Refusal::Outdated));
    let repeated = request(&world);
    world.apply(&repeated);

    let refusal = world.metadata.decide(&repeated).err();
    assert_eq!(refusal, Some(Refusal::Outdated));
}

#[test]
fn the_command_without_a_set_keeps_its_encoding() {
    let json = r#"{"ApplyDurability":{"id":"00000000-0000-0000-0000-000000000007"}}"#;
    let (id, flushed) = (Uuid::from_u128(7), None);
    let command = Command::ApplyDurability { id, flushed };

    assert_eq!(serde_json::to_string(&command).expect("it encodes"), json);
    assert_eq!(serde_json::from_str(json).ok(), Some(command));
}
