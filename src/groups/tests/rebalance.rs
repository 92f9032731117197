use super::*;

#[test]
fn each_new_member_extends_the_initial_rebalance_delay() {
    let mut world = World::new();
    let (first, one) = world.join_new(&["range"]);

    world.advance_ms(2_900);
    let (second, two) = world.join_new(&["range"]);
    world.advance_ms(1_000);
    assert!(world.take(one).is_none(), "the delay was not extended");
    world.advance_ms(2_100);

    let (leader, follower) = (world.joined(one), world.joined(two));
    assert_eq!((leader.generation, &leader.leader), (1, &first));
    assert_eq!(leader.members.len(), 2);
    assert_eq!((follower.leader, follower.member), (first, second));
    assert!(follower.members.is_empty());
}

#[test]
fn an_assignment_is_sent_only_once_durable() {
    let mut world = World::with(|config| config.initial_rebalance_delay_ms = 0);
    let (member, token) = world.join_new(&["range"]);
    world.advance_ms(0);
    let generation = world.joined(token).generation;

    let given = vec![(member.clone(), assignment(&member))];
    let token = world.send(sync(&member, generation, given));
    assert!(world.take(token).is_none());
    world.flush();

    assert!(
        matches!(world.take(token), Some(GroupResponse::Synced(synced)) if synced.error.is_none())
    );
    assert_eq!(world.state(), "Stable");
}

#[test]
fn a_new_member_forces_all_members_to_rejoin() {
    let mut world = World::new();
    let members = world.stable(2);

    let (_, new_member) = world.join_new(&["range"]);
    assert_eq!(
        world.heartbeat(&members[0], 1),
        Err(GroupError::RebalanceInProgress)
    );
    let again: Vec<u64> = members.iter().map(|member| world.rejoin(member)).collect();

    let tokens = [vec![new_member], again].concat();
    assert_eq!(world.sync_all(&tokens), 2);
    assert_eq!(world.described().expect("there").members.len(), 3);
}

#[test]
fn a_member_that_does_not_rejoin_in_time_is_removed() {
    let mut world = World::new();
    let members = world.stable(2);
    let (_, new_member) = world.join_new(&["range"]);
    let again = world.rejoin(&members[0]);

    // The inactive member's session expires before the rebalance timeout.
    world.advance_ms(SESSION_MS as u64 + 1);

    world.sync_all(&[new_member, again]);
    assert_eq!(
        world.heartbeat(&members[1], 2),
        Err(GroupError::UnknownMember)
    );
}

#[test]
fn a_heartbeating_member_that_does_not_rejoin_is_removed_on_rebalance_timeout() {
    let mut world = World::new();
    let members = world.stable(2);
    let again = world.rejoin(&members[0]);
    let mut waited = 0;
    while waited < REBALANCE_MS as u64 {
        assert!(world.take(again).is_none(), "after {waited} ms");
        let result = world.heartbeat(&members[1], 1);
        assert_eq!(result, Err(GroupError::RebalanceInProgress));
        world.advance_ms(5_000);
        waited += 5_000;
    }

    assert_eq!(world.joined(again).members.len(), 1);
}

#[test]
fn a_member_that_joins_during_the_sync_phase_sends_the_others_back_to_joining() {
    let mut world = World::with(|config| config.initial_rebalance_delay_ms = 0);
    let (first, one) = world.join_new(&["range"]);
    world.advance_ms(0);
    let (second, two) = world.join_new(&["range"]);
    let first_again = world.rejoin(&first);
    world.joined(one);
    let _ = (world.joined(two), world.joined(first_again));
    // The follower waits for its assignment while a third member joins.
    let waiting = world.send(sync(&second, 2, Vec::new()));

    let (_, three) = world.join_new(&["range"]);

    let Some(GroupResponse::Synced(refused)) = world.take(waiting) else {
        panic!("the follower waits on");
    };
    assert_eq!(refused.error, Some(GroupError::RebalanceInProgress));
    let late = world.call(sync(&first, 2, vec![(first.clone(), assignment(&first))]));
    assert!(
        matches!(late, GroupResponse::Synced(s) if s.error == Some(GroupError::RebalanceInProgress))
    );
    let tokens = [three, world.rejoin(&first), world.rejoin(&second)];
    assert_eq!(world.sync_all(&tokens), 3);
}

#[test]
fn an_assignment_that_becomes_durable_during_the_next_rebalance_is_dropped() {
    let mut world = World::with(|config| config.initial_rebalance_delay_ms = 0);
    let (first, one) = world.join_new(&["range"]);
    world.advance_ms(0);
    let generation = world.joined(one).generation;
    let given = vec![(first.clone(), assignment(&first))];
    let waiting = world.send(sync(&first, generation, given));

    // Skip the MEMBER_ID_REQUIRED exchange, which would flush the write.
    let GroupRequest::Join(mut old) = join("", None, &["range"]) else {
        unreachable!()
    };
    old.takes_member_id = false;
    let new_member = world.send(GroupRequest::Join(old));
    world.flush();

    let Some(GroupResponse::Synced(refused)) = world.take(waiting) else {
        panic!("the leader waits on");
    };
    assert_eq!(refused.error, Some(GroupError::RebalanceInProgress));
    let again = world.rejoin(&first);
    world.sync_all(&[new_member, again]);
}

