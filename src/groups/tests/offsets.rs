use super::*;

#[test]
fn a_commit_is_acknowledged_and_visible_only_once_durable() {
    let mut world = World::new();

    let token = world.send(commit("", -1, "t", 5));
    assert!(world.take(token).is_none());
    let fetch = GroupRequest::Fetch {
        group: "g".into(),
        member: None,
        places: None,
    };
    let early = world.send(fetch);
    assert_eq!(
        world.take(early),
        Some(GroupResponse::Fetched(Ok(Vec::new())))
    );
    world.flush();

    assert_eq!(
        world.take(token),
        Some(GroupResponse::Committed(vec![Ok(())]))
    );
    assert_eq!(world.fetched(), [(("t".into(), 0), 5)]);
}

#[test]
fn generations_and_members_are_checked_as_kafka_does() {
    let mut world = World::new();
    assert_eq!(world.commit("m", 1, 5), Err(GroupError::GroupNotFound));
    assert_eq!(world.commit("", -1, 5), Ok(()));
    let members = world.stable(1);

    assert_eq!(world.commit(&members[0], 1, 6), Ok(()));
    assert_eq!(
        world.commit(&members[0], 2, 7),
        Err(GroupError::IllegalGeneration)
    );
    assert_eq!(world.commit("nobody", 1, 7), Err(GroupError::UnknownMember));
    assert_eq!(world.commit("", -1, 7), Err(GroupError::UnknownMember));
    assert_eq!(world.fetched(), [(("t".into(), 0), 6)]);
}

#[test]
fn a_member_that_has_no_assignment_yet_cannot_commit() {
    let mut world = World::with(|config| config.initial_rebalance_delay_ms = 0);
    let (member, token) = world.join_new(&["range"]);
    world.advance_ms(0);
    let generation = world.joined(token).generation;

    let refused = world.commit(&member, generation, 1);

    assert_eq!(refused, Err(GroupError::RebalanceInProgress));
}

#[test]
fn metadata_is_returned_and_oversized_metadata_fails_only_its_partition() {
    let mut world = World::new();
    let GroupRequest::Commit(mut request) = commit("", -1, "t", 1) else {
        unreachable!()
    };
    let offset = |partition, bytes: usize| NewOffset {
        place: ("t".into(), partition),
        offset: 1,
        leader_epoch: 3,
        metadata: Some("m".repeat(bytes).into()),
    };
    request.offsets = vec![offset(0, 4_096), offset(1, 4_097), offset(2, 0)];

    let response = world.call(GroupRequest::Commit(request));

    let expected = vec![Ok(()), Err(GroupError::MetadataTooLarge), Ok(())];
    assert_eq!(response, GroupResponse::Committed(expected));
    let places = (0..3).map(|partition| ("t".into(), partition)).collect();
    let fetch = GroupRequest::Fetch {
        group: "g".into(),
        member: None,
        places: Some(places),
    };
    let GroupResponse::Fetched(Ok(found)) = world.call(fetch) else {
        panic!("nothing found");
    };
    let length = |found: &Fetched| found.metadata.as_ref().map_or(0, |text| text.len());
    let found: Vec<_> = found.iter().map(|one| (one.offset, length(one))).collect();
    assert_eq!(found, [(1, 4_096), (-1, 0), (1, 0)]);
}

#[test]
fn offsets_of_subscribed_topics_are_not_deleted_and_others_are() {
    let mut world = World::new();
    let members = world.stable(1);
    assert_eq!(world.commit(&members[0], 1, 6), Ok(()));
    let GroupResponse::Committed(_) = world.call(commit(&members[0], 1, "other", 7)) else {
        panic!("not committed");
    };

    let places = vec![("t".into(), 0), ("other".into(), 0), ("none".into(), 0)];
    let group: GroupId = "g".into();
    let response = world.call(GroupRequest::DeleteOffsets { group, places });

    let expected = vec![Err(GroupError::SubscribedToTopic), Ok(()), Ok(())];
    assert_eq!(response, GroupResponse::OffsetsDeleted(Ok(expected)));
    assert_eq!(world.fetched(), [(("t".into(), 0), 6)]);
}

