use super::*;

#[test]
fn a_stable_group_keeps_its_state_and_members_after_a_restart() {
    let mut world = World::new();
    let members = world.stable(2);
    assert_eq!(world.commit(&members[0], 1, 42), Ok(()));
    let before = world.described();

    let mut world = world.restart();

    assert_eq!(world.described(), before);
    assert_eq!(world.heartbeat(&members[1], 1), Ok(()));
    assert_eq!(world.commit(&members[0], 1, 43), Ok(()));
    assert_eq!(world.fetched(), [(("t".into(), 0), 43)]);
    // All members stop sending heartbeats.
    world.advance_ms(SESSION_MS as u64 + 1);
    assert_eq!(world.state(), "Empty");
}

#[test]
fn requests_other_than_heartbeats_are_rejected_during_loading() {
    let mut world = World::new();
    world.groups.open(PARTITION);

    let refused = joined(world.call(join("", None, &["range"])));

    assert_eq!(refused.error, Some(GroupError::Loading));
    assert_eq!(world.commit("", -1, 1), Err(GroupError::Loading));
    assert_eq!(world.heartbeat("m", 1), Ok(()));
    let list = GroupRequest::List {
        states: Vec::new(),
        types: Vec::new(),
    };
    assert_eq!(
        world.call(list),
        GroupResponse::Listed(Err(GroupError::Loading))
    );
}

#[test]
fn offsets_do_not_expire_during_loading() {
    let mut world = World::new();
    assert_eq!(world.commit("", -1, 1), Ok(()));
    let old = world.log.pop().expect("the commit's record");
    let mut world = World::new();
    world.groups.open(PARTITION);
    let now = world.now;
    (world.groups).replay(PARTITION, &old.key, old.value, None, now);

    for _ in 0..2 {
        world.set_time(world.now.ticks + Span::seconds(8 * 24 * 60 * 60));
        world.act(|groups, now, out| groups.tick(now.wall, now, out));
    }

    assert_eq!(
        world.writes,
        [],
        "a tombstone for a partition that is being read"
    );
}
