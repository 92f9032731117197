//! Tests that share groups and other group types cannot take each other's ids.

use super::*;

fn claim(world: &mut World) -> Result<(), GroupError> {
    match world.call(GroupRequest::Claim { group: "g".into() }) {
        GroupResponse::Claimed(claimed) => claimed,
        other => panic!("{other:?}"),
    }
}

fn end(world: &mut World, request: fn(GroupId) -> GroupRequest) -> Result<(), GroupError> {
    match world.call(request("g".into())) {
        GroupResponse::Deleted(deleted) => deleted,
        other => panic!("{other:?}"),
    }
}

fn joined_with(world: &mut World) -> Option<GroupError> {
    joined(world.call(join("", None, &["range"]))).error
}

#[test]
fn consumers_cannot_use_a_share_groups_id_until_it_is_released() {
    let mut world = World::new();
    assert_eq!(claim(&mut world), Ok(()));
    assert_eq!(claim(&mut world), Ok(()), "another member joins");

    for _ in 0..2 {
        let refused = joined_with(&mut world);
        assert_eq!(refused, Some(GroupError::InconsistentProtocol));
        assert_eq!(world.commit("", -1, 1), Err(GroupError::OtherKind));
        assert_eq!(world.described(), Err(GroupError::OtherKind));
        assert_eq!(world.heartbeat("m", 1), Err(GroupError::UnknownMember));
        assert_eq!(world.fetched(), []);
        world = world.restart();
    }

    let release = |group| GroupRequest::Release { group };
    assert_eq!(end(&mut world, release), Ok(()));
    world = world.restart();
    assert_eq!(world.commit("", -1, 1), Ok(()));
}

#[test]
fn a_share_group_does_not_get_the_id_of_another_group() {
    let mut world = World::new();
    assert_eq!(world.commit("", -1, 1), Ok(()));

    assert_eq!(claim(&mut world), Err(GroupError::OtherKind));

    // Releasing an unclaimed id does not affect the group that uses it.
    assert_eq!(
        end(&mut world, |group| GroupRequest::Release { group }),
        Ok(())
    );
    assert_eq!(world.fetched(), [(("t".into(), 0), 1)]);
    assert_eq!(
        end(&mut world, |group| GroupRequest::Delete { group }),
        Ok(())
    );
    assert_eq!(claim(&mut world), Ok(()));
    assert_eq!(
        end(&mut world, |group| GroupRequest::Delete { group }),
        Ok(())
    );
    assert_eq!(world.commit("", -1, 1), Ok(()));
}

#[test]
fn a_claim_is_rolled_back_if_its_write_fails() {
    let mut world = World::new();
    let first = world.send(GroupRequest::Claim { group: "g".into() });
    let second = world.send(GroupRequest::Claim { group: "g".into() });
    assert_eq!(world.take(first), None);

    world.complete_writes(Err(GroupError::NotAvailable));

    let failed = Some(GroupResponse::Claimed(Err(GroupError::NotAvailable)));
    assert_eq!(
        (world.take(first), world.take(second)),
        (failed.clone(), failed)
    );
    assert_eq!(world.commit("", -1, 1), Ok(()));
    assert_eq!(world.groups.memory_bytes(), {
        let mut other = World::new();
        other.commit("", -1, 1).expect("it is free");
        other.groups.memory_bytes()
    });
}

#[test]
fn an_id_cannot_be_claimed_while_it_is_being_released() {
    let mut world = World::new();
    assert_eq!(claim(&mut world), Ok(()));
    let release = world.send(GroupRequest::Release { group: "g".into() });

    let early = world.send(GroupRequest::Claim { group: "g".into() });

    let refused = GroupResponse::Claimed(Err(GroupError::NotAvailable));
    assert_eq!(world.take(early), Some(refused));
    world.flush();
    assert_eq!(world.take(release), Some(GroupResponse::Deleted(Ok(()))));
    assert_eq!(claim(&mut world), Ok(()));
}
