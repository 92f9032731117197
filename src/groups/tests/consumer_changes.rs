//! Tests of what operators do to consumer groups: they remove and describe members, change the
//! assignor, and limit migration.

use uuid::Uuid;

use super::consumer::{away, heartbeat, topic};
use super::*;
use crate::config::{ConsumerConfig, Migration};
use crate::consumer::classic_codec::write_assignment;

#[test]
fn leave_group_removes_a_member_of_the_consumer_protocol() {
    let (one, other) = (Some("one"), Some("other"));
    for (instance, named, expected) in [
        (None, ("a", None), Ok(())),
        (one, ("a", None), Ok(())),
        (one, ("a", one), Ok(())),
        (one, ("", one), Ok(())),
        (one, ("b", one), Err(GroupError::FencedInstance)),
        (one, ("a", other), Err(GroupError::UnknownMember)),
        (None, ("c", None), Err(GroupError::UnknownMember)),
    ] {
        let mut world = World::new();
        topic(&mut world, 2);
        let mut first = heartbeat("a", 0, &[]);
        first.instance = instance.map(Arc::from);
        world.send_heartbeat(first).expect("a member");
        world.reconcile("b", 0, &[]);

        let response = world.call(leave(named.0, named.1));

        assert_eq!(response, GroupResponse::Left(Ok(vec![expected])));
        let (_, of_other) = world.restart().reconcile("b", 2, &[]);
        assert_eq!(of_other == [0, 1], expected.is_ok(), "{named:?}");
    }
}

/// Returns the partitions that each member is described to own, by topic.
fn owned(world: &mut World) -> Vec<Vec<Vec<i32>>> {
    let members = world.consumers().members.into_iter();
    let of_member = |it: DescribedConsumer| it.assigned.into_iter().map(|it| it.2).collect();
    members.map(of_member).collect()
}

#[test]
fn a_member_is_described_to_own_a_partition_until_it_has_revoked_it() {
    let mut world = World::new();
    topic(&mut world, 4);
    world.reconcile("a", 0, &[]);
    world.reconcile("b", 0, &[]);

    assert_eq!(world.reconcile("a", 1, &[0, 1, 2, 3]), (1, vec![0, 1]));
    assert_eq!(owned(&mut world), [vec![vec![0, 1, 2, 3]], vec![]]);

    world.reconcile("a", 1, &[0, 1]);
    assert_eq!(owned(&mut world), [vec![vec![0, 1]], vec![]]);
}

/// Joins a static member that reads the topics `t` and `u`, and returns the group epoch.
fn join_static(world: &mut World, member: &str, instance: &str, assignor: Option<&str>) -> i32 {
    let request = ConsumerHeartbeat {
        instance: Some(instance.into()),
        topics: Some(["t".into(), "u".into()].into()),
        assignor: assignor.map(Arc::from),
        ..heartbeat(member, 0, &[])
    };
    world.send_heartbeat(request).expect("a member");
    world.consumers().epoch
}

/// Returns whether each member is to own the same partition numbers of both topics.
fn is_copartitioned(world: &mut World) -> bool {
    let mut members = world.consumers().members.into_iter();
    members.all(|it| matches!(&it.target[..], [t, u] if t.2 == u.2))
}

/// Creates a group in epoch 2, whose static members `a` and `b` share two topics by `uniform`.
fn uniform_group(assignor: Option<&str>) -> World {
    let mut world = World::new();
    topic(&mut world, 3);
    world.groups.topics.put(&"u".into(), Uuid::from_u128(78), 3);
    join_static(&mut world, "a", "one", assignor);
    assert_eq!(join_static(&mut world, "b", "two", assignor), 2);
    assert!(!is_copartitioned(&mut world));
    world
}

#[test]
fn static_members_that_return_with_another_assignor_cause_one_new_assignment() {
    let mut world = uniform_group(Some("uniform"));

    for (old, new, instance) in [("a", "c", "one"), ("b", "d", "two")] {
        world.send_heartbeat(away(old, instance)).expect("away");
        join_static(&mut world, new, instance, Some("range"));
    }

    assert!(is_copartitioned(&mut world));
    let mut world = world.restart();
    assert_eq!(join_static(&mut world, "c", "one", Some("range")), 3);
}

#[test]
fn another_default_assignor_causes_a_new_assignment_unless_the_members_have_chosen() {
    let mut config = GroupConfig::default();
    config.consumer.assignors = ConsumerConfig::assignors_of("range,uniform");
    for (chosen, epoch) in [(None, 3), (Some("uniform"), 2)] {
        let mut world = uniform_group(chosen).restart_with(config);

        assert_eq!(join_static(&mut world, "a", "one", chosen), epoch);

        assert_eq!(is_copartitioned(&mut world), chosen.is_none());
    }
}

fn with_policy(migration: Migration) -> World {
    let mut world = World::with(|config| config.consumer.migration = migration);
    topic(&mut world, 2);
    world
}

#[test]
fn the_migration_policy_decides_whether_a_classic_group_takes_a_member_of_the_consumer_protocol() {
    for (policy, expected) in [
        (Migration::Both, Ok(())),
        (Migration::Upgrade, Ok(())),
        (Migration::Downgrade, Err(GroupError::OtherKind)),
        (Migration::Disabled, Err(GroupError::OtherKind)),
    ] {
        let mut world = with_policy(policy);
        let (old, token) = world.join_new(&["range"]);
        world.advance_ms(4_000);
        let generation = world.joined(token).generation;
        let all = write_assignment(1, &vec![("t".into(), vec![0, 1])]);
        world.call(sync(&old, generation, vec![(old.clone(), all)]));

        let joined = world.send_heartbeat(heartbeat("new", 0, &[]));

        assert_eq!(joined.map(drop), expected, "{policy:?}");
        assert_eq!(world.described().is_ok(), expected.is_err(), "{policy:?}");
    }
}

#[test]
fn the_migration_policy_decides_whether_a_consumer_group_takes_a_classic_member() {
    let refused = Some(GroupError::InconsistentProtocol);
    for (policy, error, is_downgraded) in [
        (Migration::Both, None, true),
        (Migration::Upgrade, None, false),
        (Migration::Downgrade, None, true),
        (Migration::Disabled, refused, false),
    ] {
        let mut world = with_policy(policy);
        world.reconcile("new", 0, &[]);

        let classic = joined(world.call(join("", Some("old"), &["range"])));
        let left = world.send_heartbeat(heartbeat("new", -1, &[]));

        assert_eq!((classic.error, left.map(drop)), (error, Ok(())));
        assert_eq!(world.described().is_ok(), is_downgraded, "{policy:?}");
    }
}

#[test]
fn an_empty_consumer_group_takes_a_classic_member_although_migration_is_disabled() {
    let mut world = with_policy(Migration::Disabled);
    world.reconcile("new", 0, &[]);
    let left = world.send_heartbeat(heartbeat("new", -1, &[]));
    left.expect("it leaves");

    let (_, token) = world.join_new(&["range"]);
    world.advance_ms(4_000);

    assert_eq!(world.joined(token).error, None);
}
