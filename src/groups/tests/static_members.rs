use super::*;

/// Creates a stable group with one static member and returns its id.
fn stable_static(world: &mut World) -> MemberId {
    let token = world.send(join("", Some("one"), &["range"]));
    world.advance_ms(8_000);
    let joined = world.joined(token);
    let given = vec![(joined.member.clone(), assignment(&joined.member))];
    let token = world.send(sync(&joined.member, joined.generation, given));
    world.flush();
    assert!(world.take(token).is_some());
    joined.member
}

#[test]
fn a_static_member_rejoins_without_a_rebalance() {
    let mut world = World::new();
    let old = stable_static(&mut world);
    let expected = "(client 'client' at 127.0.0.1, group.instance.id 'one') joined";
    assert!(
        world.rebalanced[0].contains(expected),
        "{:?}",
        world.rebalanced
    );

    let returned = joined(world.call(join("", Some("one"), &["range"])));

    assert_eq!((returned.error, returned.generation), (None, 1));
    assert_ne!(returned.member, old);
    assert!(returned.skip_assignment && returned.members.len() == 1);
    assert_eq!(world.state(), "Stable");
    let GroupResponse::Synced(synced) = world.call(sync(&returned.member, 1, Vec::new())) else {
        panic!("no assignment");
    };
    assert_eq!(synced.assignment, assignment(&old));
    let fenced = world.call(GroupRequest::Heartbeat(member_ref(&old, Some("one"), 1)));
    assert_eq!(
        fenced,
        GroupResponse::Heartbeat(Err(GroupError::FencedInstance))
    );
    assert_eq!(world.heartbeat(&old, 1), Err(GroupError::UnknownMember));
}

#[test]
fn a_client_without_skip_assignment_is_not_named_leader_on_rejoin() {
    let mut world = World::new();
    let old = stable_static(&mut world);
    let GroupRequest::Join(mut request) = join("", Some("one"), &["range"]) else {
        unreachable!()
    };
    request.skips_assignment = false;

    let returned = joined(world.call(GroupRequest::Join(request)));

    assert_eq!((&returned.leader, returned.skip_assignment), (&old, false));
    assert!(returned.members.is_empty());
}

#[test]
fn a_second_member_with_the_same_instance_fences_the_first_that_is_joining() {
    let mut world = World::new();
    let first = world.send(join("", Some("one"), &["range"]));

    let second = world.send(join("", Some("one"), &["range"]));

    assert_eq!(world.joined(first).error, Some(GroupError::FencedInstance));
    world.advance_ms(8_000);
    assert_eq!(world.joined(second).error, None);
}

#[test]
fn a_static_member_that_returns_while_a_rebalance_runs_is_part_of_it() {
    let mut world = World::new();
    let old = stable_static(&mut world);
    let (_, new_member) = world.join_new(&["range"]);
    assert!(world.take(new_member).is_none());

    let back = world.send(join("", Some("one"), &["range"]));

    let joined = [world.joined(new_member), world.joined(back)];
    assert!(
        joined
            .iter()
            .all(|one| one.error.is_none() && one.generation == 2)
    );
    assert!(joined.iter().all(|one| one.member != old));
    assert!(joined.iter().any(|one| one.members.len() == 2));
}

#[test]
fn a_static_member_that_returns_while_the_leader_assigns_begins_another_rebalance() {
    let mut world = World::new();
    let (dynamic, one) = world.join_new(&["range"]);
    let fixed = world.send(join("", Some("one"), &["range"]));
    world.advance_ms(8_000);
    let leader = world.joined(one);
    world.joined(fixed);
    let waiting = world.send(sync(&dynamic, leader.generation, Vec::new()));

    // The static member rejoins with a new id while the assignment is being written.
    let back = world.send(join("", Some("one"), &["range"]));
    world.flush();

    let Some(GroupResponse::Synced(refused)) = world.take(waiting) else {
        panic!("it waits on");
    };
    assert_eq!(refused.error, Some(GroupError::RebalanceInProgress));
    let again = world.rejoin(&dynamic);
    let joined = [world.joined(back), world.joined(again)];
    assert!(
        joined
            .iter()
            .all(|one| one.generation == leader.generation + 1)
    );
}

#[test]
fn a_static_member_that_does_not_rejoin_stays_until_its_session_expires() {
    let mut world = World::new();
    let _ = stable_static(&mut world);
    let (_, new_member) = world.join_new(&["range"]);

    world.advance_ms(SESSION_MS as u64 - 1_000);
    assert!(
        world.take(new_member).is_none(),
        "the static member was dropped early"
    );
    world.advance_ms(2_000);

    assert_eq!(world.joined(new_member).members.len(), 1);
}

#[test]
fn an_administrator_removes_a_static_member_by_its_instance() {
    let mut world = World::new();
    let member = stable_static(&mut world);

    assert_eq!(
        world.call(leave("", Some("nobody"))),
        GroupResponse::Left(Ok(vec![Err(GroupError::UnknownMember)]))
    );
    assert_eq!(
        world.call(leave("other", Some("one"))),
        GroupResponse::Left(Ok(vec![Err(GroupError::FencedInstance)]))
    );
    assert_eq!(
        world.call(leave("", Some("one"))),
        GroupResponse::Left(Ok(vec![Ok(())]))
    );

    assert_eq!(world.state(), "Empty");
    assert_eq!(world.heartbeat(&member, 2), Err(GroupError::UnknownMember));
}

#[test]
fn a_static_member_without_a_rebalance_timeout_causes_no_busy_loop() {
    let mut world = World::new();
    let GroupRequest::Join(mut request) = join("", Some("one"), &["range"]) else {
        unreachable!()
    };
    request.rebalance_timeout_ms = -1;
    let one = world.send(GroupRequest::Join(request));
    let (other, two) = world.join_new(&["range"]);
    world.advance_ms(8_000);
    let (one, two) = (world.joined(one), world.joined(two));
    for joined in [one, two] {
        let given = vec![(other.clone(), assignment(&other))];
        world.send(sync(&joined.member, joined.generation, given));
    }
    world.flush();

    world.call(leave(&other, None));
    // The join timer fires repeatedly until the session expires, and must not loop forever.
    world.advance_ms(SESSION_MS as u64 / 2);
    assert_eq!(world.state(), "PreparingRebalance");
    world.advance_ms(SESSION_MS as u64);

    assert_eq!(world.state(), "Empty");
}

#[test]
fn memory_usage_follows_a_static_member_whose_stored_id_has_another_length() {
    let mut world = World::new();
    let old = stable_static(&mut world);
    // A member from a converted consumer group may have any id. Replace the stored one.
    for value in world.log.iter_mut().filter_map(|it| it.value.as_mut()) {
        let mut bytes = value.to_vec();
        let stored = [&[old.len() as u8], old.as_bytes()].concat();
        while let Some(at) = bytes.windows(stored.len()).position(|it| it == stored) {
            bytes.splice(at..at + stored.len(), *b"\x01m");
        }
        *value = bytes.into();
    }
    let mut world = world.restart();
    assert_eq!(world.heartbeat("m", 1), Ok(()));

    let returned = joined(world.call(join("", Some("one"), &["range"])));

    assert_eq!(returned.error, None);
    invariants::check(&world.groups);
}