#[test]
fn deleting_a_topic_deletes_its_offsets_including_commits_in_flight() {
    let mut world = World::new();
    let token = world.send(commit("", -1, "t", 5));
    world.send(commit("", -1, "kept", 6));

    world.act(|groups, now, out| groups.topic_deleted("t", now, out));
    world.flush();

    assert_eq!(
        world.take(token),
        Some(GroupResponse::Committed(vec![Ok(())]))
    );
    assert_eq!(world.fetched(), [(("kept".into(), 0), 6)]);
    assert_eq!(world.restart().fetched(), [(("kept".into(), 0), 6)]);
}

#[test]
fn offsets_expire_seven_days_after_the_group_empties_and_never_while_subscribed() {
    const DAY_MS: u64 = 24 * 60 * 60 * 1_000;
    let mut world = World::new();
    let members = world.stable(1);
    assert_eq!(world.commit(&members[0], 1, 6), Ok(()));
    // Advance the clock without firing timers, as if the member had kept sending heartbeats.
    let later = world.now.ticks + Span::millis(8 * DAY_MS);
    world.set_time(later);
    world.check_expiry();
    assert_eq!(world.fetched().len(), 1, "expired though subscribed");

    assert_eq!(
        world.call(leave(&members[0], None)),
        GroupResponse::Left(Ok(vec![Ok(())]))
    );
    world.advance_ms(7 * DAY_MS - 3_600_000);
    world.check_expiry();
    assert_eq!(world.fetched().len(), 1, "expired too early");
    world.advance_ms(3_600_000);
    world.check_expiry();

    assert_eq!(world.fetched(), []);
    assert_eq!(world.state(), "gone");
}

#[test]
fn at_the_memory_limit_new_offsets_are_rejected_but_existing_ones_advance() {
    let mut world = World::with(|config| config.memory = thalweg_base::ByteCount::kib(4));
    let mut refused = None;
    for number in 0..100 {
        let topic = format!("topic-{number}");
        if let GroupResponse::Committed(results) = world.call(commit("", -1, &topic, 1))
            && let Err(error) = results[0]
        {
            refused = Some(error);
            break;
        }
    }

    assert_eq!(refused, Some(GroupError::CommitTooLarge));
    let moved = world.call(commit("", -1, "topic-0", 2));
    assert_eq!(moved, GroupResponse::Committed(vec![Ok(())]));
    let rejected = joined(world.call(join("", None, &["range"])));
    assert_eq!(rejected.error, Some(GroupError::GroupFull));
}

#[test]
fn beyond_the_memory_for_new_groups_an_existing_one_still_grows() {
    let mut world = World::new();
    world.groups.limit_new_groups(thalweg_base::ByteCount(0));
    let refused = GroupResponse::Committed(vec![Err(GroupError::CommitTooLarge)]);
    assert_eq!(world.call(commit("", -1, "t", 1)), refused);
    assert!(world.groups.is_refusal_for_memory(&refused));
    let rejected = world.call(join("", None, &["range"]));
    assert!(world.groups.is_refusal_for_memory(&rejected));
    assert_eq!(joined(rejected).error, Some(GroupError::GroupFull));

    world.groups.limit_new_groups(thalweg_base::ByteCount(1));

    for topic in ["t", "u"] {
        let committed = world.call(commit("", -1, topic, 1));
        assert_eq!(committed, GroupResponse::Committed(vec![Ok(())]));
    }
}

#[test]
fn stored_groups_beyond_the_limits_get_members_and_offsets_and_leave_space_for_a_new_group() {
    let mut before = World::new();
    commit_partitions(&mut before, 500);
    let limit = thalweg_base::ByteCount::kib(4);
    let mut world = World::with(|config| config.memory = limit);
    world.groups.limit_new_groups(limit);
    world.groups.open(PARTITION);
    for record in &before.log {
        let (key, value) = (&record.key, record.value.clone());
        assert!(world.groups.replay(PARTITION, key, value, None, world.now));
    }
    world.act(|groups, now, out| groups.loaded(PARTITION, &|_| true, now, out));
    let GroupRequest::Commit(mut new_group) = commit("", -1, "t", 1) else {
        unreachable!()
    };
    new_group.member.group = "new".into();

    for request in [commit("", -1, "u", 1), GroupRequest::Commit(new_group)] {
        assert_eq!(world.call(request), GroupResponse::Committed(vec![Ok(())]));
    }
    assert_eq!(world.stable(2).len(), 2);
}