#[test]
fn members_that_never_sync_are_removed() {
    let mut world = World::with(|config| config.initial_rebalance_delay_ms = 0);
    let (first, one) = world.join_new(&["range"]);
    world.advance_ms(0);
    let (_, two) = world.join_new(&["range"]);
    let again = world.rejoin(&first);
    world.joined(one);
    let (_, leader) = (world.joined(two), world.joined(again));
    let token = world.send(sync(&leader.member, leader.generation, Vec::new()));
    world.flush();
    assert!(world.take(token).is_some());

    // Both heartbeat; only one has synced.
    for _ in 0..13 {
        world.advance_ms(5_000);
        let members: Vec<MemberId> = match world.described() {
            Ok(described) => described.members.into_iter().map(|m| m.member).collect(),
            Err(_) => Vec::new(),
        };
        for member in members {
            let _ = world.heartbeat(&member, leader.generation);
        }
    }

    assert_eq!(world.state(), "PreparingRebalance");
    assert_eq!(world.described().expect("there").members.len(), 1);
}

#[test]
fn a_common_protocol_is_selected_and_incompatible_members_are_rejected() {
    let mut world = World::with(|config| config.initial_rebalance_delay_ms = 0);
    let (first, one) = world.join_new(&["sticky", "range"]);
    world.advance_ms(0);
    let (_, two) = world.join_new(&["range"]);
    let again = world.send(join(&first, None, &["sticky", "range"]));
    world.joined(one);

    let leader = world.joined(again);

    assert_eq!(leader.protocol.as_deref(), Some("range"));
    assert_eq!(world.joined(two).protocol.as_deref(), Some("range"));
    let rejected = joined(world.call(join("", None, &["own"])));
    assert_eq!(rejected.error, Some(GroupError::InconsistentProtocol));
    let GroupRequest::Join(mut connect) = join("", None, &["range"]) else {
        unreachable!()
    };
    connect.protocol_type = "connect".into();
    let rejected = joined(world.call(GroupRequest::Join(connect)));
    assert_eq!(rejected.error, Some(GroupError::InconsistentProtocol));
}

#[test]
fn a_group_can_be_deleted_once_its_last_member_has_left() {
    let mut world = World::new();
    let members = world.stable(2);
    let delete = || GroupRequest::Delete { group: "g".into() };
    assert_eq!(
        world.call(delete()),
        GroupResponse::Deleted(Err(GroupError::NonEmptyGroup))
    );

    for member in &members {
        assert_eq!(
            world.call(leave(member, None)),
            GroupResponse::Left(Ok(vec![Ok(())]))
        );
    }
    // The second one left during the rebalance that the first had caused.
    assert_eq!(world.state(), "Empty");
    assert_eq!(world.call(delete()), GroupResponse::Deleted(Ok(())));

    assert_eq!(world.state(), "gone");
    assert_eq!(
        world.call(delete()),
        GroupResponse::Deleted(Err(GroupError::GroupNotFound))
    );
    assert_eq!(world.groups.memory_bytes(), 0, "something is still counted");
}

#[test]
fn sessions_out_of_bounds_full_groups_and_unknown_members_are_refused() {
    let mut world = World::with(|config| config.members_max = 2);
    for ms in [5_999, 1_800_001, -1] {
        let GroupRequest::Join(mut request) = join("", None, &["range"]) else {
            unreachable!()
        };
        request.session_timeout_ms = ms;
        let refused = joined(world.call(GroupRequest::Join(request)));
        assert_eq!(
            refused.error,
            Some(GroupError::InvalidSessionTimeout),
            "{ms}"
        );
    }
    let unknown = joined(world.call(join("somebody", None, &["range"])));
    assert_eq!(unknown.error, Some(GroupError::UnknownMember));
    let members = world.stable(2);

    let third = joined(world.call(join("", None, &["range"])));

    assert_eq!(third.error, Some(GroupError::GroupFull));
    assert_eq!(world.heartbeat(&members[0], 1), Ok(()));
    assert_eq!(
        world.heartbeat(&members[0], 0),
        Err(GroupError::IllegalGeneration)
    );
    assert_eq!(
        world.heartbeat("somebody", 1),
        Err(GroupError::UnknownMember)
    );
}

#[test]
fn a_pending_member_delays_a_rebalance_by_at_most_its_session_timeout() {
    let mut world = World::new();
    let members = world.stable(1);
    let pending = joined(world.call(join("", None, &["range"])));
    assert_eq!(pending.error, Some(GroupError::MemberIdRequired));
    let again = world.rejoin(&members[0]);
    assert!(
        world.take(again).is_none(),
        "did not wait for the pending member"
    );

    world.advance_ms(SESSION_MS as u64);

    world.sync_all(&[again]);
}

#[test]
fn a_failed_assignment_write_fails_sync_and_the_group_rebalances() {
    let mut world = World::with(|config| config.initial_rebalance_delay_ms = 0);
    let (member, token) = world.join_new(&["range"]);
    world.advance_ms(0);
    let generation = world.joined(token).generation;
    let given = vec![(member.clone(), assignment(&member))];

    let token = world.send(sync(&member, generation, given));
    world.complete_writes(Err(GroupError::NotAvailable));

    let Some(GroupResponse::Synced(refused)) = world.take(token) else {
        panic!("no answer");
    };
    assert_eq!(refused.error, Some(GroupError::NotAvailable));
    let again = world.rejoin(&member);
    world.sync_all(&[again]);
}

#[test]
fn a_pending_member_that_leaves_leaks_no_timer_or_memory() {
    let mut world = World::new();
    world.stable(1);
    let (timers, bytes) = (world.groups.timers.len(), world.groups.memory_bytes());

    for _ in 0..20 {
        let pending = joined(world.call(join("", None, &["range"])));
        assert!(world.groups.memory_bytes() > bytes + pending.member.len());
        world.call(leave(&pending.member, None));
    }

    assert_eq!(world.groups.timers.len(), timers);
    assert_eq!(world.groups.memory_bytes(), bytes);
}