/// Commits an offset for each of the first `partitions` partitions of topic `t`.
fn commit_partitions(world: &mut World, partitions: i32) {
    let GroupRequest::Commit(mut request) = commit("", -1, "t", 1) else {
        unreachable!()
    };
    let offset = request.offsets.remove(0);
    for partition in 0..partitions {
        let mut offset = offset.clone();
        offset.place.1 = partition;
        request.offsets.push(offset);
    }
    world.call(GroupRequest::Commit(request));
}

fn delete() -> GroupRequest {
    GroupRequest::Delete { group: "g".into() }
}

#[test]
fn a_group_with_many_offsets_is_deleted_in_several_batches() {
    let mut world = World::new();
    commit_partitions(&mut world, 2_500);

    let token = world.send(delete());

    let lengths: Vec<usize> = world.writes.iter().map(|it| it.records.len()).collect();
    assert_eq!(lengths, [1_000, 1_000, 501]);
    world.flush();
    assert_eq!(world.take(token), Some(GroupResponse::Deleted(Ok(()))));
    assert!(world.restart().fetched().is_empty());
}

#[test]
fn a_group_is_listed_as_empty_until_its_deletion_is_committed() {
    let mut world = World::new();
    commit_partitions(&mut world, 1);
    let states = |world: &mut World| {
        let (states, types) = Default::default();
        let token = world.send(GroupRequest::List { states, types });
        match world.take(token) {
            Some(GroupResponse::Listed(Ok(it))) => Vec::from_iter(it.iter().map(|it| it.state)),
            other => panic!("{other:?}"),
        }
    };

    world.send(delete());

    assert_eq!(states(&mut world), ["Empty"]);
    world.flush();
    assert!(states(&mut world).is_empty());
}

#[test]
fn a_group_stays_if_any_of_its_tombstones_could_not_be_written() {
    let mut world = World::new();
    commit_partitions(&mut world, 1_500);
    let token = world.send(delete());
    let rest = world.writes.split_off(1);

    world.complete_writes(Err(GroupError::NotAvailable));
    world.writes = rest;
    world.flush();

    let failed = GroupResponse::Deleted(Err(GroupError::NotAvailable));
    assert_eq!(world.take(token), Some(failed));
    assert_eq!(world.fetched().len(), 1_000);
    assert_eq!(world.call(delete()), GroupResponse::Deleted(Ok(())));
    assert!(world.fetched().is_empty());
}

#[test]
fn a_deleted_group_starts_from_scratch_despite_a_pending_member() {
    let mut world = World::new();
    commit_partitions(&mut world, 1);
    let pending = joined(world.call(join("", None, &["range"])));
    assert_eq!(pending.error, Some(GroupError::MemberIdRequired));

    assert_eq!(world.call(delete()), GroupResponse::Deleted(Ok(())));

    assert_eq!(world.commit("", -1, 5), Ok(()));
    let token = world.rejoin(&pending.member);
    world.advance_ms(8_000);
    assert_eq!(world.joined(token).generation, 1);
}

#[test]
fn a_group_outlives_its_last_offset_until_it_is_deleted_or_expires() {
    for expires in [false, true] {
        let mut world = World::new();
        commit_partitions(&mut world, 1);

        world.act(|groups, now, out| groups.topic_deleted("t", now, out));
        world.flush();

        assert_eq!((world.state(), world.fetched().len()), ("Empty", 0));
        if expires {
            world.check_expiry()
        } else {
            assert_eq!(world.call(delete()), GroupResponse::Deleted(Ok(())))
        }
        assert_eq!(world.state(), "gone");
    }
}

#[test]
fn a_new_topic_inherits_no_offset_whose_tombstone_was_not_written() {
    let create = |world: &mut World, id| {
        let id = uuid::Uuid::from_u128(id);
        world.groups.topics.put(&"t".into(), id, 1);
    };
    let mut world = World::new();
    create(&mut world, 1);
    commit_partitions(&mut world, 1);
    world = world.restart();
    assert_eq!(world.fetched().len(), 1);

    world.act(|groups, now, out| groups.topic_deleted("t", now, out));
    world.complete_writes(Err(GroupError::NotAvailable));
    create(&mut world, 2);

    assert_eq!(world.fetched(), []);
    world = world.restart();
    assert_eq!(world.fetched(), []);
    let last = world.log.last().expect("there are records");
    assert_eq!(last.value, None, "the new coordinator writes the tombstone");
}
